"""Keeps the log segments that a snapshot has replaced, for other members that are behind.

Such a segment is renamed instead of removed. Its new name ends in ".tmp", so a start of any version
removes it, and recovery never reads it. If a kept file is missing or damaged, the other member gets
a snapshot.

Only the thread of the snapshot files uses this module.
"""

from collections import deque
from contextlib import closing, suppress

from coord.errors import Corruption
from coord.wal.disk import Disk, ReadableDisk, ReadableFile, is_full, is_shortage
from coord.wal.interfaces import LogRetention
from coord.wal.segment import HEAD_BYTES, SegmentHead, decode_head, segment_name, segment_number

KEPT_SUFFIX = ".kept.tmp"
_FREE_PARTS = 4  # kept segments take at most one such part of the spare space


def open_segment(disk: ReadableDisk, number: int) -> ReadableFile:
    """Open a segment that is part of the log, or is kept."""
    try:
        return disk.open(segment_name(number))
    except FileNotFoundError:
        return disk.open(segment_name(number) + KEPT_SUFFIX)


def read_segment_head(disk: ReadableDisk, log: int, number: int) -> SegmentHead:
    """Read the head of such a segment.

    Raises:
        Corruption: the head is damaged, or is that of another segment.
        OSError: the segment is missing or unreadable.
    """
    with closing(open_segment(disk, number)) as file:
        head = decode_head(file.read(0, HEAD_BYTES))
    if (head.log, head.number) != (log, number):
        raise Corruption(f"{segment_name(number)}: replaced by another segment")
    return head


class KeptSegments:
    """The kept segments of the log with the ID `log`."""

    def __init__(self, disk: Disk, log: int) -> None:
        self.retention: LogRetention | None = None
        """What the node last asked for; None keeps nothing."""
        self._disk = disk
        self._log = log
        self._kept: deque[tuple[str, SegmentHead]] = deque()  # name, and the next segment's head

    def retire(self, name: str) -> None:
        """Take the oldest segment out of the log. The caller syncs the directory, and trims."""
        number = segment_number(name)
        assert number is not None
        if self.retention is not None:
            try:
                next_head = read_segment_head(self._disk, self._log, number + 1)
                self._disk.rename(name, name + KEPT_SUFFIX)
            except Corruption, FileNotFoundError:
                pass  # the scrubber reports it if this member still needs the next segment
            except OSError as error:
                if not (is_full(error) or is_shortage(error)):
                    raise
            else:
                self._kept.append((name + KEPT_SUFFIX, next_head))
                return
        self._disk.remove(name)

    def trim(self, bytes_max: int) -> None:
        """Remove the oldest segments while no member needs them, or they exceed the budget."""
        while self._kept and not self._may_keep_oldest(bytes_max):
            name, _ = self._kept.popleft()
            with suppress(FileNotFoundError):  # an operator may delete these files
                self._disk.remove(name)

    def _may_keep_oldest(self, bytes_max: int) -> bool:
        _, next_head = self._kept[0]
        if self.retention is None or next_head.base_index < self.retention.first_index:
            return False
        kept_bytes = sum([head.previous_end for _, head in self._kept])
        spare_bytes = self._disk.free_bytes() + kept_bytes - self.retention.free_bytes_min
        return kept_bytes <= min(bytes_max, spare_bytes // _FREE_PARTS)
