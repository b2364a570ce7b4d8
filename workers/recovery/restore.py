"""Restores a job that was cancelled or purged by mistake, from its outcome or a backup.

Each job returns in one transaction, under its old ID. Workers can keep running, no other job
changes, and an interrupted recovery can be repeated.

That transaction also writes a receipt with its time. The receipt keeps a later recovery from the
same mistake from bringing the job back twice, after it has finished or was cancelled on purpose.

A job gets its old position among the jobs of its order key. An older job of that key may still be
missing, because it is in another queue or has left no record. Such jobs therefore need a hold.
"""

from attrs import evolve, frozen
from msgspec.structs import replace

from coord.client import ops
from coord.protocol.model import KeyValue
from coord.protocol.requests import Compare
from coord.recipes.errors import Contended
from coord.recipes.mirror import read_all
from coord.recipes.parts.interfaces import only
from coord.workers.flows.records import Kind, decode_record
from coord.workers.jobs.calls.order import build_hold_debounce_op, debounce_limit_in
from coord.workers.jobs.errors import NotReplayable
from coord.workers.jobs.fields.names import FLOW_GROUPS, PIPELINE_GROUPS
from coord.workers.jobs.job import DAY_MS, Job, JobId, JobOutcome
from coord.workers.jobs.job_space import TRIES_MAX, JobSpace
from coord.workers.jobs.lifecycle import attempts
from coord.workers.jobs.lifecycle.durable import NOTES, RECORDS, FlowKeys
from coord.workers.jobs.lifecycle.transitions import EMPTY_TXN, PendingTxn
from coord.workers.jobs.lifecycle.uncancel import (
    needs_unique_key,
    put_back,
    put_back_dead,
    saved_job,
)
from coord.workers.jobs.operations.cancellation import take
from coord.workers.jobs.operations.debounce import is_debounced, release_key
from coord.workers.jobs.operations.purge import newest_first
from coord.workers.jobs.operations.wakeup import make_user_action
from coord.workers.jobs.queries.business_keys import key_holder
from coord.workers.jobs.queries.lookup import find, find_moved
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.states import State
from coord.workers.schedules.edits.retries import find_retry_objection

_RECEIPT_MS = 7 * DAY_MS
# A durable function whose journal has such a record cannot resume after a cancellation.
_IRREVERSIBLE = (Kind.ENQUEUE, Kind.RESULT, Kind.UNDOING)
_CANCELLED_AGAIN = "it was already brought back, and then cancelled again; --force overrides this"


@frozen
class BackedUpJob:
    """A job in a backup: its key there and, if it is dead, its encoded outcome."""

    id: JobId
    kv: KeyValue
    job: Job
    dead_outcome: bytes = b""


async def uncancel(job_space: JobSpace, job_id: JobId, *, force: bool = False) -> None:
    """Put a cancelled job back into its queue.

    Raises:
        UnknownJob: it has no record.
        NotReplayable: it cannot be brought back, or only with `force`. Nothing was changed.
        Refused: the job needs a format level that a running worker lacks. Nothing was changed.
    """
    for _ in range(TRIES_MAX):
        job_status = await find_moved(job_space, job_id)
        if await _try_commit_with_receipt(
            job_space, job_id, await plan_uncancel(job_space, job_status, force=force)
        ):
            return
    raise Contended


async def restore(job_space: JobSpace, saved: BackedUpJob, *, force: bool = False) -> bool:
    """Bring a job back from a backup; return False if it is not lost. Errors as for `uncancel`."""
    for _ in range(TRIES_MAX):
        txn = await plan_restore(job_space, saved, await find(job_space, saved.id), force=force)
        if txn is None:
            return False
        if await _try_commit_with_receipt(job_space, saved.id, txn):
            return True
    raise Contended


async def check_first_recovery(job_space: JobSpace, job_id: JobId, since_unix_ms: int) -> None:
    """Raise NotReplayable if a cancelled job was already brought back since that time."""
    receipt = only(await job_space.client.get(job_space.places.restored(job_id)))
    if receipt and int(receipt.value) >= since_unix_ms:
        raise _build_refusal(job_id, _CANCELLED_AGAIN)


async def _try_commit_with_receipt(job_space: JobSpace, job_id: JobId, txn: PendingTxn) -> bool:
    """Commit `txn` together with a recovery receipt; return whether it succeeded."""
    lease = await job_space.leases.lease_for(_RECEIPT_MS)
    receipt = ops.put(
        job_space.places.restored(job_id), b"%d" % job_space.timer.now_unix_ms(), lease=lease
    )
    return bool(await take(job_space, PendingTxn(txn.compare, (*txn.ops, receipt))))


async def plan_uncancel(
    job_space: JobSpace, job_status: JobStatus, *, force: bool, backed_up: Job | None = None
) -> PendingTxn:
    """Build the transaction for `uncancel`, using `backed_up` if the record is incomplete."""
    outcome = job_status.ending
    if job_status.state is not State.CANCELLED or outcome is None:
        raise _build_refusal(job_status.id, f"it is {job_status.state.label}, not cancelled")
    _check_independent(job_status.id, outcome.group)
    job = saved_job(outcome) or backed_up
    if job is None:
        raise _build_refusal(
            job_status.id, "its record is incomplete; use `coord backup restore-queue`"
        )
    if outcome.saved_job is None and not force:
        reason = f"coord may have cancelled it on purpose ({outcome.cause}); --force overrides this"
        raise _build_refusal(job_status.id, reason)
    journal_txn = await _build_reopen_journal_txn(job_space, job_status.id, job, outcome)
    # An outcome has a fencing token only if a worker held the job.
    if outcome.token and not force:
        raise _build_refusal(
            job_status.id, "it was running, so it may repeat work; --force overrides this"
        )
    txn = await build_requeue_txn(job_space, job_status, job, force=force)
    # This fails if the job was restored, purged or cancelled again since it was read.
    unchanged = ops.modified(job_status.kv.key, "==", job_status.kv.mod_revision)
    return PendingTxn((unchanged, *journal_txn.compare, *txn.compare), (*journal_txn.ops, *txn.ops))


async def plan_restore(
    job_space: JobSpace, saved: BackedUpJob, job_status: JobStatus | None, *, force: bool
) -> PendingTxn | None:
    """Build the transaction for `restore`; None if the job is not lost."""
    # Add the claims that the backed-up key has counted to the job itself, which gets a new key.
    job = attempts.lost(saved.job, saved.kv.claims, trusts_records=False)
    if job_status is not None:
        is_moved = job_status.ending is not None and job_status.ending.moved_to
        if job_status.state is not State.CANCELLED or is_moved or saved.dead_outcome:
            return None
    receipt_key = job_space.places.restored(saved.id)
    receipts = (await job_space.client.get(receipt_key)).kvs
    was_brought_back = any(kv.mod_revision > saved.kv.mod_revision for kv in receipts)
    if job_status is not None:
        if was_brought_back and not force:
            raise _build_refusal(saved.id, _CANCELLED_AGAIN)
        return await plan_uncancel(job_space, job_status, force=force, backed_up=job)
    if was_brought_back:
        return None
    _check_independent(saved.id, job.group)
    if job.is_durable:
        raise _build_refusal(saved.id, "it is a durable function whose journal was deleted")
    if saved.dead_outcome:
        await job_space.levels.check(job)
        txn = put_back_dead(job_space.places, saved.id, job, saved.dead_outcome)
    else:
        status = JobStatus(saved.id, State.CANCELLED, saved.kv)
        txn = await build_requeue_txn(job_space, status, job, force=force)
    # The condition keeps two concurrent recoveries from both restoring the job.
    return PendingTxn(
        (ops.modified(receipt_key, "<", saved.kv.mod_revision + 1), *txn.compare), txn.ops
    )


async def build_requeue_txn(
    job_space: JobSpace, job_status: JobStatus, job: Job, *, force: bool, resumed_revision: int = 0
) -> PendingTxn:
    """Build the transaction that puts a job back into its queue, with its unique key.

    The job passes the stops of its family up to `resumed_revision`; by default, all present ones.

    Raises:
        NotReplayable: another job has the key; or, without `force`, the job has expired or is no
            longer wanted.
    """
    await job_space.levels.check(job)
    now_unix_ms = job_space.timer.now_unix_ms()
    guards: list[Compare] = []
    if 0 < job.expires_unix_ms <= now_unix_ms:
        if not (force or job.was_started):
            raise _build_refusal(
                job_status.id, "it would have expired by now; --force overrides this"
            )
        job = replace(job, expires_unix_ms=0)
    if not force:
        reason, guards = await find_retry_objection(job_space, evolve(job_status, job=job))
        if reason:
            raise _build_refusal(job_status.id, f"{reason}; --force overrides this")
    unique_key_txn = EMPTY_TXN
    if needs_unique_key(job, now_unix_ms):
        unique_key_txn = await _build_unique_key_txn(job_space, job_status.id, job)
    limit = await job_space.client.get(job_space.places.queue(job_status.id.queue).limit)
    if job._spawned_in:
        job = replace(job, _resumed_revision=resumed_revision or limit.revision)
    txn = put_back(job_space.places, job_status.id, job, now_unix_ms, queue_limited=bool(limit.kvs))
    txn_ops = [*unique_key_txn.ops, *txn.ops]
    if job.is_durable and debounce_limit_in(job.limits):
        txn_ops.append(build_hold_debounce_op(job_space.places, job_status.id, job))
    return PendingTxn((*guards, *unique_key_txn.compare, *txn.compare), tuple(txn_ops))


async def _build_unique_key_txn(job_space: JobSpace, job_id: JobId, job: Job) -> PendingTxn:
    """Build the transaction that ensures that no other job holds this job's unique key."""
    unique_prefix = job_space.places.unique(job.unique)
    holder_kv = only(await job_space.client.get(unique_prefix, prefix=True, limit=1))
    if holder_kv is None:
        return PendingTxn((ops.missing(unique_prefix, prefix=True),), ())
    holder = key_holder(unique_prefix, holder_kv)
    if holder == job_id:
        return PendingTxn((ops.exists(holder_kv.key),), ())
    # A started debounced job and its successor exist together, and the successor has the key.
    if is_debounced(job) and newest_first([holder, job_id])[0] == job_id:
        return release_key(job_space.places, holder, job)
    raise _build_refusal(job_id, f"job {holder} now has its unique key")


async def _build_reopen_journal_txn(
    job_space: JobSpace, job_id: JobId, job: Job, outcome: JobOutcome
) -> PendingTxn:
    """Build the transaction that reopens a durable job's journal; refuse if it cannot resume."""
    keys = FlowKeys(job_space.places, job_id)
    has_journal = bool((await job_space.client.get(keys.history)).kvs)
    if not (job.is_durable or has_journal):
        return EMPTY_TXN
    if not (job.is_durable and has_journal):
        raise _build_refusal(job_id, "it is a durable function, and no matching journal is left")
    record_kvs, _ = await read_all(job_space.client, keys.prefix + RECORDS.encode(), prefix=True)
    records = [decode_record(kv.value) for kv in record_kvs.values()]
    notes = await job_space.client.get(keys.prefix + NOTES.encode(), prefix=True, limit=1)
    is_changed = any(record is None or record.kind in _IRREVERSIBLE for record in records)
    if outcome.token or notes.kvs or is_changed:
        reason = (
            "it is a durable function that has handled its cancellation or depends on other jobs"
        )
        raise _build_refusal(job_id, f"{reason}; enqueue it again")
    note_op = keys.build_record_action_op(make_user_action(job_space, "uncancel", ""))
    return PendingTxn((ops.exists(keys.history),), (ops.delete(keys.history), note_op))


def _check_independent(job_id: JobId, group: str) -> None:
    """Raise `NotReplayable` if the job belongs to a pipeline or to a durable function."""
    if group.startswith(PIPELINE_GROUPS):
        raise _build_refusal(job_id, "it belongs to a pipeline; use `coord pipeline retry`")
    if group.startswith(FLOW_GROUPS):
        raise _build_refusal(job_id, "the durable function that enqueued it was told of its end")


def _build_refusal(job_id: JobId, reason: str) -> NotReplayable:
    return NotReplayable(f"job {job_id} cannot be brought back: {reason}")
