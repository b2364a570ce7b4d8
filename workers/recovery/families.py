"""The chore that enqueues stopped, failed or interrupted members of a family again, on request.

Each job returns under its old ID, and so with its old `ctx.key`, in a transaction that requires and
deletes its entry in the family's index. A job that has succeeded has no entry, and never returns.
"""

from collections.abc import Sequence
from contextlib import suppress
from functools import partial

from msgspec.structs import replace

from coord.client import ops
from coord.protocol.model import KeyValue
from coord.protocol.requests import Compare
from coord.recipes.parts.paging import Pages, read_keys
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.errors import NotReplayable, UnknownJob
from coord.workers.jobs.families.index import EntryKind, FamilyKeys, job_id_in, with_new_expiry
from coord.workers.jobs.job import decode_job
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.lifecycle import attempts
from coord.workers.jobs.lifecycle.transitions import PendingTxn
from coord.workers.jobs.queries.status import JobStatus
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
    """Enqueue the jobs that had ended before a request, unless a stop withdraws it."""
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
                await with_each(entries, partial(_replay, job_space))
            else:
                await _restore(tenure, job_space, request, entries)
    await commit_txns(tenure, [PendingTxn((is_requested,), (ops.delete(request.key),))])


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


async def _replay(job_space: JobSpace, entry: KeyValue) -> None:
    with suppress(NotReplayable, UnknownJob):  # it was purged or superseded, and remains failed
        await replay(job_space, job_id_in(entry), force=True)


async def _restore(
    tenure: Tenure, job_space: JobSpace, request: KeyValue, entries: Sequence[KeyValue]
) -> None:
    """Enqueue the jobs that some entries keep, together so that they stay in order."""
    is_requested = ops.modified(request.key, "==", request.mod_revision)
    # A transaction cannot see that an earlier job in it takes a unique key.
    has_keys = any(job and job.unique for job in (decode_job(entry.value) for entry in entries))
    for batch in [[entry] for entry in entries] if has_keys else [entries]:
        while batch:
            txns = await with_each(batch, partial(_build_restore_txn, job_space))
            guarded = [PendingTxn((is_requested, *txn.compare), txn.ops) for txn in txns]
            successes = await commit_txns(tenure, guarded)
            # Try again those for which only their queue or their unique key has changed.
            batch = [
                entry
                for entry, has_succeeded in zip(batch, successes, strict=True)
                if not has_succeeded
                and (await tenure.client.txn([is_requested, _is_unchanged(entry)])).succeeded
            ]


async def _build_restore_txn(job_space: JobSpace, entry: KeyValue) -> PendingTxn:
    """Build the transaction that enqueues a kept job, or that cancels it if its key is taken."""
    job_id = job_id_in(entry)
    if (job := decode_job(entry.value)) is not None:
        job = replace(attempts.reset(job), started_unix_ms=0, was_claimed=False)
        job = with_new_expiry(job, job_space.timer.now_unix_ms())
        with suppress(NotReplayable):
            status = JobStatus(job_id, State.CANCELLED, entry)
            txn = await build_requeue_txn(job_space, status, job, force=True)
            return PendingTxn((_is_unchanged(entry), *txn.compare), txn.ops)
    keys = FamilyKeys(job_space.places)
    family = keys.family_in(entry.key)
    steps = (
        ops.delete(entry.key),
        ops.delete(keys.entries(family, "interrupted") + job_id.encode()),
        ops.delete(keys.entries(family, "background") + job_id.encode()),
        ops.put(keys.entries(family, "cancelled") + job_id.encode()),
    )
    return PendingTxn((_is_unchanged(entry),), steps)


def _is_unchanged(entry: KeyValue) -> Compare:
    return ops.modified(entry.key, "==", entry.mod_revision)
