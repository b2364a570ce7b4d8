"""Reads many keys as one range if they lie close together."""

from collections.abc import Sequence

from coord.client import ops
from coord.errors import CoordError, ErrorCode
from coord.protocol.model import KeyValue
from coord.protocol.requests import RangeReply
from coord.recipes.parts.interfaces import KeyStore
from coord.recipes.parts.paging import read_keys

NEIGHBOURS_MIN = 8
SPAN_FACTOR = 2  # keys of the range for each wanted one, so that a few gaps need no second read


async def read_neighbours(client: KeyStore, keys: Sequence[bytes]) -> list[KeyValue | None]:
    """Like `read_keys`, but cheaper for mostly adjacent keys, which are read as a range."""
    if len(keys) < NEIGHBOURS_MIN:
        return await read_keys(client, keys)
    range_read = ops.get(
        min(keys), range_end=ops.key_after(max(keys)), limit=SPAN_FACTOR * len(keys)
    )
    try:
        (reply,) = (await client.txn(success=[range_read])).replies
    except CoordError as error:
        if error.code is not ErrorCode.REPLY_TOO_LARGE:
            raise
        return await read_keys(client, keys)
    assert isinstance(reply, RangeReply)
    kv_by_key: dict[bytes, KeyValue | None] = {kv.key: kv for kv in reply.kvs}
    if reply.more:
        unread_keys = [key for key in keys if key > reply.kvs[-1].key]
        kv_by_key.update(zip(unread_keys, await read_keys(client, unread_keys), strict=True))
    return [kv_by_key.get(key) for key in keys]
