"""Moves a waiting job to another queue or priority.

Both are part of the job's key, so the job gets a new id. The new id has the same number, so the job
keeps its age, and its function still sees the first id. The old id keeps an outcome that names the
new one, which waits, lookups and cancellations follow. The steward deletes that redirect once the
job no longer exists.
"""

import logging

import msgspec
from msgspec.structs import replace

from coord.client import ops
from coord.errors import CoordError, ErrorCode, Refused
from coord.protocol.requests import TxnOp
from coord.recipes.errors import Contended
from coord.recipes.mirror import read_all
from coord.workers.jobs.calls import order
from coord.workers.jobs.fields.fillings import digest_in
from coord.workers.jobs.fields.names import check_name
from coord.workers.jobs.fields.owners import new_entry
from coord.workers.jobs.fleet.functions import Parameters, decode_functions, last_functions_key
from coord.workers.jobs.job import Job, JobId, JobOutcome, encode_job, encode_outcome, rank
from coord.workers.jobs.job_space import TRIES_MAX, JobSpace
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle import attempts
from coord.workers.jobs.lifecycle.durable import FlowKeys
from coord.workers.jobs.lifecycle.error_kinds import (
    build_index_error_op,
    build_unindex_error_ops,
    is_retrying,
)
from coord.workers.jobs.lifecycle.indexes import indexes_of
from coord.workers.jobs.lifecycle.transitions import (
    Due,
    DueKind,
    PendingTxn,
    drop_due,
    due_delete,
    due_put,
    forget_left,
    into_line,
    limits_of,
    still_unlimited,
)
from coord.workers.jobs.log_pages import move_logs
from coord.workers.jobs.operations.cancellation import WAITING, take
from coord.workers.jobs.operations.debounce import is_debounced
from coord.workers.jobs.queries.lookup import find, find_moved, leads_to_job
from coord.workers.jobs.queries.queue_patterns import best_match
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.run_info import run_of
from coord.workers.jobs.states import State

log = logging.getLogger("coord.workers")

REVIEW_MS = 3_600_000  # interval between checks whether a redirect is still needed


async def move(
    job_space: JobSpace, job_id: JobId, queue: str | None, priority: int | None
) -> JobId:
    """Change a waiting job's queue or priority, and return its new id; see `JobStore.move`."""
    queue = None if queue is None else check_name("queue", queue)
    rank_digit = None if priority is None else rank(priority)
    for _ in range(TRIES_MAX):
        status = await find_moved(job_space, job_id)
        job_id = status.id
        new_id = JobId(queue or job_id.queue, (rank_digit or job_id.item[0]) + job_id.item[1:])
        if new_id == job_id:
            return job_id
        job = await _require_movable(job_space, status)
        if new_id.queue != job_id.queue:
            await _check_queue(job_space, job_id, job, new_id.queue)
        is_limited = bool(
            (await job_space.client.get(job_space.places.queue(new_id.queue).limit)).kvs
        )
        job = replace(job, first_id=job.first_id or str(job_id))
        txn = _build_move_txn(job_space.places, status, job, new_id, queue_limited=is_limited)
        redirect_ops = build_redirect_ops(job_space, status, new_id)
        if await take(job_space, PendingTxn(txn.compare, (*txn.ops, *redirect_ops))):
            if job.history:
                await _move_logs(job_space, job_id, new_id)
            return new_id
    raise Contended


async def _move_logs(job_space: JobSpace, old_id: JobId, new_id: JobId) -> None:
    """Move a job's stored logs to its new id. A failure is only logged."""
    try:
        await move_logs(job_space.client, job_space.places, old_id, new_id)
    except CoordError as error:
        log.warning("job %s was moved, but may have only the ends of its logs: %s", new_id, error)


async def _require_movable(job_space: JobSpace, status: JobStatus) -> Job:
    """Return the job if it can be moved: it is waiting, and nothing else refers to its id.

    Raises:
        Refused: it cannot be moved; the message says why.
    """
    job = status.job
    places = job_space.places
    if job is None or status.state not in WAITING:
        reason = f"it is {status.state.label}, and only a waiting job can be moved"
    elif job.group or run_of(job):
        reason = "it belongs to a group, a pipeline, a schedule or a durable function"
    elif order.order_limit(job) or is_debounced(job):
        reason = "it has an order key or a debounced key"
    elif (
        job.is_durable
        or (await job_space.client.get(_signals_prefix(places, status.id), prefix=True)).kvs
    ):
        reason = "it is a durable function that has started, or has signals"
    elif (
        status.state is State.LATER
        and not (await job_space.client.get(_run_timer_key(places, status.id, job))).kvs
    ):
        reason = "it was spawned, and waits for its unique key"
    else:
        return job
    raise Refused(f"job {status.id} was not moved: {reason}")


async def _check_queue(job_space: JobSpace, job_id: JobId, job: Job, queue: str) -> None:
    """Refuse a queue in which no application would run a job, or its unique key would not hold."""
    try:
        records, _ = await read_all(
            job_space.client, last_functions_key(job_space.places), prefix=True
        )
    except Refused as error:
        if error.code is not ErrorCode.PERMISSION_DENIED:
            raise
        reason = "this user may not read which queues its function is allowed to run from"
        raise Refused(f"job {job_id} was not moved: {reason}") from None
    releases = filter(None, (decode_functions(kv.value) for kv in records.values()))
    declarations = [
        release.functions[job.name] for release in releases if job.name in release.functions
    ]
    original_queue = JobId.parse(job.first_id or job_id).queue
    is_per_queue = job.unique.startswith(f"{original_queue}:")
    if (
        job.unique
        and queue != original_queue
        and (is_per_queue or any(map(_has_queue_scope, declarations)))
    ):
        reason = (
            f"its unique key applies only to queue {original_queue}; "
            f"cancel it, and enqueue it in {queue}"
        )
        raise Refused(f"job {job_id} was not moved: {reason}")
    bound_queues = [parameters.queues for parameters in declarations]
    if bound_queues and all(
        queues and best_match(queues, queue) is None for queues in bound_queues
    ):
        reason = f"bind_queues lets {job.name} run only from {', '.join(bound_queues[0])}"
        raise Refused(
            f"job {job_id} was not moved: {reason}, so it would fail permanently in {queue}"
        )


def _has_queue_scope(declared: Parameters) -> bool:
    """Tell whether a function declares a unique key with scope="queue"."""
    unique = msgspec.json.decode(declared.options or "{}").get("unique")
    return isinstance(unique, dict) and unique.get("scope") == "queue"


def _build_move_txn(
    places: Places, status: JobStatus, job: Job, new_id: JobId, *, queue_limited: bool
) -> PendingTxn:
    """Build the transaction that stores a waiting job and its index entries under `new_id`."""
    old_id = status.id
    queue_keys = places.queue(new_id.queue)
    item = new_id.item.encode()
    operations: list[TxnOp] = [
        ops.delete(status.kv.key),
        ops.delete(queue_keys.done + item),  # an old redirect, if the job moves back
    ]
    operations += forget_left(places, old_id, status.kv, job)
    for limit in job.limits:
        entry_prefixes = places.waiting(limit), places.admitted(limit)
        operations += [ops.delete(prefix + old_id.encode()) for prefix in entry_prefixes]
    limits = limits_of(job, old_id.queue, queue_limited=False)
    moved_job = replace(
        attempts.parked(job, status.kv), limits=limits, metered=False, in_line_revision=0
    )
    timers = {DueKind.EXPIRE: job.expires_unix_ms}
    if status.state is State.LATER:
        timers[DueKind.RUN] = job.due_unix_ms
        operations.append(ops.put(queue_keys.later + item, encode_job(moved_job)))
        operations += build_unindex_error_ops(places, old_id, job, State.LATER)
        operations += (
            [build_index_error_op(places, new_id, job, State.LATER)] if is_retrying(job) else []
        )
    else:
        operations += into_line(places, new_id, moved_job, queue_limited=queue_limited)
    for kind, unix_ms in timers.items():
        if unix_ms:
            operations.append(due_delete(places, unix_ms, old_id, kind))
            operations.append(due_put(places, unix_ms, new_id, kind))
    operations += [_build_unique_transfer_op(places, job, old_id, new_id)] if job.unique else []
    for index in indexes_of(job):
        operations += index.move(places, old_id, new_id, job)
    compare = (
        ops.modified(status.kv.key, "==", status.kv.mod_revision),
        # A cancel request or signal that arrived since the read would be lost under the old id.
        ops.missing(places.cancel(old_id)),
        ops.missing(_signals_prefix(places, old_id), prefix=True),
        *still_unlimited(places, new_id.queue, queue_limited=queue_limited),
    )
    return PendingTxn(compare, tuple(operations))


def _build_unique_transfer_op(places: Places, job: Job, old_id: JobId, new_id: JobId) -> TxnOp:
    """Build the operation that passes the unique key to the new id, if the old id has it."""
    old_key = places.unique(job.unique) + old_id.encode()
    new_key = places.unique(job.unique) + new_id.encode()
    digest = digest_in(job.key_filling)
    entry: TxnOp = ops.put(new_key, digest)
    if job._has_owners:  # a value cannot be copied, so a job that others have joined is spared
        unshared = new_entry(digest, job.group, is_spawned=True)
        entry = ops.txn([ops.value(old_key, "==", unshared)], [ops.put(new_key, unshared)], [entry])
    operations: list[TxnOp] = [entry, ops.delete(old_key)]
    if until_unix_ms := job.unique_until_unix_ms:
        operations.append(due_delete(places, until_unix_ms, old_id, DueKind.FORGET_UNIQUE))
        release_timer = due_put(places, until_unix_ms, new_id, DueKind.FORGET_UNIQUE)
        operations.append(ops.put(release_timer.key, job.unique))
    return ops.txn([ops.exists(old_key)], operations)


def build_redirect_ops(job_space: JobSpace, status: JobStatus, new_id: JobId) -> list[TxnOp]:
    """Build the operations that store a redirect under the old id, and schedule its review."""
    assert status.job is not None
    job = status.job
    now_unix_ms = job_space.timer.now_unix_ms()
    outcome = JobOutcome(
        State.CANCELLED, job.name, cause=f"moved to {new_id}", created_unix_ms=job.created_unix_ms,
        ended_unix_ms=now_unix_ms, moved_to=str(new_id),
    )  # fmt: skip
    key = job_space.places.queue(status.id.queue).done + status.id.item.encode()
    review = due_put(job_space.places, now_unix_ms + REVIEW_MS, status.id, DueKind.FORGET_MOVE)
    return [ops.put(key, encode_outcome(outcome)), review]


async def review_record(job_space: JobSpace, due: Due) -> PendingTxn:
    """Build the transaction that deletes a moved job's redirect, or reviews it again later."""
    status = await find(job_space, due.job)
    txn = drop_due(job_space.places, due)
    if status is None or not (status.ending and status.ending.moved_to):  # the job has moved back
        return txn
    unchanged = ops.modified(status.kv.key, "==", status.kv.mod_revision)
    next_review = due_put(
        job_space.places, job_space.timer.now_unix_ms() + REVIEW_MS, due.job, due.kind
    )
    follow_up = next_review if await leads_to_job(job_space, status) else ops.delete(status.kv.key)
    return PendingTxn((*txn.compare, unchanged), (*txn.ops, follow_up))


def _signals_prefix(places: Places, job_id: JobId) -> bytes:
    return FlowKeys(places, job_id).signals


def _run_timer_key(places: Places, job_id: JobId, job: Job) -> bytes:
    return due_put(places, job.due_unix_ms, job_id, DueKind.RUN).key
