"""Log segments: the file header, and how to distinguish the end of the log from damage.

Segments are named log-<number, 16 hex digits>.wal, numbered 1, 2, 3, ... All numbers
little-endian:

    offset  bytes
       0      8   "coordlog"
       8      4   format version, 1
      12      4   previous: header checksum of the last record before this segment (0: none)
      16      8   cluster        24   8   node        32   8   log (record.py)
      40      8   number of this segment
      48      8   sequence of its first record
      56      8   where the records of the segment before it end, as an offset (0: none)
      64      8   index of the last log entry before this segment (0: none)
      72      4   zero           76   4   CRC-32 of bytes 0..75
      80          records; the first repeats hard state and snapshot mark
                  then zero bytes: the file is filled ahead, which makes syncs cheaper

A finished segment ends with a seal record, written once its successor is durable.
"""

import struct
import zlib
from collections.abc import Iterator

import msgspec

from coord.errors import Corruption
from coord.wal import record
from coord.wal.disk import Buffer, ReadableDisk
from coord.wal.record import Link

MAGIC = b"coordlog"
FORMAT_VERSION = 1
HEAD_BYTES = 80
SECTOR_BYTES = 512  # the unit that a disk writes atomically
SEAL_RECORD_BYTES = record.HEADER_BYTES + record.ALIGN_BYTES

_HEAD = struct.Struct("<8sIIQQQQQQQI")
_PREFIX = "log-"
_SUFFIX = ".wal"


class SegmentHead(msgspec.Struct, frozen=True):
    """The first bytes of a segment."""

    cluster: int
    node: int
    log: int
    number: int
    sequence: int
    previous: int
    previous_end: int
    base_index: int

    @property
    def link(self) -> Link:
        """The expected link of the first record."""
        return Link(self.log, self.sequence, self.previous)


def segment_name(number: int) -> str:
    """Return the file name of a segment."""
    return f"{_PREFIX}{number:016x}{_SUFFIX}"


def segment_number(name: str) -> int | None:
    """Return the number in a segment's file name; None for other names."""
    digits = name.removeprefix(_PREFIX).removesuffix(_SUFFIX)
    if len(digits) != 16 or not set(digits) <= set("0123456789abcdef"):
        return None
    return int(digits, 16) if name == segment_name(int(digits, 16)) else None


def segment_numbers(disk: ReadableDisk) -> list[int]:
    """Return the numbers of all segments in a folder, ascending."""
    return sorted(number for name in disk.list() if (number := segment_number(name)) is not None)


def encode_head(head: SegmentHead) -> bytes:
    """Return the first 80 bytes of a segment."""
    packed = _HEAD.pack(
        MAGIC,
        FORMAT_VERSION,
        head.previous,
        head.cluster,
        head.node,
        head.log,
        head.number,
        head.sequence,
        head.previous_end,
        head.base_index,
        0,
    )
    return packed + zlib.crc32(packed).to_bytes(4, "little")


def decode_head(data: Buffer) -> SegmentHead:
    """Read the first 80 bytes of a segment.

    Raises:
        Corruption: they are no segment head of this format; says what is wrong, not where.
    """
    if len(data) < HEAD_BYTES:
        raise Corruption("segment head is truncated")
    magic, version, previous, *numbers, zero = _HEAD.unpack_from(data)
    if magic != MAGIC:
        raise Corruption("this is not a log segment")
    if version != FORMAT_VERSION:
        raise Corruption(f"segment format {version}; this build reads {FORMAT_VERSION}")
    if zlib.crc32(data[: HEAD_BYTES - 4]) != int.from_bytes(data[76:80], "little") or zero:
        raise Corruption("segment head is damaged")
    cluster, node, log, number, sequence, previous_end, base_index = numbers
    return SegmentHead(
        cluster=cluster,
        node=node,
        log=log,
        number=number,
        sequence=sequence,
        previous=previous,
        previous_end=previous_end,
        base_index=base_index,
    )


def is_torn(data: Buffer, offset: int, link: Link) -> bool:
    """Determine what is at `offset`, where the next record of the chain cannot be read.

    A partial write lacks whole sectors, which are then zero or beyond the end of the file. Damage
    leaves other bytes, or is followed by a record.

    Returns:
        False: nothing was written, so this is the end of the log. True: the last write was partial;
        it was never durable, so it was never acknowledged.

    Raises:
        Corruption: durable data was damaged; the message says what, not where.
    """
    if not bytes(memoryview(data)[offset:]).strip(b"\0"):
        return False
    later = _find_later_record(data, offset, link)
    if later is not None:
        raise Corruption(f"record {link.sequence} is damaged: a later record follows at {later}")
    header = record.decode_header(data, offset)
    if header is not None and not header.follows(link):
        raise Corruption(f"record {header.sequence} found where {link.sequence} was expected")
    extent = record.HEADER_BYTES + (header.padded_bytes if header is not None else 0)
    if not _has_missing_sector(data, offset, extent):
        raise Corruption(
            f"record {link.sequence} is damaged, and an interrupted write cannot explain it"
        )
    return True


def _find_later_record(data: Buffer, offset: int, link: Link) -> int | None:
    """Return the position of a newer record of this log after `offset`; None without one."""
    later = find_records(bytes(data), offset + 1, link.log)
    return next((start for start, header in later if header.sequence >= link.sequence), None)


def find_records(data: bytes, offset: int, log: int) -> Iterator[tuple[int, record.Header]]:
    """Yield position and header of each record of `log` from `offset` on, also after damage."""
    field = log.to_bytes(8, "little")
    at = offset + record.LOG_FIELD_OFFSET - 1
    while (at := data.find(field, at + 1)) >= 0:
        start = at - record.LOG_FIELD_OFFSET
        if start % record.ALIGN_BYTES == 0 and (header := record.decode_header(data, start)):
            yield start, header


def _has_missing_sector(data: Buffer, offset: int, extent: int) -> bool:
    """Say whether a sector's share of the extent is all zero or beyond the end of the file."""
    end = offset + extent
    if end > len(data):
        return True
    view = memoryview(data)
    while offset < end:
        stop = min(end, (offset // SECTOR_BYTES + 1) * SECTOR_BYTES)
        if not bytes(view[offset:stop]).strip(b"\0"):
            return True
        offset = stop
    return False
