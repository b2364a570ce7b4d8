"""Stops and resumes the spawned members of a family, or those of one branch.

A stop is one key, so it takes effect immediately, however many jobs wait. Workers start no job to
which it applies, and the steward enqueues none from a fan-out. The steward then cancels the jobs
that are in their queues. The index keeps a copy of each, from which it can be resumed.

A stop applies to the members that list its job as an ancestor, unless they were resumed after it.
"""

from collections.abc import Sequence
from itertools import batched

import msgspec

from coord.client import ops
from coord.errors import Misuse
from coord.protocol.requests import TxnOp
from coord.recipes.parts.interfaces import only
from coord.recipes.parts.paging import Pages, read_each
from coord.workers.jobs.families.counts import RunProgress, Space
from coord.workers.jobs.families.index import (
    FamilyKeys,
    Pace,
    ResumeKind,
    build_review_op,
    build_sweep_op,
    decode_fan_out,
    job_id_in,
)
from coord.workers.jobs.families.membership import CHILDREN, is_run_key
from coord.workers.jobs.fields.lineage import ANCESTORS_MAX, Branch
from coord.workers.jobs.job import JobId, decode_job, decode_outcome, enqueued_revision
from coord.workers.jobs.keys import Places

PAGE_ENTRIES = 128
_PASSES_MAX = 100


def build_stop_ops(places: Places, branch: Branch, reason: str) -> list[TxnOp]:
    """Build the operations that stop a branch, and ask the steward to cancel its waiting jobs."""
    keys = FamilyKeys(places)
    return [
        ops.put(keys.stop_of(branch), reason),
        build_sweep_op(places, branch.family),
        ops.delete(keys.resumes(branch.family), prefix=True),
    ]


async def stop_branch(space: Space, branch: Branch, reason: str) -> bool:
    """Stop the jobs that a job has started; return False if its family has nothing to stop."""
    keys = FamilyKeys(space.places)
    family = branch.family
    prefixes = (
        keys.entries(family, "open"),
        keys.entries(CHILDREN + family, "open"),
        keys.fan_outs(family),
        keys.resumes(family),
    )
    is_idle = [ops.missing(prefix, prefix=True) for prefix in prefixes]
    stop_ops = build_stop_ops(space.places, branch, reason)
    if (await space.client.txn(is_idle, (), stop_ops)).succeeded:
        return False
    if branch.ancestors:
        await _stop_distant_descendants(space, branch, reason)
    return True


async def _stop_distant_descendants(space: Space, branch: Branch, reason: str) -> None:
    """Add stops for the descendants that are too deep to list the stopped job as an ancestor."""
    keys = FamilyKeys(space.places)
    stopped = {branch.ancestors[-1]}
    verdicts: dict[str, bool] = {}
    for _ in range(_PASSES_MAX):  # a fast chain may advance between a read and its stop
        parents = {
            ancestors[-1]
            for ancestors in await _read_unfinished_lineages(space, branch.family)
            if stopped.isdisjoint(ancestors)
            and await _descends_from(space, ancestors, branch.ancestors[-1], verdicts)
        }
        if not parents:
            return
        stopped |= parents
        for some in batched(sorted(parents), PAGE_ENTRIES, strict=False):
            puts = [ops.put(keys.stop(branch.family, parent), reason) for parent in some]
            await space.client.txn(success=[*puts, build_sweep_op(space.places, branch.family)])


async def _read_unfinished_lineages(space: Space, family: str) -> set[tuple[str, ...]]:
    """Return the lists of ancestors of a family's unfinished members and fan-outs."""
    keys = FamilyKeys(space.places)
    lineages: set[tuple[str, ...]] = set()
    async for page in Pages(space.client, keys.fan_outs(family), limit=PAGE_ENTRIES):
        lineages.update(decode_fan_out(kv.value).ancestors for kv in page.kvs)
    for name in (CHILDREN + family, family):
        async for page in Pages(space.client, keys.entries(name, "open"), limit=PAGE_ENTRIES):
            reads = []
            for job_id in map(job_id_in, page.kvs):
                queue = space.places.queue(job_id.queue)
                item = job_id.item.encode()
                reads += [ops.get(place + item) for place in (queue.ready, queue.parked)]
                reads += [ops.claimed(place + item) for place in (queue.ready, queue.parked)]
                reads.append(ops.get(queue.later + item))
            kvs = (*reply.kvs for reply in await read_each(space.client, reads))
            lineages.update(job._lineage.ancestors for kv in kvs if (job := decode_job(kv.value)))
    return lineages


async def _descends_from(
    space: Space, ancestors: Sequence[str], job_id: str, verdicts: dict[str, bool]
) -> bool:
    """Follow the outcomes of ancestors up to a job. `verdicts` has the results for those seen."""
    visited = []
    while job_id not in ancestors:
        oldest = ancestors[0] if len(ancestors) == ANCESTORS_MAX else ""
        if not oldest or oldest in verdicts or _revision_of(oldest) < _revision_of(job_id):
            is_descendant = verdicts.get(oldest, False)
            break
        visited.append(oldest)
        ancestors = await _read_ancestors(space, JobId.parse(oldest))
    else:
        is_descendant = True
    verdicts.update(dict.fromkeys(visited, is_descendant))
    return is_descendant


async def _read_ancestors(space: Space, job_id: JobId) -> tuple[str, ...]:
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


async def resume(space: Space, family: str, progress: RunProgress, kind: ResumeKind) -> None:
    """Ask the steward to enqueue some members again. Only resuming the stopped ones ends a stop."""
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
    await space.client.txn(success=steps)
