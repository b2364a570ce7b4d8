"""Entries under ``due/``: a time, what to do then, and the job it concerns.

The kind is part of the key, because a job can have several entries for the same time.
"""

from enum import Enum

from attrs import frozen

from coord.client import ops
from coord.errors import CoordError
from coord.protocol.model import KeyValue
from coord.protocol.requests import DeleteRange, Put
from coord.workers.model.job import JobId
from coord.workers.model.places import Places
from coord.workers.model.states import Move


class DueKind(Enum):
    """What to do at the time of the entry."""

    RUN = "run"  #: move a job from later/ into the queue
    EXPIRE = "expire"  #: end a job that was not started in time
    FORGET_UNIQUE = "forget"  #: free a unique key at the end of its period


@frozen
class Due:
    """One entry.

    Attributes:
        key: its key.
        mod_revision: the mod revision of the key, as read.
        unix_ms: its time.
        kind: what to do.
        job: the job it concerns.
        unique: the hash of the unique key to free; stored here, because the job may be gone by
            then.
    """

    key: bytes
    mod_revision: int
    unix_ms: int
    kind: DueKind
    job: JobId
    unique: str = ""


def due_put(places: Places, unix_ms: int, job: JobId, kind: DueKind) -> Put:
    """Return the operation that creates an entry for a job whose id is known."""
    return ops.put(_key(places, unix_ms, kind, str(job).encode()))


def due_put_beside(
    places: Places, unix_ms: int, stem: bytes, kind: DueKind, unique: str = ""
) -> Put:
    """Return the operation that creates an entry for the job enqueued in the same transaction.

    Args:
        places: the keys of the space.
        unix_ms: the time of the entry.
        stem: the job id without its number: queue, colon, rank.
        kind: what to do.
        unique: the hash of the unique key to free.
    """
    return ops.put(_key(places, unix_ms, kind, stem), unique, same_sequence=True)


def due_delete(places: Places, unix_ms: int, job: JobId, kind: DueKind) -> DeleteRange:
    """Return the operation that deletes an entry."""
    return ops.delete(_key(places, unix_ms, kind, str(job).encode()))


def drop_due(places: Places, due: Due, *, stale: bool = False) -> Move:
    """Return the step that deletes an entry whose job no longer needs it, as it runs or has ended.

    Args:
        places: the keys of the space.
        due: the entry.
        stale: delete it even if the job is waiting.
    """
    at, item = places.queue(due.job.queue), due.job.item.encode()
    compare = [ops.modified(due.key, "==", due.mod_revision)]
    if (
        due.kind is DueKind.EXPIRE and not stale
    ):  # entries of other kinds are created again when needed
        compare += [ops.missing(place + item) for place in (at.later, at.parked, at.ready)]
    return Move(tuple(compare), (ops.delete(due.key),))


def forget_unique(places: Places, due: Due) -> Move:
    """Return the step that frees a unique key at the end of its period."""
    standing = places.unique(due.unique) + str(due.job).encode()
    return Move(
        (ops.modified(due.key, "==", due.mod_revision),),
        (ops.delete(due.key), ops.delete(standing)),
    )


def due_unix_ms(places: Places, key: bytes) -> int:
    """Return the time in the key of an entry.

    Raises:
        ValueError: the key contains no time.
    """
    return int(key[len(places.due) : len(places.due) + 16], 16)


def read_due(places: Places, kv: KeyValue) -> Due:
    """Return a decoded entry.

    Raises:
        ValueError: it is not a valid entry.
    """
    digits, kind, job = kv.key.removeprefix(places.due).decode().split("/")
    try:
        job_id = JobId.parse(job)
    except CoordError as error:
        raise ValueError(str(error)) from None
    return Due(kv.key, kv.mod_revision, int(digits, 16), DueKind(kind), job_id, kv.value.decode())


def _key(places: Places, unix_ms: int, kind: DueKind, job: bytes) -> bytes:
    return places.due_at(unix_ms) + kind.value.encode() + b"/" + job
