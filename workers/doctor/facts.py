"""Collects the facts about health besides the overview: waiting jobs, failures and delays."""

import asyncio
import time
from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable, Iterable, Mapping
from itertools import chain, filterfalse

from attrs import evolve, field, frozen

from coord.doctor.cluster_facts import ClusterFacts, find_cluster_facts
from coord.doctor.finding import Finding
from coord.doctor.members import Member
from coord.errors import CoordError, Refused
from coord.recipes.mirror import read_all
from coord.workers.builds.reports import Builds, read_builds
from coord.workers.doctor.acknowledgements import Acknowledgement, read_acknowledgements
from coord.workers.doctor.backlog import Backlog
from coord.workers.doctor.blocked_keys import BlockedKey, read_blocked_keys
from coord.workers.doctor.celery_backlogs import read_celery_backlogs
from coord.workers.doctor.disk_usage import find_disk_usage
from coord.workers.doctor.failed_pushes import read_push_time
from coord.workers.doctor.failing_schedules import read_failing_schedules
from coord.workers.doctor.flow_findings import find_flow_findings
from coord.workers.doctor.import_failures import ImportFailure, read_import_failures
from coord.workers.doctor.isolation import Isolation
from coord.workers.doctor.partial_runs import find_partial_runs
from coord.workers.doctor.protection_findings import find_protection_findings
from coord.workers.doctor.recipe_findings import find_recipe_findings
from coord.workers.doctor.relays import RelayReport, read_reports
from coord.workers.doctor.run_backlogs import (
    read_schedule_backlogs,
    read_stage_backlogs,
    read_steward_backlogs,
)
from coord.workers.doctor.run_health import RunHealth, are_repaired, read_run_health
from coord.workers.doctor.setting_findings import find_setting_findings
from coord.workers.doctor.shared_names import find_shared_names
from coord.workers.doctor.started_backlogs import read_started_backlogs
from coord.workers.doctor.successes import Successes
from coord.workers.doctor.superseded_jobs import replay_risk
from coord.workers.doctor.vanished_items import find_vanished_items
from coord.workers.doctor.waiting_backlogs import read_waiting_backlogs
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.fleet.format_level import FormatLevel
from coord.workers.jobs.fleet.holds import read_holds
from coord.workers.jobs.job import JobId
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.lifecycle.expiries import Expired
from coord.workers.jobs.lifecycle.transitions import due_unix_ms
from coord.workers.jobs.queries.error_groups import ErrorGroup, find_last_dead
from coord.workers.jobs.queries.lookup import find, status_from_key
from coord.workers.jobs.queries.queues import QueueView
from coord.workers.jobs.queries.status import JobStatus, is_stopped, why_in_short
from coord.workers.jobs.quota import QuotaView
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore
from coord.workers.limits.quotas.store import QuotaStore
from coord.workers.limits.store import LimitView, count_limits
from coord.workers.overview.reader import read_members, read_overview
from coord.workers.overview.values import Overview
from coord.workers.schedules.bulk_actions.abandoned_actions import read_abandoned
from coord.workers.schedules.keys import SchedulePlaces
from coord.workers.statistics.counts import LastSuccess
from coord.workers.statistics.reader import PeriodCache, read_last_successes

DEAD_LOOKED_AT = 50  # per queue, as examples
# Above this many dead jobs, they are reported without checking each for a later success.
REPAIRED_MAX = 10_000
READS = 5  # number of reads to time, one after another

READING_CHECKS: dict[str, Callable[[JobSpace, Overview], Awaitable[Iterable[Finding]]]] = {
    "partial_runs": find_partial_runs,
    "recipes": find_recipe_findings,
    "settings": find_setting_findings,
    "shared_names": find_shared_names,
    "vanished_items": find_vanished_items,
}
"""The checks that read their own data, by name. The console and the metrics also run them."""


@frozen
class QueueFacts:
    """The state of one queue, with its workers and a sample of its jobs.

    Attributes:
        view: its state, as for `coord queue show`.
        served_by: live workers that serve it and are not stopping.
        oldest: the job that is claimed next; None if none is ready.
        dead: the first of its dead jobs.
        is_repaired: whether the work of all its dead jobs was redone or is no longer needed.
        blocked_keys: the order keys that these jobs block.
        replay_risk: why replaying all its dead jobs could restore old data; "" if it cannot.
        last_dead_unix_ms: when its latest dead job failed; 0 if unknown.
        failed_push_unix_ms: the scheduled time of that job if it is a push; otherwise None.
        by_function: the same facts for the dead jobs of each function; see `dead_functions`.
        dead_groups: in `by_function`, the dead jobs by their kind of error.
        latest_dead: in `by_function`, the latest dead job of each of the most recent groups.
    """

    view: QueueView
    served_by: tuple[str, ...] = ()
    oldest: JobStatus | None = None
    dead: tuple[JobStatus, ...] = ()
    is_repaired: bool = False
    replay_risk: str = ""
    last_dead_unix_ms: int = 0
    failed_push_unix_ms: int | None = None
    by_function: Mapping[str, QueueFacts] = field(factory=dict)
    dead_groups: tuple[ErrorGroup, ...] = ()
    latest_dead: tuple[JobStatus, ...] = ()
    blocked_keys: tuple[BlockedKey, ...] = ()

    @property
    def causes(self) -> Counter[str]:
        """The causes of these dead jobs, one line each, with their number."""
        return Counter(why_in_short(status) for status in self.dead)


@frozen
class Facts:
    """The data from which `findings` determines the health of a cluster and a job space.

    Attributes:
        unix_ms: the time, by this machine's clock.
        members: the members of the cluster.
        overview: the overview; None if it cannot be read.
        store_error: why the store does not answer; "" if it does.
        refusal: the error, if the store has refused this user instead of answering.
        queues: the queues by name.
        limits: the limits by name.
        due_unix_ms: the scheduled time of the steward's earliest timer; None if there is none.
        read_ms: durations of linearizable reads, sorted.
        counts: number of keys by place.
        cluster: facts about the members.
        flows: what is wrong with durable functions.
        runs: the health of schedules and pipelines.
        quotas: the quotas, with their usage.
        relays: the last report on each outbox.
        protections: the roles that are outdated, and the protections that are off.
        holds: why no worker may enter the space.
        abandoned: the bulk actions on schedules whose processes have died.
        acknowledgements: the acknowledged problems, by name.
        builds: the elected builds.
        backlogs: the pending work that may be stalled.
        successes: the last success of each function.
        expiries: the jobs that have expired, by queue.
        found: the findings of `READING_CHECKS`, and one for each read that has failed. The facts
            of such a read have their default values.
        limiting_workers: the workers that keep the space below the newest format level.
        disk_usage: the job functions that use the most space, if a disk is filling.
        import_failures: the workers that could not import their application.
    """

    unix_ms: int
    members: tuple[Member, ...] = ()
    overview: Overview | None = None
    store_error: str = ""
    queues: tuple[QueueFacts, ...] = ()
    limits: tuple[LimitView, ...] = ()
    due_unix_ms: int | None = None
    read_ms: tuple[float, ...] = ()
    counts: dict[str, int] = field(factory=dict)
    cluster: ClusterFacts = field(factory=ClusterFacts)
    flows: tuple[Finding, ...] = ()
    runs: RunHealth = field(factory=RunHealth)
    relays: tuple[RelayReport, ...] = ()
    quotas: tuple[QuotaView, ...] = ()
    protections: tuple[Finding, ...] = ()
    holds: tuple[str, ...] = ()
    abandoned: tuple[str, ...] = ()
    acknowledgements: Mapping[str, Acknowledgement] = field(factory=dict)
    builds: Builds = field(factory=Builds)
    backlogs: tuple[Backlog, ...] = ()
    successes: Mapping[str, LastSuccess] = field(factory=dict)
    expiries: Mapping[str, Expired] = field(factory=dict)
    found: tuple[Finding, ...] = ()
    limiting_workers: tuple[str, ...] = ()
    disk_usage: tuple[Finding, ...] = ()
    import_failures: tuple[ImportFailure, ...] = ()
    refusal: Refused | None = None


async def find_facts(
    store: JobStore, *, compare_all: bool = False, with_disk_usage: bool = True
) -> Facts:
    """Collect all health facts. An error from the store is returned in `Facts.store_error`.

    Args:
        store: the job store, whose client is also used to ask the members.
        compare_all: compare the data of the members however many keys there are.
        with_disk_usage: if a disk is filling, find the largest job functions. This takes hundreds
            of reads, and yields only notes.
    """
    now_unix_ms = store.job_space.timer.now_unix_ms()
    try:
        facts = await _read_store_facts(store, with_disk_usage)
    except CoordError as error:
        facts = build_outage_facts(now_unix_ms, error)
    # Members get little time to answer, so they are asked after the login.
    isolation = Isolation(store.job_space)
    try:
        members, cluster = await isolation.read(
            "members", _examine_members(store, compare_all), ((), ClusterFacts())
        )
    except CoordError as error:
        return build_outage_facts(now_unix_ms, error)
    facts = evolve(facts, unix_ms=now_unix_ms, members=members, cluster=cluster)
    return with_failures(facts, isolation)


def build_outage_facts(now_unix_ms: int, error: CoordError) -> Facts:
    """Return the facts about a store that does not answer this user."""
    refusal = error if isinstance(error, Refused) else None
    return Facts(now_unix_ms, store_error=str(error) or type(error).__name__, refusal=refusal)


def with_failures(facts: Facts, isolation: Isolation) -> Facts:
    """Return a copy of `facts` that also reports the reads that have failed in `isolation`."""
    return evolve(facts, found=(*facts.found, *isolation.failures))


async def _read_store_facts(store: JobStore, with_disk_usage: bool) -> Facts:
    """Read the quick facts, and add those that need slow or timed reads."""
    read_ms = await _time_reads(store)
    isolation = Isolation(store.job_space)
    read = isolation.read
    overview = await read("overview", read_overview(store), None)
    if overview is None:
        reading_facts = _read_independent_facts(store, store.job_space.timer.now_unix_ms())
        suspended_queues = None
    else:
        reading_facts = quick_facts(store, overview, all_runs=True)
        suspended_queues = [queue.name for queue in overview.queues if queue.suspended]

    async def read_with_protections() -> Facts:
        facts = await reading_facts
        finding = find_protection_findings(store, facts.builds, has_outbox=bool(facts.relays))
        return evolve(facts, protections=await read("protections", finding, ()))

    async def read_disk_usage() -> tuple[Finding, ...]:
        if not (with_disk_usage and overview):
            return ()
        return await read("disk_usage", find_disk_usage(store.job_space, overview.members), ())

    facts, counts, flows, usage = await asyncio.gather(
        read_with_protections(),
        read("key_counts", _count_keys(store), {}),
        read("durable_functions", find_flow_findings(store, suspended_queues), ()),
        read_disk_usage(),
    )
    facts = evolve(facts, read_ms=read_ms, counts=counts, flows=flows, disk_usage=usage)
    return with_failures(facts, isolation)


async def _examine_members(
    store: JobStore, compare_all: bool
) -> tuple[tuple[Member, ...], ClusterFacts]:
    """Return the members, and the facts about the cluster that asking them yields."""
    members = await read_members(store)
    timer = store.job_space.timer
    return members, await find_cluster_facts(store.client, members, timer, compare_all=compare_all)


async def quick_facts(
    store: JobStore,
    overview: Overview,
    *,
    all_runs: bool = False,
    periods: PeriodCache | None = None,
) -> Facts:
    """Return the facts that a few small reads give, without timing or repeated reads.

    With `all_runs`, the whole history of each schedule is searched for outdated runs. A caller that
    asks repeatedly passes the same `periods`, so that unchanged statistics are decoded only once.

    Raises:
        CoordError: the store does not answer.
    """
    job_space = store.job_space
    isolation = Isolation(job_space)
    read = isolation.read
    facts, runs, queues, found = await asyncio.gather(
        _read_independent_facts(store, overview.unix_ms),
        read_run_health(job_space, overview.schedules, all_runs=all_runs),
        _read_queue_facts(store, overview, isolation),
        asyncio.gather(
            *(read(name, check(job_space, overview), ()) for name, check in READING_CHECKS.items())
        ),
    )
    facts = evolve(
        facts,
        members=overview.members,
        overview=overview,
        cluster=ClusterFacts(listed=overview.listed),
        queues=queues,
        runs=runs,
        found=(*facts.found, *chain.from_iterable(found), *runs.failed_checks),
    )
    facts = await _add_backlogs(job_space, overview, facts, periods, isolation)
    return with_failures(facts, isolation)


async def _read_independent_facts(store: JobStore, now_unix_ms: int) -> Facts:
    """Return the quick facts that need no overview."""
    job_space = store.job_space
    client = store.client
    places = store.places
    isolation = Isolation(job_space)
    read = isolation.read
    limits, due, quotas, relays, import_failures, holds = await asyncio.gather(
        read("limits", count_limits(client, places, now_unix_ms), []),
        read("timers", _read_earliest_timer(store), None),
        read("quotas", QuotaStore(job_space).list(), ()),
        read("relays", read_reports(store), ()),
        read("imports", read_import_failures(job_space), ()),
        read("holds", read_holds(client, places), ()),
    )
    abandoned, acknowledgements, builds, successes, expiries, limiting = await asyncio.gather(
        read("bulk_actions", read_abandoned(client, SchedulePlaces(places)), ()),
        read("acknowledgements", read_acknowledgements(job_space), {}),
        read("builds", read_builds(store), Builds()),
        read("successes", read_last_successes(job_space), {}),
        read("expired_jobs", _read_expiries(job_space), {}),
        read("format_level", FormatLevel(client, places).read_limiting_workers(), ()),
    )
    facts = Facts(
        unix_ms=now_unix_ms,
        limits=tuple(limits),
        due_unix_ms=due,
        quotas=tuple(quotas),
        relays=relays,
        import_failures=import_failures,
        holds=holds,
        abandoned=tuple(abandoned),
        acknowledgements=acknowledgements,
        builds=builds,
        successes=successes,
        expiries=expiries,
        limiting_workers=limiting,
    )
    return with_failures(facts, isolation)


async def _add_backlogs(
    job_space: JobSpace,
    overview: Overview,
    facts: Facts,
    periods: PeriodCache | None,
    isolation: Isolation,
) -> Facts:
    """Read all backlogs, and return a copy of `facts` with them and the stalled pipelines."""
    now = facts.unix_ms
    runs = facts.runs
    schedules = overview.schedules
    read = isolation.read
    successes = Successes(job_space, facts.successes, now, periods)
    reading_waiting = read_waiting_backlogs(
        job_space=job_space,
        overview=overview,
        served_by={queue.view.name: queue.served_by for queue in facts.queues},
        runs=runs,
        limits=facts.limits,
        successes=successes,
    )
    # Not concurrently with the started jobs, because both load counts into `successes`.
    backlogs = await read("waiting_jobs", reading_waiting, [])
    started, *others = await asyncio.gather(
        read("started_jobs", read_started_backlogs(job_space, overview, successes), []),
        read("late_runs", read_schedule_backlogs(job_space, schedules, now), []),
        read("failing_schedules", read_failing_schedules(job_space, schedules), []),
        read("steward", read_steward_backlogs(job_space, facts.due_unix_ms), []),
        read("celery", read_celery_backlogs(job_space.client), []),
    )
    backlogs += started
    stalled_subjects = {backlog.about for backlog in backlogs if backlog.is_stalled(now)}
    stage_backlogs = await read(
        "stages", read_stage_backlogs(job_space, runs, stalled_subjects, now), []
    )
    backlogs += chain.from_iterable(others)
    idle_pipelines = {backlog.about for backlog in stage_backlogs}
    stalled = tuple(
        id_and_run for id_and_run in runs.living if f"pipeline {id_and_run[0]}" in idle_pipelines
    )
    return evolve(facts, backlogs=(*backlogs, *stage_backlogs), runs=evolve(runs, stalled=stalled))


async def _read_expiries(job_space: JobSpace) -> dict[str, Expired]:
    """Return the record of expired jobs for each queue that has one."""
    prefix = job_space.places.last_expiries
    return {
        key.removeprefix(prefix).decode(errors="replace"): Expired.decode(kv.value)
        for key, kv in (await read_all(job_space.client, prefix, prefix=True))[0].items()
    }


def free_slots(overview: Overview, queue: QueueFacts) -> int:
    """Return how many more jobs the workers of a queue could run."""
    return sum(
        max(0, worker.slots - worker.held)
        for worker in overview.workers
        if worker.name in queue.served_by
    )


async def _read_queue_facts(
    store: JobStore, overview: Overview, isolation: Isolation
) -> tuple[QueueFacts, ...]:
    workers = [worker for worker in overview.workers if not worker.ending]
    error_groups = defaultdict[str, list[ErrorGroup]](list)
    stopped_groups = defaultdict[str, list[ErrorGroup]](list)
    for group in overview.errors:
        (stopped_groups if group.is_stopped else error_groups)[group.queue].append(group)

    def build_facts(view: QueueView) -> QueueFacts:
        served_by = tuple(worker.name for worker in workers if worker.runs(view.name))
        if not view.heads:
            return QueueFacts(view, served_by)
        oldest = status_from_key(JobId(view.name, view.oldest_item), State.READY, view.heads[0])
        return QueueFacts(view, served_by, oldest)

    async def read_with_dead_jobs(view: QueueView) -> QueueFacts:
        first_page = page = await store.list(view.name, State.DEAD, DEAD_LOOKED_AT)
        blocked_keys = await read_blocked_keys(store.job_space, first_page.jobs)
        # The dead jobs of a cancelled tag are no problem, unless other jobs wait behind them.
        blockers = [key.dead_job for key in blocked_keys if is_stopped(key.dead_job)]
        stopped_count = sum(it.dead for it in stopped_groups[view.name]) - len(blockers)
        dead_count = max(view.counts[State.DEAD] - stopped_count, 0)
        view = evolve(view, counts={**view.counts, State.DEAD: dead_count})
        is_repaired = dead_count <= REPAIRED_MAX and not blockers
        while is_repaired:
            is_repaired = await are_repaired(store.job_space, page.jobs)
            if not is_repaired or not page.after:
                break
            page = await store.list(view.name, State.DEAD, after=page.after)
        risk = "" if is_repaired else await replay_risk(store, view.name)
        queue = evolve(
            build_facts(view),
            dead=(*filterfalse(is_stopped, first_page.jobs), *blockers),
            is_repaired=is_repaired,
            replay_risk=risk,
            blocked_keys=blocked_keys,
        )
        return await _add_last_dead(store.job_space, queue, error_groups[view.name])

    async def read_isolated(view: QueueView) -> QueueFacts:
        return await isolation.read("dead_jobs", read_with_dead_jobs(view), build_facts(view))

    queues_with_dead = [view for view in overview.queues if view.counts[State.DEAD]]
    facts_by_queue = {
        queue.view.name: queue for queue in await with_each(queues_with_dead, read_isolated)
    }
    return tuple(facts_by_queue.get(view.name) or build_facts(view) for view in overview.queues)


async def _add_last_dead(
    job_space: JobSpace, queue: QueueFacts, groups: list[ErrorGroup]
) -> QueueFacts:
    """Return a copy of `queue` with the facts about its latest dead job."""
    last_dead = await find_last_dead(job_space, groups)
    if last_dead is None:
        return queue
    failed_unix_ms, job_id = last_dead
    status = next((status for status in queue.dead if status.id == job_id), None)
    status = status or await find(job_space, job_id)
    push_unix_ms = await read_push_time(job_space, status) if status else None
    return evolve(queue, last_dead_unix_ms=failed_unix_ms, failed_push_unix_ms=push_unix_ms)


async def _read_earliest_timer(store: JobStore) -> int | None:
    """Return the Unix ms of the steward's earliest timer; None if missing or unreadable."""
    reply = await store.client.get(store.places.due, prefix=True, limit=1)
    for kv in reply.kvs:
        try:
            return due_unix_ms(store.places, kv.key)
        except ValueError:
            return None
    return None


async def _time_reads(store: JobStore) -> tuple[float, ...]:
    """Time `READS` linearizable reads, and return the sorted durations in milliseconds."""
    took_ms = []
    for _ in range(READS):
        before_s = time.perf_counter()
        await store.client.get(store.places.steward, limit=1)
        took_ms.append(1000 * (time.perf_counter() - before_s))
    return tuple(sorted(took_ms))


async def _count_keys(store: JobStore) -> dict[str, int]:
    """Count the keys of the whole space, and of each of its main prefixes."""
    places = store.places
    prefixes = {
        "all": places.space, "queues": places.queues, "due": places.due, "cancel": places.cancels,
        "limits": places.limits, "groups": places.groups, "progress": places.progress,
        "workers": places.workers, "schedules": places.schedules, "pipelines": places.pipelines,
        "gates": places.gates,
    }  # fmt: skip
    replies = await asyncio.gather(
        *(store.client.get(prefix, prefix=True, count_only=True) for prefix in prefixes.values())
    )
    return {name: reply.count for name, reply in zip(prefixes, replies, strict=True)}
