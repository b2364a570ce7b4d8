"""Completes a large deletion lazily, so that no request waits for it.

Looking up a million keys takes seconds. So a large deletion only removes its keys from the sort
order, and records their names as its changes. Their last versions stay in `latest`, the table of
current keys. Each replaces its name in the changes when first needed, or when footprint.py counts
it in the background. No reply depends on that progress.
"""

from bisect import bisect_left
from collections.abc import Iterable

import msgspec

from coord.protocol.model import KeyValue
from coord.store.mvcc.history import Changed
from coord.store.mvcc.leases import Leases


class _Removal(msgspec.Struct, eq=False):
    """Removed keys in ascending order; `listed` are the `changes` from position `start` on."""

    keys: list[bytes]
    listed: list[bytes]
    """All keys of the deletion: `keys`, merged with those that were in packed storage."""
    changes: list[Changed]
    start: int
    done: int = 0
    """The number of leading keys whose versions have moved. Later ones may have moved too."""

    def keys_before(self, position: int) -> int:
        """Return the number of keys before a position in `changes`."""
        index = max(position - self.start, 0)
        if len(self.keys) == len(self.listed) or index >= len(self.listed):
            return min(index, len(self.keys))
        return bisect_left(self.keys, self.listed[index])

    def places(self, first: int, stop: int) -> Iterable[int]:
        """Return the positions in `changes` of the keys [first, stop)."""
        if len(self.keys) == len(self.listed):
            return range(self.start + first, self.start + stop)
        return [self.start + bisect_left(self.listed, key) for key in self.keys[first:stop]]


class Removals:
    """The removals whose versions have not all left `latest` yet."""

    def __init__(self, latest: dict[bytes, KeyValue], leases: Leases) -> None:
        self._latest = latest
        self._leases = leases
        self._unfinished: list[_Removal] = []
        self.left = 0
        """Number of removed keys that are still in `latest`."""

    def begin(
        self, keys: list[bytes], listed: list[bytes], changes: list[Changed], start: int
    ) -> None:
        """Remove existing keys; `listed` includes them, and is in `changes` from `start` on.

        Both are in ascending order.
        """
        if keys:
            self._unfinished.append(_Removal(keys, listed, changes, start))
        self.left += len(keys)

    def current(self, key: bytes) -> KeyValue | None:
        """Return the current version of a key. After None, it is not in `latest` either."""
        if self.left and key in self._latest:
            for removal in self._unfinished:
                index = bisect_left(removal.keys, key, removal.done)
                if index < len(removal.keys) and removal.keys[index] == key:
                    self._move(removal, index, index + 1)
        return self._latest.get(key)

    def fill(self, changes: list[Changed], start: int, stop: int) -> None:
        """Move the versions that belong at the positions [start, stop) of `changes`."""
        for removal in self._unfinished:
            if removal.changes is changes:
                self._move(removal, removal.keys_before(start), removal.keys_before(stop))

    def finish(self) -> None:
        """Move all versions."""
        for removal in self._unfinished:
            self._move(removal, 0, len(removal.keys))

    def _move(self, removal: _Removal, first: int, stop: int) -> None:
        first = max(first, removal.done)
        stop = min(stop, len(removal.keys))
        changes = removal.changes
        for position in removal.places(first, stop):
            key = changes[position]
            if type(key) is bytes:  # still only a name, so its version has not moved
                kv = changes[position] = self._latest.pop(key)
                self.left -= 1
                if kv.lease:
                    self._leases.detach_removed(kv.lease, key)
        if first == removal.done < stop:
            removal.done = stop
        if not self.left or removal.done == len(removal.keys):
            # A new list, because callers may be iterating over the old one.
            remaining = self._unfinished if self.left else []
            self._unfinished = [other for other in remaining if other is not removal]
