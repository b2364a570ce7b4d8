"""The most frequent steps of `transitions`, for many jobs in one operation. No I/O.

The jobs of an operation have the same queue. Each row is the step of one job, with the same
condition and the same changes. If their limits or families differ, the entries under
those are not in the rows. The operation then moves all of its jobs or none.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import lru_cache

from coord.client import ops
from coord.protocol.expansion import rows_done
from coord.protocol.model import KeyValue
from coord.protocol.requests import (
    Column,
    Compare,
    CompareResult,
    CompareTarget,
    ForEach,
    Reply,
    Txn,
    TxnReply,
)
from coord.workers.jobs.calls.order import order_limit_in
from coord.workers.jobs.families.index import FamilyKeys
from coord.workers.jobs.fields.headers import SCHEDULE_RULE
from coord.workers.jobs.job import Job, JobId
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle.events import EventType
from coord.workers.jobs.lifecycle.tag_index import buckets_of
from coord.workers.jobs.lifecycle.transitions import DueKind, due_delete

ROWS_MIN = 4  # for fewer jobs, single steps cost no more
ROWS_MAX = 128
# With these, a full operation fits into a request, also for members that need its expansion.
ROW_VALUE_BYTES_MAX = 2048
_LIMITS_MAX = 4
_TAGS_MAX = 4
_ENTRIES_MAX = 256  # per operation; nested lists share the limit of operations with their parents

Bulk = ForEach | Txn
RowLimits = Sequence[tuple[str, ...]]
"""The limits of each job."""


def can_admit_many(job: Job, kv: KeyValue) -> bool:
    """Tell whether `admit_many` covers a parked job that needs no token, in an open queue."""
    is_small = len(kv.value) <= ROW_VALUE_BYTES_MAX
    return is_small and not (job.metered or job.costs or kv.claims) and _are_simple(job.limits)


def admit_many(places: Places, queue: str, limits: RowLimits, parked: Sequence[KeyValue]) -> Bulk:
    """Build one operation like `admit_if` for all parked jobs, without shared conditions."""
    queue_keys = places.queue(queue)
    stem = f"{queue}:".encode()
    columns = [
        Column(queue_keys.parked, delete=True),
        Column(queue_keys.ready, tuple([kv.value for kv in parked])),
    ]
    fences = tuple([kv.mod_revision for kv in parked])
    rows = ForEach(
        tuple(columns), _strip_prefix(queue_keys.parked, parked), fences, CompareTarget.MOD
    )
    entries = (Column(b"/waiting/" + stem, delete=True), Column(b"/admitted/" + stem))
    return _add_limit_entries(places, rows, limits, entries)


def can_end_many(job: Job) -> bool:
    """Tell whether `end_many` can finish a successful job: few indexes may list it."""
    if job.unique or job.expires_unix_ms or job.group or job.is_durable or job.partition:
        return False
    if job.tags and len(buckets_of(job.tags)) > _TAGS_MAX:
        return False
    if job.history and (job._spawned_in or job._failing):  # an index may list it as failing
        return False
    return SCHEDULE_RULE not in job.headers and (not job.limits or _are_simple(job.limits))


def end_many(
    places: Places,
    queue: str,
    limits: RowLimits,
    worker: str,
    held: Sequence[KeyValue],
    records: Sequence[bytes],
    lease: int,
    families: Sequence[str] = (),
) -> Bulk:
    """Build one operation that does `end_held` for all of a worker's `held` jobs.

    The encoded outcomes in `records` are stored only if there is a lease. The operation does not
    count successes, so wrap it in `unless_counted`. No job may have an admission under a lease.
    `families` has the family of each job, if they are members.
    """
    queue_keys = places.queue(queue)
    stem = f"{queue}:".encode()
    columns = [
        Column(queue_keys.held_by(worker), delete=True),
        Column(places.cancels + stem, delete=True),
    ]
    if lease:
        columns.append(Column(queue_keys.done, tuple(records), lease))
    keys = FamilyKeys(places)
    is_one_family = len({*families}) == 1
    if is_one_family:
        columns.append(Column(keys.entries(families[0], "open") + stem, delete=True))
    tokens = tuple([kv.create_revision for kv in held])
    rows = ForEach(tuple(columns), _strip_prefix(queue_keys.held_by(worker), held), tokens)
    op = _add_limit_entries(places, rows, limits, [Column(b"/admitted/" + stem, delete=True)])
    if is_one_family or not families:
        return op
    by_row = zip(families, rows.items, strict=True)
    entries = [f"{family}/open/".encode() + stem + item for family, item in by_row]
    return _all_or_none(
        op, _build_unconditional_ops(Column(keys.folder("job"), delete=True), entries)
    )


def with_tag_entries(
    places: Places, queue: str, op: Bulk, tags_by_item: Mapping[str, tuple[str, ...]], lease: int
) -> Bulk:
    """Extend `end_many`, so that the entries in the index of tags last as long as the outcomes."""
    entries = [
        bucket + item.encode() for item, tags in tags_by_item.items() for bucket in buckets_of(tags)
    ]
    column = Column(places.queue(queue).tags, lease=lease, delete=not lease)
    return _all_or_none(op, _build_unconditional_ops(column, entries)) if entries else op


def can_cancel_many(job: Job) -> bool:
    """Tell whether `cancel_many` can end a ready or delayed job: only its timer may index it."""
    has_entries = job.limits or job.tags or job.history or job._spawned_in or job._failing
    return not has_entries and can_end_many(job)


def cancel_many(
    places: Places,
    queue: str,
    due_unix_ms: int | None,
    waiting: Sequence[KeyValue],
    records: Sequence[bytes],
    lease: int,
) -> Bulk:
    """Build one operation that does `end_waiting` for jobs that are cancelled.

    The jobs are all ready, or all delayed until `due_unix_ms`. The encoded outcomes in `records`
    are stored only if there is a lease. It logs no events, so it does nothing while there is a
    subscriber.
    """
    queue_keys = places.queue(queue)
    stem = JobId(queue, "")
    source = queue_keys.ready if due_unix_ms is None else queue_keys.later
    columns = [Column(source, delete=True)]
    if due_unix_ms is not None:
        columns.append(Column(due_delete(places, due_unix_ms, stem, DueKind.RUN).key, delete=True))
    columns.append(Column(places.cancel(stem), delete=True))
    if lease:
        columns.append(Column(queue_keys.done, tuple(records), lease))
    fences = tuple([kv.mod_revision for kv in waiting])
    rows = ForEach(tuple(columns), _strip_prefix(source, waiting), fences, CompareTarget.MOD)
    subscriptions = places.subscriptions_to(EventType.JOB_CANCELLED)
    return Txn((ops.missing(subscriptions, prefix=True),), (rows,))


def unless_counted(places: Places, queue: str, op: Bulk) -> Bulk:
    """Wrap `end_many` so that it does nothing if the queue's successes are being counted."""
    return Txn((ops.missing(places.count_total(queue)),), (op,))


def moved(op: Bulk, reply: Reply) -> list[bool]:
    """Return, for each job of a bulk operation, whether its transition was applied.

    A transition that was not applied may still succeed when sent alone.
    """
    if isinstance(op, ForEach):
        return rows_done(op, reply)
    assert isinstance(reply, TxnReply)
    if len(op.success) == 1:  # see `unless_counted` and `cancel_many`
        (rows,) = op.success
        assert isinstance(rows, Bulk)
        count = rows.rows if isinstance(rows, ForEach) else len(rows.compare)
        return moved(rows, reply.replies[0]) if reply.succeeded else [False] * count
    return [reply.succeeded] * len(op.compare)


def _add_limit_entries(
    places: Places, rows: ForEach, limits: RowLimits, entries: Sequence[Column]
) -> Bulk:
    """Extend a bulk operation to write or delete the jobs' entries under their limits.

    Each prefix in `entries` is relative to a limit's name. If the jobs have different limits, the
    result is a transaction that applies to all jobs or none.
    """
    if limits.count(limits[0]) == len(limits):
        columns = (
            Column(places.limits + limit.encode() + column.prefix, delete=column.delete)
            for limit in limits[0]
            for column in entries
        )
        return ForEach((*rows.columns, *columns), rows.items, rows.fences, rows.target)
    by_row = zip(limits, rows.items, strict=True)
    names = [(limit.encode(), item) for job_limits, item in by_row for limit in job_limits]
    steps: list[ForEach] = []
    for column in entries:
        keys = [name + column.prefix + item for name, item in names]
        steps += _build_unconditional_ops(Column(places.limits, delete=column.delete), keys)
    return _all_or_none(rows, steps)


def _all_or_none(op: Bulk, steps: Iterable[ForEach]) -> Txn:
    """Return a transaction that applies `op` and further steps, if all its rows can be applied."""
    if isinstance(op, Txn):
        return Txn(op.compare, (*op.success, *steps))
    source_prefix = op.columns[0].prefix
    is_equal = CompareResult.EQUAL
    fences = [
        Compare(source_prefix + item, op.target, is_equal, fence)
        for item, fence in zip(op.items, op.fences, strict=True)
    ]
    return Txn(tuple(fences), (op, *steps))


def _build_unconditional_ops(column: Column, items: Sequence[bytes]) -> Iterator[ForEach]:
    """Yield bulk operations that apply a column to the items unconditionally.

    Each row needs a fence, which is "the lease is 0". So a key with a lease would be skipped.
    """
    for start in range(0, len(items), _ENTRIES_MAX):
        chunk = tuple(items[start : start + _ENTRIES_MAX])
        yield ForEach((column,), chunk, (0,) * len(chunk), CompareTarget.LEASE)


@lru_cache(maxsize=8192)
def _are_simple(limits: tuple[str, ...]) -> bool:
    """Tell whether limits suit a bulk operation: there are few, and none is an order key."""
    return len(limits) <= _LIMITS_MAX and not order_limit_in(limits)


def _strip_prefix(prefix: bytes, kvs: Sequence[KeyValue]) -> tuple[bytes, ...]:
    return tuple([kv.key.removeprefix(prefix) for kv in kvs])
