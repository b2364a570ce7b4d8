"""What the store and the storage exchange about parts: data that several snapshots share.

A part is written once, into a part file that never changes afterwards. The store decides what the
parts are and where they go. The storage writes, checks, sends and removes the files.
"""

from collections.abc import Mapping
from typing import Protocol

import attrs
import msgspec

PART_HEADER_BYTES = 8  # before each part in its file


class DamagedPart(OSError):
    """A part cannot be read. The store may be half changed, and must not be used any more.

    It is no CoordError, because those may become answers.
    """


class PartReader(Protocol):
    """An open part file. It stays readable while it is referenced, also after its removal."""

    size_bytes: int

    def read(self, offset: int, size_bytes: int) -> bytes:
        """Return the part whose header is at `offset`; its size includes the header.

        Raises:
            DamagedPart: it is not what was written; names the file and the offset.
        """
        ...


PartReaders = Mapping[int, PartReader]
"""The part files of one snapshot, by id."""


@attrs.frozen
class NewParts:
    """Parts to append to a new file."""

    file: int
    parts: list[bytes]


class UsedFiles(msgspec.Struct, frozen=True):
    """The ids of all part files that a snapshot needs, new and old."""

    files: tuple[int, ...]
    has_large_values: bool = False
    """Whether the snapshot has format 5 and not 4, which the header of its file must tell."""


SnapshotChunk = bytes | NewParts | UsedFiles
"""An incremental snapshot consists of NewParts, then one UsedFiles, then the bytes of its file."""


def chunk_bytes(chunk: SnapshotChunk) -> int:
    """Return the size of the data in a chunk."""
    if isinstance(chunk, UsedFiles):
        return 0
    return sum(map(len, chunk.parts)) if isinstance(chunk, NewParts) else len(chunk)
