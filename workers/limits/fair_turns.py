"""Keeps the turns of lanes under a fair limit, from their admission until a worker claims them.

A *lane* is the parked jobs with the same priority and limits, such as those of one customer. In
each *round*, the steward admits jobs from the lanes in turn, which makes them ready.

But workers claim the oldest ready job, so a customer with an old backlog would overtake every other
customer's ready job, again and again. Invariant: a job is admitted only if the ready jobs of its
queue are from its own lane or its own round. Otherwise the limit *drains*: it admits nothing until
the last ready job is claimed. See `fair_windows` for how many jobs it then admits.
"""

import asyncio
from collections.abc import Callable, Iterable

from attrs import Factory, define

from coord.client.concurrency.tasks import first_of
from coord.protocol.requests import SortOrder
from coord.recipes.mirror import Mirror
from coord.recipes.parts.interfaces import only
from coord.recipes.parts.waits import until_gone
from coord.workers.limits.fair_windows import FairWindows
from coord.workers.limits.lanes import LaneKey
from coord.workers.limits.mirror import LimitMirror
from coord.workers.limits.rule import QUEUE
from coord.workers.steward.chore import Tenure


@define
class _ReadyJobs:
    """Where the ready jobs under a fair limit may come from. Both are empty after a drain.

    Attributes:
        lanes: the lanes from which this steward has admitted jobs.
        has_unknown_lanes: whether jobs may be left from before this steward saw the fair rule.
    """

    lanes: set[LaneKey] = Factory(set)
    has_unknown_lanes: bool = False


class FairTurns:
    """Sizes and drains the fair limits. Call `close` to end its watches."""

    def __init__(self, tenure: Tenure, mirror: LimitMirror, wake: Callable[[str], None]) -> None:
        """Prepare; `wake` is called with a limit that has finished draining."""
        self._client = tenure.client
        self._places = tenure.places
        self._lanes = mirror.lanes
        self._usage = mirror.usage
        self._wake = wake
        self._ready_jobs: dict[str, _ReadyJobs] = {}
        """Has an entry for each fair limit."""
        self._drains: dict[str, asyncio.Task[None]] = {}
        self._limits_changed = asyncio.Event()

    def review(self, served: Iterable[LaneKey] = ()) -> None:
        """Decide which limits drain. Call this before each round, and after it with its lanes.

        Raises:
            Unavailable: a queue could not be read or watched.
        """
        for limit in [limit for limit, drain in self._drains.items() if drain.done()]:
            self._drains.pop(limit).result()
            self._ready_jobs[limit] = _ReadyJobs()
        if self._ready_jobs.keys() != self._usage.rules.fair_limits:
            self._update_fair_limits()
        if self._ready_jobs:
            self._note_served(served)
        for limit in self._ready_jobs:
            if limit not in self._drains and self._could_overtake(limit):
                self._start_drain(limit)
        self._usage.draining = self._drains.keys()

    async def follow_workers(self, on_resized: Callable[[list[str]], None]) -> None:
        """Update the windows from the registry while any limit is fair, until cancelled."""
        while True:
            await self._limits_changed.wait()
            self._limits_changed.clear()
            if self._ready_jobs:
                await first_of(self._size_windows(on_resized), self._limits_changed.wait())

    async def close(self) -> None:
        """End all watches."""
        for drain in self._drains.values():
            drain.cancel()
        await asyncio.gather(*self._drains.values(), return_exceptions=True)

    def _update_fair_limits(self) -> None:
        self._ready_jobs = {
            limit: self._ready_jobs.get(limit) or _ReadyJobs(has_unknown_lanes=True)
            for limit in sorted(self._usage.rules.fair_limits)
        }
        self._limits_changed.set()

    def _note_served(self, served: Iterable[LaneKey]) -> None:
        for lane in served:
            _, lane_limits = lane
            for limit in self._ready_jobs.keys() & lane_limits:
                self._ready_jobs[limit].lanes.add(lane)

    def _could_overtake(self, limit: str) -> bool:
        """Tell whether a job waits for a limit while a job of another lane may be ready."""
        if not self._lanes.needs(limit):
            return False
        ready = self._ready_jobs[limit]
        return ready.has_unknown_lanes or any(
            not self._lanes.is_alone(lane, [limit]) for lane in ready.lanes
        )

    async def _size_windows(self, on_resized: Callable[[list[str]], None]) -> None:
        windows = FairWindows(self._ready_jobs)
        async with Mirror(self._client, self._places.workers) as registry:
            changed_keys = list(registry.keys)
            while True:
                for key in changed_keys:
                    windows.set_worker(key, registry.keys.get(key))
                if resized_limits := self._usage.rules.set_windows(windows.sizes()):
                    on_resized(resized_limits)
                changed_keys = [event.kv.key for event in await registry.change()]

    def _start_drain(self, limit: str) -> None:
        drain = self._drains[limit] = asyncio.create_task(self._until_last_is_claimed(limit))
        drain.add_done_callback(lambda _: self._wake(limit))

    async def _until_last_is_claimed(self, limit: str) -> None:
        ready = self._places.queue(limit.removeprefix(QUEUE)).ready
        reply = await self._client.get(ready, prefix=True, limit=1, sort_order=SortOrder.DESCEND)
        if last := only(reply):
            await until_gone(self._client, last.key, last.create_revision, reply.revision)
