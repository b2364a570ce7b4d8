"""References to data in part files, and the writer that lays out new files.

A part is a piece of the store's data on disk. Snapshots refer to it by file and offset, so
consecutive snapshots can share it without writing it again.
"""

from collections.abc import Iterator, Mapping
from typing import Any

import msgspec

from coord.protocol import limits
from coord.protocol.parts import PART_HEADER_BYTES, NewParts, PartReader

FILE_BYTES = 64 * limits.MIB


class PartFile:
    """A part file, which is encoded as its id. Whoever has one of its parts keeps it readable."""

    __slots__ = ("id", "reader")

    def __init__(self, file_id: int, reader: PartReader | None = None) -> None:
        self.id = file_id
        self.reader = reader
        """None until the file is durable."""


class Part(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The location of a part on disk; its size includes its header."""

    file: PartFile
    offset: int
    size_bytes: int


def bytes_of(part: bytes | Part) -> bytes:
    """Return bytes that are in memory or on disk.

    Raises:
        DamagedPart: they cannot be read.
    """
    if isinstance(part, bytes):
        return part
    assert part.file.reader is not None, "only durable parts are used"
    return part.file.reader.read(part.offset, part.size_bytes)


def encode(value: object) -> bytes:
    """Encode a value that may contain `Part` references."""
    return msgspec.msgpack.encode(value, enc_hook=lambda file: file.id)


def decoder(kind: Any, files: Mapping[int, PartFile]) -> msgspec.msgpack.Decoder[Any]:
    """Return a decoder for values with `Part` references, which must point into `files`."""

    def find(_kind: type, file_id: int) -> PartFile:
        if file_id not in files:
            raise ValueError(f"it refers to the unknown part file {file_id}")
        return files[file_id]

    return msgspec.msgpack.Decoder(kind, dec_hook=find)


class PartWriter:
    """Appends parts to new files, whose ids count up from `first_id`."""

    def __init__(self, first_id: int) -> None:
        self.files: list[PartFile] = []
        self.waiting_bytes = 0
        self._first_id = first_id
        self._offset = 0  # in the last file; 0: the next part begins a new one
        self._waiting: dict[int, list[bytes]] = {}

    def add(self, source: bytes | Part) -> Part:
        """Queue new bytes or a copy of a part, and return its new location."""
        data = bytes_of(source)
        if not 0 < self._offset < FILE_BYTES:
            self.files.append(PartFile(self._first_id + len(self.files)))
            self._offset = 0
        part = Part(self.files[-1], self._offset, PART_HEADER_BYTES + len(data))
        self._waiting.setdefault(part.file.id, []).append(data)
        self._offset += part.size_bytes
        self.waiting_bytes += part.size_bytes
        return part

    def end_file(self) -> None:
        """Let the next part begin a new file."""
        self._offset = 0

    def take(self) -> Iterator[NewParts]:
        """Remove and yield the queued parts."""
        waiting = self._waiting
        self._waiting = {}
        self.waiting_bytes = 0
        return map(NewParts, waiting, waiting.values(), strict=False)
