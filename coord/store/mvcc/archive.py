"""Old history on disk: the changes in their order, each with the version that it replaced.

A few changes form a chunk, which is one part: a byte that tells whether the rest is compressed, and
a list of `Change`. A few chunks form a segment. To find changes by key, a segment is read once and
indexed in memory. Most segments are never read, so no index is written.

In a lean archive, a change leaves out its new value unless that is small. The value is stored
anyway: with the key while it is current, and afterwards with the change that replaces it.
In snapshot format 5, a change has only the location of a large value; see coord.store.large.

A key at an archived revision is what its next change replaced. Without such a change, it is the
same as at the end of the archive, which the store in memory can still read.
"""

import zlib
from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import lru_cache, partial
from heapq import merge
from itertools import chain
from operator import attrgetter
from sys import maxsize
from typing import Any

import attrs
import msgspec
from msgspec.structs import replace

from coord.protocol import limits
from coord.protocol.model import Event, EventKind, KeyValue
from coord.store.large.locations import Locations, decode_locations, values_bytes
from coord.store.large.values import LargeValues
from coord.store.meter import Meter
from coord.store.mvcc.history import Change
from coord.store.part import Part, bytes_of
from coord.store.scan import next_bytes

CHUNK_CHANGES = 128  # zlib has a fixed cost, which dominates with fewer changes of jobs
CHUNK_BYTES = 32 * limits.KIB
SEGMENT_CHUNKS = 8
LEAN_BYTES = 512  # a smaller value is not worth the search for it
_PLAIN = b"\0"
_COMPRESSED = b"\1"
_RETRY_CHUNKS = 32  # chunks left uncompressed after one that did not compress well
_CACHED_CHUNKS = 8
_SLICE_KEYS = 8  # of a read; each may cost a chunk
_INDEXED_BYTES = 64  # overhead of a change in an index

_start = attrgetter("start")
_last = attrgetter("last")

Position = tuple[int, int]
"""A revision, and the number of a change within it."""


class ArchivedChange(Change, frozen=True, array_like=True, gc=False):
    """A change as it is read from the archive."""

    lacks_value: bool = False
    """Whether the value of `kv` was left out. It is then the key's value at that revision."""


_decode = msgspec.msgpack.Decoder(list[ArchivedChange]).decode


def lean(change: Change) -> Change:
    """Return the last change of a key in its revision, as a lean archive stores it."""
    if len(change.kv.value) < LEAN_BYTES:
        return change
    return ArchivedChange(replace(change.kv, value=b""), change.before, change.cause, True)


def versions_of(changes: Iterable[Change]) -> list[KeyValue | None]:
    """Return the new and the replaced version of each change: the rows of `Chunk.large`."""
    return [*(change.kv, change.before) for change in changes]


def map_versions(
    convert: Callable[[KeyValue], KeyValue], changes: Iterable[Change]
) -> list[Change]:
    """Return the changes with both of their versions converted."""
    return [
        replace(change, kv=convert(change.kv), before=change.before and convert(change.before))
        for change in changes
    ]


def without_compacted_values(change: Change, compact_revision: int) -> Change:
    """Return a change without the values that can no longer be read after a compaction."""
    kv = change.kv
    if kv.mod_revision < compact_revision:
        return Change(replace(kv, value=b""), None, change.cause)
    before = change.before
    if before is not None and before.mod_revision < kv.mod_revision == compact_revision:
        return replace(change, before=None)
    return change


class Chunk(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """Consecutive changes. A revision may continue in the next chunk."""

    start: Position
    part: Part
    large: Locations = ()
    """The large values of the changes. Always empty before format 5."""


class Segment(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """Consecutive chunks, and the revision of their last change."""

    chunks: list[Chunk]
    last: int

    @property
    def start(self) -> Position:
        """The position of the first change."""
        return self.chunks[0].start


class ChunkEncoder:
    """Compresses chunks while that pays: random bytes take several times as long as text."""

    def __init__(self) -> None:
        self._plain_chunks = 0

    def encode(self, changes: Sequence[Change]) -> bytes:
        """Return the part of a chunk."""
        data = msgspec.msgpack.encode(changes)
        if self._plain_chunks or len(data) > 4 * CHUNK_BYTES:
            self._plain_chunks = max(self._plain_chunks - 1, 0)
            return _PLAIN + data
        compressed = zlib.compress(data, 1)
        self._plain_chunks = _RETRY_CHUNKS if 3 * len(compressed) > len(data) else 0
        return _COMPRESSED + compressed


def _open(meter: Meter, large_values: LargeValues, chunk: Chunk) -> list[ArchivedChange]:
    data = memoryview(bytes_of(chunk.part))
    changes = _decode(zlib.decompress(data[1:]) if data[:1] == _COMPRESSED else data[1:])
    meter.spend(len(changes) + len(data) // limits.KIB)
    for row, part in decode_locations(chunk.large).items():
        at, is_before = divmod(row, 2)
        change = changes[at]
        if is_before:
            assert change.before is not None
            changes[at] = replace(change, before=large_values.refer(change.before, part))
        else:
            changes[at] = replace(change, kv=large_values.refer(change.kv, part))
    return changes


def _revision_of(change: Change) -> int:
    return change.kv.mod_revision


def _live(kv: KeyValue | None) -> KeyValue | None:
    return kv if kv is not None and kv.version else None


class _Index:
    """The changes of a segment without their values, sorted by key and then by time."""

    def __init__(self, start: Position, changes: Iterable[Change]) -> None:
        rows: list[tuple[bytes, int, int, int]] = []
        revision, place = start
        for change in changes:
            kv = change.kv
            if kv.mod_revision != revision:
                revision = kv.mod_revision
                place = 0
            growth = (kv.version > 0) - (_live(change.before) is not None)
            rows.append((kv.key, revision, place, growth))
            place += 1
        self.keys, revisions, places, growths = zip(*sorted(rows), strict=True)
        self.revisions = array("q", revisions)
        self.places = array("I", places)
        self.growths = array("b", growths)
        self.size_bytes = sum(map(len, self.keys)) + _INDEXED_BYTES * len(rows)
        self.is_used = True

    def span(self, low: bytes, high: bytes | None) -> range:
        stop = len(self.keys) if high is None else bisect_left(self.keys, high)
        return range(bisect_left(self.keys, low, 0, stop), stop)

    def next_changes(
        self, low: bytes, high: bytes | None, revision: int
    ) -> Iterator[tuple[bytes, int, int, bool]]:
        """Yield each key's first change after a revision: key, position, and if it creates it."""
        keys = self.keys
        span = self.span(low, high)
        at = span.start
        while at < span.stop:
            stop = bisect_right(keys, keys[at], at)
            at = bisect_right(self.revisions, revision, at, stop)
            if at < stop:
                yield keys[at], self.revisions[at], self.places[at], self.growths[at] > 0
            at = stop


class ArchiveCache:
    """The last chunks that were read, and the indexes that are in use."""

    def __init__(self, meter: Meter, large_values: LargeValues) -> None:
        self.meter = meter
        self.open = lru_cache(_CACHED_CHUNKS)(partial(_open, meter, large_values))
        self.indexes: dict[Position, _Index] = {}
        self.index_bytes = 0

    def index(self, segment: Segment) -> _Index:
        """Return the index of a segment; the first call takes a few milliseconds."""
        index = self.indexes.get(segment.start)
        if index is None:
            changes = chain.from_iterable(map(self.open, segment.chunks))
            index = self.indexes[segment.start] = _Index(segment.start, changes)
            self.index_bytes += index.size_bytes
        index.is_used = True
        return index

    def drop(self, start: Position) -> None:
        """Free the index of a segment, if it has one."""
        if (index := self.indexes.pop(start, None)) is not None:
            self.index_bytes -= index.size_bytes

    def expire(self) -> None:
        """Free the chunks, and the indexes that were not used since the last call."""
        self.open.cache_clear()
        for start, index in list(self.indexes.items()):
            if not index.is_used:
                self.drop(start)
            index.is_used = False


@attrs.frozen(eq=False)
class Archive:
    """All changes from the compacted revision up to `last`. It is replaced, never changed."""

    cache: ArchiveCache
    segments: list[Segment] = attrs.Factory(list)
    last: int = 0
    size_bytes: int = attrs.field()
    """On disk, without large values."""
    large_bytes: int = attrs.field()
    """Of the large values that the changes refer to."""

    @size_bytes.default
    def _count_bytes(self) -> int:
        return _disk_bytes(self.segments)

    @large_bytes.default
    def _count_large_bytes(self) -> int:
        return _large_bytes(self.segments)

    def since(self, revision: int) -> list[Segment]:
        """Return the segments with changes of a revision or later ones."""
        return self.segments[bisect_left(self.segments, revision, key=_last) :]

    def compacted(self, revision: int) -> Archive:
        """Return the archive without the segments before a revision."""
        dropped = self.segments[: bisect_left(self.segments, revision, key=_last)]
        if not dropped:
            return self
        for segment in dropped:
            self.cache.drop(segment.start)
        return attrs.evolve(
            self,
            segments=self.since(revision),
            size_bytes=self.size_bytes - _disk_bytes(dropped),
            large_bytes=self.large_bytes - _large_bytes(dropped),
        )

    # --- by position ------------------------------------------------------------------------

    def chunks(
        self, first: int, last: int, *, backwards: bool = False
    ) -> Iterator[list[ArchivedChange]]:
        """Yield the changes of the revisions from first to last, some at a time."""
        step = -1 if backwards else 1
        for segment in self.since(first)[::step]:
            for chunk in segment.chunks[::step]:
                if chunk.start[0] <= last:
                    changes = self.cache.open(chunk)[::step]
                    yield [change for change in changes if first <= change.kv.mod_revision <= last]

    def change(self, revision: int, place: int) -> ArchivedChange:
        """Return the change at a position."""
        segments = self.segments
        position = (revision, place)
        chunks = segments[bisect_right(segments, position, key=_start) - 1].chunks
        chunk = chunks[bisect_right(chunks, position, key=_start) - 1]
        changes: list[ArchivedChange] = self.cache.open(chunk)
        if revision == chunk.start[0]:
            return changes[place - chunk.start[1]]
        return changes[bisect_left(changes, revision, key=_revision_of) + place]

    def event(self, change: Change, compact_revision: int) -> Event:
        """Return a change as an event; see `History.event`."""
        kv = change.kv
        before = change.before
        if kv.mod_revision <= compact_revision:
            before = None
        elif before is not None and before.mod_revision == kv.mod_revision:
            before = self.value_at(kv.key, kv.mod_revision - 1, None)
        kind = EventKind.PUT if kv.version else EventKind.DELETE
        return Event(kind, change.cause, kv, _live(before))

    # --- by key -----------------------------------------------------------------------------

    def prepare(self, revision: int) -> bool:
        """Index one more segment from a revision on; return whether all have an index now."""
        missing = 0
        for segment in self.since(revision):
            missing += segment.start not in self.cache.indexes
            if missing > 1:
                return False
            self.cache.index(segment)
        return True

    def find(self, low: bytes, high: bytes | None, start: Position) -> Iterator[Position]:
        """Yield the changes of the keys of [low, high) from a position on, in order."""
        for segment in self.segments[max(bisect_right(self.segments, start, key=_start) - 1, 0) :]:
            index = self.cache.index(segment)
            positions = [(index.revisions[at], index.places[at]) for at in index.span(low, high)]
            yield from (position for position in sorted(positions) if position >= start)

    def change_count(self, low: bytes, high: bytes | None, revision: int) -> int:
        """Return the number of changes of [low, high) after a revision, rounded up."""
        return sum(
            len(self.cache.index(block).span(low, high)) for block in self.since(revision + 1)
        )

    def growth(self, low: bytes, high: bytes | None, revision: int) -> int:
        """Return by how many keys [low, high) has grown from a revision to `last`."""
        growth = 0
        for segment in self.since(revision + 1):
            index = self.cache.index(segment)
            span = index.span(low, high)
            self.cache.meter.spend(1 + len(span) // 64)
            if segment.start[0] > revision:
                growth += sum(index.growths[span.start : span.stop])
            else:
                growth += sum(index.growths[at] for at in span if index.revisions[at] > revision)
        return growth

    def value_at(self, key: bytes, revision: int, at_last: KeyValue | None) -> KeyValue | None:
        """Return a key at a revision, given its version at `last`."""
        if at_last is not None and at_last.mod_revision <= revision:
            return at_last
        for segment in self.since(revision + 1):
            self.cache.meter.spend(1)
            index = self.cache.index(segment)
            for _, changed, place, _ in index.next_changes(key, next_bytes(key), revision):
                return _live(self.change(changed, place).before)
        return at_last

    def slices_at(
        self, low: bytes, high: bytes | None, revision: int, at_last: Iterator[list[KeyValue]]
    ) -> Iterator[list[KeyValue]]:
        """Yield the keys of [low, high) at a revision in order, given those at `last`."""
        while not self.prepare(revision + 1):
            yield []
        indexes = map(self.cache.index, self.since(revision + 1))
        sources: list[Iterator[Any]] = [
            index.next_changes(low, high, revision) for index in indexes
        ]
        # `maxsize` sorts the versions at `last` after all changes. The first row of each key is
        # then its next change, which has the wanted version as `before`, or else the unchanged key.
        sources.append((kv.key, maxsize, 0, kv) for kvs in at_last for kv in kvs)
        kvs: list[KeyValue] = []
        previous = None
        for count, (key, changed, place, kv_or_creates) in enumerate(merge(*sources), 1):
            if key != previous:
                previous = key
                if changed == maxsize:
                    kvs.append(kv_or_creates)
                elif not kv_or_creates and (kv := _live(self.change(changed, place).before)):
                    kvs.append(kv)
            if count % _SLICE_KEYS == 0:
                self.cache.meter.spend(_SLICE_KEYS)
                yield kvs
                kvs = []
        yield kvs


def _disk_bytes(segments: list[Segment]) -> int:
    return sum([chunk.part.size_bytes for segment in segments for chunk in segment.chunks])


def _large_bytes(segments: list[Segment]) -> int:
    return sum([values_bytes(chunk.large) for segment in segments for chunk in segment.chunks])
