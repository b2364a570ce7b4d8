"""Evaluates the compares of transactions. Block summaries avoid decoding most packed keys."""

from collections.abc import Callable, Iterator
from itertools import repeat
from operator import attrgetter, eq, gt, lt, ne
from typing import Any

from coord.errors import ErrorCode
from coord.protocol.model import KeyValue
from coord.protocol.requests import Compare, CompareResult, CompareTarget, ForEach
from coord.store.mvcc.keyspace import Keyspace
from coord.store.packed.block import Summary
from coord.store.packed.table import overlapping
from coord.store.rejection import Rejection
from coord.store.spans import high_of

_NOTHING = KeyValue(b"", b"", 0, 0, 0)
_SUMMARIZED_KEYS = 16_384  # the charge for a range of any size, if summaries can answer
_DIGITS_MAX = 18  # of a number in a sum
_VALUE = CompareTarget.VALUE
_COUNT = CompareTarget.COUNT
_SUM = CompareTarget.SUM
_FIELDS = {
    CompareTarget.VERSION: attrgetter("version"),
    CompareTarget.CREATE: attrgetter("create_revision"),
    CompareTarget.MOD: attrgetter("mod_revision"),
    CompareTarget.VALUE: attrgetter("value"),
    CompareTarget.LEASE: attrgetter("lease"),
}
_RELATIONS: dict[CompareResult, Callable[[Any, Any], bool]] = {
    CompareResult.EQUAL: eq,
    CompareResult.GREATER: gt,
    CompareResult.LESS: lt,
    CompareResult.NOT_EQUAL: ne,
}
_BOUNDS = {
    CompareTarget.VERSION: attrgetter("version_min", "version_max"),
    CompareTarget.CREATE: attrgetter("create_min", "create_max"),
    CompareTarget.MOD: attrgetter("mod_min", "mod_max"),
}


def holds(space: Keyspace, compare: Compare) -> bool:
    """Whether a compare is true, for every key of its range if it has one.

    Raises:
        Rejection: its value has the wrong type, or the transaction has scanned too many keys.
    """
    if (type(compare.value) is bytes) is not (compare.target is _VALUE):
        raise Rejection(ErrorCode.INVALID_OPTION, wrong_value_type(compare))
    if compare.target is _COUNT or compare.target is _SUM:
        high = high_of(compare.range_end) if compare.range_end else compare.key + b"\0"
        total = space.count(compare.key, high)
        if total and compare.target is _SUM:
            space.account.charge_scan(total)
            total = sum(
                _summand(bytes(kv.value)) for kvs in _slices(space, compare.key, high) for kv in kvs
            )
        return _RELATIONS[compare.result](total, compare.value)
    if not compare.range_end:
        return _relates(compare, space.current(compare.key))
    # A range: every key must satisfy the compare. An empty range counts as one missing key.
    low = compare.key
    high = high_of(compare.range_end)
    first = space.first(low, high, 1)
    if not first:
        return _relates(compare, None)
    if not _relates(compare, first[0]):
        return False
    count = space.count(low, high)
    is_summarized = compare.target in _BOUNDS and compare.result is not CompareResult.NOT_EQUAL
    space.account.charge_scan(min(count, _SUMMARIZED_KEYS) if is_summarized else count)
    return all(_all_relate(compare, kvs) for kvs in space.unpacked_slices(low, high)) and all(
        _all_relate(compare, space.packed.rows(block, low, high))
        for page in overlapping(space.packed.pages, low, high)
        if not _is_proven(compare, page)
        for block in overlapping(page.blocks, low, high)
        if not _is_proven(compare, block)
    )


def _slices(space: Keyspace, low: bytes, high: bytes | None) -> Iterator[list[KeyValue]]:
    yield from space.unpacked_slices(low, high)
    for page in overlapping(space.packed.pages, low, high):
        for block in overlapping(page.blocks, low, high):
            yield space.packed.rows(block, low, high)


def _summand(value: bytes) -> int:
    """Return the decimal number at the end of a value, or 1 if there is none."""
    end = value[-_DIGITS_MAX:]
    return int(end[len(end.rstrip(b"0123456789")) :] or 1)


def fences_hold(space: Keyspace, op: ForEach) -> Iterator[bool]:
    """Tell for each item whether its fence holds."""
    prefix = op.columns[0].prefix
    keys = [prefix + item for item in op.items]
    kvs = [kv or _NOTHING for kv in space.look_up_all(keys, space.current)]
    return map(eq, map(_FIELDS[op.target], kvs), op.fences, strict=False)


def _is_proven(compare: Compare, part: Summary) -> bool:
    """Whether the summary of a page or block shows that a compare is true for all its keys."""
    if compare.target not in _BOUNDS:
        return False
    least, greatest = _BOUNDS[compare.target](part)
    if compare.result is CompareResult.NOT_EQUAL:
        return not least <= compare.value <= greatest
    relation = _RELATIONS[compare.result]
    return relation(least, compare.value) and relation(greatest, compare.value)


def _all_relate(compare: Compare, kvs: list[KeyValue]) -> bool:
    fields = map(_FIELDS[compare.target], kvs)
    return all(map(_RELATIONS[compare.result], fields, repeat(compare.value)))


def wrong_value_type(compare: Compare) -> str:
    """Return the error for a compare with a value of the wrong type."""
    allowed = "bytes" if compare.target is CompareTarget.VALUE else "an int"
    given = type(compare.value).__name__
    return f"compare of {compare.target.name} with a value of type {given}; it must be {allowed}"


def _relates(compare: Compare, kv: KeyValue | None) -> bool:
    """Whether a field has the required relation; a missing key has zeros and no value."""
    if kv is None:
        if compare.target is _VALUE:
            return False
        kv = _NOTHING
    return _RELATIONS[compare.result](_FIELDS[compare.target](kv), compare.value)
