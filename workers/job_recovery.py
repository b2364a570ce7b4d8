"""Brings back a job that was cancelled or purged by mistake, from its ending or from a backup.

Each job returns in one transaction, under its old ID. Workers can keep running, no other job
changes, and an interrupted recovery can be repeated.

That transaction also writes a receipt with its time. The receipt keeps a later recovery from the
same mistake from bringing the job back twice, after it has finished or was cancelled on purpose.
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
from coord.workers.jobs.calls.order import holding_debounce
from coord.workers.jobs.errors import NotReplayable
from coord.workers.jobs.fields.names import FLOW_GROUPS, PIPELINE_GROUPS
from coord.workers.jobs.job import DAY_MS, Job, JobId, JobOutcome
from coord.workers.jobs.lifecycle import attempts
from coord.workers.jobs.lifecycle.durable import NOTES, RECORDS, FlowKeys
from coord.workers.jobs.lifecycle.transitions import NO_MOVE, Move
from coord.workers.jobs.lifecycle.uncancel import (
    needs_unique_key,
    put_back,
    put_back_dead,
    saved_job,
)
from coord.workers.jobs.operations.cancellation import take
from coord.workers.jobs.operations.debounce import is_debounced, release_key
from coord.workers.jobs.operations.purge import newest_first
from coord.workers.jobs.operations.wakeup import act
from coord.workers.jobs.queries.business_keys import has_key
from coord.workers.jobs.queries.lookup import JobStatus, find, find_moved
from coord.workers.jobs.site import TRIES_MAX, Site
from coord.workers.jobs.states import State
from coord.workers.schedules.changes.retries import objection

_RECEIPT_MS = 7 * DAY_MS
_IRREVERSIBLE = (Kind.ENQUEUE, Kind.RESULT, Kind.UNDOING)
_CANCELLED_AGAIN = "it was already brought back, and then cancelled again; --force overrides this"


@frozen
class BackedUpJob:
    """A job in a backup: its key there, and for a dead one also the value of its ending."""

    id: JobId
    kv: KeyValue
    job: Job
    dead_ending: bytes = b""


async def uncancel(site: Site, job_id: JobId, *, force: bool = False) -> None:
    """Let a cancelled job wait again.

    Raises:
        UnknownJob: it has no record.
        NotReplayable: it cannot be brought back, or only with `force`. Nothing was changed.
        Refused: the job needs a format level that a running worker lacks. Nothing was changed.
    """
    for _ in range(TRIES_MAX):
        found = await find_moved(site, job_id)
        if await _take_with_receipt(site, job_id, await plan_uncancel(site, found, force=force)):
            return
    raise Contended


async def restore(site: Site, saved: BackedUpJob, *, force: bool = False) -> bool:
    """Bring a job back from a backup; return False if it is not lost. Errors as for `uncancel`."""
    for _ in range(TRIES_MAX):
        move = await plan_restore(site, saved, await find(site, saved.id), force=force)
        if move is None:
            return False
        if await _take_with_receipt(site, saved.id, move):
            return True
    raise Contended


async def check_first_recovery(site: Site, job_id: JobId, since_unix_ms: int) -> None:
    """Raise NotReplayable if a cancelled job was already brought back since that time."""
    receipt = only(await site.client.get(site.places.restored(job_id)))
    if receipt and int(receipt.value) >= since_unix_ms:
        raise _refusal(job_id, _CANCELLED_AGAIN)


async def _take_with_receipt(site: Site, job_id: JobId, move: Move) -> bool:
    lease = await site.leases.lease_for(_RECEIPT_MS)
    receipt = ops.put(site.places.restored(job_id), b"%d" % site.timer.now_unix_ms(), lease=lease)
    return bool(await take(site, Move(move.compare, (*move.ops, receipt))))


async def plan_uncancel(
    site: Site, found: JobStatus, *, force: bool, backed_up: Job | None = None
) -> Move:
    """Return the step of `uncancel`; `backed_up` is used if the job's record is incomplete."""
    ending = found.ending
    if found.state is not State.CANCELLED or ending is None:
        raise _refusal(found.id, f"it is {found.state.label}, not cancelled")
    _check_independent(found.id, ending.group)
    job = saved_job(ending) or backed_up
    if job is None:
        raise _refusal(found.id, "its record is incomplete; use `coord backup restore-queue`")
    if ending.saved_job is None and not force:
        why = f"coord may have cancelled it on purpose ({ending.cause}); --force overrides this"
        raise _refusal(found.id, why)
    journal = await _reopen_journal(site, found.id, job, ending)
    if ending.token and not force:
        raise _refusal(found.id, "it was running, so it may repeat work; --force overrides this")
    move = await _plan_waiting(site, found, job, force=force)
    unchanged = ops.modified(found.kv.key, "==", found.kv.mod_revision)
    return Move((unchanged, *journal.compare, *move.compare), (*journal.ops, *move.ops))


async def plan_restore(
    site: Site, saved: BackedUpJob, found: JobStatus | None, *, force: bool
) -> Move | None:
    """Return the step of `restore` for a job that is now `found`; None if it is not lost."""
    job = attempts.lost(saved.job, saved.kv.claims, trusts_records=False)
    if found is not None:
        is_moved = found.ending is not None and found.ending.moved_to
        if found.state is not State.CANCELLED or is_moved or saved.dead_ending:
            return None
    receipt = site.places.restored(saved.id)
    receipts = (await site.client.get(receipt)).kvs
    was_brought_back = any(kv.mod_revision > saved.kv.mod_revision for kv in receipts)
    if found is not None:
        if was_brought_back and not force:
            raise _refusal(saved.id, _CANCELLED_AGAIN)
        return await plan_uncancel(site, found, force=force, backed_up=job)
    if was_brought_back:
        return None
    _check_independent(saved.id, job.group)
    if job.is_durable:
        raise _refusal(saved.id, "it is a durable function whose journal was deleted")
    if saved.dead_ending:
        await site.levels.check(job)
        move = put_back_dead(site.places, saved.id, job, saved.dead_ending)
    else:
        status = JobStatus(saved.id, State.CANCELLED, saved.kv)
        move = await _plan_waiting(site, status, job, force=force)
    return Move((ops.modified(receipt, "<", saved.kv.mod_revision + 1), *move.compare), move.ops)


async def _plan_waiting(site: Site, found: JobStatus, job: Job, *, force: bool) -> Move:
    await site.levels.check(job)
    now_unix_ms = site.timer.now_unix_ms()
    guards: list[Compare] = []
    if 0 < job.expires_unix_ms <= now_unix_ms:
        if not (force or job.was_started):
            raise _refusal(found.id, "it would have expired by now; --force overrides this")
        job = replace(job, expires_unix_ms=0)
    if not force:
        why, guards = await objection(site, evolve(found, job=job))
        if why:
            raise _refusal(found.id, f"{why}; --force overrides this")
    key = NO_MOVE
    if needs_unique_key(job, now_unix_ms):
        key = await _free_unique_key(site, found.id, job)
    limit = await site.client.get(site.places.queue(found.id.queue).limit)
    move = put_back(site.places, found.id, job, now_unix_ms, queue_limited=bool(limit.kvs))
    steps = [*key.ops, *move.ops]
    if job.is_durable and is_debounced(job):
        steps.append(holding_debounce(site.places, found.id, job))
    return Move((*guards, *key.compare, *move.compare), tuple(steps))


async def _free_unique_key(site: Site, job_id: JobId, job: Job) -> Move:
    """Return the step that ensures that no other job has the unique key of this one."""
    unique = site.places.unique(job.unique)
    taken = only(await site.client.get(unique, prefix=True, limit=1))
    if taken is None:
        return Move((ops.missing(unique, prefix=True),), ())
    holder = has_key(unique, taken)
    if holder == job_id:
        return Move((ops.exists(taken.key),), ())
    # A started debounced job and its successor exist together, and the successor has the key.
    if is_debounced(job) and newest_first([holder, job_id])[0] == job_id:
        return release_key(site.places, holder, job)
    raise _refusal(job_id, f"job {holder} now has its unique key")


async def _reopen_journal(site: Site, job_id: JobId, job: Job, ending: JobOutcome) -> Move:
    """Return the step that lets a durable function continue, if nothing of it was undone."""
    keys = FlowKeys(site.places, job_id)
    has_journal = bool((await site.client.get(keys.history)).kvs)
    if not (job.is_durable or has_journal):
        return NO_MOVE
    if not (job.is_durable and has_journal):
        raise _refusal(job_id, "it is a durable function, and no matching journal is left")
    stored, _ = await read_all(site.client, keys.prefix + RECORDS.encode(), prefix=True)
    records = [decode_record(kv.value) for kv in stored.values()]
    notes = await site.client.get(keys.prefix + NOTES.encode(), prefix=True, limit=1)
    is_changed = any(record is None or record.kind in _IRREVERSIBLE for record in records)
    if ending.token or notes.kvs or is_changed:
        why = "it is a durable function that has handled its cancellation or depends on other jobs"
        raise _refusal(job_id, f"{why}; enqueue it again")
    noted = keys.noting(act(site, "uncancel", ""))
    return Move((ops.exists(keys.history),), (ops.delete(keys.history), noted))


def _check_independent(job_id: JobId, group: str) -> None:
    if group.startswith(PIPELINE_GROUPS):
        raise _refusal(job_id, "it belongs to a pipeline; use `coord pipeline retry`")
    if group.startswith(FLOW_GROUPS):
        raise _refusal(job_id, "the durable function that enqueued it was told of its end")


def _refusal(job_id: JobId, why: str) -> NotReplayable:
    return NotReplayable(f"job {job_id} cannot be brought back: {why}")
