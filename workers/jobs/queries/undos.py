"""Finds the durable functions that were undone, or whose planned undos have not succeeded."""

from collections.abc import Collection, Sequence
from itertools import compress

import msgspec

from coord.protocol.model import KeyValue
from coord.recipes.parts.decoding import UNREADABLE
from coord.recipes.parts.paging import Pages, read_keys
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.fields.names import check_name
from coord.workers.jobs.job import JobId
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.lifecycle.durable import RECORDS, FlowKeys, is_undone, job_under
from coord.workers.jobs.queries.lookup import find_all
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.jobs.states import State

PAGE_KEYS = 2_000
# `Kind.UNDO` and `Status.DONE` of `flows.records`, a higher layer.
_UNDO = 8
_DONE = 0
_UNDO_LABEL = "@undo."


class _Head(msgspec.Struct, array_like=True):
    """The first fields of a record."""

    kind: int
    status: int


def is_pending_undo(record: bytes) -> bool:
    """Tell whether a journal record is an undo that has not succeeded."""
    try:
        head = msgspec.msgpack.decode(record, type=_Head)
    except UNREADABLE:
        return False
    return head.kind == _UNDO and head.status != _DONE


async def has_undos(job_space: JobSpace, status: JobStatus) -> bool:
    """Tell whether a job has registered undos, even if they have run; False if that is unknown."""
    if status.ending and any(_UNDO_LABEL in line.name for line in status.ending.journal):
        return True
    prefix = FlowKeys(job_space.places, status.id).prefix + RECORDS.encode()
    with if_permitted():
        async for page in Pages(job_space.client, prefix, limit=PAGE_KEYS, keys_only=True):
            if any(map(_is_undo_key, page.kvs)):
                return True
    return False


def _is_undo_key(kv: KeyValue) -> bool:
    return b"/" + _UNDO_LABEL.encode() in kv.key


async def find_undone_jobs(job_space: JobSpace, job_ids: Sequence[JobId]) -> list[JobId]:
    """Return those of the jobs that a retry would start from the beginning."""
    keys = [FlowKeys(job_space.places, job_id).undoing for job_id in job_ids]
    records = zip(job_ids, await read_keys(job_space.client, keys), strict=True)
    return [job_id for job_id, record in records if record and is_undone(record.value)]


async def find_jobs_being_undone(job_space: JobSpace, job_ids: Sequence[JobId]) -> list[JobId]:
    """Return those of the jobs that have begun their undos, so that some may have had effects."""
    keys = [FlowKeys(job_space.places, job_id).undoing for job_id in job_ids]
    return list(compress(job_ids, await read_keys(job_space.client, keys))) if keys else []


async def find_jobs_with_pending_undos(
    job_space: JobSpace, queue: str, states: Collection[State], item: str = ""
) -> list[JobId]:
    """Return a queue's jobs in `states` that have pending undos; `item` selects one job."""
    jobs = await _find_pending_undos(job_space, JobId(check_name("queue", queue), item))
    return [
        status.id for status in await find_all(job_space, jobs) if status and status.state in states
    ]


async def skipped_by_removal(job_space: JobSpace, jobs: Sequence[JobStatus]) -> set[JobId]:
    """Return the jobs that would lose undos by being removed, as far as the user may read them."""
    unfinished = [
        status.id
        for status in jobs
        if (status.job is None or status.job.is_durable)
        and (status.ending is None or status.state is State.DEAD)
    ]
    with if_permitted():
        matches = await with_each(unfinished, lambda job: _find_pending_undos(job_space, job))
        return {*job_ids for job_ids in matches}
    return set()


async def _find_pending_undos(job_space: JobSpace, start: JobId) -> list[JobId]:
    """Return the jobs whose ids begin with `start` and whose journals have a pending undo."""
    flows = job_space.places.flows
    jobs: dict[JobId, None] = {}
    async for page in Pages(
        job_space.client, flows + start.encode(), limit=PAGE_KEYS, keys_only=True
    ):
        keys = [kv.key for kv in page.kvs if _is_undo_key(kv)]
        for kv in filter(None, await read_keys(job_space.client, keys)):
            if is_pending_undo(kv.value) and (job := job_under(flows, kv.key)):
                jobs[job] = None
    return list(jobs)
