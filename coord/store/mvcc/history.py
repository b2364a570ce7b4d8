"""The changes of all kept revisions, for reading the past, for watches and for compaction.

There is one record per revision. For a single put or delete, the common case, it is just the new
KeyValue, with the previous version in a parallel list. Otherwise it is a `Record` of changes with
their causes. Each change links to the previous version of its key. Reading a key at revision r
follows these links back from the newest version, so no index of versions is needed: a put costs two
list appends, and compaction drops chunks of records from the front. For a large delete, the record
keeps the removed keys as a whole. Their tombstones are created when they are needed.

A link to a tombstone (`version` 0) continues the chain across a deletion. A link to a version
from before the compacted revision counts as "did not exist", unless it was the value of a live key.

Reading the past costs one step per later version of each key. For a key that changes very often,
the search alternates between going back and looking forwards from the requested revision.

Records that are in the archive on disk (archive.py) may be evicted. For all code here, they
are then as if compacted.
"""

from bisect import bisect_left
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from itertools import chain
from typing import cast

import msgspec

from coord.protocol.model import Cause, Event, EventKind, KeyValue
from coord.store.packed.table import PackedKeys

CHUNK_REVISIONS = 1024
TALLIES_MAX = 1024
TALLY_BYTES = 256 * 1024  # a new tally begins after puts have replaced this many bytes
BULKY_CHANGES = 10_000  # a revision with more changes is "bulky", and is searched by key
PATIENCE_STEPS = 128  # steps backwards before it also searches forwards
_INDEX_CHANGES = 8  # larger records are indexed by key when searched
_PART_CHANGES = 256  # changes fetched together from a record with runs
_FOLLOWED_CHANGES = 16  # `changes_to` gives up on a key with more changes than this
_FOLDER_CHANGES = 32  # larger records remember their folders, unless those are many
_FOLDERS_MAX = 8
# Module constants are faster to look up than the members of an enum.
_PUT = EventKind.PUT
_DELETE = EventKind.DELETE
_SHIFT = CHUNK_REVISIONS.bit_length() - 1
_MASK = CHUNK_REVISIONS - 1


class Change(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A change of a key: the new version, the previous one (maybe a tombstone), and the cause."""

    kv: KeyValue
    before: KeyValue | None
    cause: Cause


Changed = Change | KeyValue | bytes
"""A change in a record.

A KeyValue was removed by a `Run`. Bytes are only its key: the rest was compacted, is still packed,
or has not arrived yet (removals.py).
"""


class Run(msgspec.Struct, frozen=True, gc=False):
    """The keys removed by a large delete or with a lease, as a sorted run within a record."""

    revision: int
    start: int
    stop: int
    least: bytes
    greatest: bytes
    cause: Cause = Cause.DELETED
    """The same for all runs of a record."""
    packed: PackedKeys | None = None
    """The last versions of the keys that were packed, which stay there."""

    def place_of(self, key: bytes, changes: list[Changed]) -> int | None:
        """Return the position at which `key` was removed in a record; None if it was not."""
        if key < self.least or key > self.greatest:
            return None
        at = bisect_left(changes, key, self.start, min(self.stop, len(changes)), key=key_of)
        return at if at < len(changes) and key_of(changes[at]) == key else None


def tombstone(key: bytes, revision: int) -> KeyValue:
    """Return the tombstone of a key."""
    return KeyValue(key, b"", 0, revision, 0)


def key_of(changed: Changed) -> bytes:
    """Return the key of a change."""
    if isinstance(changed, Change):  # the usual kind first: a check that fails takes longer
        return changed.kv.key
    return changed.key if isinstance(changed, KeyValue) else changed


def before_of(changed: Changed) -> KeyValue | None:
    """Return the previous version of a change."""
    if isinstance(changed, Change):
        return changed.before
    return changed if isinstance(changed, KeyValue) else None


def as_change(changed: Changed, revision: int, removed_by: Cause = Cause.DELETED) -> Change:
    """Return a change in its full form; `removed_by` is that of its record."""
    if isinstance(changed, Change):
        return changed
    return Change(tombstone(key_of(changed), revision), before_of(changed), removed_by)


def growth_by(kv: KeyValue, before: KeyValue | None, low: bytes, high: bytes | None) -> int:
    """Return by how many keys a change has enlarged [low, high): 1, 0 or -1."""
    if kv.key < low or (high is not None and kv.key >= high):
        return 0
    return (kv.version > 0) - (before is not None and before.version > 0)


class Record(msgspec.Struct, gc=False):
    """All changes of one revision, in order; `first` finds a key's first change.

    `changes` has all keys. Previous versions must be read with `change` or `part`, which first call
    `fill` for those of runs.
    """

    changes: list[Changed]
    runs: tuple[Run, ...] = ()
    first: dict[bytes, int] | None = None
    fill: Callable[[list[Changed], int, int], None] | None = None
    known_folders: tuple[bytes, ...] | None = None

    def change(self, place: int) -> Changed:
        """Return the change at a position."""
        changed = self.changes[place]
        return self.part(place, place + 1)[0] if type(changed) is bytes else changed

    def part(self, start: int, stop: int) -> list[Changed]:
        """Return the changes at the positions [start, stop)."""
        if self.fill is not None:
            self.fill(self.changes, start, stop)
        part = self.changes[start:stop]
        for run in self.runs:
            if run.packed is not None:
                for at in range(max(run.start - start, 0), min(run.stop - start, len(part))):
                    if type(key := part[at]) is bytes:
                        part[at] = run.packed.get(key) or key
        return part

    def each(self, start: int = 0) -> Iterator[Changed]:
        """Return the changes from a position on, one by one."""
        if not (self.runs or start):
            return iter(self.changes)
        starts = range(start, len(self.changes), _PART_CHANGES)
        return chain.from_iterable(self.part(at, at + _PART_CHANGES) for at in starts)

    @property
    def is_bulky(self) -> bool:
        """Whether all its events together may take too much time or memory."""
        if self.runs and any(run.packed for run in self.runs):
            return True
        return len(self.changes) > BULKY_CHANGES

    @property
    def removed_by(self) -> Cause:
        """The cause of the changes in runs."""
        return self.runs[0].cause if self.runs else Cause.DELETED

    def stretches(self) -> Iterator[tuple[int, int, bool]]:
        """Yield the sections of the changes that are a run or not, in order."""
        at = 0
        for run in self.runs:
            if at < run.start:
                yield at, run.start, False
            yield run.start, run.stop, True
            at = run.stop
        if at < len(self.changes):
            yield at, len(self.changes), False

    @property
    def single_count(self) -> int:
        """The number of changes outside of runs."""
        return len(self.changes) - sum([run.stop - run.start for run in self.runs])

    def folders(self) -> tuple[bytes, ...]:
        """Return the folders of the keys outside of runs, each with its last slash.

        A bulk operation changes hundreds of keys in two or three folders. With those, watches and
        waiting claims need not each look at every key.
        """
        if self.known_folders is not None:
            return self.known_folders
        found: dict[bytes, None] = {}
        for start, stop, is_run in self.stretches():
            changes = () if is_run else cast("list[Change]", self.changes[start:stop])
            found |= {(key := change.kv.key)[: key.rfind(b"/") + 1]: None for change in changes}
        folders = tuple(found)
        if len(self.changes) > _FOLDER_CHANGES and len(folders) <= _FOLDERS_MAX:
            self.known_folders = folders
        return folders

    def relevant_starts(self, starts: tuple[bytes, ...]) -> tuple[bytes, ...]:
        """Return at least those of some prefixes with which a key outside of runs begins."""
        if len(self.changes) <= _FOLDER_CHANGES or len(folders := self.folders()) > _FOLDERS_MAX:
            return starts
        if any([folder.startswith(starts) for folder in folders]):
            return starts
        return tuple([start for start in starts if start.startswith(folders)])

    def growth(self, low: bytes, high: bytes | None) -> int:
        """Return by how many keys it has enlarged [low, high), without looking at any value."""
        changes = self.changes
        growth = 0
        for start, stop, is_run in self.stretches():
            if is_run:
                first = bisect_left(changes, low, start, stop, key=key_of)
                end = stop if high is None else bisect_left(changes, high, first, stop, key=key_of)
                growth -= end - first
                continue
            for change in changes[start:stop]:
                assert type(change) is Change, "a bare version belongs to a run"
                growth += growth_by(change.kv, change.before, low, high)
        return growth

    def index(self, first: dict[bytes, int], begin: int) -> None:
        """Add the first position of each key outside of runs, from `begin` on."""
        for start, stop, is_run in self.stretches():
            for place in range(max(start, begin), start if is_run else stop):
                first.setdefault(key_of(self.changes[place]), place)

    def change_of(self, key: bytes) -> Changed | None:
        """Return the first change of `key`, None if it was not changed."""
        changes = self.changes
        if len(changes) <= _INDEX_CHANGES:
            for change in self.each():
                if key_of(change) == key:
                    return change
            return None
        if self.first is None:
            self.first = {}
            self.index(self.first, 0)
        places = [run.place_of(key, changes) for run in self.runs] if self.runs else []
        key_places = [place for place in (self.first.get(key), *places) if place is not None]
        return self.change(min(key_places)) if key_places else None

    def before(self, key: bytes) -> KeyValue | None:
        """Return the version of `key` before this revision, which changed it."""
        change = self.change_of(key)
        assert change is not None, "a version is made by the revision it names"
        return before_of(change)


Entry = KeyValue | Record | None
"""A record; None for revisions that never existed or were compacted."""


def plain_cause(kv: KeyValue) -> Cause:
    """Return the default cause of a single change."""
    return Cause.WRITTEN if kv.version else Cause.DELETED


class Tally(msgspec.Struct, gc=False):
    """The total size of the keys and values that some consecutive simple puts replaced and made."""

    first: int
    """The first revision."""
    last: int
    replaced_bytes: int
    made_bytes: int


class History:
    """The records of all revisions from `first` on.

    Records are stored in chunks of CHUNK_REVISIONS, and `base` is the first revision of the first
    chunk. So with `at = revision - base`, a record is `records[at >> _SHIFT][at & _MASK]`.
    """

    __slots__ = (
        "_pinned",
        "_stripped",
        "_swept",
        "base",
        "bulky_revision",
        "compact_revision",
        "evicted_below",
        "prev_kvs",
        "records",
        "revision",
        "tallies",
    )  # fmt: skip

    def __init__(
        self, revision: int = 1, compact_revision: int = 0, evicted_below: int = 0
    ) -> None:
        self.revision = revision
        """The newest revision; 1 for an empty store."""
        self.compact_revision = compact_revision
        """The compacted revision, before which reads are refused; 0 if there was no compaction."""
        self.evicted_below = evicted_below
        """The changes before this revision are only in the archive."""
        self.bulky_revision = 0
        """The newest revision whose record is bulky."""
        self.base = self.first & ~_MASK
        self.records: list[list[Entry]] = [[]]
        self.prev_kvs: list[list[KeyValue | None]] = [[]]
        self._swept = self.base  # the first revision that sweep() has not processed
        self._stripped = (0, 0)  # a compacted revision, and how many of its changes are stripped
        self._pinned: list[int] = []
        self.tallies: deque[Tally] = deque(maxlen=TALLIES_MAX)
        """The last tallies, in order. With them, `Footprint` need not look at each change."""
        for _ in range(self.base, max(self.first, 2)):
            self.push(None, None)

    @property
    def first(self) -> int:
        """The first revision whose record is neither compacted nor evicted."""
        return max(self.compact_revision, self.evicted_below)

    @property
    def has_evicted(self) -> bool:
        """Whether some kept changes are only in the archive."""
        return self.evicted_below > self.compact_revision

    def can_read(self, revision: int) -> bool:
        """Whether the keys at a revision can be found without the archive."""
        return revision >= self.compact_revision and revision + 1 >= self.evicted_below

    def push(self, entry: Entry, before: KeyValue | None) -> None:
        """Append the record of the next revision; the caller counts `revision`."""
        records = self.records[-1]
        if len(records) == CHUNK_REVISIONS:
            records = []
            self.records.append(records)
            self.prev_kvs.append([])
        records.append(entry)
        self.prev_kvs[-1].append(before)

    def entry(self, revision: int) -> Entry:
        """Return the record of a revision."""
        at = revision - self.base
        return self.records[at >> _SHIFT][at & _MASK]

    def before(self, revision: int) -> KeyValue | None:
        """Return the version that was replaced by the single change of a revision."""
        at = revision - self.base
        return self.prev_kvs[at >> _SHIFT][at & _MASK]

    def stretch(self, first: int, revisions_max: int) -> tuple[list[Entry], list[KeyValue | None]]:
        """Return the records of revisions from a kept one on, with the replaced versions."""
        at = first - self.base
        begin = at & _MASK
        end = (at & _MASK) + revisions_max
        return self.records[at >> _SHIFT][begin:end], self.prev_kvs[at >> _SHIFT][begin:end]

    def folders(self, first: int) -> tuple[dict[bytes, None], bool]:
        """See `Store.changed_folders`."""
        folders: list[bytes] = []
        has_runs = False
        for entry in map(self.entry, range(first, self.revision + 1)):
            if type(entry) is KeyValue:
                folders.append(entry.key[: entry.key.rfind(b"/") + 1])
            elif type(entry) is Record:
                has_runs |= bool(entry.runs)
                folders += entry.folders()
        return dict.fromkeys(folders), has_runs

    def change_count(self, revision: int) -> int:
        """Return the number of changes in a kept revision."""
        entry = self.entry(revision)
        return len(entry.changes) if type(entry) is Record else 1

    def key_at(self, revision: int, place: int) -> bytes:
        """Return the key of a change, by its position in a kept revision."""
        entry = self.entry(revision)
        if type(entry) is Record:
            return key_of(entry.changes[place])
        assert type(entry) is KeyValue, "revision is not kept"
        return entry.key

    def changes_to(self, kv: KeyValue | None, first: int) -> list[tuple[int, int]] | None:
        """Return the changes of a key from a kept revision on: revision and position in it.

        Args:
            kv: the newest version of the key or its tombstone, from which to go back.
            first: the first revision.

        Returns:
            None if this would take long, because there are many changes or large revisions.
        """
        positions: list[tuple[int, int]] = []
        while kv is not None and kv.mod_revision >= first:
            revision = kv.mod_revision
            entry = self.entry(revision)
            if type(entry) is not Record:
                positions.append((revision, 0))
            elif len(entry.changes) > _INDEX_CHANGES:
                return None
            else:
                places = range(len(entry.changes) - 1, -1, -1)
                positions += [
                    (revision, at) for at in places if key_of(entry.changes[at]) == kv.key
                ]
            if len(positions) > _FOLLOWED_CHANGES:
                return None
            kv = self._before(kv)
        return positions[::-1]

    def changes_since(self, first_revision: int) -> Iterator[tuple[KeyValue, KeyValue | None]]:
        """Yield each change from a kept revision on, with the previous version.

        Callers that pause in between must pin the history first.
        """
        for revision in range(first_revision, self.revision + 1):
            at = revision - self.base  # sweep() may have moved it since the last step
            entry = self.records[at >> _SHIFT][at & _MASK]
            if type(entry) is KeyValue:
                yield entry, self.prev_kvs[at >> _SHIFT][at & _MASK]
            elif type(entry) is Record:
                for changed in entry.each():
                    change = as_change(changed, revision)
                    yield change.kv, change.before

    def value_at(self, kv: KeyValue | None, revision: int) -> KeyValue | None:
        """Go back from version `kv` of a key to that at `revision`; None if it did not exist."""
        steps = 0
        patience = PATIENCE_STEPS
        searched_until = revision
        while kv is not None and kv.mod_revision > revision:
            # For a key that changes often, the change is probably not far ahead.
            if steps == patience:
                stop = min(searched_until + 2 * patience, kv.mod_revision)
                change = self._change_in(kv.key, searched_until + 1, stop)
                if change is not None:
                    kv = before_of(change)
                    break
                searched_until = stop
                patience = 4 * patience
            steps += 1
            kv = self._before(kv)
        return kv if kv is not None and kv.version else None

    def _before(self, kv: KeyValue) -> KeyValue | None:
        at = kv.mod_revision - self.base
        entry = self.records[at >> _SHIFT][at & _MASK]
        if type(entry) is Record:
            return entry.before(kv.key)
        return self.prev_kvs[at >> _SHIFT][at & _MASK]

    def _change_in(self, key: bytes, first: int, last: int) -> Changed | None:
        """Return the first change of `key` in the revisions from first to last."""
        for at in range(first - self.base, last - self.base + 1):
            entry = self.records[at >> _SHIFT][at & _MASK]
            if type(entry) is Record:
                change = entry.change_of(key)
                if change is not None:
                    return change
            elif type(entry) is KeyValue and entry.key == key:
                return Change(entry, self.prev_kvs[at >> _SHIFT][at & _MASK], plain_cause(entry))
        return None

    def events(self, revision: int, starts: tuple[bytes, ...] | None = None) -> list[Event]:
        """Return a kept revision's changes as events, in order; see `event`.

        With `starts`, those of keys that begin with none of them may be left out.
        """
        at = revision - self.base
        entry = self.records[at >> _SHIFT][at & _MASK]
        if type(entry) is Record:
            changes: Iterable[Changed] = entry.each()
            if starts is not None:
                starts = entry.relevant_starts(starts)
                if not (starts or entry.runs):
                    return []
                changes = [
                    change
                    for change in changes
                    if type(change) is not Change or change.kv.key.startswith(starts)
                ]
            return [self._event(change, entry, revision) for change in changes]
        assert type(entry) is KeyValue, "revision is not kept"
        if starts is not None and not entry.key.startswith(starts):
            return []
        return [self._lone_event(entry, self.prev_kvs[at >> _SHIFT][at & _MASK], revision)]

    def event(self, revision: int, place: int) -> Event:
        """Return a change of a kept revision as an event, with `prev_kv` as in etcd.

        `prev_kv` is the key at `revision` - 1, or absent if that is compacted.
        """
        at = revision - self.base
        entry = self.records[at >> _SHIFT][at & _MASK]
        if type(entry) is Record:
            return self._event(entry.change(place), entry, revision)
        assert type(entry) is KeyValue, "revision is not kept"
        return self._lone_event(entry, self.prev_kvs[at >> _SHIFT][at & _MASK], revision)

    def _lone_event(self, entry: KeyValue, before: KeyValue | None, revision: int) -> Event:
        if before is not None and (revision == self.compact_revision or not before.version):
            before = None
        if entry.version:
            return Event(EventKind.PUT, Cause.WRITTEN, entry, before)
        return Event(EventKind.DELETE, Cause.DELETED, entry, before)

    def _event(self, changed: Changed, record: Record, revision: int) -> Event:
        if isinstance(changed, Change):
            kv = changed.kv
            before = changed.before
            cause = changed.cause
        elif isinstance(changed, KeyValue):
            kv = tombstone(changed.key, revision)
            before = changed
            cause = record.removed_by
        else:
            kv = tombstone(changed, revision)
            before = None
            cause = record.removed_by
        if before is not None and before.mod_revision == revision:
            before = record.before(kv.key)
        if before is not None and (not before.version or revision <= self.compact_revision):
            before = None
        return Event(_PUT if kv.version else _DELETE, cause, kv, before)

    # --- compaction -------------------------------------------------------------------------

    def pin(self) -> int:
        """Keep the current history in memory until `unpin` is called with the returned revision."""
        self._pinned.append(self.first)
        return self.first

    @property
    def is_pinned(self) -> bool:
        """Whether a snapshot or a long read is running."""
        return bool(self._pinned)

    def unpin(self, revision: int) -> None:
        """Release the history kept by a call of `pin`."""
        self._pinned.remove(revision)

    def sweep(self, items_max: int) -> Iterator[KeyValue]:
        """Free about `items_max` changes, oldest first, and yield their tombstones.

        Only compacted changes that are not pinned are freed. The caller must exhaust the iterator.
        """
        stop = self.kept_from
        while items_max > 0 and self._swept < stop:
            at = self._swept - self.base
            entry = self.records[0][at]
            if type(entry) is Record:
                taken = entry.changes[-items_max:]
                del entry.changes[-items_max:]
                for changed in taken:
                    if isinstance(changed, Change) and not changed.kv.version:
                        yield changed.kv
                items_max -= len(taken)
                if entry.changes:
                    return
            elif type(entry) is KeyValue and not entry.version:
                yield entry
            self.records[0][at] = self.prev_kvs[0][at] = None
            items_max -= 1
            self._swept += 1
            if at == _MASK:
                self.records[:] = self.records[1:] or [[]]
                self.prev_kvs[:] = self.prev_kvs[1:] or [[]]
                self.base += CHUNK_REVISIONS
        if items_max > 0 and self._can_strip:
            self._strip(items_max)

    @property
    def _can_strip(self) -> bool:
        # A pin after an eviction also protects the versions that its first revision replaced.
        is_protected = self.evicted_below and self._pinned
        return self._swept == self.compact_revision >= 2 and not is_protected

    def _strip(self, items_max: int) -> None:
        """Free the versions replaced by the compacted revision, which are no longer visible."""
        revision = self.compact_revision
        if self._stripped[0] != revision:
            self._stripped = (revision, 0)
        at = revision - self.base
        entry = self.records[at >> _SHIFT][at & _MASK]
        self.prev_kvs[at >> _SHIFT][at & _MASK] = None
        begin = self._stripped[1]
        end = 1
        if type(entry) is Record:
            end = min(begin + items_max, len(entry.changes))
            entry.first = None
            for run in entry.runs:
                if run.packed is not None:
                    run.packed.pages = []  # they would keep deleted part files open
            for place in range(begin, end):
                changed = entry.changes[place]
                before = before_of(changed)
                if before is None or before.mod_revision == revision:
                    continue
                if isinstance(changed, Change):
                    entry.changes[place] = Change(changed.kv, None, changed.cause)
                else:
                    # Copy the key: the original would keep a whole memory block alive.
                    entry.changes[place] = bytes(memoryview(before.key))
        self._stripped = (revision, end)

    @property
    def has_waste(self) -> bool:
        """Whether there is something for sweep() to do."""
        kept_from = self.kept_from
        if self._swept < kept_from:
            return True
        if not self._can_strip:
            return False
        return self._stripped < (kept_from, self.change_count(kept_from))

    @property
    def kept_from(self) -> int:
        """The oldest revision whose record may still be read."""
        return min(self._pinned, default=self.first)
