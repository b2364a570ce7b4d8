"""Reads the keys of a prefix together, even if their values do not fit into one answer."""

from functools import partial

from coord.client import ops
from coord.client.large_reads import read_async, whole
from coord.protocol.model import KeyValue
from coord.protocol.requests import Range, RangeReply
from coord.recipes.parts.interfaces import KeyStore
from coord.recipes.parts.paging import ask

PAGE_KEYS = 10_000


async def list_keys(client: KeyStore, prefix: bytes, limit: int = 0) -> list[bytes]:
    """Return the first keys of a prefix, in order; all of them if `limit` is 0."""
    found: list[bytes] = []
    start, end = prefix, ops.prefix_end(prefix)
    while True:
        page = min(PAGE_KEYS, limit - len(found)) if limit else PAGE_KEYS
        read = ops.get(start, range_end=end, limit=page, keys_only=True)
        (reply,) = (await client.txn(success=[read])).replies
        assert isinstance(reply, RangeReply)
        found += [kv.key for kv in reply.kvs]
        if not reply.more or len(found) == limit:
            return found
        start = ops.key_after(found[-1])


async def read_prefix(client: KeyStore, prefix: bytes, limit: int = 0) -> list[KeyValue]:
    """Return the first keys of a prefix with their values; all of them if `limit` is 0."""
    op = Range(prefix, range_end=ops.prefix_end(prefix), limit=limit)
    return list((await read_async(partial(ask, client), whole(op))).kvs)
