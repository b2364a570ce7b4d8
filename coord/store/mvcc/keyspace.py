"""The current keys, and the pending revision.

All changes of keys go through `write`, `remove` and their forms for many keys, except simple puts,
for which plain.py has an inlined copy of `write`. They take effect at once and are recorded in
`pending`. `commit` turns them into one revision, and `rollback` undoes them, so a failed operation
leaves no trace.

Live and deleted keys are sorted separately, so that scanning a queue does not pass its deleted
items.

A current key is either unpacked, in `latest` and `live`, or in `packed`. `current`, `first`,
`count` and `keys_of` look at both. A change first unpacks its key; only the keys of runs are
removed while packed.
"""

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from functools import partial
from itertools import filterfalse, repeat
from operator import attrgetter
from typing import Any, cast

from coord.protocol.model import Cause, KeyValue
from coord.store.budget import Account
from coord.store.mvcc.archive import Archive, ArchiveCache
from coord.store.mvcc.by_number import KeyOrders
from coord.store.mvcc.history import (
    Change,
    Changed,
    History,
    Record,
    Run,
    before_of,
    key_of,
    plain_cause,
    tombstone,
)
from coord.store.mvcc.lease_keys import drained, in_order
from coord.store.mvcc.leases import Leases
from coord.store.mvcc.removals import Removals
from coord.store.order import OrderedKeys
from coord.store.packed.table import PackedKeys, merged
from coord.store.scan import FrozenScan, next_bytes

KeyScan = FrozenScan[bytes, KeyValue, KeyValue]
OriginScan = FrozenScan[bytes, bytes, tuple[bytes, bytes]]


PORTION_KEYS = 4096  # keys deleted or restored between two pauses: a few milliseconds
_PORTION_BLOCKS = 32  # blocks unpacked together
_TIDY_MOST = 65_536  # maximum number of changes freed per call
_FEW_KEYS = 8  # are looked up one by one
RUN_KEYS = 1024  # above this number, deleted keys get tombstones only on demand,
# Plus this number for each earlier large delete, since a lookup checks all of them.
RUN_STEP_KEYS = 1024
_PACKED_RUN_KEYS = 8  # fewer are unpacked in any case


_key = attrgetter("key")
_lease = attrgetter("lease")


class Keyspace:
    """The current keys, their indexes, and the history.

    A "run" is a large delete, which is recorded as a sorted list of keys without a tombstone for
    each. The "origin" of a claimed key is the name that it had before the claim.
    """

    __slots__ = (
        "account",
        "archive",
        "changing",
        "claimed",
        "current",
        "deleted",
        "history",
        "key_scans",
        "large_values",
        "latest",
        "leases",
        "live",
        "meter",
        "orders",
        "origin_order",
        "origin_scans",
        "origins",
        "packed",
        "pending",
        "removals",
        "replaced",
        "replaced_by",
        "rollbacks",
        "runs",
        "sequenced",
        "tombstones",
        "undone_origins",
        "unpacked_count",
    )  # fmt: skip

    def __init__(
        self,
        history: History,
        leases: Leases,
        latest: dict[bytes, KeyValue] | None = None,
        packed: PackedKeys | None = None,
    ) -> None:
        self.history = history
        self.leases = leases
        self.latest = {} if latest is None else latest
        """Only for keys that are in `live`: it also has those of unfinished removals."""
        self.packed = packed or PackedKeys()
        leases.packed_counts = self.packed.lease_counts
        self.removals = Removals(self.latest, leases)
        self.current: Callable[[bytes], KeyValue | None]
        """Returns the current version of any key; None if it does not exist."""
        self.changing: Callable[[bytes], KeyValue | None]
        """Like `current`, and unpacks the key."""
        self._choose_lookups()
        self.live: OrderedKeys[bytes] = OrderedKeys()
        """The unpacked keys."""
        self.tombstones: dict[bytes, KeyValue] = {}
        """Deleted keys that are still in the history, with their newest tombstones."""
        self.runs: list[Run] = []
        """Keys removed many at a time, oldest first; some may exist again."""
        self.deleted: OrderedKeys[bytes] = OrderedKeys()
        self.origins: dict[bytes, bytes] = {}
        """Original names of claimed keys."""
        self.claimed: dict[bytes, tuple[bytes, ...]] = {}
        """Claimed keys by original name; there can be several if that name was written again."""
        self.origin_order: OrderedKeys[bytes] = OrderedKeys()
        self.pending: list[Changed] = []
        self.undone_origins: list[bytes | None] = []
        """The previous original name of the key, for each pending change."""
        self.sequenced = b""
        """The digits of the last sequenced put in the pending revision."""
        self.replaced: dict[bytes, int] = {}
        """The first pending change of each key outside of runs, filled on demand."""
        self.replaced_by = 0
        """Number of pending changes already included there."""
        self.meter = self.packed.cache.meter
        self.large_values = self.packed.cache.large_values
        self.archive = Archive(ArchiveCache(self.meter, self.large_values))
        self.account = Account()
        """Tracks the budget of the entry or read that is being processed."""
        self.unpacked_count = 0
        """Keys that the running entry has unpacked."""
        self.rollbacks = 0
        """Number of rollbacks that may have left keys unpacked."""
        self.orders = KeyOrders()
        """Indexes of keys by revision or version."""
        self.key_scans: list[KeyScan] = []
        self.origin_scans: list[OriginScan] = []

    @property
    def revision(self) -> int:
        """The newest committed revision."""
        return self.history.revision

    @property
    def making(self) -> int:
        """The revision of a change made now."""
        return self.history.revision + 1

    @property
    def shown_revision(self) -> int:
        """The revision for answers: the pending one if it has changes."""
        return self.history.revision + 1 if self.pending else self.history.revision

    @property
    def key_count(self) -> int:
        """Number of current keys."""
        return len(self.latest) - self.removals.left + self.packed.count

    def count(self, low: bytes, high: bytes | None) -> int:
        """Return the number of current keys in [low, high)."""
        packed = self.packed.count_of(low, high) if self.packed.count else 0
        return self.live.count(low, high) + packed

    def first(self, low: bytes, high: bytes | None, limit: int) -> list[KeyValue]:
        """Return the first `limit` current keys of [low, high)."""
        keys = self.live.slice(low, high, limit)
        kvs = list(map(self.latest.__getitem__, keys)) if keys else []
        if not self.packed.count or not limit:
            return kvs
        if len(kvs) == limit:
            high = kvs[-1].key
        return merged(kvs, self.packed.first(low, high, limit))[:limit]

    def look_up_all(
        self, keys: list[bytes], look_up: Callable[[bytes], KeyValue | None]
    ) -> list[KeyValue | None]:
        """Apply `current` or `changing` to keys, without a call for each if all are unpacked."""
        if not self.removals.left and all(kvs := list(map(self.latest.get, keys))):
            return kvs
        return list(map(look_up, keys))

    def unpacked_slices(self, low: bytes, high: bytes | None) -> Iterator[list[KeyValue]]:
        """Yield the unpacked keys of [low, high) in order, some at a time."""
        while keys := self.live.slice(low, high, PORTION_KEYS):
            self.meter.spend(len(keys))
            yield list(map(self.latest.__getitem__, keys))
            low = next_bytes(keys[-1])

    def keys_of(self, lease_id: int) -> Collection[bytes]:
        """Return the keys of a lease, for immediate use; none if it does not exist."""
        keys = self.unpacked_keys_of(lease_id)
        if lease_id in self.packed.lease_counts:
            return [*keys, *self.packed.keys_of(lease_id)]
        return keys

    def count_keys_of(self, lease_id: int) -> int:
        """Return the number of keys of a lease."""
        return len(self.unpacked_keys_of(lease_id)) + self.packed.lease_counts.get(lease_id, 0)

    def unpacked_keys_of(self, lease_id: int) -> Collection[bytes]:
        """Like `keys_of`, without packed keys."""
        if self.removals.left:
            self._detach_removed(lease_id)
        lease = self.leases.table.get(lease_id)
        return () if lease is None or lease.keys is None else lease.keys

    def _detach_removed(self, lease_id: int) -> None:
        for key in sorted(self.leases.unsorted_keys(lease_id)):
            self.current(key)

    # --- change -----------------------------------------------------------------------------

    def write(self, kv: KeyValue, cause: Cause, origin: bytes | None = None) -> None:
        """Make `kv` the newest version of its key.

        Args:
            kv: the new version, with the pending revision; its lease, if any, must exist.
            cause: the reason of the change.
            origin: the original name, for a newly claimed key. Other claimed keys stay claimed only
                if their lease is unchanged.

        Raises:
            Rejection: the lease has too many keys; `rollback` must follow.
        """
        key = kv.key
        lease_id = kv.lease
        before = self.changing(key)
        old_lease = 0
        old_origin = None
        if before is None:
            before = self.tombstones.pop(key, None)
            if before is not None:
                self.deleted.remove(key)
            elif self.runs:
                before = self.tombstone_in_run(key)
            self.live.fresh.add(key)
        else:
            old_lease = before.lease
            old_origin = self.origins.get(key)
        self.latest[key] = kv
        self.pending.append(Change(kv, before, cause))
        self.undone_origins.append(old_origin)
        if old_lease != lease_id:
            if old_lease:
                self.leases.detach(old_lease, key)
            if origin is None and old_origin is not None:
                self._set_origin(key, None)
            if lease_id:
                if self.removals.left and self.leases.needs_exact_keys(lease_id):
                    self._detach_removed(lease_id)
                self.leases.attach(lease_id, key)
        if origin is not None:
            self._set_origin(key, origin)

    def remove(self, key: bytes, cause: Cause) -> KeyValue:
        """Delete an existing key; return its last version."""
        if key not in self.latest:
            self.changing(key)
        before = self.latest.pop(key)
        key = before.key  # history keeps this copy anyway
        self.live.remove(key)
        tombstone = self.tombstones[key] = KeyValue(key, b"", 0, self.history.revision + 1, 0)
        self.deleted.fresh.add(key)
        self.pending.append(Change(tombstone, before, cause))
        old_origin = self.origins.get(key)
        self.undone_origins.append(old_origin)
        if before.lease:
            self.leases.detach(before.lease, key)
            if old_origin is not None:
                self._forget_origin(key, old_origin)
                self.origin_order.remove(key)
        return before

    def move(
        self, sources: list[bytes], targets: list[bytes], lease_id: int, cause: Cause
    ) -> list[KeyValue]:
        """Rename keys, as with `remove` and `write` for one after the other, but faster.

        Args:
            sources: existing keys, in ascending order; at least one.
            targets: their new names, which are all different and free.
            lease_id: the lease that claims them; 0 for none.
            cause: the reason of the changes.

        Returns:
            The new keys.

        Raises:
            Rejection: the lease has too many keys; `rollback` must follow.
        """
        latest = self.latest
        tombstones = self.tombstones
        origins = self.origins
        revision = self.history.revision + 1
        claims = 1 if lease_id else 0
        if self.packed.count and (packed := list(filterfalse(latest.__contains__, sources))):
            self.unpacked(self.packed.take_all(packed))  # as at the head of a long queue
        prev_kvs = cast("list[KeyValue]", self.look_up_all(sources, self.changing))
        meets_run = self._meets_run(targets)
        new_kvs: list[KeyValue] = []
        revived: list[bytes] = []
        unclaimed: list[bytes] = []
        for before, target in zip(prev_kvs, targets, strict=True):
            key = before.key
            del latest[key]
            gone = tombstones[key] = KeyValue(key, b"", 0, revision, 0)
            if (old := tombstones.pop(target, None)) is not None:
                revived.append(target)
            elif meets_run:
                old = self.tombstone_in_run(target)
            latest[target] = kv = KeyValue(
                target, before.value, revision, revision, 1, lease_id, before.claims + claims
            )
            new_kvs.append(kv)
            self.pending += (Change(gone, before, cause), Change(kv, old, cause))
            self.undone_origins += (origin := origins.get(key), None)
            if origin is not None:
                self._forget_origin(key, origin)
                unclaimed.append(key)
        self.live.remove_sorted(sources)
        self.live.add_all(targets)
        if revived:
            self.deleted.remove_sorted(sorted(revived))
        self.deleted.add_all(sources)
        if any(map(_lease, prev_kvs)):
            self.origin_order.remove_sorted(unclaimed)
            self._detach(prev_kvs)
        if lease_id:
            self._claim(sources, targets, lease_id)
        return new_kvs

    def create_all(self, keys: list[bytes], values: Iterable[bytes], lease_id: int) -> list[Change]:
        """Write different new keys, under a lease with room; the caller records the changes."""
        at = repeat(self.making)
        new_kvs = list(map(KeyValue, keys, values, at, at, repeat(1), repeat(lease_id)))
        prev_kvs: Iterable[KeyValue | None] = repeat(None)
        revived = sorted(filter(self.tombstones.__contains__, keys))
        if revived or self._meets_run(keys):
            prev_kvs = list(map(self.tombstone_of, keys))
            self.deleted.remove_sorted(revived)
            for key in revived:
                del self.tombstones[key]
        self.latest.update(zip(keys, new_kvs, strict=True))
        self.live.add_all(keys)
        if lease_id:
            self._attach(lease_id, keys)
        return list(map(Change, new_kvs, prev_kvs, repeat(Cause.WRITTEN)))

    def has_any(self, keys: list[bytes]) -> bool:
        """Whether one of some keys exists. New neighbours need one search of the packed keys."""
        if self.removals.left or (self.packed.count and self._may_be_packed(keys)):
            return any(map(self.current, keys))
        return not self.latest.keys().isdisjoint(keys)

    def _may_be_packed(self, keys: list[bytes]) -> bool:
        return len(keys) < _FEW_KEYS or bool(self.packed.first(min(keys), next_bytes(max(keys)), 1))

    def _meets_run(self, keys: list[bytes]) -> bool:
        """Whether a large delete may have removed one of the keys."""
        if not self.runs:
            return False
        least = min(keys)
        greatest = max(keys)
        return any(run.least <= greatest and least <= run.greatest for run in self.runs)

    def remove_all(self, keys: list[bytes]) -> list[Change | None]:
        """Delete different keys; the caller records the changes, which are None for absent keys."""
        current_kvs = self.look_up_all(keys, self.changing)
        latest = self.latest
        tombstones = self.tombstones
        origins = self.origins
        revision = self.making
        cause = Cause.DELETED
        changes: list[Change | None] = []
        for before in current_kvs:
            if before is None:
                changes.append(None)
                continue
            key = before.key
            del latest[key]
            gone = tombstones[key] = KeyValue(key, b"", 0, revision, 0)
            changes.append(Change(gone, before, cause))
        prev_kvs = sorted(filter(None, current_kvs), key=_key)
        removed = list(map(_key, prev_kvs))
        self.live.remove_sorted(removed)
        self.deleted.add_all(removed)
        unclaimed = list(filter(origins.__contains__, removed))
        for key in unclaimed:
            self._forget_origin(key, origins[key])
        self.origin_order.remove_sorted(unclaimed)
        self._detach(prev_kvs)
        return changes

    def _attach(self, lease_id: int, keys: list[bytes]) -> None:
        """Attach keys to a lease, or raise Rejection at the first for which it has no room."""
        if self.leases.try_attach_all(lease_id, keys):
            return
        for key in keys:
            if self.removals.left and self.leases.needs_exact_keys(lease_id):
                self._detach_removed(lease_id)
            self.leases.attach(lease_id, key)

    def _detach(self, kvs: list[KeyValue]) -> None:
        """Detach keys in ascending order from their leases."""
        by_lease: defaultdict[int, list[bytes]] = defaultdict(list)
        for kv in kvs:
            if kv.lease:
                by_lease[kv.lease].append(kv.key)
        for lease_id, keys in by_lease.items():
            self.leases.detach_all(lease_id, keys)

    def _claim(self, sources: list[bytes], targets: list[bytes], lease_id: int) -> None:
        """Attach newly moved keys to their lease, and record their original names."""
        self._attach(lease_id, targets)
        for scan in self.origin_scans:
            for key in targets:
                scan.before_change(key, None)
        origins = self.origins
        claimed = self.claimed
        for source, key in zip(sources, targets, strict=True):
            origins[key] = source
            claimed[source] = (*claimed[source], key) if source in claimed else (key,)
        self.origin_order.add_all(targets)

    def remove_range(self, low: bytes, high: bytes | None) -> int:
        """Delete all keys of [low, high), as with `remove`; return their number."""
        if self._is_run(self.live.count(low, high), self.packed.count_of(low, high)):
            start = len(self.pending)
            cut = self.packed.cut(low, high, 0)
            portions = iter(partial(self.live.slice, low, high, PORTION_KEYS), [])
            keys = self._remove_run(portions, Cause.DELETED, *cut)
            self.leases.detach_range(low, high)
            for key in self.origin_order.slice(low, high):
                self.undone_origins[start + bisect_left(keys, key)] = self.origins[key]
                self._set_origin(key, None)
        else:
            self.unpack(low, high)
            keys = self.live.slice(low, high)
            self._remove_each(keys, Cause.DELETED)
        return len(keys)

    def remove_leased(
        self, lease_id: int, keys: Collection[bytes], low: bytes, high: bytes | None, cause: Cause
    ) -> None:
        """Delete unclaimed keys of an ending lease, in order, as with `remove`.

        Those are the unpacked `keys`, and its packed ones in [low, high). All calls for one
        revision must have the same cause.
        """
        packed_count = self.packed.count_leased(low, high, lease_id)
        if self._is_run(len(keys), packed_count):
            cut = self.packed.cut(low, high, lease_id) if packed_count else ()
            self._remove_run(drained(keys, PORTION_KEYS), cause, *cut)
        elif packed_count:
            self._remove_each(sorted([*keys, *self.unpack(low, high, lease_id)]), cause)
        else:
            self._remove_each(in_order(keys), cause)

    def _is_run(self, unpacked_count: int, packed_count: int) -> bool:
        """Whether to remove keys as a run: they are many, or the entry would unpack too many."""
        if packed_count >= max(RUN_KEYS - self.unpacked_count, _PACKED_RUN_KEYS):
            return True
        return unpacked_count + packed_count >= RUN_KEYS + RUN_STEP_KEYS * len(self.runs)

    def _remove_run(
        self,
        portions: Iterable[list[bytes]],
        cause: Cause,
        cut_keys: Sequence[bytes] = (),
        cut_from: PackedKeys | None = None,
    ) -> list[bytes]:
        """Delete keys without looking at their versions.

        Args:
            portions: unpacked ones, in ascending order.
            cause: the reason of the changes.
            cut_keys: others, from `PackedKeys.cut`.
            cut_from: their versions, from there too.

        Returns:
            All of them in ascending order.
        """
        start = len(self.pending)
        packed = cut_from if cut_keys else None
        listed = keys = list[bytes]()
        # Even copying a list visits each key in memory, so all is done while a portion is cached.
        for portion in portions:
            self.meter.spend(len(portion))
            self.live.remove_sorted(portion)
            keys += portion
            self.pending += portion
        if cut_keys:
            self.pending[start:] = listed = self._merge(cut_keys, keys)
        self.removals.begin(keys, listed, self.pending, start)
        self._choose_lookups()
        self.undone_origins += repeat(None, len(listed))
        stop = len(self.pending)
        self.runs.append(Run(self.making, start, stop, listed[0], listed[-1], cause, packed))
        return listed

    def _merge(self, some: Sequence[bytes], others: list[bytes]) -> list[bytes]:
        """Join two lists of keys in ascending order."""
        joined: list[bytes] = []
        start = 0
        for at in range(0, len(some), PORTION_KEYS):
            portion = some[at : at + PORTION_KEYS]
            stop = bisect_left(others, portion[-1], start)
            joined += sorted([*portion, *others[start:stop]])
            start = stop
            self.meter.spend(len(portion))
        joined += others[start:]
        return joined

    def _remove_each(self, keys: list[bytes], cause: Cause) -> None:
        for at in range(0, len(keys), PORTION_KEYS):
            for key in (portion := keys[at : at + PORTION_KEYS]):
                self.remove(key, cause)
            self.meter.spend(len(portion))

    def tombstone_of(self, key: bytes) -> KeyValue | None:
        """Return the tombstone of a key that does not exist, None if it is not in the history."""
        return self.tombstones.get(key) or (self.tombstone_in_run(key) if self.runs else None)

    def tombstone_in_run(self, key: bytes) -> KeyValue | None:
        """Return the tombstone of a key from the last large delete that removed it."""
        for run in reversed(self.runs):
            if run.least <= key <= run.greatest:
                changes = self._changes_with(run)
                if changes is not None and run.place_of(key, changes) is not None:
                    return tombstone(key, run.revision)
        return None

    def _changes_with(self, run: Run) -> list[Changed] | None:
        if run.revision > self.history.revision:
            return self.pending
        entry = self.history.entry(run.revision) if run.revision >= self.history.base else None
        return entry.changes if type(entry) is Record else None

    def deleted_keys(self, low: bytes, high: bytes | None, limit: int) -> list[bytes]:
        """Return at least the first `limit` deleted keys of a range, in order.

        Keys of large deletes may exist again, or be included twice.
        """
        keys = self.deleted.slice(low, high, limit)
        for run in self._kept_runs():
            changes = self._changes_with(run)
            if changes is not None and run.greatest >= low and (high is None or run.least < high):
                stop = min(run.stop, len(changes))
                at = bisect_left(changes, low, run.start, stop, key=key_of)
                changed_keys = [key_of(change) for change in changes[at : min(at + limit, stop)]]
                keys += (
                    changed_keys
                    if high is None
                    else changed_keys[: bisect_left(changed_keys, high)]
                )
        return sorted(keys)[:limit] if self.runs else keys

    def _kept_runs(self) -> list[Run]:
        """Return the runs that can be read. Keys of older ones may exist again and be packed."""
        kept_from = self.history.kept_from
        return [run for run in self.runs if run.revision >= kept_from]

    def deleted_count(self, low: bytes, high: bytes | None) -> int:
        """Estimate the number of deleted keys of a range in the history, rounded up."""
        runs = [
            run for run in self.runs if run.greatest >= low and (high is None or run.least < high)
        ]
        return self.deleted.count(low, high) + sum([run.stop - run.start for run in runs])

    def commit(self) -> None:
        """Commit the pending changes, if any, as one revision."""
        pending = self.pending
        if not pending:
            return
        history = self.history
        only = pending[0] if len(pending) == 1 else None
        if isinstance(only, Change) and only.cause is plain_cause(only.kv):
            history.push(only.kv, only.before)
        else:
            runs = self._own_runs()
            record = Record(pending, runs, fill=self.removals.fill if runs else None)
            history.push(record, None)
            if record.is_bulky:
                history.bulky_revision = history.revision + 1
        history.revision += 1
        self.pending = []
        self.sequenced = b""
        self._forget_replaced()
        self.undone_origins.clear()

    def _own_runs(self) -> tuple[Run, ...]:
        """Return the runs of the pending revision."""
        if not self.runs or self.runs[-1].revision < self.making:
            return ()
        return tuple([run for run in self.runs if run.revision == self.making])

    def rollback(self) -> None:
        """Undo the pending changes, newest first."""
        self.sequenced = b""
        self._forget_replaced()
        self.rollbacks += self.unpacked_count > 0
        runs = list(self._own_runs())
        while self.pending:
            self.meter.spend(1)
            if runs and runs[-1].stop == len(self.pending):
                self._undo_run(runs.pop())
                continue
            change = self.pending.pop()
            assert isinstance(change, Change), "a bare version belongs to a run"
            self._undo(change)
            self._set_origin(change.kv.key, self.undone_origins.pop())

    def _undo_run(self, run: Run) -> None:
        """Restore the keys of a large delete; those that were packed stay so."""
        del self.runs[-1]
        for at in range(run.start, run.stop, PORTION_KEYS):
            self.removals.fill(self.pending, at, at + PORTION_KEYS)
            portion = self.pending[at : at + PORTION_KEYS]
            back = {place: kv for place, kv in enumerate(portion, at) if type(kv) is KeyValue}
            for place, kv in back.items():
                self.latest[kv.key] = kv
                if kv.lease:
                    self.leases.reattach(kv.lease, kv.key)
                    self._set_origin(kv.key, self.undone_origins[place])
            self.live.add_sorted(list(map(_key, back.values())))
            self.meter.spend(len(portion))
        del self.pending[run.start :], self.undone_origins[run.start :]
        if run.packed is not None:
            self.packed.undo_cut(run.packed, run.least, next_bytes(run.greatest))
            self._choose_lookups()

    def _undo(self, change: Change) -> None:
        kv = change.kv
        before = change.before
        key = kv.key
        if not kv.version:
            assert before is not None, "only what lived was deleted"
            del self.tombstones[key]
            self.deleted.remove(key)
            self.live.add(key)
        else:
            # The key is missing there if attaching it was what failed.
            if kv.lease and key in (self.leases.table[kv.lease].keys or ()):
                self.leases.detach(kv.lease, key)
            if before is None or not before.version:
                del self.latest[key]
                self.live.remove(key)
                if before is not None and self.tombstone_of(key) != before:
                    self.tombstones[key] = before
                    self.deleted.add(key)
                return
        self.latest[key] = before
        if before.lease:
            self.leases.reattach(before.lease, key)

    def _set_origin(self, key: bytes, origin: bytes | None) -> None:
        old = self.origins.get(key)
        if old == origin:
            return
        if old is not None:
            self._forget_origin(key, old)
            self.origin_order.remove(key)
        if origin is not None:
            for scan in self.origin_scans:
                scan.before_change(key, None)
            self.origins[key] = origin
            self.claimed[origin] = (*self.claimed.get(origin, ()), key)
            self.origin_order.add(key)

    def _forget_origin(self, key: bytes, origin: bytes) -> None:
        """End a claim, except in `origin_order`."""
        for scan in self.origin_scans:
            scan.before_change(key, origin)
        del self.origins[key]
        keys = self.claimed.pop(origin)
        if len(keys) > 1:
            self.claimed[origin] = tuple([other_key for other_key in keys if other_key != key])

    def settle(self) -> None:
        """Sort the new keys if there are many; called after each entry."""
        self.live.settle()
        if self.deleted.fresh or self.origin_order.fresh:
            self.deleted.settle()
            self.origin_order.settle()

    # --- packing ----------------------------------------------------------------------------

    @property
    def can_pack(self) -> bool:
        """Whether keys may be packed now.

        Snapshots and long reads have a copy of the packed keys and follow the others. They would
        miss a key that is packed meanwhile.
        """
        return not (self.history.is_pinned or self.pending or self.removals.left)

    def pack(self, rows: list[KeyValue], block_keys: int) -> int:
        """Pack the first of some unpacked keys in ascending order; return how many.

        They must be older than the history, and not claimed.
        """
        assert self.can_pack
        rows = rows[: self.packed.add(rows, block_keys)]
        keys = list(map(_key, rows))
        for key in keys:
            del self.latest[key]
        self.live.remove_sorted(keys)
        self._detach(rows)
        self.orders.moved(self, rows, is_unpacked=False)
        self._choose_lookups()
        return len(rows)

    def unpack(self, low: bytes, high: bytes | None, lease_id: int = 0) -> list[bytes]:
        """Unpack and return all packed keys of a range, or those of a lease within it."""
        keys: list[bytes] = []
        while rows := self.packed.take_some(low, high, lease_id, _PORTION_BLOCKS):
            self.unpacked(rows)
            keys += map(_key, rows)
            low = next_bytes(keys[-1])
        return keys

    def unpacked(self, rows: list[KeyValue]) -> None:
        """Add keys that were just removed from `packed` to the unpacked keys."""
        self.unpacked_count += len(rows)
        for kv in rows:
            self.latest[kv.key] = kv
            self.live.add(kv.key)
            if kv.lease:
                self.leases.reattach(kv.lease, kv.key)
        self.orders.moved(self, rows, is_unpacked=True)

    def _choose_lookups(self) -> None:
        """Use a plain dict lookup, which is fastest, unless keys are packed or being removed."""
        if self.packed.count or self.removals.left:
            self.current = partial(_current, self.latest, self.removals, self.packed)
            self.changing = self._changing
        else:
            self.current = self.changing = self.latest.get

    def retire(self) -> None:
        """Allow only reads from now on; see `Store.retire`."""
        self.changing = self.current

    def _changing(self, key: bytes) -> KeyValue | None:
        kv = self.removals.current(key) if self.removals.left else self.latest.get(key)
        if kv is None and (kv := self.packed.take(key)) is not None:
            self.unpacked([kv])
        return kv

    # --- past -------------------------------------------------------------------------------

    def value_at(self, key: bytes, revision: int) -> KeyValue | None:
        """Return `key` at a kept revision, or the current version; None if it does not exist."""
        kv = self.current(key) or self.tombstone_of(key)
        if self.pending and kv is not None and kv.mod_revision > self.history.revision:
            kv = self._before_pending(key)
        return self.history.value_at(kv, revision)

    def pending_record(self) -> Record:
        """Return the pending changes as a record, for immediate use."""
        return Record(self.pending, self._own_runs(), self.replaced, self.removals.fill)

    def _before_pending(self, key: bytes) -> KeyValue | None:
        """Return the previous version of a key that was changed in the pending revision."""
        record = self.pending_record()
        if self.replaced_by < len(self.pending):
            record.index(self.replaced, self.replaced_by)
            self.replaced_by = len(self.pending)
        return record.before(key)

    def _forget_replaced(self) -> None:
        if self.replaced_by:
            self.replaced_by = 0
            self.replaced.clear()

    def tidy(self, items_max: int) -> bool:
        """Free about `items_max` compacted changes; return whether there are more."""
        assert not self.removals.left, "changes are read, to count them, before they are freed"
        items_max = min(items_max, _TIDY_MOST)
        while self.runs and self.runs[0].revision < self.history.kept_from:
            del self.runs[0]
        freed: list[bytes] = []
        for old in self.history.sweep(items_max):
            if self.tombstones.get(old.key) is old:
                del self.tombstones[old.key]
                freed.append(old.key)
        self.deleted.remove_sorted(sorted(freed))
        self.archive = self.archive.compacted(self.history.compact_revision)
        self.orders.tidy(self)
        self._choose_lookups()
        return self.history.has_waste

    # --- scans ------------------------------------------------------------------------------

    def scan_keys(self) -> KeyScan:
        """Start a scan over the unpacked keys; the caller must remove it from `key_scans`.

        The caller must also pin the history. Keys that are packed now may be included as well.
        """
        scan: KeyScan = FrozenScan(self.live, self.latest, _same, b"", next_bytes)
        self.key_scans.append(scan)
        return scan

    def scan_origins(self) -> OriginScan:
        """Start a scan over all current claims; the caller must remove it from `origin_scans`."""
        scan: OriginScan = FrozenScan(self.origin_order, self.origins, _pair, b"", next_bytes)
        self.origin_scans.append(scan)
        return scan

    def notify_scans(self, first_revision: int) -> None:
        """Inform the scans of keys about the changes from `first_revision` on."""
        history = self.history
        for revision in range(first_revision, history.revision + 1):
            entry = history.entry(revision)
            if type(entry) is Record:
                self._notify_scans_all(entry)
            elif type(entry) is KeyValue:
                self._notify_scans_one(entry.key, history.before(revision))

    def _notify_scans_all(self, record: Record) -> None:
        for start, stop, is_run in record.stretches():
            for at in range(start, stop, PORTION_KEYS):
                end = min(at + PORTION_KEYS, stop)
                self.meter.spend(end - at)
                if is_run:
                    keys = _KeysOf(record.changes, range(at, end))
                    for scan in self.key_scans:
                        scan.before_removal(keys, partial(self._removed_versions, record, at, end))
                else:
                    changes = cast("list[Change]", record.changes[at:end])
                    for scan in self.key_scans:
                        for change in changes:
                            old = change.before
                            scan.before_change(change.kv.key, old if old and old.version else None)

    def _removed_versions(self, record: Record, start: int, stop: int) -> list[KeyValue | None]:
        """Return a part of a run; None for packed keys, of which a scan's owner has a copy."""
        self.removals.fill(record.changes, start, stop)
        self.meter.spend(stop - start)
        return list(map(before_of, record.changes[start:stop]))

    def _notify_scans_one(self, key: bytes, before: KeyValue | None) -> None:
        for scan in self.key_scans:
            scan.before_change(key, before if before and before.version else None)


def _current(
    latest: dict[bytes, KeyValue], removals: Removals, packed: PackedKeys, key: bytes
) -> KeyValue | None:
    return (removals.current(key) if removals.left else latest.get(key)) or packed.get(key)


class _KeysOf(Sequence[bytes]):
    """The keys of some changes, which are only visited when they are needed."""

    def __init__(self, changes: list[Changed], places: range) -> None:
        self._changes = changes
        self._places = places

    def __len__(self) -> int:
        return len(self._places)

    def __getitem__(self, at: Any) -> Any:
        if isinstance(at, slice):
            return _KeysOf(self._changes, self._places[at])
        return key_of(self._changes[self._places[at]])

    def __iter__(self) -> Iterator[bytes]:
        return map(key_of, self._changes[self._places.start : self._places.stop])


def _same(_: bytes, kv: KeyValue) -> KeyValue:
    return kv


def _pair(key: bytes, origin: bytes) -> tuple[bytes, bytes]:
    return key, origin
