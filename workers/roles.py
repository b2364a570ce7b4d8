"""Predefined roles for jobs: the permissions of each kind of user in one space.

All but the signaller can read the whole space. Each function takes the prefix of the space, and
the queues if the role can be restricted to some. `coord role add NAME --like ROLE` uses them.
"""

from collections.abc import Sequence

from coord.auth.records import Permission
from coord.client.auth import permission
from coord.client.ops import prefix_end
from coord.errors import ErrorCode, error_from
from coord.workers.jobs.features import Feature
from coord.workers.jobs.keys import KeyLayout
from coord.workers.jobs.names import check_name
from coord.workers.jobs.transitions import queue_limit
from coord.workers.reconcile.kind import record_key
from coord.workers.schedules.keys import ScheduleKeys


def viewer(space: bytes, queues: Sequence[str] = ()) -> tuple[Permission, ...]:
    """May read everything and change nothing."""
    _check_no(queues)
    return (permission("read", space, prefix=True),)


def enqueuer(space: bytes, queues: Sequence[str] = ()) -> tuple[Permission, ...]:
    """May enqueue and cancel jobs, start pipelines, and wait for results.

    With queues, only for jobs of those queues, and without pipelines. Without queues, the role also
    has the permissions to pause a queue.
    """
    at = KeyLayout(space)
    for_jobs = [at.due, at.uniques, at.groups, at.cancels, at.logs, at.outbox]
    if not queues:
        return _writing(space, [*for_jobs, at.queues, at.limits, at.pipelines])
    for_jobs += [at.debounce_limits, at.order_limits]
    for name in queues:
        queue = at.queue(check_name("queue", name))
        for_jobs += [queue.ready, queue.later, queue.parked, queue.done]
        for_jobs += [at.waiting(queue_limit(name))]
    return _writing(space, for_jobs)


def signaller(space: bytes, queues: Sequence[str] = ()) -> tuple[Permission, ...]:
    """May send signals to durable functions, with queues only to those; may read no job.

    It reads the receipts of idempotency keys, and which version the workers have.
    """
    at = KeyLayout(space)
    starts = [f"{check_name('queue', name)}:".encode() for name in queues] or [b""]
    versions = (at.workers, at.feature(Feature.SIGNALS.value))
    return (
        *(permission("write", at.signals + each, prefix=True) for each in starts),
        *(permission("readwrite", at.receipts + each, prefix=True) for each in starts),
        *(permission("read", each, prefix=True) for each in versions),
    )


def operator(space: bytes, queues: Sequence[str] = ()) -> tuple[Permission, ...]:
    """May edit schedules, gates, queues and limits, replay jobs, and give orders to workers.

    An order is stored under the lease of its worker, which requires the permission to write all
    keys of that lease.
    """
    _check_no(queues)
    return (permission("readwrite", space, prefix=True),)


def worker(space: bytes, queues: Sequence[str] = ()) -> tuple[Permission, ...]:
    """May run jobs and be the steward, but not edit schedules."""
    _check_no(queues)
    schedules = ScheduleKeys(KeyLayout(space))
    declared, low = record_key(KeyLayout(space), "schedule"), space
    given = list(viewer(space))
    for closed in sorted((schedules.specs, schedules.histories, declared)):
        given.append(permission("write", low, range_end=closed))
        low = prefix_end(closed)
    return (*given, permission("write", low, range_end=prefix_end(space)))


def _check_no(queues: Sequence[str]) -> None:
    if queues:
        detail = "only the roles enqueuer and signaller can be restricted to queues"
        raise error_from(ErrorCode.INVALID_OPTION, detail)


def _writing(space: bytes, places: Sequence[bytes]) -> tuple[Permission, ...]:
    return (*viewer(space), *(permission("write", place, prefix=True) for place in places))
