"""Opens a log for writing: reads it and repairs its end.

A partial write is removed, and its bytes are saved in a .torn file beside the segment. The last
record is written again, because after a failed sync the page cache may contain data that is not on
the disk (ATC'20).
"""

from collections.abc import Sequence

import msgspec

from coord.errors import Corruption
from coord.wal.disk import Disk, File, replace_file
from coord.wal.identity import Identity
from coord.wal.image import LogImage
from coord.wal.log import OpenSegment
from coord.wal.reader import LogRead, read_log
from coord.wal.record import Link
from coord.wal.segment import segment_name
from coord.wal.watermark import WATERMARK_NAME


class RecoveredLog(msgspec.Struct, frozen=True):
    """A completely read and durable log."""

    image: LogImage
    link: Link
    segment: OpenSegment
    finished: tuple[tuple[int, int], ...]
    note: str


def recover_log(
    disk: Disk, identity: Identity, log: int, numbers: Sequence[int], fill_bytes: int
) -> RecoveredLog:
    """Read all segments and repair the end of the last one.

    Args:
        disk: where they are.
        identity: whose they must be.
        log: the log they must belong to.
        numbers: the numbers of all segments found, ascending, not empty.
        fill_bytes: number of zero bytes to write in advance.

    Raises:
        Corruption: damage, a missing segment, or one of another log; nothing was changed.
        OSError: the disk failed.
    """
    log_read = read_log(disk, identity, log, numbers)
    name = segment_name(numbers[-1])
    if log_read.is_torn and not log_read.is_confirmed and len(log_read.last_data) < fill_bytes:
        # A folder of an older version has no high-water mark, but a new segment is longer.
        raise Corruption(f"{name} at {log_read.end}: truncated")
    file = disk.open(name)
    note = _repair_tail(disk, name, file, log_read, fill_bytes)
    if not log_read.is_confirmed and WATERMARK_NAME in disk.list():
        unchecked = f"{WATERMARK_NAME}: damaged, so the end of the log could not be checked"
        note = f"{note}; {unchecked}" if note else unchecked
    segment = OpenSegment(file, numbers[-1], log_read.end, file.size_bytes, log_read.last_record)
    return RecoveredLog(log_read.image, log_read.link, segment, log_read.finished, note)


def _repair_tail(disk: Disk, name: str, file: File, log_read: LogRead, fill_bytes: int) -> str:
    """Remove a partial write and write the last record again; return a message about it."""
    note = ""
    if log_read.is_torn:
        rest = log_read.last_data[log_read.end :].rstrip(b"\0")
        note = (
            f"{name} at {log_read.end}: removed {len(rest)} bytes of a write that never finished; "
            f"kept in {name}.torn"
        )
        replace_file(disk, f"{name}.torn", rest)
    filled = -(-max(log_read.end, len(log_read.last_data)) // fill_bytes) * fill_bytes
    last = log_read.last_data[log_read.last_record : log_read.end]
    file.write_durable(log_read.last_record, [last, bytes(filled - log_read.end)])
    return note
