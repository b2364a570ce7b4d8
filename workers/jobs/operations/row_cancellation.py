"""Cancels jobs that still wait in an outbox.

One transaction stores a cancelled outcome and the row's receipt, unless the row has a receipt.
Every enqueue of a row has the same condition, so either the cancellation or the enqueue succeeds,
never both. A relay later finds the receipt, and deletes the row.

A cancellation reaches the rows that its own query sees, so no clocks are compared. A relay stores
a job before it deletes the row. A caller that handles the rows first and the stored jobs afterwards
therefore misses no job that moves between them.
"""

from collections import defaultdict
from collections.abc import Mapping, Sequence
from contextlib import suppress
from itertools import batched, compress

import msgspec

from coord.client import ops
from coord.errors import Misuse
from coord.protocol.model import KeyValue
from coord.recipes.parts.interfaces import only
from coord.workers.jobs.calls.new_job import NewJob, WhenTaken
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.errors import UnknownJob
from coord.workers.jobs.fields.fillings import clashes
from coord.workers.jobs.job import Job, JobId, rank
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.operations.cancellation import cancelled
from coord.workers.jobs.operations.enqueue import enqueuing
from coord.workers.jobs.operations.ids import (
    ROW_KEPT_MS_MAX,
    read_row_jobs,
    resolved,
    row_receipt,
    write_missing_receipts,
)
from coord.workers.jobs.queries.business_keys import key_holder
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.role_fallback import if_permitted, send
from coord.workers.jobs.states import State
from coord.workers.jobs.waiting_rows import OutboxRead, RowFilter

_ROWS_AT_ONCE = 500
_NOT_DECLARED = "pass -A to a command, and `database` to the application's Outbox"


class CancelledRows(msgspec.Struct, frozen=True):
    """The jobs that were cancelled in their outboxes, and a warning about unread outboxes."""

    ids: list[JobId]
    warning: str


async def cancel_tagged_rows(job_space: JobSpace, tag: str, reason: str) -> CancelledRows:
    """Cancel the waiting rows with a tag. Afterwards, the caller must cancel the stored jobs."""
    jobs, unread = await _find_waiting(job_space, RowFilter(tag=tag))
    job_ids: list[JobId] = []
    for queue, queue_jobs in _group_by_queue(job_space, jobs).items():
        with if_permitted():
            job_ids += await _cancel_in_queue(job_space, queue, queue_jobs, reason)
            continue
        unread.append(f"this user may not cancel the outbox rows of the queue {queue}")
    return CancelledRows(job_ids, _describe_missed_jobs(unread))


async def preview_tagged_rows(job_space: JobSpace, tag: str) -> tuple[int, str]:
    """Return how many rows `cancel_tagged_rows` would cancel now, and its warning."""
    jobs, unread = await _find_waiting(job_space, RowFilter(tag=tag))
    return len(jobs), _describe_missed_jobs(unread)


async def cancel_row(job_space: JobSpace, row_id: str, reason: str) -> JobId | None:
    """Cancel a row if it still waits, and return None; otherwise return the job to cancel.

    Raises:
        UnknownJob: there is no such row, or its outbox cannot be read. The message says which.
    """
    unread: list[str] = []
    if not (job_id := (await read_row_jobs(job_space, [row_id])).get(row_id)):
        jobs, unread = await _find_waiting(job_space, RowFilter(row_id=row_id))
        if row_id in jobs and await cancel_waiting_row(job_space, row_id, jobs[row_id], reason):
            return None
        job_id = (await read_row_jobs(job_space, [row_id])).get(row_id)  # a relay may have won
    if job_id is None and unread:
        why = f"it has not been relayed, and {', and '.join(unread)}; nothing was cancelled"
        raise UnknownJob(row_id, why)
    return job_id or await resolved(job_space, row_id)


async def cancel_waiting_row(job_space: JobSpace, row_id: str, new: NewJob, reason: str) -> bool:
    """Keep a row from being enqueued. Return False if its receipt names a job to cancel instead."""
    if holder := await _find_holder(job_space, new):
        lease = await job_space.leases.lease_for(ROW_KEPT_MS_MAX)
        await write_missing_receipts(job_space, {row_id: holder}, lease)
        return False
    for queue, jobs in _group_by_queue(job_space, {row_id: new}).items():
        return bool(await _cancel_in_queue(job_space, queue, jobs, reason))
    return False


def _group_by_queue(
    job_space: JobSpace, jobs: Mapping[str, NewJob]
) -> dict[str, dict[str, NewJob]]:
    """Group rows by queue. Skip invalid jobs, which no relay can enqueue either."""
    groups = defaultdict[str, dict[str, NewJob]](dict)
    for row_id, new in jobs.items():
        with suppress(Misuse):
            enqueuing(job_space, new)
            groups[new.queue][row_id] = new
    return groups


async def _cancel_in_queue(
    job_space: JobSpace, queue: str, jobs: Mapping[str, NewJob], reason: str
) -> list[JobId]:
    cancelled_ids: list[JobId] = []
    for batch in batched(jobs.items(), _ROWS_AT_ONCE, strict=False):
        revision = await _reserve_revision(job_space, queue)
        rows = [
            (row_id, JobId(queue, f"{rank(new.priority)}{revision:016x}{number:04x}"), new.job)
            for number, (row_id, new) in enumerate(batch)
        ]
        successes = await with_each(rows, lambda row: _store_cancelled(job_space, *row, reason))
        cancelled_ids += compress((job_id for _, job_id, _ in rows), successes)
    return cancelled_ids


async def _reserve_revision(job_space: JobSpace, queue: str) -> int:
    """Return a revision at which no job was enqueued, so that IDs can be made from it."""
    scratch = job_space.places.outbox + f"reserved/{queue}:".encode()
    revision = (await job_space.client.put(scratch)).revision
    await job_space.client.txn(success=[ops.delete(scratch)])
    return revision


async def _store_cancelled(
    job_space: JobSpace, row_id: str, job_id: JobId, job: Job, reason: str
) -> bool:
    """Store a row's cancelled outcome and receipt; return False if it already has a receipt."""
    receipt = row_receipt(job_space.places, row_id)
    # The job ends like a ready one, with the same outcome, indexes and event.
    unused_key = job_space.places.queue(job_id.queue).ready + job_id.item.encode()
    status = JobStatus(job_id, State.READY, KeyValue(unused_key, b"", 0, 0, 0), job, None)

    async def store() -> bool:
        ending = await cancelled(job_space, status, reason, is_requested=True)
        put = receipt.put(job_id, await job_space.leases.lease_for(ROW_KEPT_MS_MAX))
        reply = await send(
            job_space.client, job_space.places, [receipt.missing], (*ending.ops, put)
        )
        return reply.succeeded

    return await job_space.leases.retrying(store)


async def _find_holder(job_space: JobSpace, new: NewJob) -> JobId | None:
    """Return the job that a row would join or replace, because it holds the row's unique key.

    A debounced job also runs for earlier calls, so cancelling a later call leaves it alone.
    """
    if not new.job.unique or new.when_taken is WhenTaken.DEBOUNCE:
        return None
    prefix = job_space.places.unique(new.job.unique)
    entry = only(await job_space.client.get(prefix, prefix=True, limit=1))
    if entry is None or clashes(new.job.key_filling, entry.value.decode()):
        return None
    return key_holder(prefix, entry)


async def _find_waiting(
    job_space: JobSpace, wanted: RowFilter
) -> tuple[dict[str, NewJob], list[str]]:
    """Return the selected rows without a receipt, and which outboxes could not be read."""
    reads = await job_space.read_outboxes(wanted) if job_space.read_outboxes else []
    jobs = {row_id: new for read in reads for row_id, new in read.jobs.items()}
    for batch in batched(list(jobs), _ROWS_AT_ONCE, strict=False):
        for row_id in await read_row_jobs(job_space, batch):
            del jobs[row_id]
    reads += await _list_undeclared(job_space, reads)
    failures = [
        f"the outbox {read.name} cannot be read ({read.failure})" for read in reads if read.failure
    ]
    return jobs, failures


async def _list_undeclared(job_space: JobSpace, known: Sequence[OutboxRead]) -> list[OutboxRead]:
    """Return the outboxes that only the reports of their relays tell of."""
    prefix = job_space.places.relay_reports
    with if_permitted():
        reports = await job_space.client.get(prefix, prefix=True)
        names = (kv.key.removeprefix(prefix).decode(errors="replace") for kv in reports.kvs)
        return [
            OutboxRead(name, failure=_NOT_DECLARED)
            for name in names
            if not any(_may_be_same_outbox(name, read.name) for read in known)
        ]
    return []


def _may_be_same_outbox(first: str, second: str) -> bool:
    """Compare the names of outboxes. One that connects through a function names no database."""
    return first in (second, second.partition("@")[0]) or second == first.partition("@")[0]


def _describe_missed_jobs(failures: Sequence[str]) -> str:
    if not failures:
        return ""
    return f"{', and '.join(failures)}, so jobs with this tag that still wait there will run"
