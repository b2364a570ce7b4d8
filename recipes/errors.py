"""Exceptions raised by recipes. Each means that the operation had no effect."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Protocol

from coord.errors import CoordError, ErrorCode, Misuse, NotDone, Refused, Unavailable


class SessionLost(NotDone):
    """The session's lease has ended, and everything held under it is lost."""


class NotLeader(Refused):
    """The caller is not the leader, or no longer is; nothing was written."""


class StaleClaim(Refused):
    """The claim has ended, so another worker may hold the item; nothing was written."""


class NotHolder(Refused):
    """The caller does not hold the lock or item, or no longer does; nothing was changed."""


class StillHeld(Unavailable):
    """The timeout expired while others held the resource; the caller is no longer queued."""


class NeverOpens(Misuse):
    """A gate with this condition could never open; nothing was changed."""

    def __init__(self, message: str = "", code: ErrorCode | None = None) -> None:
        super().__init__(message, code)


class GateDiffers(Refused):
    """A gate of this name was declared with another condition; nothing was changed."""


class AlreadyQueued(Refused):
    """An item of this name is already in the queue; nothing was changed."""


class LimitMismatch(Refused):
    """The semaphore is in use with a different limit; nothing was changed."""


class NotANumber(Refused):
    """The value of the key is not a whole number; nothing was written."""


class Contended(Unavailable):
    """Every attempt conflicted with another writer; nothing was written."""


class BarrierFull(Refused):
    """The barrier already has all its participants; the caller has not entered."""


class LastInstance(Refused):
    """No other instance of the service would get calls; nothing was drained."""


class Undecodable(CoordError):
    """A value is damaged, was moved from another place, or needs a codec or key that is missing."""


class StorageUnavailable(Unavailable):
    """The storage for large values does not answer.

    Nothing was enqueued or published. A job that needs the storage runs later.
    """


class StorageMisconfigured(StorageUnavailable):
    """The storage denied access, has no such bucket, or rejected its options.

    Retrying will not help. Nothing was enqueued or published. Inside a job, the attempt fails.
    """


class _Session(Protocol):
    """As much of a session as its errors need."""

    @property
    def lost(self) -> object:
        """The event of its loss, which may have a `cause`."""
        ...


def session_lost(session: _Session | None) -> SessionLost:
    """Return the error for a session that has ended, with the cause if the session knows it."""
    cause = "" if session is None else getattr(session.lost, "cause", "")
    return SessionLost(f"{SessionLost()}: {cause}" if cause else "")


@contextmanager
def session_ends(session: _Session | None = None) -> Iterator[None]:
    """Raise SessionLost for a write that was refused because its lease has ended.

    The store may know of the end of a session before the session does.
    """
    try:
        yield
    except Refused as error:
        if error.code is ErrorCode.LEASE_NOT_FOUND:
            raise session_lost(session) from error
        raise
