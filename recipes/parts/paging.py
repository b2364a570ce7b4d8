"""Reads one page of a range."""

from functools import partial

from coord.client.large_reads import fitting, options, read_async
from coord.protocol.requests import Range, RangeReply, SortOrder
from coord.recipes.parts.interfaces import KeyStore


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
    reply, fit = await read_async(partial(ask, client), fitting(op))
    return reply, fit.limit


async def ask(client: KeyStore, op: Range) -> RangeReply:
    """Read a range with all its options."""
    return await client.get(op.key, **options(op))
