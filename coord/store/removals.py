"""Completes the removal of many keys after its revision, so that nobody has to wait for it.

Looking up a million keys takes seconds. A large removal therefore only takes its keys out of the
sort order, and lists their names as its changes. Their last versions stay in the table of current
keys, and move to the changes when they are first needed. At the latest, that is when footprint.py
counts them, in portions between other work. No answer depends on how far that has come.
"""

from bisect import bisect_left

import attrs

from coord.protocol.model import KeyValue
from coord.store.history import Changed
from coord.store.leases import Leases


@attrs.define(eq=False)
class _Removal:
    """Removed keys in ascending order, which are the `changes` from position `start` on."""

    keys: list[bytes]
    changes: list[Changed]
    start: int
    done: int = 0
    """The versions of the first so many keys have moved, and perhaps others."""


class Removals:
    """The removals whose versions have not all left `latest` yet."""

    def __init__(self, latest: dict[bytes, KeyValue], leases: Leases) -> None:
        self._latest = latest
        self._leases = leases
        self._unfinished: list[_Removal] = []
        self.left = 0
        """Number of removed keys that are still in `latest`."""

    def begin(self, keys: list[bytes], changes: list[Changed]) -> None:
        """Remove existing keys, given in ascending order, and append them to `changes`."""
        self._unfinished.append(_Removal(keys, changes, len(changes)))
        changes += keys
        self.left += len(keys)

    def current(self, key: bytes) -> KeyValue | None:
        """Return the current version of a key. After None, it is not in `latest` either."""
        if self.left and key in self._latest:
            for removal in self._unfinished:
                at = bisect_left(removal.keys, key, removal.done)
                if at < len(removal.keys) and removal.keys[at] == key:
                    self._move(removal, at, at + 1)
        return self._latest.get(key)

    def fill(self, changes: list[Changed], start: int, stop: int) -> None:
        """Move the versions that belong at the positions [start, stop) of `changes`."""
        for removal in self._unfinished:
            if removal.changes is changes:
                self._move(removal, start - removal.start, stop - removal.start)

    def finish(self) -> None:
        """Move all versions."""
        for removal in self._unfinished:
            self._move(removal, 0, len(removal.keys))

    def _move(self, removal: _Removal, first: int, stop: int) -> None:
        first, stop = max(first, removal.done), min(stop, len(removal.keys))
        changes = removal.changes
        for place in range(removal.start + first, removal.start + stop):
            key = changes[place]
            if type(key) is bytes:
                kv = changes[place] = self._latest.pop(key)
                self.left -= 1
                if kv.lease:
                    self._leases.detach_removed(kv.lease, key)
        if first == removal.done < stop:
            removal.done = stop
        if not self.left or removal.done == len(removal.keys):
            # A new list, because callers may be iterating over the old one.
            others = self._unfinished if self.left else []
            self._unfinished = [each for each in others if each is not removal]
