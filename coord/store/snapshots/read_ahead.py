"""Reads rows of a snapshot before they are needed, and holds them outside of the store."""

from collections import deque
from collections.abc import Callable, Iterator

import msgspec

from coord.protocol.model import KeyValue
from coord.store.large.values import large_value_of
from coord.store.snapshots.blocks import Undo

Spill = Callable[[bytes], Callable[[], bytes]]
"""Stores bytes outside of memory, and returns a function that reads them back."""


class ReadAhead[Row: KeyValue | Undo | bytes]:
    """Yields the same slices as its source, whether or not they were read ahead."""

    def __init__(self, source: Iterator[list[Row]], decode: Callable[[bytes], list[Row]]) -> None:
        self._source = source
        self._decode = decode
        # For each slice: its encoded rows, and by position those that only refer to their value.
        self._spilled: deque[tuple[Callable[[], bytes], dict[int, Row]]] = deque()

    def __iter__(self) -> ReadAhead[Row]:
        return self

    def __next__(self) -> list[Row]:
        if not self._spilled:
            return next(self._source)
        read, large_rows = self._spilled.popleft()
        rows = self._decode(read())
        for position, row in large_rows.items():
            rows.insert(position, row)
        return rows

    def spill_next(self, spill: Spill) -> bool:
        """Read one more slice ahead; return False if the source is exhausted."""
        rows = next(self._source, None)
        if rows:
            large_rows = {position: row for position, row in enumerate(rows) if _is_large(row)}
            others = [row for position, row in enumerate(rows) if position not in large_rows]
            self._spilled.append((spill(msgspec.msgpack.encode(others)), large_rows))
        return rows is not None


def _is_large(row: KeyValue | Undo | bytes) -> bool:
    version = row.before if isinstance(row, Undo) else row
    return isinstance(version, KeyValue) and large_value_of(version) is not None
