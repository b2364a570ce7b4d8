"""Finds the packed keys that a read wants first, without an index.

The summaries of pages and blocks tell which of them cannot have such a key. For a read sorted by a
number, the most promising one is opened first, until no other can improve the result.
"""

from bisect import insort
from collections.abc import Generator
from heapq import heapify, heappop, heappush
from operator import attrgetter

from coord.protocol.model import KeyValue
from coord.protocol.requests import Range, SortOrder, SortTarget
from coord.store.packed.block import PREFIX_BYTES, PackedBlock, Summary
from coord.store.packed.page import Page
from coord.store.packed.table import PackedKeys, overlapping
from coord.store.selection import passing, sort, sort_by_key
from coord.store.spans import high_of

Search = Generator[None, None, list[KeyValue]]
"""Yields after each page or block that it has opened, and returns keys."""

# The number of a key, and its least and greatest in a summary.
_NUMBERS = {
    SortTarget.CREATE: ("create_revision", "create_min", "create_max"),
    SortTarget.MOD: ("mod_revision", "mod_min", "mod_max"),
    SortTarget.VERSION: ("version", "version_min", "version_max"),
}


def search(packed: PackedKeys, op: Range, want: int) -> Search:
    """Find the first `want` keys in the order of a read that pass its filters; sorted by key.

    The table must not change meanwhile.
    """
    if op.sort_target in _NUMBERS:
        found = yield from _by_number(packed, op, want)
    else:
        found = yield from _in_turn(packed, op, want)
    sort_by_key(found)
    return found


def _in_turn(packed: PackedKeys, op: Range, want: int) -> Search:
    low, high = op.key, high_of(op.range_end)
    by_key = op.sort_target is SortTarget.KEY
    step = -1 if by_key and op.sort_order is SortOrder.DESCEND else 1
    found: list[KeyValue] = []
    for page in overlapping(packed.pages, low, high)[::step]:
        if not _may_pass(op, page):
            continue
        yield
        for block in overlapping(page.blocks, low, high)[::step]:
            if _may_pass(op, block):
                found += passing(op, packed.rows(block, low, high))[::step]
                if by_key and len(found) >= want:
                    return found[:want]
                if len(found) >= 2 * want:
                    sort(op, found)
                    del found[want:]
                yield
    if not by_key:
        sort(op, found)
    return found[:want]


def _by_number(packed: PackedKeys, op: Range, want: int) -> Search:
    low, high = op.key, high_of(op.range_end)
    number, least, greatest = map(attrgetter, _NUMBERS[op.sort_target])
    sign, best = (-1, greatest) if op.sort_order is SortOrder.DESCEND else (1, least)
    # Both are ordered like the answer: by number, then by key.
    found: list[tuple[int, bytes, KeyValue]] = []
    closed: list[tuple[int, bytes, Page | PackedBlock]] = [
        (sign * best(page), page.first, page)
        for page in overlapping(packed.pages, low, high)
        if _may_pass(op, page)
    ]
    heapify(closed)
    while closed and (len(found) < want or closed[0][:2] < found[-1][:2]):
        part = heappop(closed)[2]
        if isinstance(part, Page):
            for block in overlapping(part.blocks, low, high):
                if _may_pass(op, block):
                    heappush(closed, (sign * best(block), block.first, block))
        else:
            for kv in passing(op, packed.rows(part, low, high)):
                insort(found, (sign * number(kv), kv.key, kv))
            del found[want:]
        yield
    return [kv for _, _, kv in found]


def _may_pass(op: Range, part: Summary) -> bool:
    """Whether a page or block can have a key that passes the filters of a read."""
    return (
        op.min_mod_revision <= part.mod_max
        and (not op.max_mod_revision or part.mod_min <= op.max_mod_revision)
        and op.min_create_revision <= part.create_max
        and (not op.max_create_revision or part.create_min <= op.max_create_revision)
        and (part.value_prefixes is None or op.value_prefix[:PREFIX_BYTES] in part.value_prefixes)
    )
