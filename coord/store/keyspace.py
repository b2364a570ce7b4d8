"""The current keys, and the pending revision.

All changes of keys go through `write` and `remove`, except simple puts, for which plain.py has an
inlined copy of `write`. They take effect at once and are recorded in `pending`. `commit` turns them
into one revision, and `rollback` undoes them, so a failed operation leaves no trace.

Live and deleted keys are sorted separately, so that scanning a queue does not pass its deleted
items.
"""

from bisect import bisect_left
from collections.abc import Callable, Collection, Iterator
from functools import partial
from itertools import repeat
from operator import attrgetter

from coord.protocol.model import Cause, KeyValue
from coord.store.by_number import KeyOrders
from coord.store.history import (
    BULKY_CHANGES,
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
from coord.store.leases import Leases
from coord.store.order import OrderedKeys
from coord.store.removals import Removals
from coord.store.scan import FrozenScan, next_bytes

KeyScan = FrozenScan[bytes, KeyValue, KeyValue]
OriginScan = FrozenScan[bytes, bytes, tuple[bytes, bytes]]


PORTION_KEYS = 4096  # keys deleted or restored between two pauses: a few milliseconds
_TIDY_MOST = 65_536  # maximum number of changes freed per call
RUN_KEYS = 1024  # above this number, deleted keys get tombstones only on demand,
# Plus this number for each earlier large delete, since a lookup checks all of them.
RUN_STEP_KEYS = 1024


_key = attrgetter("key")


def no_pause() -> None:
    """Continue without a pause."""


class Keyspace:
    """The current keys, their indexes, and the history."""

    __slots__ = (
        "claimed", "current", "deleted", "history", "key_scans", "latest", "leases", "live",
        "orders", "origin_order", "origin_scans", "origins", "pause", "pending", "removals",
        "replaced", "replaced_by", "runs", "sequenced", "tombstones", "undone_origins",
    )  # fmt: skip

    def __init__(
        self, history: History, leases: Leases, latest: dict[bytes, KeyValue] | None = None
    ) -> None:
        self.history = history
        self.leases = leases
        self.latest = {} if latest is None else latest
        """Only for keys that are known to exist: it also has those of unfinished removals."""
        self.removals = Removals(self.latest, leases)
        self.current: Callable[[bytes], KeyValue | None] = self.removals.current
        """Returns the current version of any key; None if it does not exist."""
        self.live: OrderedKeys[bytes] = OrderedKeys()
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
        self.replaced: dict[bytes, KeyValue | None] = {}
        """Previous versions of the keys changed in the pending revision, filled on demand."""
        self.replaced_by = 0
        """Number of pending changes already included there."""
        self.pause = no_pause
        """Called regularly during long operations; see `Store.apply`."""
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
        return len(self.latest) - self.removals.left

    def keys_of(self, lease_id: int) -> Collection[bytes]:
        """Return the keys of a lease, for immediate use; none if it does not exist."""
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
        before = self.current(key)
        old_lease = 0
        if before is None:
            before = self.tombstones.pop(key, None)
            if before is not None:
                self.deleted.remove(key)
            elif self.runs:
                before = self.tombstone_in_run(key)
            self.live.add(key)
        else:
            old_lease = before.lease
        old_origin = self.origins.get(key)
        self.latest[key] = kv
        self.pending.append(Change(kv, before, cause))
        self.undone_origins.append(old_origin)
        if old_lease != kv.lease:
            if old_lease:
                self.leases.detach(old_lease, key)
            if origin is None and old_origin is not None:
                self._set_origin(key, None)
            if kv.lease:
                if self.removals.left and self.leases.is_about_to_sort(kv.lease):
                    self._detach_removed(kv.lease)
                self.leases.attach(kv.lease, key)
        if origin is not None:
            self._set_origin(key, origin)

    def remove(self, key: bytes, cause: Cause) -> KeyValue:
        """Delete an existing key; return its last version."""
        before = self.latest.pop(key)
        self.live.remove(key)
        made = self.tombstones[key] = tombstone(key, self.making)
        self.deleted.add(key)
        old_origin = self.origins.get(key)
        self.pending.append(Change(made, before, cause))
        self.undone_origins.append(old_origin)
        if before.lease:
            self.leases.detach(before.lease, key)
            if old_origin is not None:
                self._set_origin(key, None)
        return before

    def remove_range(self, low: bytes, high: bytes | None) -> int:
        """Delete all keys of [low, high), as with `remove`; return their number."""
        keys = self.live.slice(low, high)
        if self._is_run(len(keys)):
            start = len(self.pending)
            self._remove_run(keys, Cause.DELETED)
            self.leases.detach_range(low, high)
            for key in self.origin_order.slice(low, high):
                self.undone_origins[start + bisect_left(keys, key)] = self.origins[key]
                self._set_origin(key, None)
        else:
            self._remove_each(keys, Cause.DELETED)
        return len(keys)

    def remove_all(self, keys: list[bytes], cause: Cause) -> None:
        """Delete unclaimed keys of an ending lease, given in ascending order, as with `remove`.

        All calls for one revision must have the same cause.
        """
        if self._is_run(len(keys)):
            self._remove_run(keys, cause)
        else:
            self._remove_each(keys, cause)

    def _is_run(self, count: int) -> bool:
        return count >= RUN_KEYS + RUN_STEP_KEYS * len(self.runs)

    def _remove_run(self, keys: list[bytes], cause: Cause) -> None:
        """Delete keys, given in ascending order, without looking at their versions."""
        for portion in self._portions(keys):
            self.live.remove_sorted(portion)
        start = len(self.pending)
        self.removals.begin(keys, self.pending)
        self.undone_origins += repeat(None, len(keys))
        self.runs.append(Run(self.making, start, len(self.pending), keys[0], keys[-1], cause))

    def _remove_each(self, keys: list[bytes], cause: Cause) -> None:
        for portion in self._portions(keys):
            for key in portion:
                self.remove(key, cause)

    def _portions(self, keys: list[bytes]) -> Iterator[list[bytes]]:
        for at in range(0, len(keys), PORTION_KEYS):
            if at:
                self.pause()
            yield keys[at : at + PORTION_KEYS]

    def _fill_pending(self, start: int) -> None:
        """Get the versions that the pending changes from `start` on have removed."""
        for at in range(start, len(self.pending), PORTION_KEYS):
            if at > start:
                self.pause()
            self.removals.fill(self.pending, at, at + PORTION_KEYS)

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
        for run in self.runs:
            changes = self._changes_with(run)
            if changes is not None and run.greatest >= low and (high is None or run.least < high):
                stop = min(run.stop, len(changes))
                at = bisect_left(changes, low, run.start, stop, key=key_of)
                found = [key_of(each) for each in changes[at : min(at + limit, stop)]]
                keys += found if high is None else found[: bisect_left(found, high)]
        return sorted(keys)[:limit] if self.runs else keys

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
            history.push(Record(pending, runs, self.removals.fill if runs else None), None)
        history.revision += 1
        if len(pending) > BULKY_CHANGES:
            history.bulky_revision = history.revision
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
        runs = list(self._own_runs())
        while self.pending:
            if runs and runs[-1].stop == len(self.pending):
                self._undo_run(runs.pop())
                continue
            change = self.pending.pop()
            assert isinstance(change, Change), "a bare version belongs to a run"
            self._undo(change)
            self._set_origin(change.kv.key, self.undone_origins.pop())

    def _undo_run(self, run: Run) -> None:
        """Restore the keys of a large delete."""
        del self.runs[-1]
        self._fill_pending(run.start)
        back: list[KeyValue] = self.pending[run.start :]  # type: ignore[assignment]
        origins = self.undone_origins[run.start :]
        del self.pending[run.start :], self.undone_origins[run.start :]
        for at in range(0, len(back), PORTION_KEYS):
            if at:
                self.pause()
            portion = back[at : at + PORTION_KEYS]
            self.latest.update(zip(map(_key, portion), portion, strict=True))
            for place in [place for place, kv in enumerate(portion, at) if kv.lease]:
                self.leases.reattach(back[place].lease, back[place].key)
                self._set_origin(back[place].key, origins[place])
        self.live.add_sorted(list(map(_key, back)))

    def _undo(self, change: Change) -> None:
        kv, before = change.kv, change.before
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
        for scan in self.origin_scans:
            scan.before_change(key, old)
        if old is not None:
            others = tuple(each for each in self.claimed.pop(old) if each != key)
            if others:
                self.claimed[old] = others
        if origin is None:
            del self.origins[key]
            self.origin_order.remove(key)
            return
        self.claimed[origin] = (*self.claimed.get(origin, ()), key)
        if old is None:
            self.origin_order.add(key)
        self.origins[key] = origin

    # --- past -------------------------------------------------------------------------------

    def value_at(self, key: bytes, revision: int) -> KeyValue | None:
        """Return `key` at a kept revision, or the current version; None if it does not exist."""
        kv = self.current(key) or self.tombstone_of(key)
        if self.pending and kv is not None and kv.mod_revision > self.history.revision:
            kv = self._before_pending(key)
        return self.history.value_at(kv, revision)

    def _before_pending(self, key: bytes) -> KeyValue | None:
        """Return the previous version of a key that was changed in the pending revision."""
        if self.replaced_by < len(self.pending):
            self._fill_pending(self.replaced_by)
            for change in self.pending[self.replaced_by :]:
                self.replaced.setdefault(key_of(change), before_of(change))
            self.replaced_by = len(self.pending)
        return self.replaced[key]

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
        for old in self.history.sweep(items_max):
            if self.tombstones.get(old.key) is old:
                del self.tombstones[old.key]
                self.deleted.remove(old.key)
        self.orders.tidy(self)
        return self.history.has_waste

    # --- scans ------------------------------------------------------------------------------

    def scan_keys(self) -> KeyScan:
        """Start a scan over all current keys; the caller must remove it from `key_scans`."""
        made: KeyScan = FrozenScan(self.live, self.latest, _same, b"", next_bytes)
        self.key_scans.append(made)
        return made

    def scan_origins(self) -> OriginScan:
        """Start a scan over all current claims; the caller must remove it from `origin_scans`."""
        made: OriginScan = FrozenScan(self.origin_order, self.origins, _pair, b"", next_bytes)
        self.origin_scans.append(made)
        return made

    def tell_scans(self, first_revision: int) -> None:
        """Inform the scans of keys about the changes from `first_revision` on."""
        if not self.key_scans:
            return
        history = self.history
        for revision in range(first_revision, history.revision + 1):
            entry = history.entry(revision)
            if type(entry) is Record:
                self._tell_scans_all(entry)
            elif type(entry) is KeyValue:
                self._tell_scans_one(entry.key, history.before(revision))

    def _tell_scans_all(self, record: Record) -> None:
        for start, stop, is_run in record.stretches():
            for at in range(start, stop, PORTION_KEYS):
                if at:
                    self.pause()
                end = min(at + PORTION_KEYS, stop)
                changes = record.changes[at:end]
                if is_run:
                    keys = [each if type(each) is bytes else key_of(each) for each in changes]
                    for scan in self.key_scans:
                        scan.before_removal(keys, partial(_removed_versions, record, at, end))
                else:
                    for change in changes:
                        self._tell_scans_one(key_of(change), before_of(change))

    def _tell_scans_one(self, key: bytes, before: KeyValue | None) -> None:
        for scan in self.key_scans:
            scan.before_change(key, before if before and before.version else None)


def _removed_versions(record: Record, start: int, stop: int) -> list[KeyValue]:
    """Return a part of a run, which the owner of a scan keeps from being freed."""
    return record.part(start, stop)  # type: ignore[return-value]


def _same(_: bytes, kv: KeyValue) -> KeyValue:
    return kv


def _pair(key: bytes, origin: bytes) -> tuple[bytes, bytes]:
    return key, origin
