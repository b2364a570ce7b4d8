"""Counts the jobs of a space, in all its queues, limits and schedules: see `count_jobs`."""

import asyncio
from collections.abc import Mapping

from attrs import field, frozen

from coord.workers.jobs.queues import QueueView, waited_ms
from coord.workers.jobs.quota import QuotaView
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore
from coord.workers.limits.store import count_limits
from coord.workers.overview.findings import LATE_MS
from coord.workers.overview.reader import count_startable, read_queues
from coord.workers.overview.relays import RelayReport, read_reports
from coord.workers.overview.run_health import RunHealth, read_run_health
from coord.workers.overview.unrun import Unrun, find_unrunnable
from coord.workers.quotas.store import QuotaStore
from coord.workers.schedules.store import ScheduleStore
from coord.workers.worker_registry import living_workers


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
        unrun: the jobs and schedules that no living worker can run.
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
    unrun: tuple[Unrun, ...] = ()


async def count_jobs(store: JobStore) -> JobNumbers:
    """Count the jobs. They are never listed, so 100,000 jobs cost as much as ten."""
    client, places, timer = store.client, store.places, store.site.timer
    (queues, _), schedules, limits, workers = await asyncio.gather(
        read_queues(store),
        ScheduleStore(client, places, timer).list(),
        count_limits(client, places, timer.now_unix_ms()),
        living_workers(client, places),
    )
    now_unix_ms = timer.now_unix_ms()
    late_unix_ms = now_unix_ms - LATE_MS
    return JobNumbers(
        queues,
        {one.name: waited_ms(one, now_unix_ms) / 1000 for one in queues},
        {one.name: (one.waiting_count, one.room == 0) for one in limits},
        len(workers),
        sum(one.next_unix_ms is not None and one.next_unix_ms < late_unix_ms for one in schedules),
        await read_run_health(store.site, schedules),
        await read_reports(store),
        tuple(await QuotaStore(client, places, timer).list()),
        {one.name: one.counts[State.HELD] + await count_startable(store, one) for one in queues},
        await find_unrunnable(store, workers, queues, schedules),
    )
