"""Saves a cancelled job in its outcome, and restores it from there. No I/O."""

from msgspec.structs import replace

from coord.client import ops
from coord.errors import Misuse
from coord.protocol.requests import Compare, TxnOp
from coord.workers.jobs.calls import order
from coord.workers.jobs.fields.fillings import digest_in
from coord.workers.jobs.fields.owners import new_entry
from coord.workers.jobs.job import (
    ARGS_KEPT_BYTES_MAX,
    Job,
    JobId,
    JobOutcome,
    decode_job,
    encode_job,
    is_json,
    own_args,
)
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle.error_kinds import build_index_error_op, is_retrying
from coord.workers.jobs.lifecycle.indexes import indexes_of
from coord.workers.jobs.lifecycle.transitions import (
    DueKind,
    PendingTxn,
    due_put,
    into_line,
    still_unlimited,
)
from coord.workers.jobs.run_info import record_job_outcome
from coord.workers.jobs.states import State


def save_job(job: Job) -> bytes:
    """Encode a job for `JobOutcome.saved_job`, omitting what the outcome stores anyway.

    Return b"" if the job is too large, keeps no outcome, or belongs to a pipeline or a parent.
    """
    if job.is_staged or job.has_parent or not job.result_ttl_ms:
        return b""
    job = replace(job, history=())
    try:
        encoded_job = encode_job(job)
    except Misuse:  # too large
        return b""
    if len(encoded_job) > ARGS_KEPT_BYTES_MAX:
        return b""
    if not is_json(job.args):  # the outcome shows such arguments, but loses their types
        return encoded_job
    user_args = own_args(job.args)
    internal_args = {
        encoded_id: value for encoded_id, value in job.args.items() if encoded_id not in user_args
    }
    return encode_job(replace(job, args=internal_args))


def saved_job(outcome: JobOutcome) -> Job | None:
    """Rebuild the job that a cancelled outcome has saved; None if parts are missing."""
    job = decode_job(outcome.saved_job) if outcome.saved_job else None
    if job is None or outcome.args is None:
        return None
    return replace(job, args=outcome.args | job.args, history=outcome.history)


def put_back(
    places: Places, job_id: JobId, job: Job, now_unix_ms: int, *, queue_limited: bool
) -> PendingTxn:
    """Build the transaction that restores a job under its old ID, with its index entries.

    The caller adds the conditions that the job exists nowhere else, and that no other job has its
    unique key.
    """
    queue_keys = places.queue(job_id.queue)
    item = job_id.item.encode()
    encoded_id = job_id.encode()
    job = replace(job, metered=False, in_line_revision=0)
    operations: list[TxnOp] = [
        ops.delete(queue_keys.done + item),
        *order.build_reenter_line_ops(places, job_id, job),
    ]
    compare: tuple[Compare, ...] = ()
    if job.due_unix_ms > now_unix_ms:
        operations.append(ops.put(queue_keys.later + item, encode_job(job)))
        operations.append(due_put(places, job.due_unix_ms, job_id, DueKind.RUN))
        if is_retrying(job):
            operations.append(build_index_error_op(places, job_id, job, State.LATER))
    else:
        operations += into_line(places, job_id, job, queue_limited=queue_limited)
        compare = still_unlimited(places, job_id.queue, queue_limited=queue_limited)
    if job.expires_unix_ms:
        operations.append(due_put(places, job.expires_unix_ms, job_id, DueKind.EXPIRE))
    if needs_unique_key(job, now_unix_ms):
        entry = new_entry(digest_in(job.key_filling), job.group, is_spawned=job._has_owners)
        operations.append(ops.put(places.unique(job.unique) + encoded_id, entry))
        if job.unique_until_unix_ms:
            release = due_put(places, job.unique_until_unix_ms, job_id, DueKind.FORGET_UNIQUE)
            operations.append(ops.put(release.key, job.unique))
    operations += record_job_outcome(places, job_id, job, None)
    for index in indexes_of(job):
        operations += index.reopen(places, job_id, job)
    return PendingTxn(compare, tuple(operations))


def put_back_dead(places: Places, job_id: JobId, job: Job, outcome: bytes) -> PendingTxn:
    """Build the transaction that undoes `purge_dead`, given the job's encoded outcome."""
    queue_keys = places.queue(job_id.queue)
    operations: list[TxnOp] = [
        ops.put(queue_keys.dead + job_id.item.encode(), encode_job(job)),
        ops.put(queue_keys.done + job_id.item.encode(), outcome),
        build_index_error_op(places, job_id, job, State.DEAD),
    ]
    if not job.skip_if_dead:
        operations += order.build_reenter_line_ops(places, job_id, job)
    for index in indexes_of(job):
        operations += index.restore_dead(places, job_id, job, outcome)
    return PendingTxn((), tuple(operations))


def needs_unique_key(job: Job, now_unix_ms: int) -> bool:
    """Tell whether a job would still have a unique key if it had not been cancelled."""
    return bool(job.unique) and not 0 < job.unique_until_unix_ms <= now_unix_ms
