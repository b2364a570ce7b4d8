"""Scans a table in key order, in slices, as it was when the scan started.

Every change of the table first passes the old value to each scan (`before_change`). The scan keeps
it if it has not reached that key yet. Starting a scan is therefore free, a slice costs only what it
returns, and memory is needed only for changed values.
"""

from bisect import bisect_left
from collections import deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from heapq import heappop, heappush

from coord.store.order import OrderedKeys


def next_bytes(key: bytes) -> bytes:
    """Return the smallest key greater than `key`."""
    return key + b"\0"


def next_int(key: int) -> int:
    """Return the smallest number greater than `key`."""
    return key + 1


def _last_key[K: (bytes, int)](removed: tuple[Sequence[K], object]) -> K:
    return removed[0][-1]


class FrozenScan[K: (bytes, int), T, V]:
    """A scan over the current state of a table.

    Args:
        order: the table's keys, sorted.
        table: its values by key.
        freeze: converts a key and its value to a result that later changes cannot affect.
        low: the first key to scan.
        following: returns the smallest key after a given one.
    """

    __slots__ = (
        "_changed_heap", "_freeze", "_low", "_next_key", "_old_values", "_order", "_recreated",
        "_removed", "_table", "done",
    )  # fmt: skip

    def __init__(
        self,
        order: OrderedKeys[K],
        table: Mapping[K, T],
        freeze: Callable[[K, T], V],
        low: K,
        following: Callable[[K], K],
    ) -> None:
        self._order: OrderedKeys[K] = order
        self._table: Mapping[K, T] = table
        self._freeze: Callable[[K, T], V] = freeze
        self._low: K = low
        self._next_key: Callable[[K], K] = following
        self._old_values: dict[K, V | None] = {}  # None for keys created since the start
        self._changed_heap: list[
            K
        ] = []  # heap of the keys in _old_values that existed at the start
        self._removed: deque[tuple[Sequence[K], Callable[[], list[T | None]]]] = deque()
        """Large deletes in key order that are not in _old_values yet: keys, and a value getter."""
        self._recreated: set[K] = set()  # keys in _removed that were created again
        self.done = False

    def before_change(self, key: K, value: T | None) -> None:
        """Note that `key` changes, or has just changed, from `value` (None: it did not exist)."""
        if key < self._low or self.done or key in self._old_values:
            return
        if self._removed and self._is_removed(key):
            self._recreated.add(key)
            return
        if value is None:
            self._old_values[key] = None
        else:
            self._old_values[key] = self._freeze(key, value)
            heappush(self._changed_heap, key)

    def before_removal(self, keys: Sequence[K], values: Callable[[], list[T | None]]) -> None:
        """Like `before_change`, for many removed keys in ascending order.

        Their values are requested when the scan reaches them; it skips those that are None.
        """
        start = len(keys) if self.done else bisect_left(keys, self._low)
        if start == len(keys):
            return
        if self._removed and keys[start] <= self._removed[-1][0][-1]:
            while self._removed:
                self._save_removed()
        self._removed.append((keys[start:] if start else keys, lambda: values()[start:]))

    def _save_removed(self) -> None:
        """Keep the values of the next removed keys."""
        keys, values = self._removed.popleft()
        kept = self._old_values
        for key, value in zip(keys, values(), strict=True):
            if value is not None and key not in kept:
                kept[key] = self._freeze(key, value)
                self._changed_heap.append(key)
            elif key in self._recreated:
                kept.setdefault(key, None)
        self._changed_heap.sort()  # a sorted list is a heap

    def _is_removed(self, key: K) -> bool:
        index = bisect_left(self._removed, key, key=_last_key)
        if index == len(self._removed):
            return False
        keys = self._removed[index][0]
        return keys[bisect_left(keys, key)] == key

    def slices(self, limit: int) -> Iterator[list[V]]:
        """Yield the results of `take` until the end."""
        while not self.done:
            yield self.take(limit)

    def take(self, limit: int) -> list[V]:
        """Return the next values, at most twice `limit`; sets `done` at the end."""
        # Take the next keys of the table as it is now. This slice covers the keys below `high`.
        keys: list[K] = self._order.slice(self._low, None, limit)
        is_last_slice = len(keys) < limit
        high = self._low if is_last_slice else self._next_key(keys[-1])
        removed = self._removed
        if removed and (is_last_slice or removed[0][0][0] < high):
            self._save_removed()
            if removed and (is_last_slice or removed[0][0][0] < high):
                # End this slice before the removed keys that are not saved yet.
                high = removed[0][0][0]
                is_last_slice = False
                keys = [key for key in keys if key < high]
        # Add the keys that have changed since the start, which the table may no longer have.
        changed = self._changed_heap
        changed_keys: list[K] = []
        while changed and (is_last_slice or changed[0] < high) and len(changed_keys) < limit:
            changed_keys.append(heappop(changed))
        if changed and (is_last_slice or changed[0] < high):
            high = self._next_key(changed_keys[-1])
            is_last_slice = False
            keys = [key for key in keys if key < high]
        if changed_keys:
            keys = sorted(set(keys + changed_keys))
        self._low = high
        self.done = is_last_slice
        # Use the saved value of each changed key, and skip keys that were created since the start.
        if not self._old_values or self._old_values.keys().isdisjoint(keys):
            return list(map(self._freeze, keys, map(self._table.__getitem__, keys), strict=False))
        rows: list[V] = []
        for key in keys:
            if key not in self._old_values:
                rows.append(self._freeze(key, self._table[key]))
                continue
            kept = self._old_values.pop(key)
            if kept is not None:
                rows.append(kept)
        return rows
