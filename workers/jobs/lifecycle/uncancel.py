"""Saves a cancelled job in its ending, and puts it back as it was. No I/O."""

from msgspec.structs import replace

from coord.client import ops
from coord.errors import Misuse
from coord.protocol.requests import Compare, TxnOp
from coord.workers.jobs.calls import order
from coord.workers.jobs.fields.fillings import digest_in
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
from coord.workers.jobs.lifecycle import partition_records
from coord.workers.jobs.lifecycle.error_kinds import error_entry, is_retrying
from coord.workers.jobs.lifecycle.transitions import (
    DueKind,
    Move,
    due_put,
    into_line,
    still_unlimited,
)
from coord.workers.jobs.run_info import record_job_outcome
from coord.workers.jobs.states import State


def save_job(job: Job) -> bytes:
    """Return the value for `JobOutcome.saved_job`: the job without what its ending has anyway."""
    if job.is_staged or job.has_parent or not job.result_ttl_ms:
        return b""
    job = replace(job, history=())
    try:
        whole = encode_job(job)
    except Misuse:  # too large
        return b""
    if len(whole) > ARGS_KEPT_BYTES_MAX:
        return b""
    if not is_json(job.args):  # the ending shows such arguments, but loses their types
        return whole
    shown = own_args(job.args)
    hidden = {name: value for name, value in job.args.items() if name not in shown}
    return encode_job(replace(job, args=hidden))


def saved_job(ending: JobOutcome) -> Job | None:
    """Return the job that an ending has saved; None if the ending is not complete."""
    job = decode_job(ending.saved_job) if ending.saved_job else None
    if job is None or ending.args is None:
        return None
    return replace(job, args=ending.args | job.args, history=ending.history)


def put_back(
    places: Places, job_id: JobId, job: Job, now_unix_ms: int, *, queue_limited: bool
) -> Move:
    """Return the step that lets a job wait again under its old ID, with all its index entries.

    The caller adds the conditions that the job exists nowhere else, and that no other job has its
    unique key.
    """
    queue = places.queue(job_id.queue)
    item = job_id.item.encode()
    name = job_id.encode()
    job = replace(job, metered=False, in_line_revision=0)
    steps: list[TxnOp] = [ops.delete(queue.done + item), *order.entering(places, job_id, job)]
    compare: tuple[Compare, ...] = ()
    if job.due_unix_ms > now_unix_ms:
        steps.append(ops.put(queue.later + item, encode_job(job)))
        steps.append(due_put(places, job.due_unix_ms, job_id, DueKind.RUN))
        if is_retrying(job):
            steps.append(error_entry(places, job_id, job, State.LATER))
    else:
        steps += into_line(places, job_id, job, queue_limited=queue_limited)
        compare = still_unlimited(places, job_id.queue, queue_limited=queue_limited)
    if job.expires_unix_ms:
        steps.append(due_put(places, job.expires_unix_ms, job_id, DueKind.EXPIRE))
    if needs_unique_key(job, now_unix_ms):
        steps.append(ops.put(places.unique(job.unique) + name, digest_in(job.key_filling)))
        if job.unique_until_unix_ms:
            release = due_put(places, job.unique_until_unix_ms, job_id, DueKind.FORGET_UNIQUE)
            steps.append(ops.put(release.key, job.unique))
    if job.group:
        steps.append(ops.put(places.group_open(job.group) + name))
        steps.append(ops.delete(places.group_ended(job.group) + name))
        steps.append(ops.delete(places.group_kept(job.group) + name))
    if job.partition:
        steps.append(partition_records.record_retry(places, job_id, job))
    steps += record_job_outcome(places, job_id, job, None)
    return Move(compare, tuple(steps))


def put_back_dead(places: Places, job_id: JobId, job: Job, ending: bytes) -> Move:
    """Return the step that undoes `purge_dead`; `ending` is the value that the job had."""
    queue = places.queue(job_id.queue)
    steps: list[TxnOp] = [
        ops.put(queue.dead + job_id.item.encode(), encode_job(job)),
        ops.put(queue.done + job_id.item.encode(), ending),
        error_entry(places, job_id, job, State.DEAD),
    ]
    if not job.skip_if_dead:
        steps += order.entering(places, job_id, job)
    if job.group:
        steps.append(ops.put(places.group_ended(job.group) + job_id.encode(), ending))
    if job.partition:
        steps.append(partition_records.record_end(places, job_id, job, State.DEAD))
    return Move((), tuple(steps))


def needs_unique_key(job: Job, now_unix_ms: int) -> bool:
    """Tell whether a job would still have a unique key if it had not been cancelled."""
    return bool(job.unique) and not 0 < job.unique_until_unix_ms <= now_unix_ms
