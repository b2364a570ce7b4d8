"""A circuit breaker for jobs that multiply: it pauses their queue far above a quota.

A quota never refuses a spawned job, because its parent has already run. That is safe for a fan-out,
which ends by itself, but not for recursion. A pause loses no job and repeats none.
"""

import asyncio
from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence

import structlog

from coord.errors import MaybeDone, Unavailable
from coord.workers.child_protocol import Spawned
from coord.workers.jobs.job import decode_job
from coord.workers.jobs.queues import PAUSE
from coord.workers.jobs.quota import QuotaView, quotas_over
from coord.workers.jobs.quota_guard import DUTY_PARTS, FRESH_MS
from coord.workers.jobs.quota_usage import if_permitted, views_over
from coord.workers.jobs.store import JobStore
from coord.workers.worker.held_job import HeldJob

SHARE_MAX = 2  # of a quota; producers may fill it, and the jobs that they add need room to spawn

log = structlog.get_logger("workers")


class RunawayGuard:
    """Learns which functions are recursive from the jobs that one worker runs."""

    def __init__(self, store: JobStore) -> None:
        self._store = store
        self._spawns: defaultdict[str, set[str]] = defaultdict(set)
        """The names of the functions that each function has spawned."""
        self._unchecked: defaultdict[tuple[str, str], set[str]] = defaultdict(set)
        """The queues that have grown, by the queue and the function of the parents."""
        self._added = asyncio.Event()

    def add(self, parent: HeldJob, spawned: Sequence[Spawned]) -> None:
        """Note the jobs that a job has spawned."""
        name = parent.job.name
        self._spawns[name].update(job.name for each in spawned if (job := decode_job(each.value)))
        if len(spawned) > 1 and _is_recursive(name, self._spawns):
            self._unchecked[parent.id.queue, name].update(each.queue for each in spawned)
            self._added.set()

    async def run(self) -> None:
        """Measure the quotas that recursive jobs add to, until cancelled."""
        timer = self._store.site.timer
        while True:
            await self._added.wait()
            self._added.clear()
            unchecked, self._unchecked = self._unchecked, defaultdict(set)
            began_ms, pause_ms = timer.now_unix_ms(), FRESH_MS
            try:
                if await if_permitted(self._check(unchecked)):
                    pause_ms = DUTY_PARTS * (timer.now_unix_ms() - began_ms)
            except (Unavailable, MaybeDone) as error:  # the next spawn causes another check
                log.warning("cannot check spawned jobs against quotas", error=str(error))
            await timer.until(began_ms + pause_ms)

    async def _check(self, grown: Mapping[tuple[str, str], Collection[str]]) -> bool:
        """Pause the queues that have overrun a quota; return whether any quota applies."""
        queues = {queue for some in grown.values() for queue in some}
        views = await views_over(self._store.client, self._store.places, queues)
        for view in (each for each in views if each.share > SHARE_MAX):
            for (queue, name), targets in grown.items():
                if any(quotas_over(each, {view.name: view.quota}) for each in targets):
                    await self._pause(queue, name, view)
        return bool(views)

    async def _pause(self, queue: str, name: str, view: QuotaView) -> None:
        if not (await self._store.client.get(self._store.places.queue(queue).shut + PAUSE)).kvs:
            reason = (
                f"the recursive job {name} has overrun quota {view.name} ({view}); "
                "raise the quota or purge jobs, then resume the queue"
            )
            await self._store.pause(queue, reason)
            log.error("queue paused", queue=queue, reason=reason)


def _is_recursive(name: str, spawns: Mapping[str, set[str]]) -> bool:
    reached: set[str] = set()
    frontier = spawns[name]
    while frontier:
        reached |= frontier
        frontier = {child for each in frontier for child in spawns.get(each, ())} - reached
    return name in reached
