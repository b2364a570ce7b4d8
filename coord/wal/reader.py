"""Reads a log, segment by segment, and detects damage. It does not change the disk.

Only the end of the last segment may be unreadable, and only as an unfinished write leaves it
(segment.is_torn), beyond the high-water mark. Anything else raises Corruption naming file and
offset.
"""

from collections.abc import Sequence

import msgspec

from coord.errors import Corruption
from coord.wal import record
from coord.wal.disk import ReadableDisk, read_file
from coord.wal.identity import Identity
from coord.wal.image import LogImage
from coord.wal.items import decode_items
from coord.wal.record import Link
from coord.wal.segment import (
    HEAD_BYTES,
    SEAL_RECORD_BYTES,
    SegmentHead,
    decode_head,
    is_torn,
    segment_name,
)
from coord.wal.watermark import Watermark, read_watermark


class LogRead(msgspec.Struct, frozen=True):
    """A log read from its files."""

    image: LogImage
    link: Link
    """The expected link of the next record."""
    finished: tuple[tuple[int, int], ...]
    """(number, last index of the log when it ended) of each segment but the last."""
    last_data: bytes
    """All bytes of the last segment."""
    last_record: int
    """Offset of the last readable record."""
    end: int
    """End of that record."""
    is_torn: bool
    """Whether a partial write follows it."""
    is_confirmed: bool = False
    """Whether a high-water mark confirms that nothing is missing at the end."""


class _Scanned(msgspec.Struct, frozen=True):
    """The result of reading a segment's records."""

    link: Link
    end: int
    last_start: int
    """Where the last readable record starts; HEAD_BYTES if none."""


def read_log(disk: ReadableDisk, identity: Identity, log: int, numbers: Sequence[int]) -> LogRead:
    """Read all segments.

    Args:
        disk: the disk.
        identity: the expected identity.
        log: the expected log id.
        numbers: the numbers of all segments found, ascending, not empty.

    Raises:
        Corruption: damage, a missing segment, or one of another log.
        OSError: the disk failed.
    """
    image = LogImage()
    finished: list[tuple[int, int]] = []
    scanned: _Scanned | None = None
    data = b""
    for position, number in enumerate(numbers):
        name = segment_name(number)
        if number != numbers[0] + position:
            raise Corruption(f"{segment_name(number - 1)}: segment is missing")
        previous_data = data
        data = read_file(disk, name)
        head = _read_head(name, data, identity, log, number)
        if scanned is None:
            image.base = head.base_index
        else:
            _check_seam(numbers[position - 1], previous_data, scanned, head)
            finished.append((number - 1, head.base_index))
            _check_base(name, image, head)
        image.sealed = False
        scanned = _scan(name, data, head, image)
    assert scanned is not None
    name = segment_name(numbers[-1])
    if image.sealed:
        raise Corruption(f"{segment_name(numbers[-1] + 1)}: segment is missing")
    try:
        torn = is_torn(data, scanned.end, scanned.link)
    except Corruption as error:
        raise Corruption(f"{name} at {scanned.end}: {error}") from error
    watermark = read_watermark(disk, log)
    if watermark is not None:
        _check_end(numbers[-1], scanned, image, watermark)
    # Last, because after damage, entries also seem missing: the snapshot's mark was not reached.
    _check_whole(name, scanned, image)
    return LogRead(
        image=image,
        link=scanned.link,
        finished=tuple(finished),
        last_data=data,
        last_record=scanned.last_start,
        end=scanned.end,
        is_torn=torn,
        is_confirmed=watermark is not None,
    )


def read_first_head(disk: ReadableDisk, number: int) -> SegmentHead:
    """Read the head of one segment.

    Raises:
        Corruption: it is damaged.
    """
    name = segment_name(number)
    data = read_file(disk, name)
    try:
        return decode_head(data)
    except Corruption as error:
        raise Corruption(f"{name}: {error}") from error


def _read_head(name: str, data: bytes, identity: Identity, log: int, number: int) -> SegmentHead:
    try:
        head = decode_head(data)
    except Corruption as error:
        raise Corruption(f"{name} at 0: {error}") from error
    actual_ids = (head.cluster, head.node, head.log, head.number)
    if actual_ids != (identity.cluster, identity.node, log, number):
        raise Corruption(f"{name}: the segment belongs to another log, or was renamed")
    return head


def _check_seam(number: int, data: bytes, scanned: _Scanned, head: SegmentHead) -> None:
    """Check that a finished segment ends as its successor says."""
    name = segment_name(number)
    if scanned.end != head.previous_end or scanned.link != head.link:
        raise Corruption(
            f"{name} at {scanned.end}: record {scanned.link.sequence} is damaged or missing; the "
            f"segment originally ended at {head.previous_end}"
        )
    # There may be a complete or partial seal, and then only zero bytes.
    if data[scanned.end + SEAL_RECORD_BYTES :].strip(b"\0"):
        raise Corruption(f"{name} at {scanned.end}: bytes after the end of the segment")


def _check_base(name: str, image: LogImage, head: SegmentHead) -> None:
    if image.last_index != head.base_index:
        raise Corruption(
            f"{name}: starts after entry {head.base_index}, the log before it ends at "
            f"{image.last_index}"
        )


def _check_end(number: int, scanned: _Scanned, image: LogImage, watermark: Watermark) -> None:
    if number < watermark.segment:
        raise Corruption(f"{segment_name(number + 1)}: segment is missing")
    if scanned.link.sequence <= watermark.sequence:
        raise Corruption(
            f"{segment_name(number)} at {scanned.end}: truncated, zeroed or an older copy: it "
            f"ends at record {scanned.link.sequence - 1} (entry {image.last_index}), but was "
            f"durable up to record {watermark.sequence} (entry {watermark.last_index})"
        )


def _check_whole(name: str, scanned: _Scanned, image: LogImage) -> None:
    if scanned.last_start == 0:
        raise Corruption(f"{name} at {HEAD_BYTES}: the first record is missing")
    try:
        image.check_complete()
    except Corruption as error:
        raise Corruption(f"{name}: {error}") from error


def _scan(name: str, data: bytes, head: SegmentHead, image: LogImage) -> _Scanned:
    """Apply a segment's records up to the first unreadable one."""
    view = memoryview(data)
    link = head.link
    offset = HEAD_BYTES
    last_start = 0
    while True:
        header = record.decode_header(view, offset)
        if header is None or not header.follows(link):
            break
        body = record.decode_body(view, offset, header)
        if body is None:
            break
        try:
            for item in decode_items(body):
                image.apply(item)
        except Corruption as error:
            raise Corruption(f"{name} at {offset}: {error}") from error
        if image.sealed:
            break
        last_start = offset
        offset += record.HEADER_BYTES + header.padded_bytes
        link = header.next_link()
    return _Scanned(link, offset, last_start)
