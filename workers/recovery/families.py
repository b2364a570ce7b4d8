"""The chore that enqueues stopped, failed or interrupted members of a family again, on request.

Each job returns under its old ID, and so with its old `ctx.key`, in a transaction that requires and
deletes its entry in the family's index. A job that has succeeded has no entry, and never returns.
The jobs obey the stops that are newer than the request. An excluded job is cancelled instead.
"""

from collections.abc import Sequence
from contextlib import suppress
from functools import partial

from msgspec.structs import replace

from coord.client import ops
from coord.protocol.model import KeyValue
from coord.protocol.requests import Compare, TxnOp
from coord.recipes.parts.paging import Pages, read_keys
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.errors import NotReplayable, UnknownJob
from coord.workers.jobs.families.exclusions import is_excluded, read_excluders
from coord.workers.jobs.families.index import (
    EntryKind,
    FamilyKeys,
    build_reopen_op,
    build_sweep_op,
    job_id_in,
    with_new_expiry,
)
from coord.workers.jobs.job import Job, decode_job
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.lifecycle import attempts
from coord.workers.jobs.lifecycle.transitions import EMPTY_TXN, PendingTxn
from coord.workers.jobs.operations.purge import find_readable
from coord.workers.jobs.queries.lookup import find_surely
from coord.workers.jobs.queries.status import JobStatus, is_stopped
from coord.workers.jobs.states import State
from coord.workers.recovery.restore import build_requeue_txn
from coord.workers.recovery.retry import replay
from coord.workers.steward.chore import TXNS_MAX, Tenure, commit_txns, follow_requests

_ENTRY_KINDS: dict[str, tuple[EntryKind, ...]] = {
    "stopped": ("stopped",),
    "failed": ("failed", "dead"),
    "interrupted": ("failed",),
}


class ResumeChore:
    """Carries out the requests under ``resume/``; see `jobs.families.index`."""

    name = "resumed families"

    async def run(self, tenure: Tenure) -> None:
        """Answer requests until cancelled."""
        resume = partial(_resume, tenure, tenure.job_space)
        prefix = FamilyKeys(tenure.places).folder("resume")
        await follow_requests(tenure, prefix, lambda requests: with_each(requests, resume))


async def _resume(tenure: Tenure, job_space: JobSpace, request: KeyValue) -> None:
    """Enqueue the jobs that had ended before a request, unless the root is stopped again."""
    keys = FamilyKeys(job_space.places)
    family = keys.family_in(request.key)
    is_requested = ops.modified(request.key, "==", request.mod_revision)
    wanted = request.key.rpartition(b"/")[2].decode()
    is_continuation = wanted == "stopped"
    for kind in _ENTRY_KINDS.get(wanted, ()):
        async for page in Pages(tenure.client, keys.entries(family, kind), limit=TXNS_MAX):
            if not (await tenure.client.txn([is_requested])).succeeded:
                return
            # A job that has failed again since the request needs a new one.
            entries = [
                kv for kv in page.kvs if is_continuation or kv.mod_revision < request.mod_revision
            ]
            if kind == "failed":
                entries = await _select_failed(tenure, family, entries, wanted == "interrupted")
            if kind == "dead":
                await with_each(entries, partial(_replay, job_space, request))
            else:
                await _restore(tenure, job_space, request, entries)
    has_no_stops = ops.missing(keys.stop(family), prefix=True)
    sweep = ops.txn([has_no_stops], (), [build_sweep_op(job_space.places, family)])
    await commit_txns(tenure, [PendingTxn((is_requested,), (ops.delete(request.key), sweep))])


async def _select_failed(
    tenure: Tenure, family: str, entries: Sequence[KeyValue], wants_interrupted: bool
) -> list[KeyValue]:
    """Return either the "failed" entries of interrupted jobs, or the others."""
    prefix = FamilyKeys(tenure.places).entries(family, "interrupted")
    marks = await read_keys(tenure.client, [prefix + job_id_in(kv).encode() for kv in entries])
    return [
        kv
        for kv, mark in zip(entries, marks, strict=True)
        if (mark is not None and mark.mod_revision == kv.mod_revision) == wants_interrupted
    ]


async def _replay(job_space: JobSpace, request: KeyValue, entry: KeyValue) -> None:
    with suppress(NotReplayable, UnknownJob):  # it was purged or superseded, and remains failed
        status = await find_surely(job_space, job_id_in(entry))
        if not is_stopped(status):
            await replay(job_space, status.id, force=True, resumed_revision=request.mod_revision)


async def _restore(
    tenure: Tenure, job_space: JobSpace, request: KeyValue, entries: Sequence[KeyValue]
) -> None:
    """Enqueue the jobs that some entries keep, together so that they stay in order."""
    is_requested = ops.modified(request.key, "==", request.mod_revision)
    # A transaction cannot see that an earlier job in it takes a unique key.
    keys = [job.unique for entry in entries if (job := decode_job(entry.value)) and job.unique]
    for batch in [entries] if len(set(keys)) == len(keys) else [[entry] for entry in entries]:
        while batch:
            txns = await _build_txns(job_space, request, batch)
            guarded = [PendingTxn((is_requested, *txn.compare), txn.ops) for txn in txns]
            successes = await commit_txns(tenure, guarded)
            # Try again those for which only the job, its queue or its unique key has changed.
            batch = [
                entry
                for entry, has_succeeded in zip(batch, successes, strict=True)
                if not has_succeeded
                and (await tenure.client.txn([is_requested, _is_unchanged(entry)])).succeeded
            ]


async def _build_txns(
    job_space: JobSpace, request: KeyValue, entries: Sequence[KeyValue]
) -> list[PendingTxn]:
    """Build a transaction for each entry, which enqueues its job unless that has returned already.

    A role for some queues can bring a job back, but cannot update its entry.
    """
    job_ids = [*map(job_id_in, entries)]
    receipt_keys = [*map(job_space.places.restored, job_ids)]
    receipts = await read_keys(job_space.client, receipt_keys)
    statuses = {status.id: status async for status in find_readable(job_space, job_ids)}

    keys = FamilyKeys(job_space.places)
    family = keys.family_in(request.key)
    own_keys = [keys.excluded(family, job_id) for job_id in job_ids]
    exclusions = await read_keys(job_space.client, own_keys)

    async def is_entry_excluded(index: int) -> bool:
        if (job := decode_job(entries[index].value)) is None:
            return False
        if (own := exclusions[index]) and own.mod_revision > job._resumed_revision:
            return True
        ancestors = await read_excluders(job_space, job_ids[index], job)
        return await is_excluded(job_space, family, ancestors, job._resumed_revision)

    async def build(index: int) -> PendingTxn:
        entry, receipt, status = entries[index], receipts[index], statuses.get(job_ids[index])
        returned_revision = receipt.mod_revision if receipt else 0
        if status is not None and status.state not in (State.CANCELLED, State.EXPIRED):
            txn = _build_correction_txn(job_space, entry, status)
        elif (
            returned_revision > entry.mod_revision
            or _was_interrupted(job_space, entry, status)
            or await is_entry_excluded(index)
        ):
            txn = PendingTxn((), _build_replacement_ops(job_space, entry, "cancelled"))
        else:
            txn = await _build_restore_txn(job_space, request, entry)
        has_not_returned = ops.modified(receipt_keys[index], "==", returned_revision)
        # A cancellation by tag either finds the job in its queue, or makes this condition fail.
        own = exclusions[index]
        is_as_read = ops.modified(own_keys[index], "==", own.mod_revision if own else 0)
        guards = (_is_unchanged(entry), has_not_returned, is_as_read)
        return PendingTxn((*guards, *txn.compare), txn.ops)

    return await with_each(range(len(entries)), build)


def _was_interrupted(job_space: JobSpace, entry: KeyValue, status: JobStatus | None) -> bool:
    """Tell whether a stopped entry is the copy of another family's job that has started."""
    has_started = bool(status and status.ending and status.ending.started_unix_ms)
    return has_started and _is_stopped(job_space, entry)


def _is_stopped(job_space: JobSpace, entry: KeyValue) -> bool:
    keys = FamilyKeys(job_space.places)
    return entry.key.startswith(keys.entries(keys.family_in(entry.key), "stopped"))


async def _build_restore_txn(job_space: JobSpace, request: KeyValue, entry: KeyValue) -> PendingTxn:
    """Build the transaction that enqueues a kept job.

    If another job has its unique key, a stopped job is dropped like a duplicate spawn. A failed job
    remains failed, so that a retry in which nothing has run cannot make its run succeed.
    """
    job = decode_job(entry.value)
    if job is not None and job._has_owners and _is_stopped(job_space, entry):
        # The stop has freed the key, so another family has continued the job if it has the key.
        key = job_space.places.unique(job.unique) + job_id_in(entry).encode()
        if (await job_space.client.get(key)).kvs:
            return PendingTxn((), _build_replacement_ops(job_space, entry))
    if job is not None:
        now_unix_ms = job_space.timer.now_unix_ms()
        reset_job = replace(attempts.reset(job), started_unix_ms=0, was_claimed=False)
        if _is_stopped(job_space, entry):  # nobody has looked at its earlier attempts
            reset_job = replace(reset_job, _unanswered_unix_ms=job._unanswered_unix_ms)
        if _waits_for_backoff(job):
            reset_job = replace(reset_job, due_unix_ms=0)
        job = with_new_expiry(reset_job, now_unix_ms)
        with suppress(NotReplayable):
            status = JobStatus(job_id_in(entry), State.CANCELLED, entry)
            return await build_requeue_txn(
                job_space, status, job, force=True, resumed_revision=request.mod_revision
            )
        if not _is_stopped(job_space, entry):
            return EMPTY_TXN
    return PendingTxn((), _build_replacement_ops(job_space, entry, "cancelled"))


def _waits_for_backoff(job: Job) -> bool:
    """Tell whether a job is delayed only because it has failed, and not at its own request."""
    has_chosen_wait = job._failing is not None and not job._failing.backoff_due_unix_ms
    return attempts.finished(job) > 0 and not has_chosen_wait


def _build_correction_txn(job_space: JobSpace, entry: KeyValue, status: JobStatus) -> PendingTxn:
    """Build the transaction that replaces an outdated entry with the one for its job's state."""
    if status.job is not None and status.state is not State.DEAD:
        steps = (build_reopen_op(job_space.places, status.id.encode(), status.job),)
        return PendingTxn((_is_unchanged(status.kv),), (ops.delete(entry.key), *steps))
    kinds: tuple[EntryKind, ...] = ("dead",) if status.state is State.DEAD else ()
    return PendingTxn((_is_unchanged(status.kv),), _build_replacement_ops(job_space, entry, *kinds))


def _build_replacement_ops(
    job_space: JobSpace, entry: KeyValue, *new_kinds: EntryKind
) -> tuple[TxnOp, ...]:
    keys = FamilyKeys(job_space.places)
    family = keys.family_in(entry.key)
    encoded_id = job_id_in(entry).encode()
    return (
        ops.delete(entry.key),
        ops.delete(keys.entries(family, "interrupted") + encoded_id),
        ops.delete(keys.entries(family, "background") + encoded_id),
        *(ops.put(keys.entries(family, kind) + encoded_id) for kind in new_kinds),
    )


def _is_unchanged(entry: KeyValue) -> Compare:
    return ops.modified(entry.key, "==", entry.mod_revision)
