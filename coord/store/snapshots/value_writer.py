"""Writes the large values of an incremental snapshot, each of them once."""

from collections.abc import Container, Generator, Iterable

from coord.protocol.model import KeyValue
from coord.store.large.locations import Locations, decode_locations, encode_locations
from coord.store.large.values import LargeValue, large_value_of
from coord.store.part import Part, PartWriter

_VALUE_WORK = 2  # in units of about a microsecond


class ValueWriter:
    """Gives large values a location in the files of one snapshot.

    The generators yield the work of each value, so that the caller can pass on what was written
    before the next value is read.

    Args:
        writer: takes the new parts.
        kept_files: the files that may be used again. Values in any other are copied.
    """

    def __init__(self, writer: PartWriter, kept_files: Container[int]) -> None:
        self._writer = writer
        self._kept_files = kept_files
        self._copies: dict[Part, Part] = {}
        self._moved: dict[int, tuple[LargeValue, Part]] = {}  # by the identity of the value

    def write(self, rows: Iterable[KeyValue | None]) -> Generator[int, None, Locations]:
        """Return the locations of the large values among some rows."""
        parts: dict[int, Part] = {}
        for row, value in enumerate(map(large_value_of, rows)):
            if value is not None:
                parts[row] = self._place_value(value)
                yield _VALUE_WORK
        return encode_locations(parts)

    def keep(self, locations: Locations) -> Generator[int, None, Locations]:
        """Return the locations of values that are on disk; the same object if none has moved."""
        if all(in_file.file.id in self._kept_files for in_file in locations):
            return locations
        parts: dict[int, Part] = {}
        for row, part in decode_locations(locations).items():
            parts[row] = self._place_part(part)
            yield _VALUE_WORK
        return encode_locations(parts)

    def adopt(self) -> None:
        """Free the memory of the written values, whose files must be durable and open."""
        for value, part in self._moved.values():
            value.move(part)
        self._moved.clear()
        self._copies.clear()

    def _place_value(self, value: LargeValue) -> Part:
        if id(value) in self._moved:
            return self._moved[id(value)][1]
        source = value.source
        part = self._writer.add(source) if isinstance(source, bytes) else self._place_part(source)
        if part is not source:
            self._moved[id(value)] = (value, part)
        return part

    def _place_part(self, part: Part) -> Part:
        if part.file.id in self._kept_files:
            return part
        if part not in self._copies:
            self._copies[part] = self._writer.add(part)
        return self._copies[part]
