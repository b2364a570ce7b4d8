"""Writers: numbered writes are applied once, and a repeated number gets its first answer.

The answers of a writer are stored in runs of consecutive numbers, normally one per frame, so that a
frame in the expected order costs one append, however many writes it has. `ack_below` of each frame
tells which answers the client has; these are deleted (Raft dissertation, section 6.3, with a window
instead of a single outstanding request).

A number whose answer was deleted, or whose writer is not registered, may have been applied before.
It is refused with WRITER_EXPIRED and not applied.

Large answers of all writers share a limit. Beyond it, those of the writers that have been silent
for longest are evicted, and a repetition of their numbers ends as "maybe done".
"""

from bisect import bisect_right, insort
from heapq import heapify, heappop, heappush, heapreplace

import msgspec

from coord.errors import ErrorCode
from coord.protocol import limits
from coord.protocol.requests import ErrorReply, Reply
from coord.store.order import OrderedKeys
from coord.store.scan import FrozenScan, next_int
from coord.store.sizes import memory_bytes

INTERNAL_WRITER = 1
"""The node's own writes: not recorded, always applied."""

Run = tuple[int, tuple[Reply, ...]]
"""The first number, and the answers to consecutive numbers from there on."""


LARGE_BYTES = 8192  # in memory; members must agree on it
_EVICTED = ErrorReply(int(ErrorCode.LOST_ANSWER), "its answer was too large to be kept")
_HEAP_SLACK = 1024  # heap entries of deleted writers that are tolerated


class WriterState(msgspec.Struct, frozen=True, array_like=True):
    """A writer in a snapshot: runs trimmed to `floor`, with adjacent ones joined."""

    writer: int
    ttl_ms: int
    seen_ms: int
    floor: int
    runs: tuple[Run, ...]


class Writer:
    """A registered writer with its stored answers."""

    __slots__ = ("expected", "floor", "kept", "runs", "seen_ms", "ttl_ms")

    def __init__(self, ttl_ms: int, seen_ms: int) -> None:
        self.ttl_ms = ttl_ms
        self.seen_ms = seen_ms
        self.floor = 1
        """All lower numbers are acknowledged; 0 is the registration of the writer."""
        self.expected = 1
        """The number after the greatest one stored or acknowledged."""
        self.runs: list[Run] = []
        self.kept = 0
        """Number of unacknowledged answers, which is the same on all members."""

    @classmethod
    def restored(cls, state: WriterState) -> Writer:
        """Build from a snapshot row."""
        writer = cls(state.ttl_ms, state.seen_ms)
        writer.floor = state.floor
        writer.runs = list(state.runs)
        writer.kept = sum(len(replies) for _, replies in writer.runs)
        writer.expected = max([state.floor, *(first + len(run) for first, run in writer.runs)])
        return writer

    def acknowledge(self, floor: int) -> None:
        """Delete the answers to numbers below `floor`."""
        if floor <= self.floor:
            return
        before = self.floor
        self.floor = floor
        self.expected = max(self.expected, floor)
        gone = 0
        for first, replies in self.runs:
            if first >= floor:
                break
            end = first + len(replies)
            self.kept -= max(min(end, floor) - max(first, before), 0)
            if end <= floor:
                gone += 1
        del self.runs[:gone]

    def answer(self, number: int) -> Reply | None:
        """Return the stored answer to a number, None if there is none."""
        at = bisect_right(self.runs, number, key=lambda run: run[0]) - 1
        if at < 0:
            return None
        first, replies = self.runs[at]
        return replies[number - first] if number - first < len(replies) else None

    def record(self, first: int, replies: tuple[Reply, ...]) -> None:
        """Store the answers to new numbers."""
        self.kept += len(replies)
        if first >= self.expected:
            self.runs.append((first, replies))
            self.expected = first + len(replies)
        else:
            insort(self.runs, (first, replies), key=lambda run: run[0])
            self.expected = max(self.expected, first + len(replies))

    def evict(self, number: int) -> None:
        """Replace a stored answer by the note that it is lost."""
        at = bisect_right(self.runs, number, key=lambda run: run[0]) - 1
        first, replies = self.runs[at]
        place = number - first
        self.runs[at] = (first, (*replies[:place], _EVICTED, *replies[place + 1 :]))


def freeze_writer(writer_id: int, writer: Writer) -> WriterState:
    """Return the snapshot form of a writer, which does not depend on the order of events."""
    joined: list[tuple[int, list[Reply]]] = []
    for first, replies in writer.runs:
        trimmed = max(writer.floor - first, 0)
        if joined and joined[-1][0] + len(joined[-1][1]) == first:
            joined[-1][1].extend(replies)
        else:
            joined.append((first + trimmed, list(replies[trimmed:])))
    runs = tuple((first, tuple(replies)) for first, replies in joined)
    return WriterState(writer_id, writer.ttl_ms, writer.seen_ms, writer.floor, runs)


WriterScan = FrozenScan[int, Writer, WriterState]


class Writers:
    """All registered writers."""

    __slots__ = ("_heap", "_large", "_order", "large_bytes", "scans", "table")

    def __init__(self) -> None:
        self.table: dict[int, Writer] = {}
        self._order: OrderedKeys[int] = OrderedKeys()
        self._heap: list[tuple[int, int]] = []
        self.scans: list[WriterScan] = []
        self._large: dict[int, dict[int, int]] = {}  # sizes of answers, by writer and number
        self.large_bytes = 0
        """The memory of the large answers that are stored."""

    @classmethod
    def restored(cls, states: list[WriterState]) -> Writers:
        """Build from snapshot rows in ascending order of id."""
        writers = cls()
        writers.table = {row.writer: Writer.restored(row) for row in states}
        writers._order = OrderedKeys.of_sorted([row.writer for row in states])
        writers._heap = [(row.seen_ms + row.ttl_ms, row.writer) for row in states]
        heapify(writers._heap)
        for row in states:
            for first, replies in row.runs:
                writers.count_large(row.writer, first, replies)
        return writers

    def scan(self) -> WriterScan:
        """Start a scan over all current writers; the caller must remove it from `scans`."""
        scan: WriterScan = FrozenScan(self._order, self.table, freeze_writer, 0, next_int)
        self.scans.append(scan)
        return scan

    def open(self, writer_id: int, ttl_ms: int, now_ms: int) -> int | None:
        """Register a writer; no effect if it is already registered.

        Returns:
            Its time to live in milliseconds; None if there are too many writers.
        """
        writer = self.seen(writer_id, now_ms)
        if writer is None:
            if len(self.table) >= limits.WRITERS_MAX:
                return None
            for scan in self.scans:
                scan.before_change(writer_id, None)
            writer = self.table[writer_id] = Writer(ttl_ms, now_ms)
            self._order.add(writer_id)
            heappush(self._heap, (now_ms + ttl_ms, writer_id))
        return writer.ttl_ms

    def seen(self, writer_id: int, now_ms: int) -> Writer | None:
        """Return a registered writer for a change, and restart its time to live."""
        writer = self.table.get(writer_id)
        if writer is not None:
            for scan in self.scans:
                scan.before_change(writer_id, writer)
            writer.seen_ms = now_ms
        return writer

    def acknowledge(self, writer_id: int, floor: int) -> None:
        """Delete a writer's answers to numbers below `floor`."""
        self.table[writer_id].acknowledge(floor)
        if sizes := self._large.get(writer_id):
            for number in [number for number in sizes if number < floor]:
                self.large_bytes -= sizes.pop(number)

    def count_large(self, writer_id: int, first: int, replies: tuple[Reply, ...]) -> None:
        """Note which of some newly stored answers are large."""
        for number, size_bytes in enumerate(map(memory_bytes, replies), first):
            if size_bytes >= LARGE_BYTES:
                self._large.setdefault(writer_id, {})[number] = size_bytes
                self.large_bytes += size_bytes

    def evict(self, bytes_max: int) -> None:
        """Evict large answers until the others have at most this size."""
        for writer_id in sorted(
            self._large, key=lambda writer_id: (self.table[writer_id].seen_ms, writer_id)
        ):
            writer = self.table[writer_id]
            sizes = self._large[writer_id]
            for number in sorted(sizes):
                if self.large_bytes <= bytes_max:
                    return
                for scan in self.scans:
                    scan.before_change(writer_id, writer)
                writer.evict(number)
                self.large_bytes -= sizes.pop(number)
            del self._large[writer_id]

    def close(self, writer_id: int) -> None:
        """Delete a registered writer."""
        for scan in self.scans:
            scan.before_change(writer_id, self.table[writer_id])
        del self.table[writer_id]
        self.large_bytes -= sum(self._large.pop(writer_id, {}).values())
        self._order.remove(writer_id)
        if len(self._heap) > 2 * len(self.table) + _HEAP_SLACK:
            self._heap = [(left.seen_ms + left.ttl_ms, key) for key, left in self.table.items()]
            heapify(self._heap)

    def expire(self, now_ms: int) -> None:
        """Delete writers whose time to live has passed since their last frame."""
        while self._heap and self._heap[0][0] <= now_ms:
            heap = self._heap  # closing a writer may have created a new heap
            deadline_ms, writer_id = heap[0]
            writer = self.table.get(writer_id)
            if writer is None:
                heappop(heap)
            elif writer.seen_ms + writer.ttl_ms > deadline_ms:
                heapreplace(heap, (writer.seen_ms + writer.ttl_ms, writer_id))
            else:
                heappop(heap)
                self.close(writer_id)
