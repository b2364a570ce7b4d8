"""How blocks of keys and chunks of history refer to large values on disk.

Their encoded rows have only the head of such a value. The locations are listed separately, so that
a snapshot can count the space in use, and move values to other files, without decoding any row.
These types are part of snapshot format 5.
"""

from collections.abc import Mapping
from struct import Struct
from typing import Any

import msgspec

from coord.protocol.parts import PART_HEADER_BYTES
from coord.store.part import Part, PartFile

_ENTRY = Struct("<HII")  # the row, and the offset and size of its part
_OVERHEAD_BYTES = 150  # of a `FileLocations` in memory


class FileLocations(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The locations of some rows' values in one part file."""

    file: PartFile
    size_bytes: int
    """Of all their parts, with the headers."""
    entries: bytes


Locations = tuple[FileLocations, ...]


def encode_locations(parts: Mapping[int, Part]) -> Locations:
    """Return the compact form of parts by row."""
    by_file: dict[PartFile, list[tuple[int, int, int]]] = {}
    for row, part in parts.items():
        by_file.setdefault(part.file, []).append((row, part.offset, part.size_bytes))
    return tuple(
        FileLocations(
            file,
            sum([size_bytes for _, _, size_bytes in entries]),
            b"".join([_ENTRY.pack(*entry) for entry in entries]),
        )
        for file, entries in by_file.items()
    )


def decode_locations(locations: Locations) -> dict[int, Part]:
    """Return the parts by row."""
    return {
        row: Part(in_file.file, offset, size_bytes)
        for in_file in locations
        for row, offset, size_bytes in _ENTRY.iter_unpack(in_file.entries)
    }


def stored_fields(holder: msgspec.Struct) -> Any:
    """Return what is encoded for a block or chunk, whose last field has its locations.

    That field is omitted if it is empty, so that the earlier formats keep their exact bytes.
    """
    fields = msgspec.structs.astuple(holder)
    return fields if fields[-1] else fields[:-1]


def without_rows(locations: Locations, mask: int) -> Locations:
    """Return the locations except those of the rows whose bit is set in `mask`."""
    if not (locations and mask):
        return locations
    parts = decode_locations(locations)
    return encode_locations({row: part for row, part in parts.items() if not mask >> row & 1})


def values_bytes(locations: Locations) -> int:
    """Return the total size of the values."""
    size_bytes = 0
    for in_file in locations:
        count = len(in_file.entries) // _ENTRY.size
        size_bytes += in_file.size_bytes - count * PART_HEADER_BYTES
    return size_bytes


def locations_bytes(locations: Locations) -> int:
    """Return the estimated memory of the locations themselves."""
    return sum([_OVERHEAD_BYTES + len(in_file.entries) for in_file in locations])
