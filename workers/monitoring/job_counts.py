"""Counts the jobs of a space, with a bounded number of small reads: see `count_jobs`."""

import asyncio
from collections.abc import Mapping

from attrs import field, frozen

from coord.client import ops
from coord.recipes.parts.interfaces import only
from coord.workers.jobs.job import PRIORITY_MAX, decode_job, rank
from coord.workers.jobs.lookup import range_replies
from coord.workers.jobs.queues import QueueView
from coord.workers.jobs.quota import QuotaView
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore
from coord.workers.limits.store import LimitStore
from coord.workers.overview.findings import LATE_MS
from coord.workers.overview.reader import count_startable, read_queues
from coord.workers.overview.relays import RelayReport, read_reports
from coord.workers.overview.run_health import RunHealth, read_run_health
from coord.workers.overview.values import SCHEDULES_MAX
from coord.workers.quotas.store import QuotaStore
from coord.workers.schedules.store import ScheduleStore


@frozen
class JobNumbers:
    """The number of jobs of a space.

    Attributes:
        queues: the queues, at most QUEUES_MAX.
        waiting_s: for each queue, how long its oldest ready job has waited; 0 if there is none.
        limits: for each limit, the number of waiting jobs, and whether it currently admits none.
        workers: number of living workers.
        schedules_late: number of schedules that are overdue by more than LATE_MS.
        runs: the health of schedules and pipelines.
        quotas: the quotas, with their usage.
        relays: the last report on each outbox.
        demand: for each queue, the jobs that run or could start now.
    """

    queues: tuple[QueueView, ...]
    waiting_s: Mapping[str, float]
    limits: Mapping[str, tuple[int, bool]]
    workers: int
    schedules_late: int
    runs: RunHealth = field(factory=RunHealth)
    relays: tuple[RelayReport, ...] = ()
    quotas: tuple[QuotaView, ...] = ()
    demand: Mapping[str, int] = field(factory=dict)


async def count_jobs(store: JobStore) -> JobNumbers:
    """Count the jobs. They are never listed, so 100,000 jobs cost as much as ten."""
    limits = LimitStore(store.client, store.places, store.site.timer)
    queues, _ = await read_queues(store)
    waiting_s, found, workers, late, runs = await asyncio.gather(
        asyncio.gather(*(_waiting_s(store, queue) for queue in queues)),
        limits.list(),
        store.client.get(store.places.workers, prefix=True, count_only=True),
        _schedules_late(store),
        read_run_health(store.site),
    )
    return JobNumbers(
        queues,
        dict(zip((queue.name for queue in queues), waiting_s, strict=True)),
        {one.name: (one.waiting_count, one.room == 0) for one in found},
        workers.count,
        late,
        runs,
        await read_reports(store),
        tuple(await QuotaStore(store.client, store.places, store.site.timer).list()),
        {one.name: one.counts[State.HELD] + await count_startable(store, one) for one in queues},
    )


async def _waiting_s(store: JobStore, queue: QueueView) -> float:
    """Return how long the oldest ready job has waited, from the first job of each priority."""
    if not queue.counts[State.READY]:
        return 0.0
    ready = store.places.queue(queue.name).ready
    firsts = [
        ops.get(ready + rank(priority).encode(), prefix=True, limit=1)
        for priority in range(PRIORITY_MAX + 1)
    ]
    now_unix_ms = store.site.timer.now_unix_ms()
    ages_ms = [0]
    for answer in range_replies(await store.client.txn(success=firsts)):
        kv = only(answer)
        job = decode_job(kv.value) if kv is not None else None
        if job is not None:
            ages_ms.append(now_unix_ms - max(job.created_unix_ms, job.due_unix_ms))
    return max(ages_ms) / 1000


async def _schedules_late(store: JobStore) -> int:
    schedules = ScheduleStore(store.client, store.places, store.site.timer)
    counted = await store.client.get(schedules.places.specs, prefix=True, count_only=True)
    if not 0 < counted.count <= SCHEDULES_MAX:
        return 0
    late_unix_ms = store.site.timer.now_unix_ms() - LATE_MS
    return sum(
        one.next_unix_ms is not None and one.next_unix_ms < late_unix_ms
        for one in await schedules.list()
    )
