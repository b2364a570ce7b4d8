"""Reading a range page by page."""

from typing import Any

import pytest

from coord.errors import ErrorCode, Refused
from coord.protocol.requests import SortOrder
from coord.recipes.parts.paging import Pages
from coord.testing.local import LocalCluster, in_loop

KEYS = [b"p/%02d" % number for number in range(20)]


async def filled():
    client = LocalCluster().client()
    for key in (b"o", *KEYS, b"q"):
        await client.put(key, b"value")
    return client


@pytest.mark.parametrize("order", [SortOrder.NONE, SortOrder.DESCEND])
@in_loop
async def test_pages_grow_and_have_each_key_once(order):
    pages = Pages(await filled(), b"p/", limit=2, most=5, sort_order=order)
    found = [[kv.key for kv in page.kvs] async for page in pages]
    assert list(map(len, found)) == [2, 4, 5, 5, 4]
    assert [key for page in found for key in page] == sorted(
        KEYS, reverse=order is SortOrder.DESCEND
    )


@in_loop
async def test_pages_stay_as_short_as_large_values_need():
    client, limits = await filled(), []

    class Narrow:
        async def get(self, key, **options):
            limits.append(options["limit"])
            if options["limit"] > 10:
                raise Refused("too large", ErrorCode.REPLY_TOO_LARGE)
            return await client.get(key, **options)

    narrow: Any = Narrow()
    assert [kv.key async for page in Pages(narrow, b"p/", limit=64) for kv in page.kvs] == KEYS
    assert limits == [64, 8, 8, 8]
