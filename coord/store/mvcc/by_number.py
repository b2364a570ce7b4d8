"""Finds the first or last keys of a range by create revision, mod revision or version.

Reading the newest ten keys of a prefix must not cost more than ten keys. The newest keys are found
by going back through history, if they are recent. For other requests, the range gets a sorted
index. So do the keys whose values have a common beginning: their number is 1, that of others 0. An
index is built in parts, is kept up to date from history, and is dropped when it has not been
used for long. Small ranges have no index: their keys are sorted each time.

All this is about unpacked keys only; packed/search.py finds the others.
"""

from collections.abc import Callable
from struct import Struct
from typing import Protocol

from coord.protocol.model import KeyValue
from coord.protocol.requests import Range, SortOrder, SortTarget
from coord.store.meter import Meter
from coord.store.mvcc.history import Changed, History, Record, key_of
from coord.store.order import OrderedKeys
from coord.store.scan import next_bytes
from coord.store.spans import high_of

WALK_CHANGES = 2048  # changes to search for the newest keys: half a millisecond
_PENDING_MAX = 256  # pending changes to search for each request
_TIDY_KEYS = 1024  # keys added to an index by one call of tidy(): a few milliseconds
_ORDERS_MAX = 32  # maximum number of indexes; the least recently used one is dropped
# An index that is behind by more than this and by more than its keys is dropped.
_IDLE_CHANGES = 100_000
_INDEXED_TIMES = 4  # the maximum number of indexes per key, on average
_NUMBER = Struct(">Q")
_NUMBER_BYTES = _NUMBER.size
_GREATEST = 2**63 - 1
_MATCHING = _NUMBER.pack(1)
_VALUES_PER_KEY = 8  # values compared in the time in which one key is sorted

_NUMBER_OF: dict[SortTarget, Callable[[KeyValue], int]] = {
    SortTarget.CREATE: lambda kv: kv.create_revision,
    SortTarget.MOD: lambda kv: kv.mod_revision,
    SortTarget.VERSION: lambda kv: kv.version,
}


_Name = tuple[bytes, bytes, SortTarget | bytes]


class Present(Protocol):
    """The parts of a Keyspace that are used here."""

    history: History
    meter: Meter
    latest: dict[bytes, KeyValue]
    live: OrderedKeys[bytes]
    pending: list[Changed]
    current: Callable[[bytes], KeyValue | None]


def wants_an_end(op: Range) -> bool:
    """Whether a range read only requests the first or last few keys by a number."""
    if not (op.range_end and op.limit):
        return False
    has_mod = bool(op.min_mod_revision or op.max_mod_revision)
    has_create = bool(op.min_create_revision or op.max_create_revision)
    if op.value_prefix:
        return op.sort_target is SortTarget.KEY and not (has_mod or has_create)
    if not op.sort_order or op.sort_target not in _NUMBER_OF:
        return False
    if op.sort_target is SortTarget.CREATE:
        return not has_mod
    return not has_create and (op.sort_target is SortTarget.MOD or not has_mod)


def _number_of(op: Range) -> Callable[[KeyValue], int]:
    """Return what a read's index is sorted by; keys with 0 are left out."""
    start = op.value_prefix
    return (lambda kv: kv.value.startswith(start)) if start else _NUMBER_OF[op.sort_target]


def _bounds(op: Range) -> tuple[int, int]:
    """Return the smallest and the greatest requested number."""
    if op.sort_target is SortTarget.CREATE:
        return op.min_create_revision, op.max_create_revision or _GREATEST
    return op.min_mod_revision, op.max_mod_revision or _GREATEST


class KeyOrder:
    """All keys of a range sorted by a number, and by key among equals.

    The "number" is the key's create revision, mod revision or version. For a read with
    `value_prefix`, it is 1 for matching keys, and other keys are omitted. Each entry is the number
    in 8 big-endian bytes followed by the key, so that byte order is the wanted order.
    """

    def __init__(self, op: Range) -> None:
        self._low = op.key
        self._high = high_of(op.range_end)
        self._value_prefix = op.value_prefix
        self._number_of = _number_of(op)
        self._entries: OrderedKeys[bytes] = OrderedKeys()
        self.size = 0
        self._next: bytes | None = self._low  # keys before this one are included; None: all are
        self._seen = 0  # the revision that it reflects

    @property
    def is_complete(self) -> bool:
        """Whether all keys are included."""
        return self._next is None

    def is_idle(self, revision: int) -> bool:
        """Whether updating it to a revision would cost more than building it again."""
        return revision - self._seen > max(self.size, _IDLE_CHANGES)

    def extend(self, space: Present, keys_max: int) -> bool:
        """Add more keys, while no revision is being created; return whether all are included."""
        assert not space.pending, "an order is made of what is committed"
        self.follow(space)
        if self._next is None:
            return True
        latest = space.latest
        number_of = self._number_of
        start = self._value_prefix
        if start:
            keys_max *= _VALUES_PER_KEY
        keys = space.live.slice(self._next, self._high, keys_max)
        if start:
            entries = [_MATCHING + key for key in keys if latest[key].value.startswith(start)]
        else:
            entries = sorted([_NUMBER.pack(number_of(latest[key])) + key for key in keys])
        self._entries.add_sorted(entries)
        self.size += len(entries)
        self._next = next_bytes(keys[-1]) if len(keys) == keys_max else None
        return self._next is None

    def follow(self, space: Present) -> None:
        """Apply the commits since the last call, or start again if there are too many."""
        history = space.history
        if self._seen == history.revision:
            return
        if self._next != self._low:
            if self._can_follow(history):
                self._follow(space, self._seen + 1)
            else:
                self._entries = OrderedKeys()
                self.size = 0
                self._next = self._low
        self._seen = history.revision

    def _can_follow(self, history: History) -> bool:
        if not history.can_read(self._seen) or self.is_idle(history.revision):
            return False
        counts = list(map(history.change_count, range(self._seen + 1, history.revision + 1)))
        return max(counts) <= _IDLE_CHANGES and sum(counts) <= max(self.size, _IDLE_CHANGES)

    def _follow(self, space: Present, first: int) -> None:
        low = self._low
        high = self._high if self._next is None else self._next
        entries = self._entries
        number_of = self._number_of
        for kv, before in space.history.changes_since(first):
            space.meter.spend(1)
            key = kv.key
            if key < low or (high is not None and key >= high):
                continue
            old = number_of(before) if before is not None and before.version else 0
            new = number_of(kv) if kv.version else 0
            if old == new:
                continue
            if old:  # missing if it was removed while it was packed
                self.size -= entries.discard(_NUMBER.pack(old) + key)
            if new:
                entries.add(_NUMBER.pack(new) + key)
                self.size += 1

    def moved(self, history: History, kvs: list[KeyValue], is_unpacked: bool) -> None:
        """Note that keys were packed or unpacked.

        Their versions are older than the history, so it does not matter how far it was followed.
        """
        if not history.can_read(self._seen):
            return  # it will start again
        low = self._low
        high = self._high if self._next is None else self._next
        for kv in kvs:
            if (
                kv.key >= low
                and (high is None or kv.key < high)
                and (number := self._number_of(kv))
            ):
                entry = _NUMBER.pack(number) + kv.key
                if is_unpacked:
                    self._entries.add(entry)
                else:
                    self._entries.remove(entry)
                self.size += 1 if is_unpacked else -1

    def has_all_of(self, op: Range) -> bool:
        """Whether this index covers a read's range, and has the same `value_prefix`."""
        high = high_of(op.range_end)
        return (
            self._value_prefix == op.value_prefix
            and self._low <= op.key
            and (self._high is None or (high is not None and high <= self._high))
        )

    def matching(self, op: Range, want: int) -> list[bytes]:
        """Return the first or last `want` keys of a read with `value_prefix`, unsorted."""
        high = high_of(op.range_end)
        first = _MATCHING + op.key
        after = _NUMBER.pack(2) if high is None else _MATCHING + high
        if op.sort_order is SortOrder.DESCEND:
            return _keys(self._entries.slice_last(first, after, want))
        return _keys(self._entries.slice(first, after, want))

    def end(self, least: int, greatest: int, want: int, descending: bool) -> list[bytes]:
        """Return the first or last `want` keys by number, and by key among equals, unsorted."""
        low = _NUMBER.pack(least)
        high = _NUMBER.pack(greatest + 1)
        if not descending:
            return _keys(self._entries.slice(low, high, want))
        entries = self._entries.slice_last(low, high, want)
        if len(entries) < want:
            return _keys(entries)
        # Among those of the least number found, the first by key are wanted, not the last.
        number = entries[-1][:_NUMBER_BYTES]
        greater = [entry for entry in entries if not entry.startswith(number)]
        following = _NUMBER.pack(_NUMBER.unpack(number)[0] + 1)
        return _keys(greater + self._entries.slice(number, following, want - len(greater)))


def _keys(entries: list[bytes]) -> list[bytes]:
    return [entry[_NUMBER_BYTES:] for entry in entries]


class KeyOrders:
    """The indexes of a store; answers do not depend on which ones exist."""

    def __init__(self) -> None:
        self._orders: dict[_Name, KeyOrder] = {}

    def find(self, space: Present, op: Range) -> list[KeyValue] | None:
        """Return the keys requested by `op` in key order, possibly with some more.

        Args:
            space: the keys.
            op: a read of the current state for which `wants_an_end` is true.

        Returns:
            None if there is no index yet, so that this would take long. `extend` then builds it.
        """
        if len(space.pending) > _PENDING_MAX:
            return None
        want = op.limit + 1 + len(space.pending)  # some may have changed in the pending revision
        order = self._orders.get(self._name(op))
        if order is not None:
            order.follow(space)
        keys: list[bytes] | None
        if order is not None and order.is_complete and op.value_prefix:
            keys = order.matching(op, want)
        elif order is not None and order.is_complete:
            keys = order.end(*_bounds(op), want, op.sort_order is SortOrder.DESCEND)
        else:
            keys = _newest(space, op, want)
        if keys is None:
            self.order_for(op)
            return None
        high = high_of(op.range_end)
        changed = [key_of(change) for change in space.pending]
        keys += [key for key in changed if key >= op.key and (high is None or key < high)]
        kvs_by_key = {key: kv for key in keys if (kv := space.current(key)) is not None}
        return [kvs_by_key[key] for key in sorted(kvs_by_key)]

    def order_for(self, op: Range) -> KeyOrder:
        """Return the index for a read, which may still be incomplete."""
        name = self._name(op)
        order = self._orders.pop(name, None) or KeyOrder(op)
        self._orders[name] = order
        if len(self._orders) > _ORDERS_MAX:
            del self._orders[next(iter(self._orders))]
        return order

    def _name(self, op: Range) -> _Name:
        """Return the name of a read's index; pages of one range share theirs."""
        if op.value_prefix:
            for name, order in self._orders.items():
                if order.has_all_of(op):
                    return name
        return op.key, op.range_end, op.value_prefix or op.sort_target

    def moved(self, space: Present, kvs: list[KeyValue], *, is_unpacked: bool) -> None:
        """Note that keys were packed or unpacked."""
        for order in self._orders.values():
            order.moved(space.history, kvs, is_unpacked)

    @property
    def size(self) -> int:
        """The number of keys in all indexes."""
        return sum([order.size for order in self._orders.values()])

    def shrink(self, keys_max: int) -> None:
        """Drop the oldest indexes until they have at most so many keys together."""
        while self.size > keys_max:
            del self._orders[next(iter(self._orders))]

    def tidy(self, space: Present) -> None:
        """Drop unused indexes, and continue to build one."""
        revision = space.history.revision
        for name in [name for name, order in self._orders.items() if order.is_idle(revision)]:
            del self._orders[name]
        self.shrink(max(_INDEXED_TIMES * len(space.latest), _IDLE_CHANGES))
        unfinished = (order for order in self._orders.values() if not order.is_complete)
        if (order := next(unfinished, None)) is not None:
            order.extend(space, _TIDY_KEYS)


def _newest(space: Present, op: Range, want: int) -> list[bytes] | None:
    """Search history backwards for the newest keys; None if they are not found soon."""
    is_newest = op.sort_order is SortOrder.DESCEND and op.sort_target is not SortTarget.VERSION
    if op.value_prefix or not is_newest:
        return None
    history = space.history
    number_of = _NUMBER_OF[op.sort_target]
    low = op.key
    high = high_of(op.range_end)
    least, greatest = _bounds(op)
    newest_keys: list[bytes] = []
    left = WALK_CHANGES
    revision = min(greatest, history.revision)
    while revision >= max(least, 2):
        if revision < history.first:
            return None
        left -= history.change_count(revision)
        space.meter.spend(1)
        if left < 0:
            return None
        entry = history.entry(revision)
        if type(entry) is Record:
            keys = list({key_of(change): None for change in entry.changes})
        else:
            keys = [history.key_at(revision, 0)]
        for key in keys:
            if key >= low and (high is None or key < high):
                kv = space.current(key)
                if kv is not None and number_of(kv) == revision:
                    newest_keys.append(key)
        if len(newest_keys) >= want:
            break
        revision -= 1
    return newest_keys
