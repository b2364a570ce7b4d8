"""Line: places in order of arrival, each a key under its owner's lease. The basis of all locks.

The create revision of a place is its position in the line and its fencing token. A waiting owner
watches only the nearest place ahead that blocks it, and looks again when that key is deleted. So
each departure wakes one waiter, however long the line is. The same transaction also reads the
waiter's own key. A waiter whose place was deleted with its lease therefore notices this, and does
not believe that it is first.
"""

import re
from collections.abc import Callable, Iterable

import msgspec

from coord.client import ops
from coord.client.ops import Text
from coord.errors import ErrorCode, MaybeDone, Misuse, error_from
from coord.protocol.model import KeyValue
from coord.protocol.requests import (
    Compare,
    PutReply,
    RangeReply,
    Reply,
    SortOrder,
    SortTarget,
    TxnOp,
)
from coord.recipes.errors import SessionLost, session_ends, session_lost
from coord.recipes.parts.interfaces import KeptLease, KeyStore
from coord.recipes.parts.waits import until_gone, while_kept

ID_DIGITS = 16  # of a lease at the end of a key
PAGE_KEYS = 4096  # the longest read in search of a place among other keys
_LEASE = re.compile(rb"[0-9a-f]{1,16}")  # etcd omits leading zeros


class Place(msgspec.Struct, frozen=True):
    """One place in a line: its key and create revision."""

    key: bytes
    token: int

    def guard(self) -> Compare:
        """Return the condition that makes a transaction fail once this place is deleted."""
        return ops.created(self.key, "==", self.token)


class Entered(msgspec.Struct, frozen=True):
    """A place, whether it was just created, and the answers to the transaction's reads."""

    place: Place
    is_new: bool
    answers: tuple[Reply, ...]


def folder_of(name: Text) -> bytes:
    """Return the prefix of all keys of the recipe object `name`.

    Raises:
        Misuse: the name is empty, ends with a slash, or is too long for the keys under it.
    """
    folder = ops.key_bytes(name) + b"/"
    if folder.endswith(b"//"):
        raise Misuse(f"name {name!r} ends with a slash")
    ops.key_bytes(folder + b"permits/" + 2 * ID_DIGITS * b"0" + b"/")
    return folder


def line_of(name: Text) -> bytes:
    """Return the prefix of all keys of the line `name`, which contains no places of other lines.

    Raises:
        Misuse: `folder_of` refuses the name, or a read-write lock, double barrier or semaphore
            keeps its places there: NAME/read, NAME/write, NAME/inside, NAME/permits, and all names
            below the last.
    """
    folder = folder_of(name)
    # Places there have the same form. A semaphore counts every key below its permits.
    if folder.endswith((b"/read/", b"/write/", b"/inside/")) or b"/permits/" in folder:
        detail = "it must not end with /read, /write or /inside, or contain /permits/"
        raise error_from(ErrorCode.INVALID_OPTION, f"name {name!r:.100}; {detail}")
    return folder


def is_place(folder: bytes, key: bytes) -> bool:
    """Tell whether `key` has the form of a place: the folder and a lease, with nothing below."""
    return key.startswith(folder) and _LEASE.fullmatch(key, len(folder)) is not None


def is_leased_place(folder: bytes, kv: KeyValue) -> bool:
    """Tell whether a key stands in the line of `folder`, unlike data such as NAME/1234.

    Such a key has a lease, and is named after it or, for a further thread, by as many other digits.
    """
    if not (kv.lease and is_place(folder, kv.key)):
        return False
    name = kv.key[len(folder) :]
    return len(name) == ID_DIGITS or int(name, 16) == kv.lease


def lease_name(lease: int) -> bytes:
    """Return a lease as the last part of a key: hexadecimal as in etcd, but of fixed width."""
    return f"{lease:0{ID_DIGITS}x}".encode()


def read_first(folder: bytes, since: int = 0, limit: int = 1) -> TxnOp:
    """Build the read of the oldest keys under `folder` created at revision `since` or later."""
    return ops.get(
        folder,
        prefix=True,
        limit=limit,
        keys_only=limit > 1,
        sort_target=SortTarget.CREATE,
        sort_order=SortOrder.ASCEND,
        min_create_revision=since,
    )


async def enter(
    client: KeyStore, session: KeptLease, key: bytes, value: bytes, reads: Iterable[TxnOp]
) -> Entered:
    """Take a place, or find the one already taken. Repeated until the outcome is known.

    Raises:
        SessionLost: the session has ended; no place is left behind.
    """
    asked = tuple(reads)
    while True:
        if session.lost.is_set():
            raise session_lost(session)
        try:
            return await try_enter(client, session, key, value, asked)
        except MaybeDone:
            # The next attempt finds the place if it was created.
            continue


async def try_enter(
    client: KeyStore, session: KeptLease, key: bytes, value: bytes, reads: Iterable[TxnOp]
) -> Entered:
    """Take a place, or find the one already taken, in one round trip.

    Raises:
        SessionLost: the session has ended; no place is left behind.
        MaybeDone: the answer was lost; the place may exist.
    """
    asked = tuple(reads)
    put = ops.put(key, value, lease=session.lease)
    with session_ends(session):
        reply = await client.txn(
            compare=[ops.missing(key)],
            success=[put, *asked],
            failure=[ops.get(key), *asked],
        )
    own, *answers = reply.replies
    if isinstance(own, PutReply):
        return Entered(Place(key, own.revision), True, tuple(answers))
    assert isinstance(own, RangeReply)
    return Entered(Place(key, own.kvs[0].create_revision), False, tuple(answers))


async def nearest_ahead(
    client: KeyStore, place: Place, folder: bytes, blocks: Callable[[KeyValue], bool]
) -> tuple[KeyValue, int] | None:
    """Return the newest key under `folder` that is older than `place` and blocks it.

    Returns:
        That key and a revision at which it existed, or None if nothing blocks the place.

    Raises:
        SessionLost: the place no longer exists.
    """
    newest = place.token - 1
    limit = 1
    while True:
        reply = await client.txn(
            success=[
                ops.get(place.key),
                ops.get(
                    folder,
                    prefix=True,
                    limit=limit,
                    keys_only=limit > 1,
                    sort_target=SortTarget.CREATE,
                    sort_order=SortOrder.DESCEND,
                    max_create_revision=newest,
                ),
            ]
        )
        own, ahead = reply.replies
        assert isinstance(own, RangeReply)
        assert isinstance(ahead, RangeReply)
        if not own.kvs or own.kvs[0].create_revision != place.token:
            raise SessionLost
        if (blocker := next(filter(blocks, ahead.kvs), None)) is not None:
            return blocker, reply.revision
        if not ahead.more:
            return None
        newest = ahead.kvs[-1].create_revision - 1
        limit = longer(limit)


def longer(limit: int) -> int:
    """Return the length of the next read, after one that has found no place."""
    return min(16 * limit, PAGE_KEYS)


async def wait_in_line(
    client: KeyStore,
    session: KeptLease,
    place: Place,
    folder: bytes,
    blocks: Callable[[KeyValue], bool],
) -> None:
    """Wait until no earlier key blocks `place`.

    Raises:
        SessionLost: the session ended, or the place was deleted.
    """
    # Look again after each deletion: it may have been only a waiter that gave up.
    while (nearest := await nearest_ahead(client, place, folder, blocks)) is not None:
        blocker, seen = nearest
        gone = until_gone(client, blocker.key, blocker.create_revision, seen)
        await while_kept(session, gone)
