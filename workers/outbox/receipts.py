"""Enqueues the rows of an outbox once each: a receipt is written in the transaction of each job.

The receipt must outlive its row, however long the relay is down, so it first gets a long lease.
Once the row is deleted, it is only kept for the sake of relays that have read the row before, and
of restored backups.
"""

from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from coord.client import ops
from coord.errors import ErrorCode, Misuse, Refused
from coord.protocol.requests import RangeReply
from coord.recipes.errors import Contended
from coord.workers.jobs.errors import DuplicateJob
from coord.workers.jobs.job import DAY_MS, JobId
from coord.workers.jobs.new_job import NewJob, WhenTaken
from coord.workers.jobs.store import JobStore

ROW_KEPT_MS_MAX = 90 * DAY_MS  # the longest time between enqueuing a row and deleting it


async def receipts_of(store: JobStore, rows: Sequence[str]) -> dict[str, JobId]:
    """Return the jobs of those rows that have been enqueued, by row."""
    prefixes = [_prefix(store, row) for row in rows]
    reply = await store.client.txn(success=[ops.get(at, prefix=True, limit=1) for at in prefixes])
    return {
        row: JobId.parse(found.kvs[0].key.removeprefix(prefix).decode())
        for row, prefix, found in zip(rows, prefixes, reply.replies, strict=True)
        if isinstance(found, RangeReply) and found.kvs
    }


async def enqueue_rows(store: JobStore, rows: Mapping[str, NewJob]) -> dict[str, JobId | str]:
    """Enqueue the rows that have no receipt; return for each row its job, or why it has none.

    A row whose unique key is taken gets the job that has the key, unless its policy says otherwise.

    Raises:
        CoordError: some may have been enqueued; the call can be repeated.
    """
    done: dict[str, JobId | str] = dict(await receipts_of(store, list(rows)))
    missing = [row for row in rows if row not in done]
    if not missing:
        return done
    lease = await store.site.leases.lease_for(ROW_KEPT_MS_MAX, len(missing))
    noted = [_noted(rows[row], _prefix(store, row), lease) for row in missing]
    try:
        return done | dict(zip(missing, await store.enqueue_many(noted), strict=True))
    except (Misuse, Refused, Contended) as error:
        if error.code is ErrorCode.LEASE_NOT_FOUND:
            store.site.leases.forget()
        if error.code in (ErrorCode.LEASE_NOT_FOUND, ErrorCode.NO_SPACE):
            raise
        if len(missing) == 1:
            return done | await _after_error(store, missing[0], error)
    for half in (missing[: len(missing) // 2], missing[len(missing) // 2 :]):
        done |= await enqueue_rows(store, {row: rows[row] for row in half})
    return done


async def _after_error(store: JobStore, row: str, error: Exception) -> dict[str, JobId | str]:
    if isinstance(error, DuplicateJob):
        return {row: error.job_id}
    if found := await receipts_of(store, [row]):  # somebody else was faster
        return dict(found)
    if isinstance(error, Contended):
        raise error
    return {row: str(error)}


async def shorten_receipts(store: JobStore, jobs: Mapping[str, JobId], kept_ms: int) -> None:
    """Keep the receipts of deleted rows only for so much longer."""
    lease = await store.site.leases.lease_for(kept_ms, len(jobs))
    keys = (_prefix(store, row) + job_id.encode() for row, job_id in jobs.items())
    await store.client.txn(success=[ops.put(key, lease=lease) for key in keys])


def _prefix(store: JobStore, row: str) -> bytes:
    return store.places.outbox + row.encode() + b"/"


def _noted(new: NewJob, prefix: bytes, lease: int) -> NewJob:
    # Nobody is there to be told of a duplicate, and one must not fail the others of its batch.
    policy = WhenTaken.KEEP if new.when_taken is WhenTaken.REJECT else new.when_taken
    guards = (ops.missing(prefix, prefix=True),)
    return replace(new, when_taken=policy, note=prefix, guards=guards, note_lease=lease)
