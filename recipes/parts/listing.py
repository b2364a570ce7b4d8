"""A sorted list of the items under a prefix, which events update incrementally."""

from bisect import bisect_left
from collections.abc import Callable, Iterable

from coord.protocol.model import Event, KeyValue


class Listing[T]:
    """Items that are read from keys.

    Args:
        read: returns the item of a key; None to skip the key.
        rank: items are ordered by this number, then by key.
    """

    def __init__(
        self, read: Callable[[KeyValue], T | None], rank: Callable[[KeyValue], int] = lambda _: 0
    ) -> None:
        self._read = read
        self._rank = rank
        self._ranks: dict[bytes, int] = {}
        self._order: list[tuple[int, bytes]] = []
        self._items: list[T] = []
        self._cached_items: tuple[T, ...] | None = None

    @property
    def items(self) -> tuple[T, ...]:
        """All items; the same object until the next change."""
        if self._cached_items is None:
            self._cached_items = tuple(self._items)
        return self._cached_items

    def reset(self, kvs: Iterable[KeyValue]) -> tuple[T, ...]:
        """Replace all items by those of `kvs`, and return them."""
        self._ranks = {}
        self._order = []
        self._items = []
        self._cached_items = None
        for kv in sorted(kvs, key=lambda kv: (self._rank(kv), kv.key)):
            self._add(kv)
        return self.items

    def take(self, events: Iterable[Event]) -> None:
        """Apply changes."""
        self._cached_items = None
        for event in events:
            kv = event.kv
            if kv.key in self._ranks:
                index = bisect_left(self._order, (self._ranks.pop(kv.key), kv.key))
                del self._order[index], self._items[index]
            if kv.version:  # 0 in the event of a deletion
                self._add(kv)

    def _add(self, kv: KeyValue) -> None:
        if (item := self._read(kv)) is not None:
            rank = self._ranks[kv.key] = self._rank(kv)
            index = bisect_left(self._order, (rank, kv.key))
            self._order.insert(index, (rank, kv.key))
            self._items.insert(index, item)
