"""Writes the log: appends records, starts segments, records snapshots, finds removable segments.

Not thread safe, apart from the reserve. Each record is durable when the call returns. After any
OSError other than "no space", the log is unusable and the process must exit without a retry,
because a failed sync may have dropped the data (ATC'20). On "no space", the partial write is
removed, the reserve file is deleted, and the write is tried once more.

A disk that has never had 128 MiB free has no reserve file. With a lowered `--disk-reserve-bytes`, a
fast writer can fill such a disk before writes are rejected. The member then stops until somebody
frees space and starts it again.
"""

import threading
from collections import deque
from collections.abc import Iterable, Sequence
from typing import NamedTuple

import attrs
import msgspec

from coord.protocol import limits
from coord.raft.messages import HardState, Write
from coord.wal import items, record
from coord.wal.disk import Buffer, Disk, File, is_full
from coord.wal.growth import LogGrowth
from coord.wal.identity import Identity
from coord.wal.items import SnapshotMark
from coord.wal.record import Link
from coord.wal.segment import HEAD_BYTES, SegmentHead, encode_head, segment_name
from coord.wal.watermark import Watermark, WatermarkFile

RESERVE_NAME = "reserve"
_ROOM_BYTES = 1 * limits.KIB  # space for a hard state in a record of entries
_MEAN_RECORDS = 32  # the moving average of record sizes follows about this many
_EARLY_SHARE = 8  # a snapshot ends a segment that is at least 1/8 full, so that it can be removed


@attrs.frozen
class LogSettings:
    """Sizes of the log files, in bytes."""

    segment_bytes: int = limits.SEGMENT_BYTES
    # Zero bytes written in advance, so that a sync need not change the file length.
    fill_bytes: int = 1 * limits.MIB
    reserve_bytes: int = limits.DISK_RESERVE_BYTES
    # No zeros follow a record this large: writing its space twice would cost more than it saves.
    large_record_bytes: int = 128 * limits.KIB
    # Nor while recent records are this large on average, because they would overwrite the zeros.
    large_mean_bytes: int = 16 * limits.KIB
    # So much log may be kept for a member that is behind, even if the snapshot is smaller.
    kept_bytes_min: int = 0


class OpenSegment(msgspec.Struct):
    """The segment being written."""

    file: File
    number: int
    end: int
    filled: int
    """Length of the file; it contains zero bytes from `end` on."""
    last_record: int = HEAD_BYTES
    """Offset of the record that ends at `end`."""


class LogEnd(NamedTuple):
    """Where the durable log ends."""

    segment: int
    last_record: int
    offset: int
    link: Link


class LogState(msgspec.Struct, frozen=True):
    """Data to repeat in the header of the next segment."""

    link: Link
    hard_state: HardState
    mark: SnapshotMark | None
    last_index: int


class Log:
    """The write side of the log.

    The "reserve" is a file that only occupies space, and is deleted when the disk is full so that
    writes can continue. A "mark" is a log item that says which snapshot replaces older entries.
    """

    def __init__(
        self,
        disk: Disk,
        identity: Identity,
        settings: LogSettings,
        state: LogState,
        segment: OpenSegment,
        finished: Sequence[tuple[int, int]] = (),
        sizes: Iterable[tuple[int, int]] = (),
    ) -> None:
        """Continue a log that recovery has read and made durable.

        Args:
            disk: the disk.
            identity: the identity of the log.
            settings: sizes.
            state: the state after recovery.
            segment: the last segment, open.
            finished: (number, last index of the log when it ended) of each older segment,
                oldest first.
            sizes: (index, payload bytes) of the entries that no snapshot covers.
        """
        self._disk = disk
        self.identity = identity
        self._settings = settings
        self._state = state
        self._segment = segment
        self._finished = deque(finished)
        self._finished_sizes = deque([settings.segment_bytes] * len(finished))  # at most
        self._finished_bytes = sum(self._finished_sizes)
        self._zeros = memoryview(bytes(settings.fill_bytes))
        self._mean_record_bytes = 0.0
        self._reserved = RESERVE_NAME in disk.list()
        self._reserve_lock = threading.Lock()
        self.lacks_reserve = False
        """Whether the reserve file was deleted, or did not fit when the log was opened."""
        self.is_out_of_space = False
        """Whether the disk was full at a write, or when restoring the reserve since then.

        The free space reported by the system may exceed the user's quota.
        """
        self._growth = LogGrowth()
        for last_index, size_bytes in sizes:
            self._growth.add(last_index, size_bytes)
        self.first_segment = finished[0][0] if finished else segment.number
        """Number of the oldest segment that is needed; other threads may read it."""
        self.end = self._end()
        """The durable end; other threads may read it."""
        self.watermark = WatermarkFile(disk, self._watermark())

    @property
    def mark(self) -> SnapshotMark | None:
        """The current snapshot recorded in the log."""
        return self._state.mark

    @property
    def last_index(self) -> int:
        """Index of the last entry, or of the snapshot if there are none."""
        return self._state.last_index

    @property
    def uncovered_bytes(self) -> int:
        """Size of the entries written since the last snapshot."""
        return self._growth.uncovered_bytes

    @property
    def removable_bytes(self) -> int:
        """Size of the segments that a snapshot of all entries would remove; for any thread."""
        return self._finished_bytes + self._is_worth_ending * self._segment.end

    @property
    def _is_worth_ending(self) -> bool:
        return self._segment.end - HEAD_BYTES >= self._settings.segment_bytes // _EARLY_SHARE

    def append(self, writes: Sequence[Write]) -> None:
        """Make all writes durable, in order, with one sync if they fit in one record.

        Raises:
            OSError: the log is unusable; end the process.
        """
        body: list[Buffer] = []
        size = 0
        hard_state = self._state.hard_state
        last_index = self._state.last_index
        floor = self._state.mark.meta.index if self._state.mark is not None else 0
        room = record.RECORD_BYTES_MAX - _ROOM_BYTES
        for write in writes:
            if size > room:
                self._put(body, hard_state, last_index)
                body = []
                size = 0
            held_back: HardState | None = None
            if write.hard_state is not None:
                assert write.hard_state.term >= hard_state.term, "a term never decreases"
                if size + _entries_bytes(write) <= room:
                    hard_state = write.hard_state
                else:
                    # The entries will be split, and a crash may come in between: the entries on
                    # disk that they replace must not count as committed, so the index comes last.
                    held_back = write.hard_state
                    hard_state = HardState(held_back.term, held_back.vote, hard_state.commit)
                body.append(items.encode_hard_state(hard_state))
                size += len(body[-1])
            for entry in write.entries:
                # A gap, or a change below a snapshot, must never be written.
                assert floor < entry.index <= last_index + 1, (entry.index, floor, last_index)
                need = items.ENTRY_OVERHEAD_BYTES + len(entry.payload)
                if size + need > room:
                    self._put(body, hard_state, last_index)
                    body = []
                    size = 0
                body += items.encode_entry_head(entry), entry.payload
                size += need
                last_index = entry.index
            if held_back is not None:
                hard_state = held_back
                body.append(items.encode_hard_state(hard_state))
                size += len(body[-1])
        if body:
            self._put(body, hard_state, last_index)

    def put_mark(self, mark: SnapshotMark, keep_suffix: bool) -> None:
        """Record durably that the snapshot `mark` replaces the log up to its index.

        The snapshot file must already be durable under its final name.

        Raises:
            OSError: the log is unusable; end the process.
        """
        old = self._state.mark
        assert old is None or old.meta.index <= mark.meta.index, (
            "a snapshot's index never decreases"
        )
        if self._is_worth_ending and self._disk.free_bytes() >= 2 * self._settings.fill_bytes:
            self._rotate()
        last_index = self._state.last_index
        if not keep_suffix or mark.meta.index > last_index:
            last_index = mark.meta.index
        self._put([items.encode_mark(mark, keep_suffix)], self._state.hard_state, last_index)
        self._state = msgspec.structs.replace(self._state, mark=mark)
        self._growth.cover(mark.meta.index)

    def take_obsolete(self) -> list[str]:
        """Return the names of segments that are no longer needed after the durable mark.

        Remove them in this order, so that a crash leaves no gap.
        """
        names: list[str] = []
        mark = self._state.mark
        while mark is not None and self._finished and self._finished[0][1] <= mark.meta.index:
            names.append(segment_name(self._finished.popleft()[0]))
            self._finished_bytes -= self._finished_sizes.popleft()
        self.first_segment += len(names)
        return names

    def close(self) -> None:
        """Close the files; everything is already durable."""
        self._segment.file.close()
        self.watermark.close()

    def _end(self) -> LogEnd:
        segment = self._segment
        return LogEnd(segment.number, segment.last_record, segment.end, self._state.link)

    def _watermark(self) -> Watermark:
        link = self._state.link
        return Watermark(link.log, self._segment.number, link.sequence - 1, self._state.last_index)

    def _put(self, body: list[Buffer], hard_state: HardState, last_index: int) -> None:
        """Write one record durably, and update the hard state and last index."""
        size = record.HEADER_BYTES + record.padded(sum(map(len, body)))
        segment = self._segment
        if segment.end + size > self._settings.segment_bytes and segment.end > HEAD_BYTES:
            self._rotate()
        buffers, link = record.encode(body, self._state.link)
        self._write_record(buffers, size)
        self._state = LogState(link, hard_state, self._state.mark, last_index)
        self._growth.add(last_index, size)
        self.end = self._end()
        self.watermark.advance(self._watermark())

    def _write_record(self, buffers: list[Buffer], size: int) -> None:
        had_reserve = self._reserved
        try:
            self._write_at_end(buffers, size)
        except OSError as error:
            if not is_full(error):
                raise
            # First free the reserve: on copy-on-write file systems, truncating also needs space.
            is_released = self.release_reserve() or had_reserve
            self._cut_to_end()
            if not is_released:
                raise
            self._write_at_end(buffers, size)

    def _write_at_end(self, buffers: list[Buffer], size: int) -> None:
        segment = self._segment
        end = segment.end + size
        filled = segment.filled
        self._mean_record_bytes += (size - self._mean_record_bytes) / _MEAN_RECORDS
        if end > filled:
            step = self._settings.fill_bytes
            is_large = size >= self._settings.large_record_bytes
            is_large |= self._mean_record_bytes >= self._settings.large_mean_bytes
            filled = end if is_large else -(-end // step) * step
            buffers = [*buffers, self._zeros[: filled - end]]
        segment.file.write_durable(segment.end, buffers)
        segment.last_record = segment.end
        segment.end = end
        segment.filled = filled

    def _cut_to_end(self) -> None:
        """Remove a partially written record, so that no later one follows it."""
        self._segment.file.truncate(self._segment.end)
        self._segment.file.sync()
        self._segment.filled = self._segment.end

    def _rotate(self) -> None:
        """Start the next segment, then seal the old one."""
        old = self._segment
        old_link = self._state.link
        had_reserve = self._reserved
        try:
            self._start_segment()
        except OSError as error:
            if not is_full(error):
                raise
            if not (self.release_reserve() or had_reserve):
                raise
            self._start_segment()
        self._finished.append((old.number, self._state.last_index))
        self._finished_sizes.append(old.end)
        self._finished_bytes += old.end
        # A crash may lose the seal without harm: it only proves that there was a next segment.
        seal, _ = record.encode(items.SEAL_BODY, old_link)
        old.file.write_durable(old.end, seal)
        old.file.close()

    def _start_segment(self) -> None:
        old = self._segment
        self._segment, link = start_segment(
            self._disk,
            self.identity,
            self._settings,
            self._state,
            old.number + 1,
            old.end,
        )
        self._state = msgspec.structs.replace(self._state, link=link)

    def release_reserve(self) -> bool:
        """Delete the reserve file; False if there is none.

        The thread of the snapshots may call it too, also between a failed write and its repetition.
        """
        with self._reserve_lock:
            if not self._reserved:
                return False
            self._disk.remove(RESERVE_NAME)
            self._disk.sync_directory()
            self._reserved = False
            self.lacks_reserve = True
            self.is_out_of_space = True
            return True

    def reserve_regained(self) -> None:
        """Note that the reserve file exists again, or that the file system supports none."""
        with self._reserve_lock:
            self._reserved = RESERVE_NAME in self._disk.list()
            self.lacks_reserve = False
            self.is_out_of_space = False


def _entries_bytes(write: Write) -> int:
    """Return the size of a write's entries in a record."""
    return sum(items.ENTRY_OVERHEAD_BYTES + len(entry.payload) for entry in write.entries)


def start_segment(
    disk: Disk,
    identity: Identity,
    settings: LogSettings,
    state: LogState,
    number: int,
    previous_end: int,
) -> tuple[OpenSegment, Link]:
    """Create a durable segment with its header and first record.

    Returns:
        The open segment, and the state of the record chain.

    Raises:
        OSError: the segment was not created.
    """
    link = state.link
    head = SegmentHead(
        cluster=identity.cluster,
        node=identity.node,
        log=link.log,
        number=number,
        sequence=link.sequence,
        previous=link.previous,
        previous_end=previous_end,
        base_index=state.last_index,
    )
    body: list[Buffer] = [items.encode_hard_state(state.hard_state)]
    if state.mark is not None:
        body.append(items.encode_mark(state.mark, keep_suffix=True))
    buffers, next_link = record.encode(body, link)
    end = HEAD_BYTES + sum(map(len, buffers))
    filled = max(settings.fill_bytes, end)
    name = segment_name(number)
    temporary = f"{name}.tmp"
    file = disk.create(temporary)
    try:
        file.write_durable(0, [encode_head(head), *buffers, bytes(filled - end)])
        disk.rename(temporary, name)
        disk.sync_directory()
    except OSError:
        file.close()
        if temporary in disk.list():
            disk.remove(temporary)
        raise
    return OpenSegment(file, number, end, filled), next_link
