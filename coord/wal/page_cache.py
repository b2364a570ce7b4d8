"""Keeps the end of a quiet log in small page cache pages.

Linux caches the log's preallocated zeros in pages of up to 2 MiB (large folios), and marks whole
pages as dirty. A lease renewal of 100 bytes then counts as a 2 MiB write, and file systems without
per-block tracking really write that much.
"""

import contextlib

from coord.wal.disk import RealDisk
from coord.wal.log import LogEnd
from coord.wal.segment import segment_name

PAGE_BYTES_MAX = 2 * 1024 * 1024
QUIET_BYTES = 4096  # maximum growth between two calls; rereading would slow a busier log


class PageSplitter:
    """Makes the kernel cache the log's end in small pages, once after each preallocation."""

    def __init__(self, disk: RealDisk) -> None:
        self._disk = disk
        self._last_end = (0, 0)  # the segment and its end at the last call
        self._last_split = (0, 0)  # the segment and its length at the last split

    def look(self, end: LogEnd) -> None:
        """Split the pages if the log has hardly grown since the last call."""
        segment, offset = self._last_end
        self._last_end = (end.segment, end.offset)
        if segment != end.segment or end.offset - offset > QUIET_BYTES:
            return
        # This is only advice. The check of the folder reports a file that cannot be read.
        with (
            contextlib.suppress(OSError),
            contextlib.closing(self._disk.by_path().open(segment_name(segment))) as file,
        ):
            size_bytes = file.size_bytes
            if self._last_split != (segment, size_bytes):
                self._last_split = (segment, size_bytes)
                file.cache_in_small_pages(end.offset - end.offset % PAGE_BYTES_MAX, size_bytes)
