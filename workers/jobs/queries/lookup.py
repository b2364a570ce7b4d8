"""Finding a job by its id: reads every place where it may be, at one revision.

The key of a running job starts with the name of its worker, so the id is not enough. The store
knows the key to which a job was claimed.
"""

from collections.abc import Iterable, Sequence

from attrs import evolve

from coord.client import ops
from coord.errors import Refused
from coord.protocol.model import KeyValue
from coord.protocol.requests import ClaimReply, Range, RangeReply, TxnOp, TxnOpReply, TxnReply
from coord.recipes.parts.interfaces import KeyStore, only
from coord.recipes.parts.paging import read_keys
from coord.workers.jobs.errors import UnknownJob
from coord.workers.jobs.fields import cause_codes
from coord.workers.jobs.job import Job, JobId, decode_job, decode_outcome
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.keys import QueueKeys
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.states import State

FIND_JOBS = 128  # in one transaction; each takes eight operations


def status_from_key(job_id: JobId, state: State, kv: KeyValue, worker: str = "") -> JobStatus:
    """Build the status of an unfinished or dead job from its stored key."""
    return JobStatus(
        id=job_id, state=state, kv=kv, job=decode_job(kv.value), ending=None, worker=worker
    )


def ended(job_id: JobId, kv: KeyValue) -> JobStatus:
    """Build the status of a finished job from its stored outcome."""
    outcome = decode_outcome(kv.value)
    return JobStatus(job_id, outcome.state if outcome else State.DONE, kv, None, outcome)


async def find(job_space: JobSpace, job_id: JobId) -> JobStatus | None:
    """Read a job's current status; None if it never existed or its outcome has expired."""
    status, _ = await find_at(job_space, job_id)
    return status


async def find_at(job_space: JobSpace, job_id: JobId) -> tuple[JobStatus | None, int]:
    """Return the result of `find`, and its revision."""
    (status,), revision = await _read_statuses(job_space, [job_id])
    return status, revision


async def find_all(job_space: JobSpace, job_ids: Sequence[JobId]) -> list[JobStatus | None]:
    """Return the results of `find` for several jobs of one queue.

    Up to FIND_JOBS of them are read at one revision.
    """
    statuses: list[JobStatus | None] = []
    for start in range(0, len(job_ids), FIND_JOBS):
        statuses += (await _read_statuses(job_space, job_ids[start : start + FIND_JOBS]))[0]
    return statuses


async def _read_statuses(
    job_space: JobSpace, job_ids: Sequence[JobId]
) -> tuple[list[JobStatus | None], int]:
    """Read several jobs of one queue in one transaction; return statuses and the revision."""
    queue_keys = job_space.places.queue(job_ids[0].queue)
    items = [job_id.item.encode() for job_id in job_ids]
    reads: list[TxnOp] = [*held_reads(queue_keys, item) for item in items]
    for job_id, item in zip(job_ids, items, strict=True):
        places = (
            queue_keys.ready,
            queue_keys.later,
            queue_keys.parked,
            queue_keys.dead,
            queue_keys.done,
        )
        reads += [ops.get(place + item) for place in places]
        reads.append(ops.get(job_space.places.cancel(job_id)))
    reply = await job_space.client.txn(success=reads)
    claim_replies = reply.replies[: 2 * len(items)]
    key_replies = reply.replies[2 * len(items) :]
    held_by_item = await held_keys(
        job_space.client, queue_keys, items, claim_replies, reply.revision
    )
    kvs = [only(_as_range_reply(answer)) for answer in key_replies]
    return [
        _build_status(
            job_id, queue_keys, [*kvs[6 * number : 6 * number + 6], held_by_item.get(item)]
        )
        for number, (job_id, item) in enumerate(zip(job_ids, items, strict=True))
    ], reply.revision


def _build_status(
    job_id: JobId, queue_keys: QueueKeys, kvs: list[KeyValue | None]
) -> JobStatus | None:
    """Build a job's status from the keys read in all its possible places; None if absent."""
    ready, later, parked, dead, done, cancel, held = kvs
    reason = None
    if cancel is not None:
        reason, _ = cause_codes.decode_cancel_request(cancel.value.decode(errors="replace"))
    for state, kv in ((State.READY, ready), (State.LATER, later), (State.PARKED, parked)):
        if kv is not None:
            # The request was for a worker that has returned the job; the next one will cancel it.
            return evolve(status_from_key(job_id, state, kv), cancel_reason=reason)
    if dead is not None:
        status = status_from_key(job_id, State.DEAD, dead)
        return evolve(status, ending=decode_outcome(done.value) if done else None)
    if done is not None:
        return ended(job_id, done)
    if held is None:
        return None
    status = status_from_key(job_id, State.RUNNING, held, holder_of(queue_keys.held, held.key))
    return evolve(status, cancel_reason=reason)


async def read_delayed(job_space: JobSpace, job_ids: Sequence[JobId]) -> dict[JobId, Job]:
    """Return those of the jobs that are delayed and readable. It is cheaper than `find_all`."""
    keys = [job_space.places.queue(job_id.queue).later + job_id.item.encode() for job_id in job_ids]
    ids_and_kvs = zip(job_ids, await read_keys(job_space.client, keys), strict=True)
    return {job_id: job for job_id, kv in ids_and_kvs if kv and (job := decode_job(kv.value))}


async def find_moved(job_space: JobSpace, job_id: JobId) -> JobStatus:
    """Like `find_surely`, but a job that was moved is found under its present id."""
    status = await find_surely(job_space, job_id)
    while status.ending is not None and status.ending.moved_to:
        status = await find_surely(job_space, JobId.parse(status.ending.moved_to))
    return status


async def leads_to_job(job_space: JobSpace, status: JobStatus) -> bool:
    """Tell whether a status is the redirect of a moved job whose new id still exists."""
    moved_to = status.ending.moved_to if status.ending else ""
    return bool(moved_to) and await find(job_space, JobId.parse(moved_to)) is not None


async def find_surely(job_space: JobSpace, job_id: JobId) -> JobStatus:
    """Return a job as it is now.

    Raises:
        UnknownJob: the job is unknown, or no longer known.
    """
    status = await find(job_space, job_id)
    if status is None:
        raise UnknownJob(job_id)
    return status


def holder_of(held: bytes, key: bytes) -> str:
    """Return the name of the worker in a key under held/."""
    return key.removeprefix(held).rpartition(b"/")[0].decode(errors="replace")


def range_replies(reply: TxnReply) -> list[RangeReply]:
    """Return the replies of a transaction that only reads."""
    return list(map(_as_range_reply, reply.replies))


def _as_range_reply(answer: object) -> RangeReply:
    assert isinstance(answer, RangeReply), answer
    return answer


def held_reads(at: QueueKeys, item: bytes) -> tuple[Range, Range]:
    """Return reads for the key of a running job, for a transaction that only reads.

    The job was claimed either from the queue, or from the jobs left to workers that can run them.
    """
    return ops.claimed(at.ready + item), ops.claimed(at.parked + item)


async def held_keys(
    client: KeyStore,
    at: QueueKeys,
    items: Sequence[bytes],
    answers: Iterable[TxnOpReply],
    revision: int,
) -> dict[bytes, KeyValue]:
    """Return the keys of the running ones among some jobs of a queue, by item.

    `answers` are the replies to the `held_reads` of each job, in order.

    Raises:
        Refused: the member that answered is too old to report claims.
    """
    held_by_item: dict[bytes, KeyValue] = {}
    for item, answer in zip((item for item in items for _ in range(2)), answers, strict=True):
        if not isinstance(answer, ClaimReply):
            raise Refused("a member is too old to find running jobs: upgrade all members first")
        held_by_item.update((item, kv) for kv in answer.kvs if kv.key.startswith(at.held))
    return held_by_item
