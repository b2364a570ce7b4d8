"""Counts the jobs of a space, in all its queues, limits and schedules: see `count_jobs`.

The steward computes the metrics of the job space when it is scraped, at most every 5 seconds. It
examines every queue, limit, schedule, gate and pipeline, but reads only the first ready and dead
jobs of each queue. A slow count continues in the background, and the next scrape gets its result.
The workers' statistics are kept between scrapes, and only changed periods are read again.
"""

from collections.abc import Mapping

from attrs import field, frozen

from coord.doctor.finding import Finding, Severity
from coord.workers.builds.reports import BuildReport
from coord.workers.doctor.facts import quick_facts
from coord.workers.doctor.findings import findings
from coord.workers.doctor.relays import RelayReport
from coord.workers.doctor.run_health import RunHealth
from coord.workers.jobs.queries.queues import QueueView, waited_ms
from coord.workers.jobs.quota import QuotaView
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore
from coord.workers.monitoring.last_runs import LastRuns
from coord.workers.overview.reader import count_startable, read_job_overview
from coord.workers.overview.unrunnable import UnrunnableGroup
from coord.workers.statistics.reader import PeriodCache

LATE_MS = 10_000


@frozen
class JobNumbers:
    """The values behind the cluster-wide job metrics of one space.

    Attributes:
        queues: all queues.
        waiting_s: for each queue, how long its oldest ready job has waited; 0 if there is none.
        limits: for each limit, the number of waiting jobs, and whether it currently admits none.
        workers: number of live workers.
        schedules_late: number of schedules that are overdue by more than LATE_MS.
        runs: the health of schedules and pipelines.
        quotas: the quotas, with their usage.
        relays: the last report on each outbox.
        demand: for each queue, the jobs that run or could start now.
        unrun: the jobs and schedules that no live worker can run.
        problems: the errors and warnings that nobody has acknowledged.
        builds: the elected builds.
        functions_unix_ms, schedules_unix_ms: the last success of each.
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
    unrun: tuple[UnrunnableGroup, ...] = ()
    problems: tuple[Finding, ...] = ()
    builds: tuple[BuildReport, ...] = ()
    functions_unix_ms: Mapping[str, int] = field(factory=dict)
    schedules_unix_ms: Mapping[str, int] = field(factory=dict)


@frozen
class ScrapeCache:
    """Data that `count_jobs` reuses from one scrape to the next."""

    last_runs: LastRuns = field(factory=LastRuns)
    periods: PeriodCache = field(factory=PeriodCache)


async def count_jobs(store: JobStore, cache: ScrapeCache | None = None) -> JobNumbers:
    """Count the jobs, and judge their health. 100,000 waiting jobs cost as much as ten."""
    cache = cache or ScrapeCache()
    overview = await read_job_overview(store)
    facts = await quick_facts(store, overview, periods=cache.periods)
    queues = overview.queues
    all_findings = findings(facts)
    next_times = (listed.next_unix_ms for listed in overview.schedules)
    return JobNumbers(
        queues=queues,
        waiting_s={queue.name: waited_ms(queue, overview.unix_ms) / 1000 for queue in queues},
        limits={limit.name: (limit.waiting_count, limit.room == 0) for limit in facts.limits},
        workers=len(overview.workers),
        schedules_late=sum(
            overview.unix_ms - next_unix_ms > LATE_MS
            for next_unix_ms in next_times
            if next_unix_ms is not None
        ),
        runs=facts.runs,
        relays=facts.relays,
        quotas=facts.quotas,
        demand={
            queue.name: queue.counts[State.RUNNING] + await count_startable(store, queue)
            for queue in queues
        },
        unrun=overview.unrun,
        problems=tuple(
            finding for finding in all_findings if finding.severity is not Severity.NOTE
        ),
        builds=facts.builds.reports,
        functions_unix_ms={name: success.unix_ms for name, success in facts.successes.items()},
        schedules_unix_ms=await cache.last_runs.read(store.job_space, overview.schedules),
    )
