"""Enqueues each outbox row once, by writing a receipt in the transaction of its job.

A receipt must outlive its row, however long the relay is down, so it first gets a long lease. After
the row is deleted, the receipt is kept only for relays that read the row earlier, and for restored
backups.

A program may enqueue its own row before the relay has enqueued older rows with the same unique key.
If the later call wins, as with debounce, that row writes a *marker* so that the older rows are
skipped; see `_build_marker_key`.

Special cases:

- With `replace`, a row refers to the job that holds its key if that job has already started.
- If several rows of one unique key wait, `replace` and `debounce` enqueue only the last of each
  batch of up to 500 rows, and the others refer to its job. With `max_wait` or mixed policies, the
  rows apply one by one.
- Rows that their own program enqueues are ordered by their calls of `add`, not by their commits.
- A receipt can expire before its job if no worker runs for more than 12 hours, or if `receipts` is
  shorter than six hours.
- A gate's `JobExists` refuses the ID of a row.
"""

from collections import defaultdict
from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from coord.client import ops
from coord.errors import ErrorCode, Misuse, Refused
from coord.protocol.model import KeyValue
from coord.protocol.requests import Put, TxnOp
from coord.recipes.errors import Contended
from coord.recipes.parts.interfaces import only
from coord.recipes.parts.paging import Pages
from coord.workers.jobs.calls.new_job import NewJob, WhenTaken
from coord.workers.jobs.errors import BeingCancelled, DuplicateJob, QuotaExceeded
from coord.workers.jobs.fields.fillings import clashes, digest_in
from coord.workers.jobs.fields.headers import ROW_ID
from coord.workers.jobs.job import JobId
from coord.workers.jobs.operations.ids import (
    ROW_KEPT_MS_MAX,
    read_row_jobs,
    row_receipt,
    write_missing_receipts,
)
from coord.workers.jobs.operations.receipts import Receipt, created_id
from coord.workers.jobs.store import JobStore
from coord.workers.outbox.rows import AnyRow, Applied, Row

_MARKERS_PER_PAGE = 64


async def enqueue_rows(
    store: JobStore,
    rows: Sequence[Row],
    *,
    is_ahead: bool = False,
    kept_ms: int = ROW_KEPT_MS_MAX,
    full: dict[str, str] | None = None,
    found: set[str] | None = None,
    expects_receipts: bool = True,
) -> dict[str, JobId | str]:
    """Enqueue the rows that have no receipt, in order; return their jobs, or why they have none.

    A row whose unique key is taken gets the job that has the key, unless its policy says otherwise.
    Rows that share a key with an earlier one that was refused are skipped.

    Args:
        store: the jobs of the space.
        rows: the rows, oldest first.
        is_ahead: whether earlier rows with the same keys may still wait.
        kept_ms: how long to keep the receipts.
        full: the queues that a quota has refused, with the reason. This call adds to it. After a
            batch has failed, the rows of these queues are not tried again.
        found: this call adds the IDs of the rows that already had a receipt.
        expects_receipts: whether to look for receipts first. This only affects the speed, because
            the enqueue of a row that has one fails, and they are read then.

    Raises:
        CoordError: some may have been enqueued; the call can be repeated.
    """
    full = {} if full is None else full
    found = set() if found is None else found
    # A row that its writer has just committed rarely has a receipt.
    reads_first = expects_receipts and not (is_ahead and len(rows) == 1 and not rows[0].keys)
    return await store.job_space.leases.retrying(
        lambda: _enqueue_missing(
            store, rows, kept_ms, full, found, is_ahead=is_ahead, reads_first=reads_first
        )
    )


async def _enqueue_missing(
    store: JobStore,
    rows: Sequence[Row],
    kept_ms: int,
    full_queues: dict[str, str],
    found_ids: set[str],
    *,
    is_ahead: bool,
    reads_first: bool = True,
) -> dict[str, JobId | str]:
    """Enqueue the rows without a receipt. If that is rejected, bisect to isolate bad rows."""
    outcomes: dict[str, JobId | str] = {}
    if reads_first:
        outcomes |= await read_row_jobs(store.job_space, [row.id for row in rows])
    found_ids.update(outcomes)
    missing = [row for row in rows if row.id not in outcomes]
    if not missing:
        return outcomes
    lease = await store.job_space.leases.lease_for(kept_ms, len(missing))
    try:
        return outcomes | await _enqueue_batch(store, missing, lease, is_ahead=is_ahead)
    except (Misuse, Refused, Contended) as error:
        if error.code in (ErrorCode.LEASE_NOT_FOUND, ErrorCode.NO_SPACE):
            raise
        if len(missing) == 1:
            if isinstance(error, QuotaExceeded) and not error.is_too_large:
                full_queues[missing[0].new.queue] = str(error)
            return outcomes | dict(await _resolve_failed_row(store, missing[0], lease, error))
    # Rows with the same unique or order key stay in order, so a failed row blocks the later ones.
    blocked_keys: set[str] = set()
    for half in (missing[: len(missing) // 2], missing[len(missing) // 2 :]):
        unblocked_rows = []
        for row in half:
            if not blocked_keys.isdisjoint(row.keys):
                blocked_keys |= row.keys
            elif row.new.queue in full_queues:
                outcomes[row.id] = full_queues[row.new.queue]
                blocked_keys |= row.keys
            else:
                unblocked_rows.append(row)
        outcomes |= await _enqueue_missing(
            store, unblocked_rows, kept_ms, full_queues, found_ids, is_ahead=is_ahead
        )
        blocked_keys.update(
            *(row.keys for row in unblocked_rows if not isinstance(outcomes.get(row.id), JobId))
        )
    return outcomes


async def _enqueue_batch(
    store: JobStore, rows: Sequence[Row], lease: int, *, is_ahead: bool
) -> dict[str, JobId]:
    """Enqueue rows with their receipts; superseded rows get the job of the later row."""
    jobs, revision = await _find_superseding_jobs(store, rows)
    remaining_rows = [row for row in rows if row.id not in jobs]
    coalesced = _find_coalesced_rows(remaining_rows)
    replacement_ids = {
        row.id: last_id for last_id, earlier_rows in coalesced.items() for row in earlier_rows
    }
    new_jobs = {
        row.id: _build_guarded_job(
            store, row, coalesced.get(row.id, ()), lease, revision, is_ahead=is_ahead
        )
        for row in remaining_rows
        if row.id not in replacement_ids
    }
    jobs.update(zip(new_jobs, await store.enqueue_many(new_jobs.values()), strict=True))
    jobs |= {row_id: jobs[last_id] for row_id, last_id in replacement_ids.items()}
    # Superseded and deduplicated rows may not have a receipt yet.
    unique_jobs = {row.id: jobs[row.id] for row in rows if row.new.job.unique}
    recorded = await read_row_jobs(store.job_space, [*unique_jobs])
    unrecorded = {row_id: job for row_id, job in unique_jobs.items() if row_id not in recorded}
    return jobs | recorded | await write_missing_receipts(store.job_space, unrecorded, lease)


def _find_coalesced_rows(rows: Sequence[Row]) -> dict[str, list[Row]]:
    """Map the ID of the last row of each unique key to the earlier rows that it replaces.

    Enqueued one by one, an overdue job could start before the next row has replaced it.
    """
    by_key = defaultdict[str, list[Row]](list)
    for row in rows:
        if row.new.job.unique:
            by_key[row.new.job.unique].append(row)
    return {
        last.id: earlier
        for *earlier, last in by_key.values()
        if _can_be_superseded(last)
        and not last.new.wait_max_ms  # that limit counts from the first call
        and all(_is_same_call(last.new, row.new) for row in earlier)
    }


def _is_same_call(first: NewJob, second: NewJob) -> bool:
    """Return whether two calls with one unique key are real duplicates, with the same policy."""
    has_other_arguments = clashes(first.job.key_filling, second.job.key_filling)
    return first.when_taken is second.when_taken and not has_other_arguments


async def _resolve_failed_row(
    store: JobStore, row: Row, lease: int, error: Exception
) -> Mapping[str, JobId | str]:
    """Return the existing job of a row that failed to enqueue, or else the error text."""
    if isinstance(error, DuplicateJob) and not isinstance(error, BeingCancelled):
        return await write_missing_receipts(store.job_space, {row.id: error.job_id}, lease)
    # Another relay may have enqueued the row, or a later row may have superseded it.
    existing_jobs = await read_row_jobs(store.job_space, [row.id])
    if not existing_jobs:
        existing_jobs, _ = await _find_superseding_jobs(store, [row])
    if existing_jobs:
        return await write_missing_receipts(store.job_space, existing_jobs, lease)
    if isinstance(error, Contended):
        raise error
    return {row.id: str(error)}


async def _find_superseding_jobs(
    store: JobStore, rows: Sequence[Row]
) -> tuple[dict[str, JobId], int]:
    """Return the later job of each superseded row, and the revision of that read."""
    jobs: dict[str, JobId] = {}
    candidates = list(filter(_can_be_superseded, rows))
    if not candidates:
        return jobs, 0
    ranges = (_build_later_marker_range(store, row) for row in candidates)
    reads = [ops.get(start, range_end=end, limit=1) for start, end in ranges]
    reply = await store.client.txn(success=reads)
    for row, first_marker in zip(candidates, map(only, reply.replies), strict=True):
        marker = (
            await _find_matching_marker(store, row)
            if first_marker and _has_other_arguments(row, first_marker)
            else first_marker
        )
        if marker is not None:
            jobs[row.id] = JobId.parse(created_id(marker))
    return jobs, reply.revision


async def _find_matching_marker(store: JobStore, row: Row) -> KeyValue | None:
    """Return the first marker of a later row that is a real duplicate of this row."""
    async for page in Pages(
        store.client, *_build_later_marker_range(store, row), limit=_MARKERS_PER_PAGE
    ):
        for marker in page.kvs:
            if not _has_other_arguments(row, marker):
                return marker
    return None


def _has_other_arguments(row: Row, marker: KeyValue) -> bool:
    """Return whether a marker's row has the same unique key only by coincidence.

    The template "{a}-{b}" gives the key "x-y-z" for both ("x-y", "z") and ("x", "y-z"). Such calls
    are not duplicates. A job's `key_filling` has a digest of its arguments that tells them apart.
    """
    *_, time_and_digest, _job_id = marker.key.split(b"/")
    return clashes(row.new.job.key_filling, time_and_digest.decode(errors="replace"))


async def shorten_receipts(
    store: JobStore, applied: Sequence[tuple[AnyRow, JobId | Applied]], kept_ms: int
) -> None:
    """Shorten the receipts of deleted rows to `kept_ms` plus `lookup_ms`; delete their markers."""
    receipts_by_ttl = defaultdict[int, list[bytes]](list)
    for row, outcome in applied:
        ttl_ms = kept_ms + (lookup_ms(row.new) if isinstance(row, Row) else 0)
        receipts_by_ttl[ttl_ms].append(
            outcome.receipt
            if isinstance(outcome, Applied)
            else _make_receipt(store, row.id).at + outcome.encode()
        )
    steps: list[TxnOp] = []
    for ttl_ms, keys in receipts_by_ttl.items():
        lease = await store.job_space.leases.lease_for(ttl_ms, len(keys))
        steps += [Put(key, b"", lease) for key in keys]
    # For each unique key: the range of the markers up to its last deleted row.
    obsolete_markers = {
        _build_marker_prefix(store, row): _build_later_marker_range(store, row)[0]
        for row, _ in applied
        if isinstance(row, Row) and _can_be_superseded(row)
    }
    steps += (ops.delete(start, range_end=end) for start, end in obsolete_markers.items())
    await store.client.txn(success=steps)


def lookup_ms(new: NewJob) -> int:
    """Return how long programs may ask for the result of a job by the id of its row."""
    job = new.job
    delay_ms = max(0, job.due_unix_ms - job.created_unix_ms)
    return delay_ms + (job.result_ttl_ms if ROW_ID in job.headers else 0)


def _make_receipt(store: JobStore, row_id: str) -> Receipt:
    return row_receipt(store.places, row_id)


def _can_be_superseded(row: Row) -> bool:
    """Return whether a later call with the same unique key would replace the row's job."""
    return bool(row.new.job.unique) and row.new.when_taken.prefers_later


def _build_marker_key(store: JobStore, row: Row) -> bytes:
    """Return the key that says that a row was enqueued, possibly ahead of older rows.

    It has the form UNIQUE_KEY/TIME[-DIGEST]/, and the job's ID is appended as for a receipt. The
    row's time sorts the markers. For the digest, see `_has_other_arguments`.
    """
    name = f"{row.time_us:016x}-{digest_in(row.new.job.key_filling)}".removesuffix("-")
    return _build_marker_prefix(store, row) + f"{name}/".encode()


def _build_marker_prefix(store: JobStore, row: Row) -> bytes:
    return store.places.outbox_ahead + f"{row.new.job.unique}/".encode()


def _build_later_marker_range(store: JobStore, row: Row) -> tuple[bytes, bytes]:
    """Return the key range of the markers of newer rows with the same unique key."""
    prefix = _build_marker_prefix(store, row)
    return prefix + b"%016x" % (row.time_us + 1), ops.prefix_end(prefix)


def _build_guarded_job(
    store: JobStore, row: Row, earlier: Sequence[Row], lease: int, revision: int, *, is_ahead: bool
) -> NewJob:
    """Return a row's job with its receipts, and guards against enqueuing it twice."""
    new_job = row.new
    covered = [_make_receipt(store, covered_row.id) for covered_row in (row, *earlier)]
    receipts = [receipt.at for receipt in covered]
    guards = [receipt.missing for receipt in covered]
    if _can_be_superseded(row):
        start, end = _build_later_marker_range(store, row)
        # This guard fails if a later row was enqueued after `revision`. Markers up to `revision`
        # have other arguments, or this row would already have been superseded.
        guards.append(replace(ops.modified(start, "<", revision + 1), range_end=end))
        if is_ahead:
            receipts.append(_build_marker_key(store, row))
    # No caller can be told about a duplicate, and it must not fail the rest of the batch.
    if new_job.when_taken is WhenTaken.REJECT:
        new_job = replace(new_job, when_taken=WhenTaken.KEEP, is_rejected_silently=True)
    return replace(new_job, receipts=tuple(receipts), guards=tuple(guards), note_lease=lease)
