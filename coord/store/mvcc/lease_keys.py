"""The keys of a large lease, kept in order: sorting a million at its end would take seconds."""

from collections.abc import Collection, Iterator

from coord.store.order import OrderedKeys


class SortedKeys:
    """A sorted replacement for the `set` of a lease's keys."""

    __slots__ = ("_count", "order")

    def __init__(self, keys: Collection[bytes]) -> None:
        self.order = OrderedKeys.of_sorted(sorted(keys))
        self._count = len(keys)

    def __len__(self) -> int:
        return self._count

    def __iter__(self) -> Iterator[bytes]:
        return iter(in_order(self))

    def __contains__(self, key: object) -> bool:
        return isinstance(key, bytes) and self.order.slice(key, None, 1) == [key]

    def add(self, key: bytes) -> None:
        """Add a new key."""
        self.order.add(key)
        self._count += 1

    def remove(self, key: bytes) -> None:
        """Remove an existing key."""
        self.order.remove(key)
        self._count -= 1

    def difference_update(self, keys: list[bytes]) -> None:
        """Remove existing keys, given in ascending order."""
        self.order.remove_sorted(keys)
        self._count -= len(keys)

    def remove_range(self, low: bytes, high: bytes | None) -> None:
        """Remove all keys of [low, high)."""
        self._count -= len(self.order.take(low, high))

    def drain(self, count: int) -> Iterator[list[bytes]]:
        """Remove all keys, and yield them in ascending order, about `count` at a time."""
        self._count = 0
        return self.order.drain(count)


def drained(keys: Collection[bytes], count: int) -> Iterator[list[bytes]]:
    """Yield the keys of an ending lease in order, about `count` at a time; may empty `keys`."""
    if isinstance(keys, SortedKeys):
        return keys.drain(count)
    ordered = sorted(keys)
    return (ordered[start : start + count] for start in range(0, len(ordered), count))


def in_order(keys: Collection[bytes]) -> list[bytes]:
    """Return the keys of a lease in ascending order."""
    return keys.order.slice(b"", None) if isinstance(keys, SortedKeys) else sorted(keys)
