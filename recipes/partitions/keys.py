"""The keys of a partitioner: items/ITEM, members/LEASE, claims/ITEM and errors/ITEM."""

import msgspec

from coord.client import ops
from coord.errors import ErrorCode, error_from

ITEMS = b"items"
MEMBERS = b"members"
CLAIMS = b"claims"
ERRORS = b"errors"


class Failure(msgspec.Struct, frozen=True, omit_defaults=True):
    """The value of errors/ITEM, which the holder writes under its lease.

    Attributes:
        member: the name of the holder.
        error: the type and message of the last exception, or what else is wrong.
        since_unix_ms: when the item began to fail.
        attempts: how many attempts in a row have failed.
        is_stuck: the work was cancelled, but has not ended.
    """

    member: str
    error: str
    since_unix_ms: int
    attempts: int = 0
    is_stuck: bool = False


def item_key(prefix: bytes, place: bytes, item: str) -> bytes:
    """Return an item's key under `place`, which is ITEMS, CLAIMS or ERRORS.

    Raises:
        Misuse: the item has no name, or one too long for a key.
    """
    if not item:
        raise error_from(ErrorCode.INVALID_OPTION, "the item has no name")
    return ops.key_bytes(prefix + place + b"/" + item.encode(errors="surrogateescape"))


def item_text(raw: bytes) -> str:
    """Return a part of a key as text. Any bytes are possible; `item_key` converts them back."""
    return raw.decode(errors="surrogateescape")
