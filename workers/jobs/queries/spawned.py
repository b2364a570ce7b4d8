"""Lists the jobs that a job has started, and finds the job that has started another.

The list of a root has its descendants at any depth, like its counts. That of another job has the
jobs that it has started itself. A root's list is read from the index of its family. Successes leave
no entry there, and no entry names a parent, so the other lists search the jobs that are newer than
the parent.
"""

from itertools import groupby
from typing import Literal, NamedTuple

from coord.client import ops
from coord.protocol.model import KeyValue
from coord.recipes.parts.paging import read_each
from coord.workers.jobs.families.index import EntryKind, FamilyKeys, decode_fan_out, job_id_in
from coord.workers.jobs.families.membership import CHILDREN, root_of
from coord.workers.jobs.fields.lineage import Branch, Parent, parent_in
from coord.workers.jobs.job import JobId, decode_job
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.queries.lookup import find_all
from coord.workers.jobs.queries.newest import search_newest, sequence_of
from coord.workers.jobs.queries.queues import queues
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.states import State

SpawnedKind = Literal["waiting", "failed", "stopped", "cancelled", "done"]
_ENTRIES: dict[SpawnedKind, tuple[EntryKind, ...]] = {
    "waiting": ("open",),
    "failed": ("dead", "failed"),
    "stopped": ("stopped",),
    "cancelled": ("cancelled",),
}


class SpawnedPage(NamedTuple):
    """A page of the jobs that a job has started.

    Attributes:
        jobs: the jobs.
        after: the cursor of the next page; "" if there is none.
        gone: those of `jobs` whose outcome is not stored. Their status has what the index knows.
        not_enqueued: how many more jobs wait in fan-outs, and have no ID yet.
    """

    jobs: tuple[JobStatus, ...]
    after: str
    gone: frozenset[JobId] = frozenset()
    not_enqueued: int = 0


def parent_of(status: JobStatus) -> Parent | None:
    """Return which job has started a job; None if it is no member of a family."""
    if status.job is None:
        parent = status.ending._parent if status.ending else None
    else:
        parent = parent_in(status.job._spawned_in, status.job._lineage)
    return parent and parent._replace(family=parent.family.removeprefix(CHILDREN))


async def list_indexed(
    job_space: JobSpace, family: str, kind: SpawnedKind, limit: int, after: str
) -> SpawnedPage:
    """Return a page of a family's members that have not succeeded, sorted by ID.

    It takes one request, and one more for each queue on the page.
    """
    keys = FamilyKeys(job_space.places)
    prefixes = [
        keys.entries(name, entry_kind)
        for name in (family, CHILDREN + family)
        for entry_kind in _ENTRIES[kind]
    ]
    reads = [
        ops.get(prefix + after.encode() + b"\0", range_end=ops.prefix_end(prefix), limit=limit + 1)
        for prefix in prefixes
    ]
    reads += [ops.get(each, prefix=True) for each in (keys.fan_outs(family), keys.stop(family))]
    *entry_replies, fan_out_reply, stop_reply = await read_each(job_space.client, reads)
    entries = {job_id_in(kv): kv for reply in entry_replies for kv in reply.kvs}
    ids = sorted(entries)[:limit]
    stored: dict[JobId, JobStatus] = {}
    for _, ids_of_queue in groupby(ids, lambda job_id: job_id.queue):
        statuses = await find_all(job_space, [*ids_of_queue])
        stored |= {status.id: status for status in statuses if status}
    stops = {kv.key: kv for kv in stop_reply.kvs}
    fan_outs = (decode_fan_out(kv.value) for kv in fan_out_reply.kvs)
    return SpawnedPage(
        jobs=tuple(stored.get(job_id) or _describe_entry(entries[job_id]) for job_id in ids),
        after=str(ids[-1]) if len(entries) > limit else "",
        gone=frozenset(ids - stored.keys()),
        not_enqueued=sum(
            fan_out.waiting
            for fan_out in fan_outs
            if kind == ("stopped" if fan_out.find_stop(keys, family, stops) else "waiting")
        ),
    )


def _describe_entry(entry: KeyValue) -> JobStatus:
    """Return a job of which only its entry is left. Some kinds of entries have a copy of it."""
    return JobStatus(job_id_in(entry), State.CANCELLED, entry, decode_job(entry.value))


async def search_spawned(
    job_space: JobSpace, parent_id: JobId, branch: Branch, limit: int, after: str
) -> SpawnedPage:
    """Return a page of a root's successes, or of all jobs that a member has started.

    They are sorted newest first. A page may be short or empty, as in `search_newest`.
    """
    member = branch.ancestors[-1] if branch.ancestors else ""
    first_id = JobId.parse(member) if member else root_of(branch.family) or parent_id

    def is_wanted(status: JobStatus) -> bool:
        parent = parent_of(status)
        return bool(parent and parent.family == branch.family and member in ("", parent.member))

    stored_text = (member or branch.family).encode()
    page = await search_newest(
        job_space=job_space,
        queues=await queues(job_space),
        states=set(State) if member else {State.DONE},
        wanted=is_wanted,
        limit=limit,
        after=after,
        may_match=lambda kv: stored_text in kv.value,
        since=sequence_of(first_id),
    )
    return SpawnedPage(page.jobs, page.after)
