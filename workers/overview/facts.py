"""Collects the facts about health besides the overview: waiting jobs, failures and delays."""

import asyncio
import time
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence

from attrs import evolve, field, frozen

from coord.client import ops
from coord.diagnostics.cluster_facts import ClusterFacts, find_cluster_facts
from coord.diagnostics.finding import Finding
from coord.diagnostics.members import Member, statuses_of
from coord.errors import CoordError
from coord.recipes.parts.paging import read_each
from coord.workers.jobs.calls.order import line_key, order_limit
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.fields.tracebacks import headline
from coord.workers.jobs.fleet.holds import read_holds
from coord.workers.jobs.job import JobId
from coord.workers.jobs.lifecycle.transitions import due_unix_ms
from coord.workers.jobs.queries.listing import every_job
from coord.workers.jobs.queries.lookup import JobStatus, status_from_key
from coord.workers.jobs.queries.queues import QueueView
from coord.workers.jobs.quota import QuotaView
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore
from coord.workers.limits.store import LimitStore, LimitView, count_limits, read_limits
from coord.workers.overview.acknowledgements import Acknowledgement, read_acknowledgements
from coord.workers.overview.builds import Builds, read_builds
from coord.workers.overview.flow_findings import find_flow_findings
from coord.workers.overview.protection_findings import find_protection_findings
from coord.workers.overview.reader import read_members, read_overview
from coord.workers.overview.relays import RelayReport, read_reports
from coord.workers.overview.run_health import RunHealth, read_run_health
from coord.workers.overview.values import Overview
from coord.workers.pipelines.job_explanation import order_reason
from coord.workers.quotas.store import QuotaStore

DEAD_LOOKED_AT = 50  # per queue, as examples
UNMOVED_MS = 1_000
READS = 5  # number of reads to time, one after another


@frozen
class QueueFacts:
    """One queue.

    Attributes:
        view: its state, as for `coord queue show`.
        served_by: living workers that serve it and are not stopping.
        oldest: the job that is claimed next; None if none is ready.
        dead: the first of its dead jobs.
        blocked: for all of them that block their order key, how many jobs wait behind each.
    """

    view: QueueView
    served_by: tuple[str, ...] = ()
    oldest: JobStatus | None = None
    dead: tuple[JobStatus, ...] = ()
    blocked: tuple[tuple[JobStatus, int], ...] = ()

    @property
    def causes(self) -> Counter[str]:
        """The causes of these dead jobs, one line each, with their number."""
        return Counter(why_in_short(found) for found in self.dead)


@frozen
class Facts:
    """All collected facts.

    Attributes:
        unix_ms: the time, by this machine's clock.
        members: the members of the cluster.
        overview: the overview; None if the store does not answer.
        trouble: why it does not; "" if it does.
        queues: the queues by name.
        limits: the limits by name.
        due_unix_ms: the earliest due time; None if there is none.
        unmoved: queues ("queue NAME") and limits ("limit NAME") whose first job was still there
            after a second, although there was room for it.
        read_ms: durations of linearizable reads, sorted.
        counts: number of keys by place.
        cluster: facts about the members.
        flows: what is wrong with durable functions.
        runs: the health of schedules and pipelines.
        quotas: the quotas, with their usage.
        relays: the last report on each outbox.
        protections: the roles that are outdated, and the protections that are off.
        holds: why no worker may enter the space.
        acknowledgements: the problems that people know.
        builds: the elected builds.
    """

    unix_ms: int
    members: tuple[Member, ...] = ()
    overview: Overview | None = None
    trouble: str = ""
    queues: tuple[QueueFacts, ...] = ()
    limits: tuple[LimitView, ...] = ()
    due_unix_ms: int | None = None
    unmoved: frozenset[str] = frozenset()
    read_ms: tuple[float, ...] = ()
    counts: dict[str, int] = field(factory=dict)
    cluster: ClusterFacts = field(factory=ClusterFacts)
    flows: tuple[Finding, ...] = ()
    runs: RunHealth = field(factory=RunHealth)
    relays: tuple[RelayReport, ...] = ()
    quotas: tuple[QuotaView, ...] = ()
    protections: tuple[Finding, ...] = ()
    holds: tuple[str, ...] = ()
    acknowledgements: Mapping[str, Acknowledgement] = field(factory=dict)
    builds: Builds = field(factory=Builds)


async def find_facts(store: JobStore, *, compare_all: bool = False) -> Facts:
    """Collect all facts; a store that does not answer is one of them.

    Args:
        store: the job store, whose client is also used to ask the members.
        compare_all: compare the data of the members however many keys there are.
    """
    now_unix_ms = store.site.timer.now_unix_ms()
    members, cluster = await _examine_members(store, compare_all)
    try:
        read_ms = await _timed_reads(store)
        if not statuses_of(members):  # a first log-in can take longer than they get to answer
            members, cluster = await _examine_members(store, compare_all)
        overview = await read_overview(store)
        facts = await quick_facts(store, overview)
        unmoved, counts, flows, protections = await asyncio.gather(
            _unmoved(store, overview, facts.queues, facts.limits),
            _counts(store),
            find_flow_findings(store, [each.name for each in overview.queues if each.suspended]),
            find_protection_findings(store, facts.builds, has_outbox=bool(facts.relays)),
        )
        return evolve(
            facts,
            unix_ms=now_unix_ms,
            members=members,
            unmoved=unmoved,
            read_ms=read_ms,
            counts=counts,
            cluster=cluster,
            flows=flows,
            protections=protections,
        )
    except CoordError as error:
        trouble = str(error) or type(error).__name__
        return Facts(now_unix_ms, members, trouble=trouble, cluster=cluster)


async def _examine_members(
    store: JobStore, compare_all: bool
) -> tuple[tuple[Member, ...], ClusterFacts]:
    members, timer = await read_members(store), store.site.timer
    return members, await find_cluster_facts(store.client, members, timer, compare_all=compare_all)


async def quick_facts(store: JobStore, overview: Overview) -> Facts:
    """Return the facts that a few small reads give, without timing or repeated reads."""
    queues = await _queues(store, overview)
    return Facts(
        unix_ms=overview.unix_ms,
        members=overview.members,
        overview=overview,
        queues=queues,
        limits=await _limits(store),
        due_unix_ms=await _soonest_due(store),
        cluster=ClusterFacts(listed=overview.listed),
        quotas=tuple(await QuotaStore(store.client, store.places, store.site.timer).list()),
        relays=await read_reports(store),
        holds=await read_holds(store.client, store.places),
        runs=await read_run_health(store.site, overview.schedules),
        acknowledgements=await read_acknowledgements(store.site),
        builds=await read_builds(store.client),
    )


def why_in_short(found: JobStatus) -> str:
    """Return the cause of a failed job in one line."""
    ending, job = found.ending, found.job
    cause = ending.cause if ending is not None else ""
    if not cause and job is not None and job.history:
        cause = job.history[-1].cause
    return headline(cause)


def free_slots(overview: Overview, queue: QueueFacts) -> int:
    """Return how many more jobs the workers of a queue could run."""
    return sum(
        max(0, worker.slots - worker.held)
        for worker in overview.workers
        if worker.name in queue.served_by
    )


async def _unmoved(
    store: JobStore,
    overview: Overview,
    queues: Sequence[QueueFacts],
    limits: Iterable[LimitView],
) -> frozenset[str]:
    """Check again after a second where jobs are waiting although there is room for them."""
    suspects = {
        store.places.queue(queue.view.name).ready: (f"queue {queue.view.name}", queue.oldest.kv.key)
        for queue in queues
        if queue.oldest is not None and not queue.view.shut and free_slots(overview, queue)
    }
    explain = LimitStore(store.client, store.places, store.site.timer).explain
    served = {
        each.view.name for each in queues if not each.view.shut and free_slots(overview, each)
    }
    for limit in limits:
        if limit.waiting and limit.room != 0:
            job_id, kv = min(limit.waiting, key=lambda entry: entry[1].key)
            found = await store.find(job_id) if job_id.queue in served else None
            if found is None or await order_reason(store.site, found):
                continue  # it could not start anyway
            if not any(standing.is_full for standing in await explain(job_id)):
                suspects[store.places.waiting(limit.name)] = (f"limit {limit.name}", kv.key)
    if not suspects:
        return frozenset()
    timer = store.site.timer
    await timer.until(timer.now_unix_ms() + UNMOVED_MS)
    reads = [ops.get(place, prefix=True, limit=1, keys_only=True) for place in suspects]
    firsts = await read_each(store.client, reads)
    return frozenset(
        name
        for (name, key), reply in zip(suspects.values(), firsts, strict=True)
        if any(kv.key == key for kv in reply.kvs)
    )


async def _queues(store: JobStore, overview: Overview) -> tuple[QueueFacts, ...]:
    workers = [worker for worker in overview.workers if not worker.ending]
    lines = await store.client.get(store.places.order_limits, prefix=True, count_only=True)
    may_block = lines.count and any(view.counts[State.PARKED] for view in overview.queues)

    def alive(view: QueueView) -> QueueFacts:
        served_by = tuple(worker.name for worker in workers if worker.runs(view.name))
        if not view.heads:
            return QueueFacts(view, served_by)
        oldest = status_from_key(JobId(view.name, view.oldest_item), State.READY, view.heads[0])
        return QueueFacts(view, served_by, oldest)

    async def with_dead(view: QueueView) -> QueueFacts:
        dead, blocked = (await store.list(view.name, State.DEAD, DEAD_LOOKED_AT)).jobs, []
        if may_block:
            async for found in every_job(store.site, view.name, State.DEAD):
                blocked += [(found, count)] if (count := await _blocked_by(store, found)) else []
        return evolve(alive(view), dead=dead, blocked=tuple(blocked))

    dying = [view for view in overview.queues if view.counts[State.DEAD]]
    read = {each.view.name: each for each in await with_each(dying, with_dead)}
    return tuple(read.get(view.name) or alive(view) for view in overview.queues)


async def _limits(store: JobStore) -> tuple[LimitView, ...]:
    """Return all limits; with their first waiting jobs only where those could be admitted."""
    now_unix_ms = store.site.timer.now_unix_ms()
    counted = await count_limits(store.client, store.places, now_unix_ms)
    windows = {each.name: 1 for each in counted if each.waiting_count and each.room != 0}
    read = await read_limits(store.client, store.places, windows, now_unix_ms)
    return tuple(read.get(each.name, each) for each in counted)


async def _blocked_by(store: JobStore, dead: JobStatus) -> int:
    """Return how many jobs wait behind a dead one in the line of its order key."""
    if dead.job is None or dead.job.skip_if_dead or not (limit := order_limit(dead.job)):
        return 0
    start = ops.key_after(line_key(store.places, limit, dead.id))
    end = ops.prefix_end(store.places.line(limit))
    return (await store.client.get(start, range_end=end, count_only=True)).count


async def _soonest_due(store: JobStore) -> int | None:
    reply = await store.client.get(store.places.due, prefix=True, limit=1)
    for kv in reply.kvs:
        try:
            return due_unix_ms(store.places, kv.key)
        except ValueError:
            return None
    return None


async def _timed_reads(store: JobStore) -> tuple[float, ...]:
    took_ms = []
    for _ in range(READS):
        before_s = time.perf_counter()
        await store.client.get(store.places.steward, limit=1)
        took_ms.append(1000 * (time.perf_counter() - before_s))
    return tuple(sorted(took_ms))


async def _counts(store: JobStore) -> dict[str, int]:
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
