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
from contextlib import suppress
from enum import Enum, auto
from operator import attrgetter

from coord.workers.child_protocol import Loaded
from coord.workers.errors import AppNotLoaded
from coord.workers.worker.children.candidate import Candidate, CandidatePool
from coord.workers.worker.children.child_process import IN_CHILD, ChildProcess
from coord.workers.worker.children.launcher import Launcher

POSTPONE_S = 60.0  # after waiting so long for a child's job, a reload reports that it is postponed
SHARED_EXIT_S = 5.0  # how long a reload waits for the jobs of the shared child
RELOADED = "the worker reloaded"

Prepare = Callable[[Loaded], Awaitable[None]]


class _Phase(Enum):
    """The progress of a `_Vacancy`. It only moves down this list."""

    NEEDED = auto()  # no child is exiting yet
    CHILD_EXITING = auto()  # an old child is exiting to make room
    OFFERED = auto()  # the pool postpones that child's replacement, and the candidate starts
    FILLED = auto()  # the candidate was accepted, so no replacement is needed
    ABANDONED = auto()  # the reload has failed, so the replacement starts after all


class _Vacancy:
    """The place in the pool that a reload needs for its candidate.

    Attributes:
        concurrent: whether the offered place is that of the shared child; valid from OFFERED.
    """

    def __init__(self) -> None:
        self.phase = _Phase.NEEDED
        self.concurrent = False
        self._phase_changed = asyncio.Event()

    @property
    def awaits_offer(self) -> bool:
        return self.phase in (_Phase.NEEDED, _Phase.CHILD_EXITING)

    def advance(self, phase: _Phase) -> None:
        self.phase = phase
        self._phase_changed.set()  # wakes the tasks that are waiting now
        self._phase_changed.clear()

    async def wait_for_offer(self) -> None:
        while self.awaits_offer:
            await self._phase_changed.wait()

    async def offer(self, *, concurrent: bool) -> bool:
        """Offer a place, wait for the end of the reload, and return whether it used the place."""
        if not self.awaits_offer:
            return False
        self.concurrent = concurrent
        self.advance(_Phase.OFFERED)
        await self._phase_changed.wait()
        return self.phase is _Phase.FILLED


class Reloads:
    """The reloads of one pool.

    A reload starts one child with the new code, the *candidate*. The other children are replaced
    only if the candidate becomes ready.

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
        self._vacancy: _Vacancy | None = None

    def restart(self) -> None:
        """Replace all children without trying the new release first."""
        self.generation += 1
        self._launcher.reload()
        for child in list(self._children):
            self._pool.replace(child)

    async def switch(self, prepare: Prepare, index: int, concurrent: bool | None = None) -> None:
        """Start a candidate from the code on disk and, once it is ready, retire the old children.

        `concurrent` says whether the candidate becomes the shared child; if it is None, the
        candidate's job functions decide. After any error, the candidate is killed and the old
        children keep running.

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
        vacancy = _Vacancy()
        self._vacancy = vacancy
        result = _Phase.ABANDONED
        try:
            self._free_a_place(vacancy)
            with suppress(TimeoutError):
                async with asyncio.timeout(POSTPONE_S):
                    await vacancy.wait_for_offer()
            if vacancy.awaits_offer:
                on_postponed()
                await vacancy.wait_for_offer()
            with self._pool.reserve_index() as index:
                await self.switch(prepare, index, vacancy.concurrent)
            result = _Phase.FILLED
        finally:
            vacancy.advance(result)
            self._vacancy = None

    def make_room(self, child: ChildProcess) -> None:
        """Retire a child if a reload needs its place."""
        vacancy = self._vacancy
        if vacancy is None or vacancy.phase is not _Phase.NEEDED:
            return
        if child.retiring:
            return
        if self._pool.is_retrying_start:  # that retry will offer its place
            return
        vacancy.advance(_Phase.CHILD_EXITING)
        self._pool.replace(child, shared_exit_s=SHARED_EXIT_S)

    async def offer_place(self, *, concurrent: bool) -> bool:
        """Offer the place of a child that is about to start; return whether a reload took it."""
        return self._vacancy is not None and await self._vacancy.offer(concurrent=concurrent)

    def _free_a_place(self, vacancy: _Vacancy) -> None:
        """Make a child exit that is still starting, idle or shared, if there is one."""
        if self._kill_starting_children():
            vacancy.advance(_Phase.CHILD_EXITING)
        ready_children = [child for child in self._children if child.is_ready]
        for child in sorted(ready_children, key=attrgetter("concurrent")):  # the shared child last
            if child.concurrent or not child.assigned:
                self.make_room(child)

    def _kill_starting_children(self) -> bool:
        """Kill the children that are still importing, and return whether there were any.

        They could otherwise report the old release after the new one was accepted.
        """
        starting_children = [child for child in self._children if child.functions is None]
        for child in starting_children:
            child.kill(RELOADED)
        return bool(starting_children)
