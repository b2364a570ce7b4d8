"""A client's cache of the free slots that idle workers offer.

There is no watch for slots. If the client knows no slot, or one that was already taken, the
transaction that enqueues a job also reads the current slots, for use by the next job. A slot
contains a hash of the job functions that its worker knows; the functions themselves are read once
per hash. If this data is out of date, the job is enqueued like any other.
"""

from collections import deque
from collections.abc import Sequence
from functools import lru_cache

from attrs import frozen

from coord.client import ops
from coord.protocol.model import KeyValue
from coord.protocol.requests import Compare, Put, Range, RangeReply, TxnOpReply
from coord.workers.jobs.fleet.functions import KnownFunctions, decode_functions
from coord.workers.jobs.job import Job
from coord.workers.jobs.keys import Places, QueueKeys
from coord.workers.jobs.lifecycle.transitions import PendingTxn as Move

KNOWN_MAX = 16  # slots per queue
QUEUES_MAX = 1000
RELEASES_MAX = 100
HANDED_BYTES_MAX = 64 * 1024  # the note contains the job again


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


def slot_of(at: QueueKeys, kv: KeyValue) -> Slot:
    """Return the slot that a key under `at.free` stands for."""
    worker, _, number = kv.key.removeprefix(at.free).rpartition(b"/")
    functions = kv.value.decode(errors="replace")
    return Slot(worker.decode(errors="replace"), number, kv.lease, functions)


def assign(at: QueueKeys, slot: Slot, move: Move) -> Move | None:
    """Return the move that enqueues a job and assigns it to a slot.

    If a worker is idle, the job can be assigned to it in the same transaction; no claim is needed.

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
def _nothing_before(at: QueueKeys) -> tuple[Compare, Compare]:
    return ops.missing(at.ready, prefix=True), ops.missing(at.shut, prefix=True)


class FreeSlots:
    """The known slots of one client, by queue."""

    def __init__(self, places: Places) -> None:
        self._places = places
        self._known: dict[str, deque[Slot]] = {}
        self._functions: dict[str, KnownFunctions | None] = {"": None}
        """By their hash; None if unknown."""
        self._unread: tuple[str, ...] = ()
        self._is_allowed = True

    def forget(self) -> None:
        """Hand over no more jobs, because this user is not allowed to."""
        self._is_allowed = False
        self._known.clear()

    def take(self, queue: str, job: Job) -> Slot | None:
        """Remove and return the slot for a job that was used longest ago; None if there is none.

        Slots of workers that cannot run the job are skipped.
        """
        known = self._known.get(queue, ())
        for at, slot in enumerate(known):
            functions = self._functions.get(slot.functions)
            if functions is None or not functions.fault(job.name, job.args):
                del self._known[queue][at]
                return slot
        return None

    def used(self, queue: str, slot: Slot) -> None:
        """Record that a job was handed over to a slot, which will be free again."""
        self._known.setdefault(queue, deque()).append(slot)

    def reads(self, queue: str) -> tuple[Range, ...]:
        """Return the reads whose replies `learn` expects.

        The first one reads slots. The replies to the others can also be given to `learn_functions`.
        """
        read = _read_slots(self._places.queue(queue))
        if not self._unread:
            return (read,)
        records = (self._places.functions_of(each) for each in self._unread)
        return (read, *(ops.get(record, prefix=True, limit=1) for record in records))

    def learn(self, queue: str, answers: Sequence[TxnOpReply]) -> None:
        """Replace the known slots of a queue; without replies, no slot is known."""
        if len(self._known) >= QUEUES_MAX:
            self._known.clear()
        self.learn_functions(answers[1:])
        free = answers[0] if answers else None
        at = self._places.queue(queue)
        kvs = free.kvs if isinstance(free, RangeReply) and self._is_allowed else ()
        slots = [slot_of(at, kv) for kv in kvs]
        self._known[queue] = deque(slots)
        unread = {slot.functions for slot in slots} - self._functions.keys()
        self._unread = tuple(sorted(unread))

    def learn_functions(self, answers: Sequence[TxnOpReply]) -> None:
        """Record which functions workers know."""
        if not answers:
            return
        if len(self._functions) >= RELEASES_MAX:
            self._functions = {"": None}
        for answer in answers:
            for kv in answer.kvs if isinstance(answer, RangeReply) else ():
                known, _, _ = kv.key.removeprefix(self._places.functions).partition(b"/")
                self._functions[known.decode(errors="replace")] = decode_functions(kv.value)
        self._unread = ()


@lru_cache(maxsize=1024)
def _read_slots(at: QueueKeys) -> Range:
    return ops.get(at.free, prefix=True, limit=KNOWN_MAX)
