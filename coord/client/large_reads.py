"""Reads ranges that are too large for one reply, page by page at one revision.

The `request_*` generators do no I/O: each yields a request, and receives its reply or error. `read`
and `read_async` run them for blocking and asyncio callers.
"""

import math
from collections.abc import Awaitable, Callable, Generator
from functools import partial
from operator import attrgetter
from typing import Any

from msgspec.structs import asdict, replace

from coord.client import ops
from coord.errors import ErrorCode, Refused
from coord.protocol.model import KeyValue
from coord.protocol.requests import Range, RangeReply, SortOrder, SortTarget

PAGE_KEYS = 20_000
_PAGE_DIVISOR = 8  # shrinks a page whose values are too large for one reply

type Reading[T] = Generator[Range, RangeReply, T]
"""A read in progress: it yields requests, is sent their replies, and returns its result."""

_RANGE_DEFAULTS = {name: default for name, default in asdict(Range(b"")).items() if name != "key"}
_SORT_FIELDS = {
    SortTarget.KEY: "key",
    SortTarget.VERSION: "version",
    SortTarget.CREATE: "create_revision",
    SortTarget.MOD: "mod_revision",
    SortTarget.VALUE: "value",
}


def options(op: Range) -> dict[str, Any]:
    """Return the keyword arguments for `Client.get` that reproduce `op`, omitting defaults."""
    return {
        name: option_value
        for name, option_value in asdict(op).items()
        if option_value != _RANGE_DEFAULTS.get(name, option_value)
    }


async def read_async[T](ask: Callable[[Range], Awaitable[RangeReply]], reading: Reading[T]) -> T:
    """Send each request of `reading` with `ask`, and return the result of `reading`.

    Raises:
        CoordError: those of `ask`.
    """
    resume = partial(next, reading)
    while True:
        try:
            op = resume()
        except StopIteration as end:
            result: T = end.value
            return result
        try:
            resume = partial(reading.send, await ask(op))
        except Refused as error:
            resume = partial(reading.throw, error)


def read[T](ask: Callable[[Range], RangeReply], reading: Reading[T]) -> T:
    """Like `read_async`, for an `ask` that blocks."""

    async def ask_async(op: Range) -> RangeReply:
        return ask(op)

    # Nothing in this coroutine suspends, so one step completes it without an event loop.
    try:
        read_async(ask_async, reading).send(None)
    except StopIteration as end:
        result: T = end.value
        return result
    raise AssertionError("a coroutine that awaits nothing ends immediately")


def request_range(op: Range) -> Reading[RangeReply]:
    """Read a range of any size: in one request if it fits, and otherwise in pages."""
    try:
        return (yield op)
    except Refused as error:
        if error.code is not ErrorCode.REPLY_TOO_LARGE:
            raise
    return (yield from request_in_pages(op))


def request_page(page: Range) -> Reading[tuple[RangeReply, Range]]:
    """Read a page of up to `page.limit` keys; a shorter one if its values are large.

    Returns:
        The reply, and the request that succeeded. Its limit is a good one for the next page.
    """
    while True:
        try:
            return (yield page), page
        except Refused as error:
            if error.code is not ErrorCode.REPLY_TOO_LARGE or page.limit == 1:
                raise
            page = replace(page, limit=max(page.limit // _PAGE_DIVISOR, 1))


def request_in_pages(op: Range, page_keys: int = 0) -> Reading[RangeReply]:
    """Read a range in pages, and return the reply that a single request would have had.

    Args:
        op: the range; without a revision, the newest one is read.
        page_keys: the maximum per page; 0 for the default. Pages with large values have fewer.
    """
    while True:
        try:
            return (yield from _request_pages(op, page_keys or PAGE_KEYS))
        except Refused as error:
            # The revision was compacted meanwhile: start again at a newer one.
            if error.code is not ErrorCode.COMPACTED or op.revision:
                raise


def _request_pages(op: Range, page_keys: int) -> Reading[RangeReply]:
    """Read pages in key order at one revision, and then apply the order and limit of `op`."""
    by_key = op.sort_target is SortTarget.KEY
    is_descending = op.sort_order is SortOrder.DESCEND
    # Without a sort order, etcd sorts only the first `limit + 1` keys by the target. So then, as in
    # ascending key order, the rest of the range is not needed.
    limits_before_sort = op.sort_order is SortOrder.NONE or (by_key and not is_descending)
    keys_needed = op.limit + 1 if op.limit and limits_before_sort else math.inf
    page = replace(
        op,
        limit=page_keys,
        sort_order=SortOrder.NONE,
        sort_target=SortTarget.KEY,
        keys_only=op.keys_only and op.sort_target is not SortTarget.VALUE,
    )
    kvs: list[KeyValue] = []
    first_reply: RangeReply | None = None
    while True:
        reply, page = yield from request_page(page)
        first_reply = first_reply or reply
        kvs += reply.kvs
        if not reply.more or len(kvs) >= keys_needed:
            break
        page = replace(page, key=ops.key_after(kvs[-1].key), revision=first_reply.revision)
    has_more = 0 < op.limit < len(kvs)
    if has_more and limits_before_sort:
        del kvs[op.limit + 1 :]
    if not by_key or is_descending:
        kvs.sort(key=attrgetter(_SORT_FIELDS[op.sort_target]), reverse=is_descending)
    if has_more:
        del kvs[op.limit :]
    if op.keys_only and not page.keys_only:  # the values were read only to sort by them
        kvs = [replace(kv, value=b"") for kv in kvs]
    return RangeReply(first_reply.revision, tuple(kvs), has_more, first_reply.count)
