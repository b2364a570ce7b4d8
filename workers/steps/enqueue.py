"""Enqueuing a job: it is ready, waits for its time, or is parked behind its limits.

If a worker is idle, the job can be assigned to it in the same transaction; no claim is needed.
"""

from functools import lru_cache

from attrs import frozen

from coord.client import ops
from coord.protocol.model import KeyValue
from coord.protocol.requests import Compare, Put, TxnOp
from coord.workers.model.job import Job, encode_job, rank
from coord.workers.model.places import Places, QueuePlaces
from coord.workers.model.states import Move
from coord.workers.steps.due import DueKind, due_put_beside

HANDED_BYTES_MAX = 64 * 1024  # the note contains the job again; larger jobs are claimed as usual


def enqueue(places: Places, queue: str, priority: int, job: Job, now_unix_ms: int) -> Move:
    """Return the transaction that enqueues a job.

    Its first operation is the sequenced put of the job, whose reply contains the key and thus the
    number of the job. The move fails if the unique key is taken. It also fails if the whole queue
    is under a limit (`queue/Q/limit` names it) that is not in `job.limits`; then add that limit and
    try again.

    Args:
        places: the keys of the space.
        queue: the name of the queue.
        priority: 0 to 9; a higher one runs sooner.
        job: the job; if its due time is in the future, it waits.
        now_unix_ms: the current time.

    Raises:
        Misuse: the priority is invalid, or the job cannot be encoded.
    """
    at, digit = places.queue(queue), rank(priority)
    stem = f"{queue}:{digit}".encode()
    later = job.due_unix_ms > now_unix_ms
    place = at.later if later else at.parked if job.limits else at.ready
    steps: list[TxnOp] = [ops.put(place + digit.encode(), encode_job(job), sequence=True)]
    compare: list[Compare] = []
    if later:
        steps.append(due_put_beside(places, job.due_unix_ms, stem, DueKind.RUN))
    elif job.limits:
        for limit in job.limits:
            steps.append(ops.put(places.waiting(limit) + stem, same_sequence=True))
    if not later and queue_limit(queue) not in job.limits:
        compare.append(_unlimited(at))
    if job.expires_unix_ms:
        steps.append(due_put_beside(places, job.expires_unix_ms, stem, DueKind.EXPIRE))
    if job.unique:
        unique = places.unique(job.unique)
        compare.append(ops.missing(unique, prefix=True))
        steps.append(ops.put(unique + stem, same_sequence=True))
        if job.unique_until_unix_ms:
            until = job.unique_until_unix_ms
            steps.append(due_put_beside(places, until, stem, DueKind.FORGET_UNIQUE, job.unique))
    if job.group:
        steps.append(ops.put(places.group_open(job.group) + stem, same_sequence=True))
    return Move(tuple(compare), tuple(steps))


@lru_cache(maxsize=1024)
def _unlimited(at: QueuePlaces) -> Compare:
    return ops.missing(at.limit)


def queue_limit(queue: str) -> str:
    """Return the name of the limit for a queue as a whole, whether it exists or not."""
    return f"queue.{queue}"


# Assigning a new job to an idle worker in the transaction that enqueues it.
#
# An idle worker publishes one key per free slot, under its lease. The program that enqueues a job
# deletes one of them and creates the job's key as if that worker had claimed it. A note informs the
# worker, and exists until the job has a verdict. This is only done if no other job is overtaken: no
# job is ready in the queue, and the queue is open. In all other respects, the job is like one that
# was enqueued and claimed at once.
@frozen
class Slot:
    """A free slot that a worker has published.

    Attributes:
        worker: the name of the worker.
        number: the number of the slot.
        lease: the lease of the worker.
        functions: hash of the job functions it knows; "" if it does not publish them.
    """

    worker: str
    number: bytes
    lease: int
    functions: str = ""


def slot_of(at: QueuePlaces, kv: KeyValue) -> Slot:
    """Return the slot that a key under `at.free` stands for."""
    worker, _, number = kv.key.removeprefix(at.free).rpartition(b"/")
    functions = kv.value.decode(errors="replace")
    return Slot(worker.decode(errors="replace"), number, kv.lease, functions)


def assign(at: QueuePlaces, slot: Slot, move: Move) -> Move | None:
    """Return the move that enqueues a job and assigns it to a slot.

    It fails when `move` would fail, and if the slot is taken, a job is ready, or the queue is
    closed.

    Args:
        at: the keys of the queue.
        slot: the slot.
        move: the move that enqueues the job, from `enqueue`.

    Returns:
        None if the job waits for a time or a limit first, or is too large.
    """
    put, *others = move.ops
    assert isinstance(put, Put)
    if not put.key.startswith(at.ready) or len(put.value) > HANDED_BYTES_MAX:
        return None
    digit = put.key.removeprefix(at.ready)
    free = at.free_of(slot.worker) + slot.number
    claimed = ops.put(
        at.held_by(slot.worker) + digit,
        put.value,
        lease=slot.lease,
        sequence=True,
        claimed_from=put.key,
    )
    note = at.handed_to(slot.worker) + digit
    value = slot.number + put.value
    return Move(
        (
            *move.compare,
            ops.leased(free, "==", slot.lease),
            *_nothing_before(at),
        ),
        (
            claimed,
            *others,
            ops.delete(free),
            ops.put(note, value, lease=slot.lease, same_sequence=True),
        ),
    )


@lru_cache(maxsize=1024)
def _nothing_before(at: QueuePlaces) -> tuple[Compare, Compare]:
    return ops.missing(at.ready, prefix=True), ops.missing(at.shut, prefix=True)
