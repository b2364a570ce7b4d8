"""Counts the jobs of a space, in all its queues, limits and schedules: see `count_jobs`."""

import asyncio
from collections.abc import Mapping
from functools import partial

from attrs import field, frozen

from coord.client import ops
from coord.recipes.parts.interfaces import only
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.job import decode_job
from coord.workers.jobs.queues import QueueView
from coord.workers.jobs.quota import QuotaView
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore
from coord.workers.limits.store import count_limits
from coord.workers.overview.findings import LATE_MS
from coord.workers.overview.reader import count_startable, read_queues
from coord.workers.overview.relays import RelayReport, read_reports
from coord.workers.overview.run_health import RunHealth, read_run_health
from coord.workers.quotas.store import QuotaStore
from coord.workers.schedules.store import ScheduleStore


@frozen
class JobNumbers:
    """The number of jobs of a space.

    Attributes:
        queues: all queues.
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
    queues, _ = await read_queues(store)
    waiting_s, found, workers, late, runs = await asyncio.gather(
        with_each(queues, partial(_waiting_s, store)),
        count_limits(store.client, store.places, store.site.timer.now_unix_ms()),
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
    start = ready = store.places.queue(queue.name).ready
    now_unix_ms, ages_ms = store.site.timer.now_unix_ms(), [0]
    while kv := only(await store.client.get(start, range_end=ops.prefix_end(ready), limit=1)):
        if job := decode_job(kv.value):
            ages_ms.append(now_unix_ms - max(job.created_unix_ms, job.due_unix_ms))
        start = ops.prefix_end(kv.key[: len(ready) + 1])  # the first digit is the rank
    return max(ages_ms) / 1000


async def _schedules_late(store: JobStore) -> int:
    schedules = ScheduleStore(store.client, store.places, store.site.timer)
    late_unix_ms = store.site.timer.now_unix_ms() - LATE_MS
    return sum(
        one.next_unix_ms is not None and one.next_unix_ms < late_unix_ms
        for one in await schedules.list()
    )
