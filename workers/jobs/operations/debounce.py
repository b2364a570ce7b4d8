"""Debouncing: a call updates and postpones the job that is waiting with its unique key.

A call that finds the job running takes the key from it, and enqueues another. All jobs of one key
are under a limit of one at a time, `@debounce.HASH`, so that the next run begins after the end of
this one. A durable function gives up its limits while it waits, so it also enters a line; see
`order`.

- A call replaces the waiting job if they differ in function, queue, priority, group, limits or
  argument names. The new job has the same number, so the old ID still leads to it; see `moves`. If
  the waiting job has another policy, the call acts like `replace`.
- A job that serves a durable function and any other caller is no function's child. The entry of its
  key lists its owners, and it is cancelled with the last of them; see `ownership`.
- Calls from different stages of pipelines, or from inside and outside a pipeline, get separate
  jobs.

The effect of a new call, by the state of the existing job:

- delayed, or waiting for a retry: the job gets the new arguments, options and scheduled time, and
  its attempt count is reset. The returned handle refers to this job.
- ready, or parked (for example, waiting for a limit): the same, but the job keeps its position in
  the queue.
- running: a second job is enqueued, and later calls are merged into it. It does not start while the
  first job is running. If the first job fails, it is not retried, and its ID leads to the second.
"""

from collections.abc import Sequence
from contextlib import suppress

import msgspec

from coord.client import ops
from coord.protocol.model import KeyValue
from coord.protocol.requests import Compare, TxnOp
from coord.recipes.parts.decoding import UNREADABLE
from coord.recipes.parts.interfaces import only
from coord.workers.jobs.admission.limit_units import units_of
from coord.workers.jobs.fields.fillings import digest_in
from coord.workers.jobs.fields.limit_names import rule_names
from coord.workers.jobs.fields.names import BUILT_IN_LIMITS, DEBOUNCE_LIMITS
from coord.workers.jobs.fields.owners import new_entry, owner_of, with_owners
from coord.workers.jobs.job import DAY_MS, Job, JobId, encode_job
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle import attempts
from coord.workers.jobs.lifecycle.error_kinds import build_unindex_error_ops
from coord.workers.jobs.lifecycle.indexes import INDEXES, indexes_of
from coord.workers.jobs.lifecycle.transitions import (
    EMPTY_TXN,
    DueKind,
    PendingTxn,
    due_delete,
    due_put,
    forget_left,
    into_line,
    limits_of,
    queue_limit,
    still_unlimited,
)
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.jobs.states import State

SUPERSEDED = "superseded by a newer call with its debounce key"


class _Costing(msgspec.Struct):
    """The part of a stored rule that names the cost."""

    cost: str = ""


def is_debounced(job: Job) -> bool:
    """Tell whether later calls with its unique key may join a job."""
    return DEBOUNCE_LIMITS + job.unique in job.limits


def with_debounce(job: Job, wait_max_ms: int, waiting: Job | None = None) -> Job:
    """Return the job with its debounce limit added, and its delay capped by `wait_max_ms`.

    Args:
        job: the job of a call.
        wait_max_ms: the maximum wait, from the first call that has had no run yet; 0 for none.
        waiting: the job of earlier calls, if one waits.
    """
    first_call = job if waiting is None or waiting.was_started else waiting
    latest_unix_ms = first_call.created_unix_ms + wait_max_ms if wait_max_ms else job.due_unix_ms
    return msgspec.structs.replace(
        job,
        created_unix_ms=first_call.created_unix_ms,
        due_unix_ms=min(job.due_unix_ms, latest_unix_ms),
        # Earlier callers may be waiting for the outcome.
        result_ttl_ms=max(job.result_ttl_ms, (waiting or job).result_ttl_ms),
        limits=job.limits if is_debounced(job) else (*job.limits, DEBOUNCE_LIMITS + job.unique),
    )


def without_parent(job: Job) -> Job:
    """Return a job that several callers share. No parent keeps its outcome, so it does itself."""
    if not job.has_parent:
        return job
    result_ttl_ms = max(job.result_ttl_ms, DAY_MS)
    return msgspec.structs.replace(job, group="", origins=(), result_ttl_ms=result_ttl_ms)


def for_owners(job: Job, waiting: Job, owners: Sequence[str]) -> Job:
    """Return the job of a call that is merged into `waiting`, which then has these owners."""
    if waiting.has_parent and waiting.group != job.group:
        result_ttl_ms = max(job.result_ttl_ms, without_parent(waiting).result_ttl_ms)
        job = msgspec.structs.replace(job, result_ttl_ms=result_ttl_ms)
    return job if list(owners) == [owner_of(job.group)] else without_parent(job)


def can_stand_for(job: Job, other: Job) -> bool:
    """Tell whether one debounced job may run in place of another.

    A job of a pipeline's stage can be merged only with jobs of the same stage. Otherwise the stage
    would no longer wait for the work, or would cancel another caller's work when its pipeline
    stops.
    """
    return job.group == other.group or not (job.is_staged or other.is_staged)


def can_join(queue: str, waiting: Job, job: Job) -> bool:
    """Tell whether `job` can replace a waiting job in place, with the same index entries."""

    def get_fixed_fields(candidate: Job) -> tuple[object, ...]:
        own_limits = limits_of(candidate, queue, queue_limited=False)
        return candidate.name, candidate.args.keys(), own_limits

    can_update_entries = all(index.can_update(waiting, job) for index in INDEXES)
    return can_update_entries and get_fixed_fields(waiting) == get_fixed_fields(job)


async def may_cost_more(job_space: JobSpace, admitted: Job, job: Job) -> bool:
    """Tell whether `job` may cost more units of a limit than the `admitted` job was given.

    If a value has grown and the rules cannot be read, the answer is True.
    """
    limits = [limit for limit in admitted.limits if not limit.startswith(BUILT_IN_LIMITS)]
    names = (*job.args, *job.headers) if limits else ()
    grown_names = {
        name for name in names if (units_of(job, name) or 1) > (units_of(admitted, name) or 1)
    }
    if not grown_names:
        return False
    with if_permitted(), suppress(*UNREADABLE):
        for limit in limits:
            reads = [ops.get(job_space.places.rule(name)) for name in rule_names(limit)]
            rules = map(only, (await job_space.client.txn(success=reads)).replies)
            rule = next(filter(None, rules), None)
            if rule and msgspec.json.decode(rule.value, type=_Costing).cost in grown_names:
                return True
        return False
    return True


def join(
    places: Places,
    job_id: JobId,
    kv: KeyValue,
    waiting: Job,
    job: Job,
    now_unix_ms: int,
    owners: Sequence[str] = (),
) -> PendingTxn:
    """Build the transaction that updates a waiting job with a later call's values.

    A job that is already parked or ready keeps its position.

    Args:
        places: the keys of the space.
        job_id: the id of the waiting job.
        kv: its key, as read.
        waiting: its decoded value.
        job: the job of the call, from `with_debounce`; see `enqueue` about the limit of its queue.
        now_unix_ms: the current time.
        owners: those of the waiting job, which it keeps.
    """

    def build_timer_ops(kind: DueKind, from_unix_ms: int, to_unix_ms: int) -> list[TxnOp]:
        if from_unix_ms == to_unix_ms:
            return []
        deletion = due_delete(places, from_unix_ms, job_id, kind)
        return [deletion, due_put(places, to_unix_ms, job_id, kind)] if to_unix_ms else [deletion]

    # The job may have been claimed, or may have lost its unique key, since it was read.
    compare: list[Compare] = [
        ops.modified(kv.key, "==", kv.mod_revision),
        ops.exists(_unique_entry_key(places, job_id, job)),
    ]
    operations = build_timer_ops(DueKind.EXPIRE, waiting.expires_unix_ms, job.expires_unix_ms)
    # The revision of this entry tells pending spawns that a later call was made.
    entry = digest_in(job.key_filling).encode()
    operations.append(
        ops.put(
            _unique_entry_key(places, job_id, job), with_owners(entry, owners) if owners else entry
        )
    )
    for index in INDEXES:
        operations += index.update(places, job_id, waiting, job)
    is_later = kv.key.startswith(places.queue(job_id.queue).later)
    operations += build_unindex_error_ops(places, job_id, waiting, State.LATER) if is_later else []
    if not is_later:
        job = msgspec.structs.replace(
            job, limits=waiting.limits, due_unix_ms=waiting.due_unix_ms, metered=waiting.metered,
            was_claimed=attempts.was_claimed(waiting),
            in_line_revision=waiting.in_line_revision, costs=waiting.costs,
        )  # fmt: skip
        operations.append(ops.put(kv.key, encode_job(job)))
    elif job.due_unix_ms > now_unix_ms:
        operations += build_timer_ops(DueKind.RUN, waiting.due_unix_ms, job.due_unix_ms)
        operations.append(ops.put(kv.key, encode_job(job)))
    else:
        # Do not leave this to the steward. Each call changes the job's revision, so the steward's
        # transaction would fail for as long as calls keep coming.
        is_queue_limited = queue_limit(job_id.queue) in job.limits
        compare += still_unlimited(places, job_id.queue, queue_limited=is_queue_limited)
        operations += [ops.delete(kv.key), *build_timer_ops(DueKind.RUN, waiting.due_unix_ms, 0)]
        operations += into_line(places, job_id, job, queue_limited=is_queue_limited)
    return PendingTxn(tuple(compare), tuple(operations))


def build_withdraw_txn(places: Places, waiting: JobStatus) -> PendingTxn:
    """Build the transaction that removes a waiting job, without an outcome, for its replacement."""
    job = waiting.job
    assert job is not None
    job_id = waiting.id
    encoded_id = job_id.encode()
    keys = [waiting.kv.key, _unique_entry_key(places, job_id, job)]
    for limit in job.limits:
        keys += (places.waiting(limit) + encoded_id, places.admitted(limit) + encoded_id)
    operations: list[TxnOp] = [*map(ops.delete, keys)]
    operations += forget_left(places, job_id, waiting.kv, job)
    if waiting.state is State.LATER:
        operations.append(due_delete(places, job.due_unix_ms, job_id, DueKind.RUN))
        operations += build_unindex_error_ops(places, job_id, job, State.LATER)
    if job.expires_unix_ms:
        operations.append(due_delete(places, job.expires_unix_ms, job_id, DueKind.EXPIRE))
    for index in indexes_of(job):
        operations += index.withdraw(places, job_id, job)
    unchanged = ops.modified(waiting.kv.key, "==", waiting.kv.mod_revision)
    return PendingTxn((unchanged, ops.missing(places.cancel(job_id))), tuple(operations))


def can_be_superseded(job: Job) -> bool:
    """Tell whether a newer call with a job's debounce key replaces the job's retry.

    A stage or a parent needs the outcome of its own job, and no call overtakes a durable function.
    """
    return is_debounced(job) and not (job.is_staged or job.has_parent or job.is_durable)


def build_keep_key_txn(places: Places, job_id: JobId, job: Job) -> PendingTxn:
    """Build the part of a retry with which a debounced job keeps or regains its key.

    It fails if a newer call has the key, because the retry would then follow that call's run.
    """
    if not can_be_superseded(job):
        return EMPTY_TXN
    prefix = places.unique(job.unique)
    own_key = _unique_entry_key(places, job_id, job)
    other_keys = ((prefix, own_key), (ops.key_after(own_key), ops.prefix_end(prefix)))
    has_no_other_holder = (
        msgspec.structs.replace(ops.missing(start), range_end=end) for start, end in other_keys
    )
    take_key = ops.put(own_key, new_entry(digest_in(job.key_filling), job.group))
    return PendingTxn(tuple(has_no_other_holder), (ops.txn([ops.missing(own_key)], [take_key]),))


def release_key(places: Places, job_id: JobId, job: Job) -> PendingTxn:
    """Build the transaction that frees a job's unique key, so that calls enqueue a new job."""
    key = _unique_entry_key(places, job_id, job)
    return PendingTxn((ops.exists(key),), (ops.delete(key),))


def _unique_entry_key(places: Places, job_id: JobId, job: Job) -> bytes:
    return places.unique(job.unique) + job_id.encode()
