"""A file without a name in the data folder, for data that should not wait in memory.

The system frees it when it is closed or the process ends. The member itself never needs it, so no
failure ends the member.
"""

import os
import shutil
import tempfile
import weakref
import zlib
from collections.abc import Callable
from functools import partial
from pathlib import Path

from coord.errors import Corruption
from coord.wal.disk import RealFile


class ScratchFile:
    """Created on first use, and closed with its last reference at the latest."""

    def __init__(self, folder: Path, free_bytes_min: int) -> None:
        self.failure = ""
        """Why the file takes no more data; empty while it does."""
        self._folder = folder
        self._free_bytes_min = free_bytes_min
        self._file: RealFile | None = None
        self.size_bytes = 0
        """The disk space that it takes."""
        self._close: Callable[[], object] = lambda: None

    def put(self, data: bytes) -> Callable[[], bytes]:
        """Store data, and return a function that reads it back or raises Corruption.

        If the data cannot be written, it stays in memory, and `failure` is set.
        """
        offset = self.size_bytes
        try:
            if shutil.disk_usage(self._folder).free - len(data) < self._free_bytes_min:
                self.failure = f"the disk of {self._folder} is nearly full"
            else:
                self._open().write(offset, [data])
        except OSError as error:
            self.failure = str(error)
        if self.failure:
            return lambda: data
        self.size_bytes += len(data)
        return partial(self._read, offset, len(data), zlib.crc32(data))

    def close(self) -> None:
        """Free its disk space now; it must not be used afterwards."""
        self._close()
        self.size_bytes = 0

    def _open(self) -> RealFile:
        if self._file is None:
            with tempfile.TemporaryFile(suffix=".tmp", dir=self._folder) as file:
                self._file = RealFile(os.dup(file.fileno()))
            self._close = weakref.finalize(self, self._file.close)
        return self._file

    def _read(self, offset: int, size_bytes: int, checksum: int) -> bytes:
        try:
            data = self._open().read(offset, size_bytes)
        except OSError as error:
            raise Corruption(
                f"a temporary file in {self._folder} cannot be read: {error}"
            ) from error
        if zlib.crc32(data) != checksum:
            raise Corruption(f"a temporary file in {self._folder} is damaged")
        return data
