"""Applies the filters, sort order and limit of a range read."""

from bisect import bisect_right
from collections.abc import Callable
from itertools import accumulate
from math import inf
from operator import attrgetter
from typing import Any

from msgspec.structs import replace

from coord.protocol.model import KeyValue
from coord.protocol.requests import Range, SortOrder, SortTarget
from coord.store.budget import Account
from coord.store.meter import Meter
from coord.store.sizes import kvs_bytes

_SLACK = 1.25  # a selection grows by this factor before it is sorted again
SORT_KEY: dict[SortTarget, Callable[[KeyValue], Any]] = {
    SortTarget.KEY: attrgetter("key"),
    SortTarget.VERSION: attrgetter("version"),
    SortTarget.CREATE: attrgetter("create_revision"),
    SortTarget.MOD: attrgetter("mod_revision"),
    SortTarget.VALUE: attrgetter("value"),
}


def has_filters(op: Range) -> bool:
    """Whether a read skips some keys of its range."""
    return bool(
        op.min_mod_revision or op.max_mod_revision
        or op.min_create_revision or op.max_create_revision or op.value_prefix
    )  # fmt: skip


def passing(op: Range, kvs: list[KeyValue]) -> list[KeyValue]:
    """Return the keys that pass the filters of a read."""
    if not has_filters(op):
        return kvs
    return [
        kv
        for kv in kvs
        if op.min_mod_revision <= kv.mod_revision
        and (not op.max_mod_revision or kv.mod_revision <= op.max_mod_revision)
        and op.min_create_revision <= kv.create_revision
        and (not op.max_create_revision or kv.create_revision <= op.max_create_revision)
        and kv.value.startswith(op.value_prefix)
    ]


def sorts(op: Range) -> bool:
    """Whether a read wants another order than ascending keys."""
    return bool(op.sort_target) or op.sort_order is SortOrder.DESCEND


def sort(op: Range, kvs: list[KeyValue]) -> None:
    """Sort keys as a read wants them; equal ones keep their order."""
    kvs.sort(key=SORT_KEY[op.sort_target], reverse=op.sort_order is SortOrder.DESCEND)


def sort_by_key(kvs: list[KeyValue]) -> None:
    """Sort keys in ascending order."""
    kvs.sort(key=SORT_KEY[SortTarget.KEY])


def takes_first_keys(op: Range) -> bool:
    """Whether a read limits its range before it sorts, as etcd does without a sort order."""
    return not (has_filters(op) or (op.sort_order and sorts(op)))


def needs_values(op: Range) -> bool:
    """Whether the values of the selected keys are returned or sorted."""
    return not op.keys_only or op.sort_target is SortTarget.VALUE


class Selection:
    """Gathers the keys of a read, in any order, within about the memory of the largest answer.

    It keeps only the keys that sort first. These are enough to build the answer and set its `more`
    flag, or to see that the answer is too large.
    """

    def __init__(self, op: Range, account: Account, meter: Meter) -> None:
        self.op = op
        self.order = Range(op.key) if takes_first_keys(op) else op
        """A read whose sort order decides which keys are kept."""
        self.last: KeyValue | None = None
        """Keys that come after this one are not needed."""
        self._keys_max = min(op.limit or account.reply_keys, account.reply_keys) + 1
        is_unlimited = account.budget is None and op.keys_only and needs_values(op)
        self._bytes_max = inf if is_unlimited else account.reply_bytes
        self._meter = meter
        self._kvs: list[KeyValue] = []
        self._size_bytes = 0

    def add(self, kvs: list[KeyValue]) -> None:
        """Add the keys that pass the filters and may be needed."""
        op = self.op
        kvs = passing(op, kvs)
        if self.last is not None:
            field = SORT_KEY[self.order.sort_target]
            kvs = [kv for kv in kvs if self.wants(field(kv), kv.key)]
        if not needs_values(op):
            kvs = [replace(kv, value=b"") for kv in kvs]
        self._kvs += kvs
        self._size_bytes += kvs_bytes(kvs)
        self._meter.peak_bytes = max(self._meter.peak_bytes, self._size_bytes)
        slack = 1 if self.last is None else _SLACK
        if len(self._kvs) >= slack * self._keys_max or self._size_bytes > _SLACK * self._bytes_max:
            self._trim()

    def wants(self, field: Any, key: bytes) -> bool:
        """Whether a key may be needed; `field` is its value of the sort target."""
        if self.last is None:
            return True
        last = SORT_KEY[self.order.sort_target](self.last)
        if field == last:
            return key < self.last.key
        return bool(field > last) is (self.order.sort_order is SortOrder.DESCEND)

    def result(self) -> list[KeyValue]:
        """Return the selected keys; those that are equal in the read's order are in key order."""
        self._trim()
        return self._kvs

    def _trim(self) -> None:
        kvs = self._kvs
        self._meter.spend(len(kvs))
        sort_by_key(kvs)
        if sorts(self.order):
            sort(self.order, kvs)
        keep = self._keys_max
        if self._size_bytes > self._bytes_max:
            sizes = [len(kv.key) + len(kv.value) for kv in kvs]
            # The limit may cut off any one of them, and the rest must still be too large.
            keep = min(keep, bisect_right([*accumulate(sizes)], self._bytes_max + max(sizes)) + 1)
        if len(kvs) >= keep:
            self._size_bytes -= kvs_bytes(kvs[keep:])
            del kvs[keep:]
            self.last = kvs[-1]
