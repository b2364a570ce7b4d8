"""Stops and resumes the spawned members of a family, or those of one branch.

A stop is one key, so it takes effect immediately, however many jobs wait. Workers start no job to
which it applies, and the steward enqueues none from a fan-out. The steward then cancels the jobs
that are in their queues. The index keeps a copy of each, from which it can be resumed.

A stop applies to the members that list its job as an ancestor, unless they were resumed after it.
The jobs with which a durable function handles its cancellation list neither it nor its ancestors.
The descendants of a job that other callers have joined pass the stops of the jobs above that one.
Repeating a stop therefore affects only the work that a person has resumed since.
"""

import sys
from collections import defaultdict
from collections.abc import Awaitable, Iterable, Iterator, Sequence, Set
from functools import cache
from itertools import batched

import msgspec

from coord.client import ops
from coord.errors import Misuse
from coord.protocol.model import KeyValue
from coord.protocol.requests import Compare, TxnOp
from coord.recipes.parts.interfaces import only
from coord.recipes.parts.paging import Pages, read_each
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.families.counts import RunProgress, Space
from coord.workers.jobs.families.index import (
    Added,
    FamilyKeys,
    Pace,
    ResumeKind,
    build_review_op,
    build_sweep_op,
    decode_fan_out,
    job_id_in,
)
from coord.workers.jobs.families.membership import CHILDREN, is_run_key
from coord.workers.jobs.fields.lineage import (
    Ancestors,
    Branch,
    ids_in,
    is_deep,
    is_marked,
    list_stoppers,
    shared_job_in,
)
from coord.workers.jobs.job import JobId, decode_job, decode_outcome, enqueued_revision
from coord.workers.jobs.keys import Places

PAGE_ENTRIES = 128
_PASSES_MAX = 100


def build_stop_ops(places: Places, branches: Sequence[Branch], reason: str) -> list[TxnOp]:
    """Build the operations that stop branches of one family, and ask the steward for a sweep."""
    keys = FamilyKeys(places)
    family = branches[0].family
    steps: list[TxnOp] = [ops.put(keys.stop_of(branch), reason) for branch in branches]
    steps.append(build_sweep_op(places, family))
    # Other branches still need a pending request. The jobs that it enqueues obey the newer stop.
    if not all(branch.ancestors for branch in branches):
        steps.append(ops.delete(keys.resumes(family), prefix=True))
    return steps


async def stop_branches(space: Space, branches: Iterable[Branch], reason: str) -> bool:
    """Stop the jobs that some jobs have started; False if their families have nothing to stop."""
    by_family = defaultdict[str, set[Ancestors]](set)
    for branch in branches:
        by_family[branch.family].add(branch.ancestors)

    def stop(family: str) -> Awaitable[bool]:
        return _stop_in_family(space, family, by_family[family], reason)

    if len(by_family) == 1:  # cancelling one job needs no task
        return await stop(*by_family)
    return any(await with_each([*by_family], stop))


async def _stop_in_family(space: Space, family: str, lineages: Set[Ancestors], reason: str) -> bool:
    keys = FamilyKeys(space.places)
    if () in lineages:  # the stop of the root applies to all other branches, unless they are marked
        lineages = {(), *filter(is_marked, lineages)}
    prefixes = (
        keys.entries(family, "open"),
        keys.entries(family, "dead"),  # which remains if a role for some queues retries the job
        keys.entries(CHILDREN + family, "open"),
        keys.fan_outs(family),
        keys.resumes(family),
        keys.joined(family),
    )
    is_idle = [ops.missing(prefix, prefix=True) for prefix in prefixes]
    for some in batched(sorted(lineages), PAGE_ENTRIES, strict=False):
        stop_ops = build_stop_ops(space.places, [Branch(family, each) for each in some], reason)
        if (await space.client.txn(is_idle, (), stop_ops)).succeeded:
            return False
    members = {ancestors[-1] for ancestors in lineages if ancestors}
    if members and await _has_deep_members(space, family):
        await _stop_distant_descendants(space, family, members, reason)
    return True


async def _has_deep_members(space: Space, family: str) -> bool:
    keys = FamilyKeys(space.places)
    reads = [ops.get(keys.added(name), prefix=True) for name in (family, CHILDREN + family)]
    kvs = (*reply.kvs for reply in await read_each(space.client, reads))
    return any(msgspec.json.decode(kv.value, type=Added).is_deep for kv in kvs)


async def _stop_distant_descendants(
    space: Space, family: str, members: Set[str], reason: str
) -> None:
    """Add stops for the descendants that are too deep to list a stopped member as an ancestor."""
    stopped = {*members}
    verdicts = defaultdict[str, dict[str, bool]](dict)

    @cache
    def select_members(shared_id: str) -> tuple[Set[str], int]:
        """Return the members that are not above a shared job, and the revision of the oldest."""
        floor = _revision_of(shared_id) if shared_id else 0
        newer = {member for member in members if _revision_of(member) >= floor}
        return newer, min(map(_revision_of, newer), default=sys.maxsize)

    async def is_reached(ancestors: Ancestors) -> bool:
        shared_id = shared_job_in(ancestors)
        return await _descends_from(
            space, ancestors, *select_members(shared_id), verdicts[shared_id]
        )

    for _ in range(_PASSES_MAX):  # a fast chain may advance between a read and its stop
        parents = {
            ancestors[-1]
            for ancestors in await _read_unfinished_lineages(space, family)
            # The jobs that a running member starts do not list its oldest ancestor.
            if is_deep(ancestors)
            and stopped.isdisjoint({*ids_in(ancestors)[1:]} & {*list_stoppers(ancestors)})
            and await is_reached(ancestors)
        }
        if not parents:
            return
        stopped |= parents
        for some in batched(sorted(parents), PAGE_ENTRIES, strict=False):
            branches = [Branch(family, (parent,)) for parent in some]
            await space.client.txn(success=build_stop_ops(space.places, branches, reason))


async def _read_unfinished_lineages(space: Space, family: str) -> set[Ancestors]:
    """Return the ancestors of the fan-outs, and of the members that wait, run or may be resumed."""
    keys = FamilyKeys(space.places)
    lineages: set[Ancestors] = set()
    async for page in Pages(space.client, keys.fan_outs(family), limit=PAGE_ENTRIES):
        lineages.update(decode_fan_out(kv.value).ancestors for kv in page.kvs)
    prefixes = [keys.entries(CHILDREN + family, "open"), keys.entries(family, "open")]
    if (await space.client.get(keys.resumes(family), prefix=True)).kvs:
        # First, so that a job is not missed while the steward enqueues it.
        prefixes.insert(0, keys.entries(family, "dead"))
        for prefix in (keys.entries(family, "stopped"), keys.entries(family, "failed")):
            async for page in Pages(space.client, prefix, limit=PAGE_ENTRIES):
                lineages.update(_iter_lineages(page.kvs))
    for prefix in prefixes:
        async for page in Pages(space.client, prefix, limit=PAGE_ENTRIES):
            reads = []
            for job_id in map(job_id_in, page.kvs):
                queue = space.places.queue(job_id.queue)
                item = job_id.item.encode()
                reads += [ops.get(place + item) for place in (queue.ready, queue.parked)]
                reads += [ops.claimed(place + item) for place in (queue.ready, queue.parked)]
                reads += [ops.get(place + item) for place in (queue.later, queue.dead)]
            for reply in await read_each(space.client, reads):
                lineages.update(_iter_lineages(reply.kvs))
    return lineages


def _iter_lineages(kvs: Iterable[KeyValue]) -> Iterator[Ancestors]:
    return (job._lineage.ancestors for kv in kvs if (job := decode_job(kv.value)))


async def _descends_from(
    space: Space,
    ancestors: Ancestors,
    members: Set[str],
    first_revision: int,
    verdicts: dict[str, bool],
) -> bool:
    """Follow the outcomes of ancestors up to one of some members.

    `first_revision` is that of the oldest member. `verdicts` has the results for the jobs seen.
    """
    visited = []
    while members.isdisjoint(ancestors):
        oldest = ids_in(ancestors)[0] if is_deep(ancestors) else ""
        if not oldest or oldest in verdicts or _revision_of(oldest) < first_revision:
            is_descendant = verdicts.get(oldest, False)
            break
        visited.append(oldest)
        ancestors = await _read_ancestors(space, JobId.parse(oldest))
    else:
        is_descendant = True
    verdicts.update(dict.fromkeys(visited, is_descendant))
    return is_descendant


async def _read_ancestors(space: Space, job_id: JobId) -> Ancestors:
    """Return the ancestors in the outcome of a job, which end with the job; () if it has none."""
    kv = only(await space.client.get(space.places.queue(job_id.queue).done + job_id.item.encode()))
    outcome = decode_outcome(kv.value) if kv else None
    if outcome is not None and outcome.moved_to:
        return await _read_ancestors(space, JobId.parse(outcome.moved_to))
    return outcome._branch.ancestors if outcome and outcome._branch else ()


def _revision_of(job_id: str) -> int:
    return enqueued_revision(job_id.partition(":")[2].encode())


def count_resumable(progress: RunProgress, kind: ResumeKind) -> int:
    """Return how many jobs a request of this kind would enqueue."""
    count: int = getattr(progress, kind)
    return count


def select_kind(*, failed: bool, interrupted: bool) -> ResumeKind:
    """Return the kind of jobs that the options of a continuation select.

    Raises:
        Misuse: both are set.
    """
    if failed and interrupted:
        raise Misuse("choose either the failed or the interrupted jobs; nothing was done")
    return "failed" if failed else "interrupted" if interrupted else "stopped"


async def resume(
    space: Space,
    family: str,
    progress: RunProgress,
    kind: ResumeKind,
    guards: Sequence[Compare] = (),
) -> bool:
    """Ask the steward to enqueue some members again; return False if a guard fails.

    Only resuming the stopped members ends a stop.
    """
    keys = FamilyKeys(space.places)
    now_unix_ms = space.timer.now_unix_ms()
    pace = Pace(progress.waiting + count_resumable(progress, kind), now_unix_ms)
    steps: list[TxnOp] = [
        ops.put(keys.resume(family, kind)),
        ops.put(keys.pace(family), msgspec.json.encode(pace)),
    ]
    if is_run_key(family):
        steps.append(build_review_op(space.places, family))
    if kind == "stopped":
        steps.append(ops.delete(keys.stop(family), prefix=True))
        steps.append(ops.put(keys.continued(family), b"%d" % now_unix_ms))
    return (await space.client.txn(guards, steps)).succeeded
