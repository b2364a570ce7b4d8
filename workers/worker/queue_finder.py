"""Decides which of the queues that fit a pattern a worker serves at the moment.

A queue is served from its first job that is ready or parked until it has been idle for a while.
To hear of that job, the finder watches the key ranges between the served queues. So it receives no
events of those, and needs nothing from the programs that enqueue. A delayed job is heard of when it
becomes due.

If more than MATCHES_MAX queues have jobs, nothing is watched: they take turns, in the order of
their keys.
"""

import asyncio
from collections.abc import Callable, Collection, Coroutine, Iterable, Iterator
from contextlib import aclosing, suppress
from typing import Any

import structlog
from attrs import frozen

from coord.client import ops
from coord.errors import MaybeDone, Unavailable
from coord.protocol.requests import RangeReply
from coord.recipes.parts.interfaces import KeyStore, UntilCompacted, next_batch
from coord.workers.jobs.queue_patterns import first_keys, prefix_of, queue_of_key
from coord.workers.worker.settings import WorkerSettings

MATCHES_MAX = 64  # served at a time, per pattern; each costs watches and a place in its idle line
GAPS_MAX = 3 * MATCHES_MAX  # watches; then adjacent ones are joined
IDLE_S = 30.0  # a queue without jobs is given up after one or two such periods
TURN_S = 1.0
RETRY_S = 0.2

log = structlog.get_logger("workers")


@frozen
class Gap:
    """A range of keys without a served queue; its jobs up to `revision` are accounted for."""

    low: bytes
    high: bytes
    revision: int

    def without(self, prefixes: Iterable[bytes]) -> Iterator["Gap"]:
        """Yield what is left of the range outside some prefixes."""
        low = self.low
        for prefix in sorted(prefixes):
            if low < min(prefix, self.high):
                yield Gap(low, min(prefix, self.high), self.revision)
            low = max(low, ops.prefix_end(prefix))
        if low < self.high:
            yield Gap(low, self.high, self.revision)


@frozen
class _Discoveries:
    """Queues with jobs, and the part of the search that is still to be watched."""

    queues: Collection[str]
    gap: Gap | None = None


class QueueFinder:
    """One pattern of one worker in one session.

    Attributes:
        has_looked: whether the queues that had jobs at the start are known.
        warning: says that queues take turns, while they do; else "".
    """

    def __init__(
        self,
        client: KeyStore,
        settings: WorkerSettings,
        pattern: str,
        changed: Callable[[Collection[str], Collection[str]], None],
    ) -> None:
        """Prepare; `changed` is called with the queues to serve from now on, and to give up."""
        self.has_searched = False
        self.warning = ""
        self._client = client
        self._settings = settings
        self._places = settings.places
        self._pattern = pattern
        self._changed = changed
        self._low = prefix_of(self._places, pattern)
        self._high = ops.prefix_end(self._low)
        others = (prefix_of(self._places, each) for each in settings.queues if each != pattern)
        self._others = [prefix for prefix in others if prefix.startswith(self._low)]
        """The queues that the worker has by their name, or by a longer pattern."""
        # An offer whose write was overtaken by its deletion can still get a job handed over.
        self._parts = (b"ready/", b"parked/", f"handed/{settings.name}/".encode())
        self._served: dict[str, None] = {}
        self._drained: set[str] = set()
        self._used: set[str] = set()
        """The queues of which the worker has held jobs in this period or turn."""
        self._unasked: set[str] = set()
        self._heard = asyncio.Event()
        self._tasks: dict[asyncio.Task[_Discoveries], Gap | None] = {}

    def record_claim(self, queue: str, *, is_drained: bool, is_used: bool) -> None:
        """Record the answer to a claim: whether it left the queue empty, and any job is held."""
        if queue in self._served:
            self._unasked.discard(queue)
            (self._drained.add if is_drained else self._drained.discard)(queue)
            if is_used:
                self._used.add(queue)
            self._heard.set()

    async def run(self) -> None:
        """Follow the queues, until cancelled."""
        while True:
            try:
                with UntilCompacted():
                    if await self._follow():
                        await self._take_turns()
            except (Unavailable, MaybeDone) as error:
                log.warning("cannot look for queues", worker=self._settings.name, error=str(error))
                await asyncio.sleep(RETRY_S)

    def _serve(self, queues: Iterable[str]) -> None:
        """Serve exactly these queues."""
        wanted = dict.fromkeys(queues)
        added = [queue for queue in wanted if queue not in self._served]
        dropped = [queue for queue in self._served if queue not in wanted]
        for queue in dropped:
            del self._served[queue]
        for known in (self._drained, self._used, self._unasked):
            known.difference_update(dropped)
        self._changed(added, dropped)
        self._served = wanted

    async def _search(self, start: bytes) -> dict[str, bytes]:
        """Return up to MATCHES_MAX + 1 queues with jobs, and their first keys; wraps around."""
        found: dict[str, bytes] = {}
        for span in (Gap(start, self._high, 0), Gap(self._low, start, 0)):
            for gap in span.without(self._others):
                keys = first_keys(self._client, self._places, gap.low, gap.high, self._parts)
                async with aclosing(keys):
                    async for queue, key in keys:
                        found[queue] = key
                        if len(found) > MATCHES_MAX:
                            return found
        return found

    # --- while all queues with jobs can be served ---

    async def _follow(self) -> bool:
        """Serve queues as they get jobs; return True at too many, False to be started afresh."""
        clock = asyncio.get_running_loop().time
        revision = (await self._client.get(self._low)).revision
        try:
            # The watches do not wait for the search, which is slow among many idle queues.
            self._watch(Gap(self._low, self._high, revision))
            self._start(self._first_search(), None)
            sweep_s = clock() + IDLE_S
            while len(self._tasks) <= GAPS_MAX + len(self._others):
                await asyncio.wait(
                    self._tasks,
                    timeout=max(0.0, sweep_s - clock()),
                    return_when=asyncio.FIRST_COMPLETED,
                )
                if not await self._serve_discovered():
                    return True
                if clock() >= sweep_s:
                    await self._drop_empty([q for q in self._served if q not in self._used])
                    self._used.clear()
                    sweep_s = clock() + IDLE_S
            return False
        finally:
            tasks, self._tasks = self._tasks, {}
            await _cancel(tasks)

    async def _serve_discovered(self) -> bool:
        """Serve the queues that were found; return whether there is room for all."""
        done = [task for task in self._tasks if task.done()]
        discoveries = [task.result() for task in done]
        for task in done:
            del self._tasks[task]
        found = dict.fromkeys(queue for each in discoveries for queue in each.queues)
        if len(self._served | found) > MATCHES_MAX:
            await self._drop_empty([queue for queue in self._served if queue not in found])
        if len(self._served | found) > MATCHES_MAX:
            return False
        self.has_searched |= any(each.gap is None for each in discoveries)
        self._serve(self._served | found)
        taken = [prefix_of(self._places, queue) for queue in found]
        split = {
            task: gap
            for task, gap in self._tasks.items()
            if gap is not None and any(gap.low <= prefix < gap.high for prefix in taken)
        }
        await _cancel(split)
        for task in split:
            del self._tasks[task]
        for gap in (*split.values(), *(each.gap for each in discoveries if each.gap is not None)):
            self._watch(gap)
        return True

    async def _drop_empty(self, queues: Collection[str]) -> None:
        """Give up those of some queues that have no jobs, and watch them instead."""
        if not queues:
            return
        keys = [(q, prefix_of(self._places, q) + part) for q in queues for part in self._parts]
        reply = await self._client.txn(
            success=[ops.get(key, prefix=True, limit=1, keys_only=True) for _, key in keys]
        )
        busy = {
            queue
            for (queue, _), answer in zip(keys, reply.replies, strict=True)
            if isinstance(answer, RangeReply) and answer.kvs
        }
        empty = [queue for queue in queues if queue not in busy]
        self._serve([queue for queue in self._served if queue not in empty])
        for queue in empty:
            prefix = prefix_of(self._places, queue)
            self._watch(Gap(prefix, ops.prefix_end(prefix), reply.revision))

    def _watch(self, span: Gap) -> None:
        served = (prefix_of(self._places, queue) for queue in self._served)
        for gap in span.without((*self._others, *served)):
            self._start(self._arrival(gap), gap)

    def _start(self, work: Coroutine[Any, Any, _Discoveries], gap: Gap | None) -> None:
        self._tasks[asyncio.create_task(work)] = gap

    async def _first_search(self) -> _Discoveries:
        return _Discoveries(await self._search(self._low))

    async def _arrival(self, gap: Gap) -> _Discoveries:
        """Return the next queues of a gap that get jobs."""
        # Jobs that are handed over to other workers count, or this one would receive all their
        # events, and none of the jobs.
        parts = (*self._parts, b"held/")
        async with self._client.watch(
            gap.low, range_end=gap.high, start_revision=gap.revision + 1, no_delete=True
        ) as watch:
            while True:
                batch = await next_batch(watch)
                found = (queue_of_key(self._places, each.kv.key, parts) for each in batch.events)
                if queues := dict.fromkeys(queue for queue in found if queue is not None):
                    return _Discoveries(queues, Gap(gap.low, gap.high, batch.revision))

    # --- while more queues have jobs ---

    async def _take_turns(self) -> None:
        """Serve the queues with jobs in turns, until there is room for all."""
        while True:
            last = next(reversed(self._served), None)
            start = self._low if last is None else ops.prefix_end(prefix_of(self._places, last))
            found = await self._search(start)
            turn = list(found)[:MATCHES_MAX]
            self.has_searched = True
            self._serve(turn)
            if len(found) <= MATCHES_MAX:
                self.warning = ""
                return
            if not self.warning:
                self.warning = (
                    f"more than {MATCHES_MAX} queues that fit {self._pattern} have jobs; "
                    "they take turns, so their jobs may start late"
                )
                log.warning(self.warning, worker=self._settings.name)
            parked = (found[q].startswith(self._places.queue(q).parked) for q in turn)
            await self._turn(has_parked=any(parked))

    async def _turn(self, *, has_parked: bool) -> None:
        """Return when the served queues have had their turn.

        It lasts until each was claimed from, however long the slots are busy. It ends before TURN_S
        only by running all their jobs: paused queues would make a busy loop otherwise, and parked
        jobs need the time to be admitted.
        """
        self._unasked = self._served.keys() - self._drained
        self._used.clear()
        with suppress(TimeoutError):
            async with asyncio.timeout(TURN_S):
                await self._until(
                    lambda: (
                        not has_parked
                        and bool(self._used)
                        and len(self._drained) == len(self._served)
                    )
                )
        await self._until(lambda: not self._unasked)

    async def _until(self, is_met: Callable[[], bool]) -> None:
        while not is_met():
            self._heard.clear()
            await self._heard.wait()


async def _cancel(tasks: Collection[asyncio.Task[_Discoveries]]) -> None:
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)
