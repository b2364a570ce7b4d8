"""Reads many keys at once; if the reply would be too large, the read is split in halves."""

from collections.abc import Sequence

from coord.client import ops
from coord.errors import CoordError, ErrorCode
from coord.protocol.model import KeyValue
from coord.protocol.requests import RangeReply
from coord.recipes.parts.interfaces import KeyStore, only

KEYS_MAX = 500  # per read
NEIGHBOURS_MIN = 8


async def read_keys(client: KeyStore, keys: Sequence[bytes]) -> list[KeyValue | None]:
    """Return each key with its value, None if it does not exist.

    If there are more than `KEYS_MAX` keys, or very large ones, their revisions may differ.
    """
    found: list[KeyValue | None] = []
    for first in range(0, len(keys), KEYS_MAX):
        found += await _read(client, keys[first : first + KEYS_MAX])
    return found


async def read_neighbours(client: KeyStore, keys: Sequence[bytes]) -> list[KeyValue | None]:
    """Do the same for keys that often follow each other; one range costs much less than each."""
    if len(keys) < NEIGHBOURS_MIN:
        return await read_keys(client, keys)
    span = ops.get(min(keys), range_end=ops.key_after(max(keys)), limit=len(keys))
    try:
        (reply,) = (await client.txn(success=[span])).replies
    except CoordError as error:
        if error.code is not ErrorCode.REPLY_TOO_LARGE:
            raise
        return await read_keys(client, keys)
    assert isinstance(reply, RangeReply)
    found: dict[bytes, KeyValue | None] = {kv.key: kv for kv in reply.kvs}
    if reply.more:
        beyond = [key for key in keys if key > reply.kvs[-1].key]
        found.update(zip(beyond, await read_keys(client, beyond), strict=True))
    return [found.get(key) for key in keys]


async def _read(client: KeyStore, keys: Sequence[bytes]) -> list[KeyValue | None]:
    try:
        reply = await client.txn(success=[ops.get(key) for key in keys])
    except CoordError as error:
        if error.code is not ErrorCode.REPLY_TOO_LARGE or len(keys) == 1:
            raise
        half = len(keys) // 2
        return [*await _read(client, keys[:half]), *await _read(client, keys[half:])]
    return list(map(only, reply.replies))
