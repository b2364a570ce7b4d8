"""Switches the children of a pool to a new release of the application; see `ChildPool.reload`.

With an `around_process` hook, the worker first checks that the new code can be imported. Then one
old child exits, in this order of preference:

- An idle child exits immediately.
- The shared child takes no more jobs. If it is still running after five seconds, the new child
  starts alongside it.
- The first child to finish its job. The worker logs the result of a postponed reload.

If the new hook fails and the old code is gone, the worker lacks that child until the code is fixed.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from operator import attrgetter

from coord.workers.child_protocol import (
    Loaded,
)
from coord.workers.errors import AppNotLoaded
from coord.workers.worker.children.candidate import Candidate, CandidatePool, ReplacementRequest
from coord.workers.worker.children.child_process import (
    IN_CHILD,
    ChildProcess,
)
from coord.workers.worker.children.launcher import Launcher

POSTPONE_S = 60.0  # after waiting so long for a child's job, a reload reports that it is postponed
SHARED_EXIT_S = 5.0  # how long a reload waits for the jobs of the shared child
RELOADED = "the worker reloaded"

Prepare = Callable[[Loaded], Awaitable[None]]


class Reloads:
    """The reloads of one pool.

    Attributes:
        generation: how often the release has changed.
    """

    def __init__(
        self, pool: CandidatePool, children: Sequence[ChildProcess], launcher: Launcher
    ) -> None:
        self.generation = 0
        self._pool = pool
        self._children = children
        self._launcher = launcher
        self._vacancy: ReplacementRequest | None = None

    def restart(self) -> None:
        """Replace all children without trying the new release first."""
        self.generation += 1
        self._launcher.reload()
        for child in list(self._children):
            self._pool.replace(child)

    async def switch(self, prepare: Prepare, index: int, concurrent: bool | None = None) -> None:
        """Start a candidate from the code on disk and, once it is ready, retire the old children.

        If `concurrent` is None, the candidate's application decides its kind. After any error, the
        candidate is killed and the old children keep running.

        Raises:
            AppNotLoaded: the candidate did not become ready, or the pool is stopping.
        """
        candidate = Candidate()
        try:
            child = await self._launcher.start_candidate(candidate, index)
            await child.imported()
            if child.is_ready:
                await prepare(child.application)
            if not child.is_ready or self._pool.is_stopping:
                cause = child.cause_of_death or "the new child or its worker has stopped"
                raise AppNotLoaded(cause)
        except BaseException:
            await candidate.discard()
            raise
        self.generation += 1
        self._launcher.accept(candidate)
        self._kill_starting_children()
        for old_child in list(self._children):
            if self._pool.application.has_process_hook:  # each successor waits for its predecessor
                self._pool.replace(old_child)
            else:
                old_child.retire()
        if concurrent is None:
            kinds = child.application.functions.values()
            concurrent = bool(kinds) and IN_CHILD not in kinds
        self._pool.adopt(child, index, concurrent=concurrent)

    async def switch_in_place(self, prepare: Prepare, on_postponed: Callable[[], object]) -> None:
        """Like `switch`, but start the candidate only after one old child has exited."""
        await self._launcher.check_import()
        vacancy = ReplacementRequest()
        self._vacancy = vacancy
        try:
            vacancy.is_coming = self._kill_starting_children()
            ready_children = [child for child in self._children if child.is_ready]
            for child in sorted(ready_children, key=attrgetter("concurrent")):
                if child.concurrent or not child.assigned:
                    self.make_room(child)
            await asyncio.wait([vacancy.concurrent], timeout=POSTPONE_S)
            if not vacancy.concurrent.done():
                on_postponed()
            concurrent = await vacancy.concurrent
            with self._pool.reserve_index() as index:
                await self.switch(prepare, index, concurrent)
            vacancy.is_filled = True
        finally:
            vacancy.closed.set()
            self._vacancy = None

    def make_room(self, child: ChildProcess) -> None:
        """Retire a child if a reload needs its place."""
        vacancy = self._vacancy
        if vacancy is None or vacancy.is_coming or vacancy.concurrent.done():
            return
        if child.retiring or child.is_trial:
            return
        if self._pool.is_retrying_start:  # use the place in which no child starts
            return
        vacancy.is_coming = True
        self._pool.replace(child, shared_exit_s=SHARED_EXIT_S)

    async def offer_place(self, *, concurrent: bool) -> bool:
        """Offer the place of a child that is about to start; return whether a reload took it."""
        return self._vacancy is not None and await self._vacancy.offer(concurrent=concurrent)

    def _kill_starting_children(self) -> bool:
        """Kill the children that are still importing, and return whether there were any.

        They could otherwise report the old release after the new one was accepted.
        """
        starting_children = [child for child in self._children if child.functions is None]
        for child in starting_children:
            child.kill(RELOADED)
        return bool(starting_children)
