"""Reads a range page by page, or one page of it; or many small ranges together."""

from collections.abc import Sequence
from functools import partial
from typing import Self, cast

from msgspec.structs import replace

from coord.client import ops
from coord.client.large_reads import options, read_async, request_page
from coord.errors import CoordError, ErrorCode
from coord.protocol.model import KeyValue
from coord.protocol.requests import Range, RangeReply, SortOrder
from coord.recipes.parts.interfaces import KeyStore, only

READS_MAX = 500  # in one request


class Pages:
    """The replies for a range, for `async for`; there is at least one, which may be empty.

    Each page is read when it is asked for, and has fewer keys if their values are large.

    Args:
        client: the store.
        start, end: the range; without `end`, `start` is a prefix.
        limit: the number of keys in the first page.
        most: each further page is twice as long, up to so many keys; by default, they do not grow.
        keys_only: leave out the values.
        sort_order, value_prefix, revision: as for `read_page`.
    """

    def __init__(
        self,
        client: KeyStore,
        start: bytes,
        end: bytes | None = None,
        *,
        limit: int,
        most: int = 0,
        keys_only: bool = False,
        sort_order: SortOrder = SortOrder.NONE,
        value_prefix: bytes = b"",
        revision: int = 0,
    ) -> None:
        end = ops.prefix_end(start) if end is None else end
        self._ask = partial(ask, client)
        self._most = max(most, limit)
        self._next: Range | None = Range(
            start, end, limit, revision, sort_order, keys_only=keys_only, value_prefix=value_prefix
        )

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> RangeReply:
        if (wanted := self._next) is None:
            raise StopAsyncIteration
        reply, sent = await read_async(self._ask, request_page(wanted))
        if sent.limit < wanted.limit:
            self._most = sent.limit
        next_page = replace(sent, limit=min(2 * sent.limit, self._most))
        if not reply.more:
            self._next = None
        elif sent.sort_order is SortOrder.DESCEND:
            self._next = replace(next_page, range_end=reply.kvs[-1].key)
        else:
            self._next = replace(next_page, key=ops.key_after(reply.kvs[-1].key))
        return reply


async def read_page(
    client: KeyStore,
    start: bytes,
    end: bytes,
    limit: int,
    sort_order: SortOrder = SortOrder.NONE,
    value_prefix: bytes = b"",
    revision: int = 0,
) -> tuple[RangeReply, int]:
    """Read up to `limit` keys from `start` to `end`; fewer if their values are large.

    Args:
        client: the store.
        start, end: the range.
        limit: maximum number of keys.
        sort_order: ascending or descending.
        value_prefix: omit other values; members of older versions do not.
        revision: as of this revision; 0 for now.

    Returns:
        The reply, and the limit that was small enough, for the next page.

    Raises:
        Refused: as for `KeyStore.get`.
    """
    op = Range(start, end, limit, revision, sort_order=sort_order, value_prefix=value_prefix)
    reply, sent = await read_async(partial(ask, client), request_page(op))
    return reply, sent.limit


async def read_each(client: KeyStore, reads: Sequence[Range]) -> list[RangeReply]:
    """Return the reply for each read. With many reads or large values, their revisions differ."""
    replies: list[RangeReply] = []
    for first in range(0, len(reads), READS_MAX):
        some = reads[first : first + READS_MAX]
        try:
            replies += cast("Sequence[RangeReply]", (await client.txn(success=some)).replies)
        except CoordError as error:
            if error.code is not ErrorCode.REPLY_TOO_LARGE or len(some) == 1:
                raise
            for half in (some[: len(some) // 2], some[len(some) // 2 :]):
                replies += await read_each(client, half)
    return replies


async def read_keys(client: KeyStore, keys: Sequence[bytes]) -> list[KeyValue | None]:
    """Return each key with its value, None if it does not exist.

    If there are more than `READS_MAX` keys, or very large ones, their revisions may differ.
    """
    return list(map(only, await read_each(client, [ops.get(key) for key in keys])))


async def ask(client: KeyStore, op: Range, *, serializable: bool = False) -> RangeReply:
    """Read a range with all its options. A `serializable` read may be stale."""
    arguments = options(op)
    if serializable:  # not part of `KeyStore`, so only views that start during an outage need it
        arguments["serializable"] = True
    return await client.get(op.key, **arguments)
