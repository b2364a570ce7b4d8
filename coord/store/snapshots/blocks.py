"""The snapshot format: a magic number, checksummed blocks, and an end block with a hash.

    magic (9 bytes, the last is the format version)
    block: length, crc32 of the payload (4 bytes each, little endian), payload
    payload: msgpack of one struct below, in this order: Head, LeaseRows*, WriterRows*,
             OriginRows*, PackedRows*, PackedLeases*, KeyRows*, UndoRows*, End

Rows are in ascending order of their id or key. History is written as undo steps, newest first:
loading goes back from the current state, so every version of a key is written exactly once. The
division into blocks depends only on the content, so equal stores give equal bytes.

That is format 1, the plain one. Format 2 also has PackedRows and PackedLeases: the packed keys as
the member happens to hold them, which are then missing from KeyRows. It exists only inside the
snapshot files of members. Its end block hashes only the block headers, with their checksums.

Format 3 is like format 2, but has only the places of keys and history, which are in part files:
PageParts for PackedRows, KeyParts for KeyRows, and HistoryParts with one HistorySizes for UndoRows.
Format 4 has the same blocks, and a lean archive (coord.store.mvcc.archive).
In format 5, large values are parts of their own, to which keys and history refer
(coord.store.large). A snapshot without such a value has format 4.

Formats 2 and 3 are only read.
"""

from struct import Struct

import msgspec

from coord.protocol.model import KeyValue
from coord.store.dedup import WriterState
from coord.store.large.locations import Locations
from coord.store.mvcc.archive import Segment
from coord.store.mvcc.leases import LeaseState
from coord.store.packed.block import PackedBlock
from coord.store.part import Part

VERSION = 1
MAGIC = b"coordsnp" + bytes((VERSION,))
PACKED_MAGIC = MAGIC[:-1] + b"\x02"
PARTS_MAGIC = MAGIC[:-1] + b"\x03"
LEAN_MAGIC = MAGIC[:-1] + b"\x04"
LARGE_MAGIC = MAGIC[:-1] + b"\x05"
BLOCK_HEADER = Struct("<II")
BLOCK_BYTES_MAX = 256 * 1024 * 1024  # a longer length means that the file is damaged

UNDO_DELETE = 1  #: the change was a delete
UNDO_MORE = 2  #: the next item undoes an earlier change of the same revision
UNDO_CAUSE_SHIFT = 2


class Head(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """The counters and small tables of the store."""

    revision: int
    compact_revision: int
    time_ms: int
    applied_index: int
    alarms: tuple[int, ...]


class LeaseRows(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """Leases; the rows of keys name their lease."""

    rows: list[LeaseState]


class WriterRows(msgspec.Struct, frozen=True, array_like=True, tag=3):
    """Writers with their stored answers."""

    rows: list[WriterState]


class OriginRows(msgspec.Struct, frozen=True, array_like=True, tag=4):
    """Claimed keys with their original names."""

    rows: list[tuple[bytes, bytes]]


class KeyRows(msgspec.Struct, frozen=True, array_like=True, tag=5):
    """Live keys."""

    rows: list[KeyValue]


class Undo(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """How to undo a change: the previous version of the key, or just its name if it did not exist.

    `what` is UNDO_DELETE and UNDO_MORE flags, and the change's cause above them.
    """

    before: KeyValue | bytes
    what: int


class UndoRows(msgspec.Struct, frozen=True, array_like=True, tag=6):
    """Changes, newest first; plain bytes are a key created by a single put."""

    rows: list[Undo | bytes]


class End(msgspec.Struct, frozen=True, array_like=True, tag=7):
    """The number of blocks before this one, and a hash of all bytes before it."""

    blocks: int
    digest: bytes


class PackedRows(msgspec.Struct, frozen=True, array_like=True, tag=8):
    """Packed keys."""

    rows: list[PackedBlock]


class PackedLeases(msgspec.Struct, frozen=True, array_like=True, tag=9):
    """Leases with their numbers of packed keys, in any order."""

    rows: list[tuple[int, int]]


class PageParts(msgspec.Struct, frozen=True, array_like=True, tag=10):
    """Pages of packed keys. Each part is a list of PackedBlock, which have places for bytes."""

    rows: list[Part]


class KeyParts(msgspec.Struct, frozen=True, array_like=True, tag=11):
    """Groups of unpacked keys: a hash of their names and revisions, and a list of KeyValue."""

    rows: list[tuple[bytes, Part]]


class LargeKeyGroup(msgspec.Struct, frozen=True):
    """Replaces the list of KeyValue in the part of a group that has large values."""

    rows: list[KeyValue]
    large: Locations


class HistoryParts(msgspec.Struct, frozen=True, array_like=True, tag=12):
    """The history, oldest first."""

    rows: list[Segment]


class HistorySizes(msgspec.Struct, frozen=True, array_like=True, tag=13):
    """What decides about compaction, so that a start need not read the history; see Footprint."""

    steps: list[tuple[int, int, int]]
    bulky_revision: int


Block = (
    Head
    | LeaseRows
    | WriterRows
    | OriginRows
    | PackedRows
    | PageParts
    | PackedLeases
    | KeyRows
    | KeyParts
    | UndoRows
    | HistoryParts
    | HistorySizes
    | End
)
"""In the order of a snapshot."""
