"""Keeps entries on disk that leave the log before a continuous backup has saved them.

A file CLUSTER-FIRST-LAST has a CRC-32 (4 bytes, little-endian), then the entries (items.py).
It gets that name only when it is durable: after a crash, a name counts as proof of its entries.
The member itself never needs them, so no failure ends it: the backup asks the other members, and
otherwise reports a gap.
"""

import re
import shutil
import zlib
from collections import deque
from collections.abc import Callable, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path

from coord.errors import Corruption
from coord.process.file_sync import sync_data
from coord.protocol import limits
from coord.raft.messages import Entry
from coord.wal.items import decode_items, encode_entry_head

SPOOL_NAME = "backup-spool"
_DRAFT_NAME = "draft"
_QUEUED_MAX = 16
_FREE_PARTS = 4  # it takes at most one such part of the space that is still free


class Spool:
    """A folder of entries, which is created when needed and written by a thread of its own."""

    def __init__(
        self,
        folder: Path,
        cluster: int,
        on_error: Callable[[str], None],
        bytes_max: int = limits.BACKUP_SPOOL_BYTES,
    ) -> None:
        self._folder = folder
        self._cluster = cluster
        self._on_error = on_error
        self._bytes_max = bytes_max
        self._writer = ThreadPoolExecutor(1, "spool")
        self._queued: deque[Future[None]] = deque()
        self._is_full = False  # reported once, until entries fit again
        self._sizes: dict[tuple[int, int], int] = {}  # by first and last index
        self._guarded(self._scan)
        self.last_index = max((last for _, last in self._sizes), default=0)
        """The last entry that was added."""

    def has_room(self) -> bool:
        """Return whether the writer has caught up far enough for another `add` or `trim`."""
        while self._queued and self._queued[0].done():
            self._queued.popleft().result()
        return len(self._queued) < _QUEUED_MAX

    def add(self, entries: Sequence[Entry]) -> None:
        """Queue consecutive entries; they are dropped if the spool is full."""
        self.last_index = entries[-1].index
        self._queued.append(self._writer.submit(self._guarded, lambda: self._write(entries)))

    def trim(self, saved_index: int) -> None:
        """Queue the removal of entries up to `saved_index`, and of those beyond the size limit."""
        if self._sizes and self.has_room():
            self._queued.append(self._writer.submit(self._guarded, lambda: self._trim(saved_index)))

    def read(self, index: int) -> list[Entry]:
        """Return the entries of one file from `index` on; none if that one is not readable."""
        span = next((span for span in list(self._sizes) if span[0] <= index <= span[1]), None)
        if span is None:
            return []
        try:
            data = memoryview(self._path(span).read_bytes())
            if data[:4] != _checksum(data[4:]):
                raise Corruption(f"{self._path(span)} is damaged")
        except (OSError, Corruption) as error:
            self._on_error(str(error))
            return []
        return [e for e in decode_items(data[4:]) if isinstance(e, Entry) and e.index >= index]

    def close(self) -> None:
        """Finish the queued work."""
        self._writer.shutdown()

    def _guarded(self, work: Callable[[], None]) -> None:
        try:
            work()
        except OSError as error:
            self._on_error(str(error))

    def _path(self, span: tuple[int, int]) -> Path:
        return self._folder / f"{self._cluster:x}-{span[0]}-{span[1]}"

    def _scan(self) -> None:
        (self._folder / _DRAFT_NAME).unlink(missing_ok=True)
        for path in self._folder.glob("*"):
            if match := re.fullmatch(rf"{self._cluster:x}-(\d+)-(\d+)", path.name):
                self._sizes[int(match[1]), int(match[2])] = path.stat().st_size

    def _left_bytes(self) -> int:
        free_bytes = shutil.disk_usage(self._folder.parent).free - 2 * limits.DISK_RESERVE_BYTES
        return min(self._bytes_max, free_bytes // _FREE_PARTS) - sum(self._sizes.values())

    def _write(self, entries: Sequence[Entry]) -> None:
        body = b"".join(encode_entry_head(entry) + entry.payload for entry in entries)
        data = _checksum(body) + body
        was_full, self._is_full = self._is_full, len(data) > self._left_bytes()
        if self._is_full:
            if not was_full:
                self._on_error(f"{self._folder} is full, so the backup may have a gap")
            return
        self._folder.mkdir(mode=0o700, exist_ok=True)
        span = (entries[0].index, entries[-1].index)
        draft = self._folder / _DRAFT_NAME
        with draft.open("wb") as file:
            file.write(data)
            file.flush()
            sync_data(file.fileno())
        draft.replace(self._path(span))
        self._sizes[span] = len(data)

    def _trim(self, saved_index: int) -> None:
        for span in [span for span in self._sizes if span[1] <= saved_index]:
            self._remove(span)
        while self._sizes and self._left_bytes() < 0:
            self._remove(max(self._sizes))  # the newest are of no use without the oldest

    def _remove(self, span: tuple[int, int]) -> None:
        self._path(span).unlink(missing_ok=True)
        del self._sizes[span]


def _checksum(body: bytes | memoryview) -> bytes:
    return zlib.crc32(body).to_bytes(4, "little")
