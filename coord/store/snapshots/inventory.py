"""Which parts the newest snapshot uses, and which files the next one should empty.

A file is removed when no snapshot uses it. Most die whole, because data of one kind and age is
written together. From the others, the parts in use are copied once they are less than half, which
at most doubles the writes. On a disk that is nearly full, space counts for more than writes.
"""

from collections import Counter

import msgspec

from coord.protocol.parts import PartReaders
from coord.store import part
from coord.store.large.locations import Locations
from coord.store.packed.page import Page
from coord.store.part import Part

SMALL_FILES_MAX = 24  # of more, the smaller half is merged: each takes a file descriptor
# A file is emptied if less than this share of it is in use: normally, and when space is tight.
_SPARSE_SHARE = 0.5
_TIGHT_SHARE = 0.85


class SavedPage(msgspec.Struct, frozen=True):
    """A page whose blocks are all on disk, and the part with their summaries."""

    page: Page
    part: Part
    block_bytes: Counter[int]
    """By file."""


def block_bytes(page: Page) -> Counter[int]:
    """Return the size of a page's blocks and large values in each file; all must be on disk."""
    sizes: Counter[int] = Counter()
    for block in page.blocks:
        for block_part in (block.names, block.rest):
            assert isinstance(block_part, Part)
            sizes[block_part.file.id] += block_part.size_bytes
        for in_file in block.large:
            sizes[in_file.file.id] += in_file.size_bytes
    return sizes


class Inventory(msgspec.Struct):
    """The parts of one snapshot."""

    pages: dict[int, SavedPage] = msgspec.field(default_factory=dict)
    """By the identity of the page, which is replaced whenever it changes."""
    groups: dict[bytes, Part] = msgspec.field(default_factory=dict)
    """Groups of unpacked keys, by a hash of their names and revisions."""
    used_bytes: Counter[int] = msgspec.field(default_factory=Counter)
    """By file."""

    def add(self, used: Part) -> Part:
        """Count a part as used, and return it."""
        self.used_bytes[used.file.id] += used.size_bytes
        return used

    def add_values(self, locations: Locations) -> None:
        """Count large values as used. A value that several versions share counts for each."""
        for in_file in locations:
            self.used_bytes[in_file.file.id] += in_file.size_bytes

    def add_page(self, saved: SavedPage) -> None:
        """Count a page and its blocks as used."""
        self.pages[id(saved.page)] = saved
        self.add(saved.part)
        self.used_bytes.update(saved.block_bytes)

    def waste_bytes(self, files: PartReaders, copy_bytes_max: int, is_tight: bool = False) -> int:
        """Return the space that can be freed by snapshots that each copy at most so much."""
        sparse = self._sparse(files, is_tight)
        sparse = [file_id for file_id in sparse if self.used_bytes[file_id] <= copy_bytes_max]
        return sum([files[file_id].size_bytes - self.used_bytes[file_id] for file_id in sparse])

    def files_to_keep(
        self, files: PartReaders, copy_bytes_max: int, is_tight: bool = False
    ) -> set[int]:
        """Return the files that the next snapshot may use; it copies its parts from the others."""
        small = [file_id for file_id in files if 4 * files[file_id].size_bytes < part.FILE_BYTES]
        small.sort(key=self.used_bytes.__getitem__)
        merged = small[: len(small) - SMALL_FILES_MAX // 2] if len(small) > SMALL_FILES_MAX else []
        kept = set(files)
        emptied = {*self._sparse(files, is_tight), *merged}
        for file_id in sorted(emptied, key=lambda n: (self.used_bytes[n], n)):
            copy_bytes_max -= self.used_bytes[file_id]
            if copy_bytes_max >= 0:
                kept.remove(file_id)
        return kept

    def _sparse(self, files: PartReaders, is_tight: bool) -> list[int]:
        share = _TIGHT_SHARE if is_tight else _SPARSE_SHARE
        return [
            file_id
            for file_id in files
            if self.used_bytes[file_id] < share * files[file_id].size_bytes
        ]
