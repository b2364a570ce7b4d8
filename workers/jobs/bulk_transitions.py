"""The most frequent steps of `transitions`, for many jobs in one operation. No I/O.

The jobs of an operation have the same queue and limits. Each row is the step of one job, with the
same condition and the same changes.
"""

from collections.abc import Sequence

from coord.protocol.model import KeyValue
from coord.protocol.requests import Column, CompareTarget, ForEach
from coord.workers.jobs.headers import SCHEDULE_RULE
from coord.workers.jobs.job import Job
from coord.workers.jobs.keys import KeyLayout
from coord.workers.jobs.order import order_limit

ROWS_MIN = 4  # for fewer jobs, single steps cost no more
ROWS_MAX = 128
# With these, a full operation fits into a request, also for members that need its expansion.
ROW_VALUE_BYTES_MAX = 2048
_LIMITS_MAX = 4


def can_admit_many(job: Job, kv: KeyValue) -> bool:
    """Tell whether `admit_many` covers a parked job that needs no token, in an open queue."""
    is_small = len(kv.value) <= ROW_VALUE_BYTES_MAX
    return is_small and not (job.metered or job.costs) and _has_simple_limits(job)


def admit_many(
    places: KeyLayout, queue: str, limits: Sequence[str], parked: Sequence[KeyValue]
) -> ForEach:
    """Return `admit_if` for each parked key, without the conditions that all share."""
    at, stem = places.queue(queue), f"{queue}:".encode()
    columns = [Column(at.parked, delete=True), Column(at.ready, tuple([kv.value for kv in parked]))]
    for limit in limits:
        columns.append(Column(places.waiting(limit) + stem, delete=True))
        columns.append(Column(places.admitted(limit) + stem))
    fences = tuple([kv.mod_revision for kv in parked])
    return ForEach(tuple(columns), _items(at.parked, parked), fences, CompareTarget.MOD)


def can_end_many(job: Job) -> bool:
    """Tell whether `end_many` covers a job that is done: it is in no index but those of limits."""
    if job.unique or job.expires_unix_ms or job.group or job.is_durable:
        return False
    return SCHEDULE_RULE not in job.headers and (not job.limits or _has_simple_limits(job))


def end_many(
    places: KeyLayout,
    queue: str,
    limits: Sequence[str],
    worker: str,
    held: Sequence[KeyValue],
    records: Sequence[bytes],
    lease: int,
) -> ForEach:
    """Return `end_held` for each claimed key; without a lease, the records are not kept."""
    at, stem = places.queue(queue), f"{queue}:".encode()
    columns = [Column(at.held_by(worker), delete=True), Column(places.cancels + stem, delete=True)]
    if lease:
        columns.append(Column(at.done, tuple(records), lease))
    columns += [Column(places.admitted(limit) + stem, delete=True) for limit in limits]
    tokens = tuple([kv.create_revision for kv in held])
    return ForEach(tuple(columns), _items(at.held_by(worker), held), tokens)


def _has_simple_limits(job: Job) -> bool:
    return len(job.limits) <= _LIMITS_MAX and not order_limit(job)


def _items(prefix: bytes, kvs: Sequence[KeyValue]) -> tuple[bytes, ...]:
    return tuple([kv.key.removeprefix(prefix) for kv in kvs])
