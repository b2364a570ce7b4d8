"""The high-water mark of the log: how far it was durable, kept in a file beside it.

A log that has lost its end looks like one that never went further. Only another file can tell them
apart. All numbers little-endian: "coordhwm", u32 format version 1, u64 log (record.py),
u64 segment, u64 sequence, u64 index of the last entry, u32 CRC-32 of the 44 bytes before.

The mark is written after each record is durable, so it is never ahead of the log. It is synced only
about once a second, and may be behind after a power loss, or after an older version has run.

The mark also stays behind while a disk is too full to create or overwrite its file.
"""

import contextlib
import struct
import zlib
from collections.abc import Iterator
from typing import NamedTuple

from coord.errors import Corruption
from coord.wal.disk import Buffer, Disk, File, ReadableDisk, is_full, replace_file

WATERMARK_NAME = "watermark"
MAGIC = b"coordhwm"
FORMAT_VERSION = 1

_FILE = struct.Struct("<8sIQQQQ")
_FILE_BYTES = _FILE.size + 4


class Watermark(NamedTuple):
    """A record that was durable."""

    log: int
    segment: int
    sequence: int
    last_index: int


def encode_watermark(mark: Watermark) -> bytes:
    """Return the bytes of the file."""
    packed = _FILE.pack(MAGIC, FORMAT_VERSION, *mark)
    return packed + zlib.crc32(packed).to_bytes(4, "little")


def decode_watermark(data: Buffer) -> Watermark:
    """Parse the file.

    Raises:
        Corruption: it is damaged, or of another format.
    """
    if len(data) == _FILE_BYTES:
        mark = Watermark(*_FILE.unpack_from(data)[2:])
        if encode_watermark(mark) == data:
            return mark
    raise Corruption(f"{WATERMARK_NAME}: damaged")


def read_watermark(disk: ReadableDisk, log: int) -> Watermark | None:
    """Return the mark of a log; None if there is none, or it is damaged or that of another log."""
    try:
        with contextlib.closing(disk.open(WATERMARK_NAME)) as file:
            mark = decode_watermark(file.read(0, _FILE_BYTES + 1))
    except FileNotFoundError, Corruption:
        return None
    return mark if mark.log == log else None


class WatermarkFile:
    """Writes the mark. One thread may advance it while another one syncs it.

    A full disk only leaves the mark behind. Every other OSError is raised.
    """

    def __init__(self, disk: Disk, mark: Watermark) -> None:
        """Start at `mark`, durably."""
        self._disk = disk
        self._mark = self._synced = mark
        self._file: File | None = None
        self.sync()

    def advance(self, mark: Watermark) -> None:
        """Note a record that has become durable."""
        if self._file is not None:
            try:  # without `_unless_full`, which costs as much as the write
                self._file.write(0, [encode_watermark(mark)])
            except OSError as error:
                if not is_full(error):
                    raise
        self._mark = mark

    def sync(self) -> None:
        """Make the mark durable."""
        mark = self._mark
        with _unless_full():
            if self._file is None:
                self._file = _open_with(self._disk, encode_watermark(mark))
            elif mark != self._synced:
                self._file.sync()
            self._synced = mark

    def close(self) -> None:
        """Close the file without syncing."""
        if self._file is not None:
            self._file.close()


def _open_with(disk: Disk, data: bytes) -> File:
    """Give the file these contents durably, and return it open."""
    try:
        replace_file(disk, WATERMARK_NAME, data)
    except OSError as error:
        if not is_full(error) or WATERMARK_NAME not in disk.list():
            raise
        # The log can still grow into its allocated space, so the mark must follow it in place.
        with contextlib.closing(disk.open(WATERMARK_NAME)) as file:
            if file.size_bytes != len(data):
                raise
            file.write_durable(0, [data])
    return disk.open(WATERMARK_NAME)


@contextlib.contextmanager
def _unless_full() -> Iterator[None]:
    try:
        yield
    except OSError as error:
        if not is_full(error):
            raise
