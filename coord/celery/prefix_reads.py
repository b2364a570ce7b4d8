"""Reads the keys of a prefix together, even if their values do not fit into one answer."""

from functools import partial

from coord.client import ops
from coord.client.large_reads import read_async, request_range
from coord.protocol.model import KeyValue
from coord.protocol.requests import Range
from coord.recipes.parts.interfaces import KeyStore
from coord.recipes.parts.paging import Pages, ask

PAGE_KEYS = 10_000


async def list_keys(client: KeyStore, prefix: bytes, limit: int = 0) -> list[bytes]:
    """Return the first keys of a prefix, in order; all of them if `limit` is 0."""
    keys: list[bytes] = []
    async for page in Pages(
        client, prefix, limit=min(limit or PAGE_KEYS, PAGE_KEYS), keys_only=True
    ):
        keys += [kv.key for kv in page.kvs]
        if 0 < limit <= len(keys):
            return keys[:limit]
    return keys


async def read_prefix(client: KeyStore, prefix: bytes, limit: int = 0) -> list[KeyValue]:
    """Return the first keys of a prefix with their values; all of them if `limit` is 0."""
    op = Range(prefix, range_end=ops.prefix_end(prefix), limit=limit)
    return list((await read_async(partial(ask, client), request_range(op))).kvs)
