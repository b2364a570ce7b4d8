"""Finds the watchers of events by key lookup instead of checking each watcher.

Watchers with the same options form a group, for which events are encoded only once. Groups for a
single key are in a dict; those for a prefix are in one dict per prefix length. Other ranges are
found by the common prefix of their two ends, which all keys in between share.
"""

from bisect import bisect_left, bisect_right, insort
from collections.abc import Iterable

import attrs
import msgspec

from coord.protocol.folders import in_subfolder
from coord.protocol.model import Event, EventKind
from coord.store.spans import high_of, prefix_end


@attrs.frozen(cache_hash=True)
class WatchSpec:
    """The options of a watcher; the range is given as in Range."""

    key: bytes
    range_end: bytes = b""
    prev_kv: bool = False
    no_put: bool = False
    no_delete: bool = False
    subfolder: bytes = b""

    def covers(self, key: bytes) -> bool:
        """Whether a key is in the range of a spec that has one."""
        high = high_of(self.range_end)
        return key >= self.key and (high is None or key < high)

    def passes(self, key: bytes) -> bool:
        """Whether a key of the range is in the wanted subfolder, if there is one."""
        return in_subfolder(key, self.key, self.subfolder)


class EventBatch(msgspec.Struct, frozen=True):
    """Events for all watchers of a group, in order, reduced according to the options."""

    watchers: tuple[int, ...]
    events: tuple[Event, ...]


class _Group(msgspec.Struct, eq=False):
    spec: WatchSpec
    start: bytes  # the common prefix of its keys
    number: int  # order of creation, in which groups are notified
    watchers: dict[int, None]

    def sees(self, kind: EventKind) -> bool:
        """Whether the filters accept a kind of event."""
        return not (self.spec.no_put if kind is EventKind.PUT else self.spec.no_delete)


_FOLDERS_MAX = 1024
_STARTS_MAX = 128
_ByLength = dict[int, dict[bytes, list[_Group]]]
"""Groups by the common prefix of their keys, and by its length."""


class WatchIndex:
    """All watchers, by an id chosen by their owner."""

    def __init__(self) -> None:
        self._specs: dict[int, WatchSpec] = {}
        self._groups: dict[WatchSpec, _Group] = {}
        self._exact: dict[bytes, list[_Group]] = {}
        self._prefixes: _ByLength = {}
        self._others: _ByLength = {}
        self._made = 0
        self._starts: tuple[bytes, ...] | None = None
        self._sorted: list[bytes] = []  # the prefixes of `_prefixes`
        self._by_folder: dict[bytes, list[_Group] | None] = {}
        """Results of `_groups_of_folder`, until a group with a range is added or removed.

        Most changes are in few folders, so that this saves a look-up for each length of prefix.
        """

    def __len__(self) -> int:
        return len(self._specs)

    @property
    def starts(self) -> tuple[bytes, ...] | None:
        """Prefixes that cover all watched keys; None if there are too many for a quick test."""
        if len(self._groups) > _STARTS_MAX:
            return None
        if self._starts is None:
            self._starts = tuple({group.start for group in self._groups.values()})
        return self._starts

    def add(self, watcher_id: int, spec: WatchSpec) -> None:
        """Add a watcher.

        Args:
            watcher_id: an unused id.
            spec: with a range that is not empty (see `is_empty_span`).
        """
        assert watcher_id not in self._specs, "a watcher is added once"
        self._specs[watcher_id] = spec
        group = self._groups.get(spec)
        if group is None:
            self._made += 1
            start = self._place(spec)[1] if spec.range_end else spec.key
            group = self._groups[spec] = _Group(spec, start, self._made, {})
            self._starts = None
            self._list_for(spec).append(group)
        group.watchers[watcher_id] = None

    def remove(self, watcher_id: int) -> None:
        """Remove a watcher; no error if it does not exist."""
        spec = self._specs.pop(watcher_id, None)
        if spec is None:
            return
        group = self._groups[spec]
        del group.watchers[watcher_id]
        if not group.watchers:
            del self._groups[spec]
            self._starts = None
            self._remove_group(spec, group)

    def _list_for(self, spec: WatchSpec) -> list[_Group]:
        """Return the list to which a spec's group is added, or from which it is removed."""
        if not spec.range_end:
            return self._exact.setdefault(spec.key, [])
        self._by_folder.clear()
        by_length, start = self._place(spec)
        of_length = by_length.setdefault(len(start), {})
        if start not in of_length:
            of_length[start] = []
            if by_length is self._prefixes:
                insort(self._sorted, start)
        return of_length[start]

    def _remove_group(self, spec: WatchSpec, group: _Group) -> None:
        groups = self._list_for(spec)
        groups.remove(group)
        if groups:
            return
        if not spec.range_end:
            del self._exact[spec.key]
            return
        by_length, start = self._place(spec)
        del by_length[len(start)][start]
        if not by_length[len(start)]:
            del by_length[len(start)]
        if by_length is self._prefixes:
            del self._sorted[bisect_left(self._sorted, start)]

    def _place(self, spec: WatchSpec) -> tuple[_ByLength, bytes]:
        """Return the index for ranges like this one, and the common prefix of its keys."""
        if spec.range_end == prefix_end(spec.key):
            return self._prefixes, spec.key
        high = high_of(spec.range_end)
        return self._others, b"" if high is None else _common_start(spec.key, high)

    def match(self, events: Iterable[Event]) -> list[EventBatch]:
        """Return the events for each group of watchers.

        Args:
            events: of one revision or several, in order, with `prev_kv` filled.

        Returns:
            One batch per group with matching events, oldest group first.
        """
        if not self._specs:
            return []
        seen: dict[int, tuple[_Group, list[Event]]] = {}
        for event in events:
            for group in self._groups_of(event.kv.key):
                if (group.spec.no_put or group.spec.no_delete) and not group.sees(event.kind):
                    continue
                if group.spec.subfolder and not group.spec.passes(event.kv.key):
                    continue
                if group.number not in seen:
                    seen[group.number] = (group, [])
                seen[group.number][1].append(event)
        return [_sighting(*seen[number]) for number in sorted(seen)]

    def _groups_of(self, key: bytes) -> list[_Group]:
        folder = key[: key.rfind(b"/") + 1]
        matching_groups = self._by_folder.get(folder, _UNKNOWN)
        if matching_groups is _UNKNOWN:
            matching_groups = self._groups_of_folder(folder)
        if matching_groups is None:
            matching_groups = self._groups_by_prefix(key)
        if key in self._exact:
            matching_groups = self._exact[key] + matching_groups
        for length, starts in self._others.items():
            groups = starts.get(key[:length])
            if groups is not None:
                matching_groups = matching_groups + [
                    group for group in groups if group.spec.covers(key)
                ]
        return matching_groups

    def _groups_of_folder(self, folder: bytes) -> list[_Group] | None:
        """Return the prefix groups that all keys of a folder share; None if some have more."""
        at = bisect_right(self._sorted, folder)
        has_longer = at < len(self._sorted) and self._sorted[at].startswith(folder)
        matching_groups = None if has_longer else self._groups_by_prefix(folder)
        if len(self._by_folder) >= _FOLDERS_MAX:
            self._by_folder.clear()
        self._by_folder[folder] = matching_groups
        return matching_groups

    def _groups_by_prefix(self, key: bytes) -> list[_Group]:
        matching_groups: list[_Group] = []
        for length, prefixes in self._prefixes.items():
            groups = prefixes.get(key[:length])
            if groups is not None and len(key) >= length:
                matching_groups += groups
        return matching_groups


_UNKNOWN: list[_Group] = []  # compared by identity


def _common_start(first: bytes, second: bytes) -> bytes:
    for at, (left, right) in enumerate(zip(first, second, strict=False)):
        if left != right:
            return first[:at]
    return min(first, second)


def _sighting(group: _Group, events: list[Event]) -> EventBatch:
    if not group.spec.prev_kv:
        events = [strip_prev_kv(event) for event in events]
    return EventBatch(tuple(group.watchers), tuple(events))


def strip_prev_kv(event: Event) -> Event:
    """Return the event for a watcher without `prev_kv`."""
    return event if event.prev_kv is None else msgspec.structs.replace(event, prev_kv=None)


def select(spec: WatchSpec, events: Iterable[Event]) -> tuple[Event, ...]:
    """Return the matching events of one watcher, for lagging watches."""
    alone = WatchIndex()
    alone.add(0, spec)
    matches = alone.match(events)
    return matches[0].events if matches else ()
