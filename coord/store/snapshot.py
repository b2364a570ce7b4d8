"""Creates a snapshot at one revision, in slices, while the store continues to serve.

Starting is almost free: tables are read by scans that are informed about changes (scan.py), history
is append-only and referenced, and compacted data is kept until the snapshot is finished. A slice is
one block: at most BLOCK_ROWS rows, or as many as reach the chunk size.
"""

from bisect import bisect_left
from collections.abc import Callable, Iterator
from itertools import accumulate, islice
from typing import TypeVar

from coord.protocol.model import KeyValue
from coord.store.blocks import (
    UNDO_CAUSE_SHIFT,
    UNDO_DELETE,
    UNDO_MORE,
    Block,
    Head,
    KeyRows,
    LeaseRows,
    OriginRows,
    PackedLeases,
    PackedRows,
    Undo,
    UndoRows,
    WriterRows,
)
from coord.store.blockstream import BlockWriter
from coord.store.dedup import WriterState
from coord.store.history import CHUNK_REVISIONS, Record, as_change, plain_cause
from coord.store.packed.block import PackedBlock
from coord.store.scan import FrozenScan
from coord.store.state import State

CHUNK_BYTES = 256 * 1024
BLOCK_ROWS = 500  # limits the time for small rows
_SLICE_ROWS = 256
_PIECE_BYTES = 4 * 1024 * 1024  # a block of stored answers can exceed what files and messages take

K = TypeVar("K", bytes, int)
T = TypeVar("T")
V = TypeVar("V")


class Snapshot(Iterator[bytes]):
    """The chunks of a snapshot, in order; together they are the file."""

    def __init__(self, state: State, chunk_bytes: int, is_packed: bool = False) -> None:
        self.revision = state.space.revision
        self.applied_index = state.applied_index
        self._writer = BlockWriter(is_packed=is_packed)
        self._contents = _Contents(state, chunk_bytes)
        self._blocks = self._contents.blocks(is_packed)
        self._over = False
        self._rest = memoryview(b"")  # of the last block

    def __iter__(self) -> "Snapshot":
        return self

    def __next__(self) -> bytes:
        """Return the next chunk; the work is limited by the chunk size and BLOCK_ROWS."""
        if self._over:
            raise StopIteration
        if not self._rest:
            block = next(self._blocks, None)
            if block is None:
                self.close()
                return self._writer.encode(self._writer.end())
            encoded = self._writer.encode(block)
            if len(encoded) <= _PIECE_BYTES:
                return encoded
            self._rest = memoryview(encoded)
        piece = bytes(self._rest[:_PIECE_BYTES])
        self._rest = self._rest[_PIECE_BYTES:] or memoryview(b"")  # an empty slice keeps the block
        return piece

    def close(self) -> None:
        """End or abandon the snapshot, so that the store can free its data."""
        self._over = True
        self._contents.close()

    def __del__(self) -> None:
        self.close()


class _Contents:
    """The state at the start of the snapshot, to be read block by block."""

    def __init__(self, state: State, chunk_bytes: int) -> None:
        self._chunk_bytes = chunk_bytes
        self._state = state
        space = state.space
        self._head = Head(
            space.revision, space.history.compact_revision, state.time_ms, state.applied_index,
            tuple(sorted(state.alarms)),
        )  # fmt: skip
        self._keys = space.scan_keys()
        self._packed_keys = space.packed.frozen()
        self._packed_leases = space.packed.lease_counts.copy()
        self._origins = space.scan_origins()
        self._leases = space.leases.scan()
        self._writers = state.writers.scan()
        self._pinned: int | None = space.history.pin()
        self._base = space.history.base
        self._records = list(space.history.records)
        self._befores = list(space.history.befores)

    def close(self) -> None:
        """End the scans; no more blocks may be requested."""
        space = self._state.space
        if self._pinned is not None:
            space.history.unpin(self._pinned)
            self._pinned = None
        for scans, scan in (
            (space.key_scans, self._keys),
            (space.origin_scans, self._origins),
            (space.leases.scans, self._leases),
            (self._state.writers.scans, self._writers),
        ):
            if scan in scans:
                scans.remove(scan)  # type: ignore[arg-type]

    def blocks(self, is_packed: bool) -> Iterator[Block]:
        """Yield all blocks except the end block."""
        yield self._head
        for leases in self._grouped(_slices(self._leases), lambda rows: [32] * len(rows)):
            yield LeaseRows(leases)
        for writers in self._grouped(_slices(self._writers), _writer_sizes):
            yield WriterRows(writers)
        for origins in self._grouped(_slices(self._origins), _origin_sizes):
            yield OriginRows(origins)
        yield from self._as_they_are() if is_packed else self._plain_keys()
        for undos in self._grouped(self._undo_slices(), _undo_sizes):
            yield UndoRows(undos)

    def _plain_keys(self) -> Iterator[Block]:
        return map(
            KeyRows, self._grouped(self._packed_keys.beside(_slices(self._keys)), _key_sizes)
        )

    def _as_they_are(self) -> Iterator[Block]:
        packed = self._packed_keys
        yield from map(PackedRows, self._grouped((p.blocks for p in packed.pages), _block_sizes))
        counts = iter(self._packed_leases.items())
        while rows := list(islice(counts, BLOCK_ROWS)):
            yield PackedLeases(rows)
        compacted = self._head.compact_revision
        for kvs in self._grouped(_slices(self._keys), _key_sizes):
            # Some may have been unpacked meanwhile.
            yield KeyRows(
                [kv for kv in kvs if kv.mod_revision >= compacted or not packed.get(kv.key)]
            )

    def _grouped(
        self, slices: Iterator[list[V]], sizes_of: Callable[[list[V]], list[int]]
    ) -> Iterator[list[V]]:
        """Group rows into blocks, depending only on their content."""
        rows: list[V] = []
        # Total size up to and including each row, since the start of the section.
        sums: list[int] = []
        begun = 0  # size before the first row of `rows`
        for piece in slices:
            total = sums[-1] if sums else begun
            sums += accumulate(sizes_of(piece), initial=total)
            del sums[len(rows)]  # `initial` itself
            rows += piece
            while rows:
                cut = min(bisect_left(sums, begun + self._chunk_bytes) + 1, BLOCK_ROWS)
                if cut > len(rows):
                    break
                yield rows[:cut]
                begun = sums[cut - 1]
                del rows[:cut], sums[:cut]
        if rows:
            yield rows

    def _undo_slices(self) -> Iterator[list[Undo | bytes]]:
        """Yield the undo steps of all changes, newest first, back to the compacted revision."""
        oldest = max(self._head.compact_revision, 2)
        rows: list[Undo | bytes] = []
        for revision in range(self._head.revision, oldest - 1, -1):
            at = revision - self._base
            entry = self._records[at // CHUNK_REVISIONS][at % CHUNK_REVISIONS]
            before = self._befores[at // CHUNK_REVISIONS][at % CHUNK_REVISIONS]
            if type(entry) is KeyValue:
                is_new = before is None and entry.version
                rows.append(entry.key if is_new else self._undo_plain(entry, before))
            else:
                assert type(entry) is Record, "history is whole from the compacted revision on"
                for undo in self._undo_record(entry, revision):
                    rows.append(undo)
                    if len(rows) >= _SLICE_ROWS:
                        yield rows
                        rows = []
            if len(rows) >= _SLICE_ROWS:
                yield rows
                rows = []
        yield rows

    def _undo_plain(self, kv: KeyValue, before: KeyValue | None) -> Undo | bytes:
        lasting = self._lasting(before, kv.mod_revision)
        if kv.version and lasting is None:
            return kv.key
        what = plain_cause(kv) << UNDO_CAUSE_SHIFT | UNDO_DELETE * (not kv.version)
        return Undo(lasting or kv.key, what)

    def _undo_record(self, record: Record, revision: int) -> Iterator[Undo]:
        removed_by = record.removed_by
        for left in range(len(record.changes) - 1, -1, -1):
            change = as_change(record.change(left), revision, removed_by)
            before = self._lasting(change.before, revision)
            what = UNDO_DELETE * (not change.kv.version) | UNDO_MORE * (left > 0)
            yield Undo(before or change.kv.key, what | change.cause << UNDO_CAUSE_SHIFT)

    def _lasting(self, before: KeyValue | None, revision: int) -> KeyValue | None:
        """Return the version replaced by a change, if it is still visible after compaction."""
        if before is None:
            return None
        compacted = self._head.compact_revision
        if before.mod_revision < compacted and (revision == compacted or not before.version):
            return None
        return before


def _slices(scan: FrozenScan[K, T, V]) -> Iterator[list[V]]:
    return scan.slices(_SLICE_ROWS)


def _block_sizes(rows: list[PackedBlock]) -> list[int]:
    return [len(block.names) + len(block.rest) for block in rows]


def _writer_sizes(rows: list[WriterState]) -> list[int]:
    return [32 + sum(64 * len(replies) for _, replies in row.runs) for row in rows]


def _origin_sizes(rows: list[tuple[bytes, bytes]]) -> list[int]:
    return [len(key) + len(origin) for key, origin in rows]


def _key_sizes(rows: list[KeyValue]) -> list[int]:
    return [len(kv.key) + len(kv.value) for kv in rows]


def _undo_sizes(rows: list[Undo | bytes]) -> list[int]:
    return [len(row) if isinstance(row, bytes) else _undo_size(row) for row in rows]


def _undo_size(row: Undo) -> int:
    before = row.before
    return len(before) if isinstance(before, bytes) else len(before.key) + len(before.value)
