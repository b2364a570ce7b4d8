"""Reads committed entries from the log on disk, for followers that need more than memory has.

Segments also contain entries that a later leader replaced. An entry is therefore returned only
after a record whose commit index covers it. Recovery decides by the same rule what it may apply.

No failure here ends the member: the follower gets a snapshot instead. Only the thread of the
snapshot files uses this module. A read takes several steps, so that other jobs run in between.
"""

from collections import deque
from collections.abc import Generator, Iterator
from contextlib import closing
from typing import NamedTuple

from coord.errors import Corruption
from coord.protocol.limits import KIB
from coord.raft.log import ENTRY_OVERHEAD_BYTES
from coord.raft.messages import EntriesRead, EntriesWanted, Entry, HardState
from coord.wal import record
from coord.wal.disk import ReadableDisk
from coord.wal.items import Marked, decode_items
from coord.wal.kept_segments import open_segment, read_segment_head
from coord.wal.log import Log
from coord.wal.segment import HEAD_BYTES, SegmentHead

_BLOCK_BYTES = 256 * KIB  # read in one step, which takes a few milliseconds
_RECENT_BLOCKS = 128  # more than a leader has in flight, and may have to send again
_IDLE_CHECKS = 10  # after which the reader of a follower is dropped


class _NotAvailable(Exception):
    """The log on disk does not have the entries, or a snapshot is smaller."""


class _Position(NamedTuple):
    """The start of a record. All entries after `last_index` are in this record or later ones."""

    segment: int
    offset: int
    link: record.Link
    last_index: int


class _Cursor:
    """Reads the log forwards, and separates committed entries from those that may be replaced."""

    def __init__(self, start: _Position) -> None:
        self.position = start
        self.committed: deque[Entry] = deque()
        """In ascending order, with a gap where a snapshot was installed. The owner removes them."""
        self._pending: deque[Entry] = deque()

    def read_block(self, disk: ReadableDisk, stop: int) -> None:
        """Read one or more records of the current segment, which ends at the offset `stop`."""
        offset = self.position.offset
        with closing(open_segment(disk, self.position.segment)) as file:
            block = memoryview(file.read(offset, min(_BLOCK_BYTES, stop - offset)))
            if len(block) < (size_bytes := _first_record_bytes(block)):
                block = memoryview(file.read(offset, size_bytes))
        while True:
            block = block[self._take_record(block) :]
            if len(block) < _first_record_bytes(block):
                return

    def commit_to(self, index: int) -> None:
        """Note that the entries read so far are committed up to `index`."""
        while self._pending and self._pending[0].index <= index:
            self.committed.append(self._pending.popleft())

    def _take_record(self, block: memoryview) -> int:
        """Process the first record of a block, and return its size."""
        segment, offset, link, last_index = self.position
        body, header = record.decode(block, 0, link)
        commit = 0
        for item in decode_items(body):
            if isinstance(item, Entry):
                while self._pending and self._pending[-1].index >= item.index:
                    self._pending.pop()
                self._pending.append(item)
                last_index = item.index
            elif isinstance(item, HardState):
                commit = item.commit
            elif isinstance(item, Marked) and (
                not item.keep_suffix or item.mark.meta.index > last_index
            ):
                self._pending.clear()  # a snapshot has replaced the whole log
                last_index = item.mark.meta.index
        # Only now, because a commit index is written before the entries of its record.
        self.commit_to(commit)
        size_bytes = record.HEADER_BYTES + header.padded_bytes
        self.position = _Position(segment, offset + size_bytes, header.next_link(), last_index)
        return size_bytes


class _FollowerReader:
    """Answers the reads for one follower. Its generators yield after each block."""

    def __init__(self, disk: ReadableDisk, log: Log) -> None:
        self.idle_checks = 0
        self._disk = disk
        self._log = log
        self._cursor: _Cursor | None = None  # where the last read ended
        self._recent: deque[_Position] = deque(maxlen=_RECENT_BLOCKS)  # ascending

    def read(self, wanted: EntriesWanted, missed_bytes_max: int) -> Iterator[EntriesRead | None]:
        """Yield None after each step, and finally the answer."""
        cursor = self._cursor
        self._cursor = None
        try:
            if cursor is None or not _starts_at(cursor, wanted):
                cursor = yield from self._seek(wanted, missed_bytes_max)
            answer = yield from self._collect(cursor, wanted)
            self._cursor = cursor
        except _NotAvailable, Corruption, OSError:
            answer = EntriesRead(wanted)
        yield answer

    def _seek(self, wanted: EntriesWanted, missed_bytes_max: int) -> Generator[None, None, _Cursor]:
        """Return a cursor whose first entry is the last one that the follower may have."""
        for start in self._starts(wanted.prev_index):
            cursor = _Cursor(start)
            entries = cursor.committed
            while not entries or _may_precede(entries[-1], wanted):
                while len(entries) > 1:
                    entries.popleft()
                block_start = cursor.position
                if not self._advance(cursor, wanted):
                    raise _NotAvailable
                yield None
            if self._bytes_after(block_start) > missed_bytes_max:
                break
            if _may_precede(entries[0], wanted):
                while _may_precede(entries[1], wanted):
                    entries.popleft()
                return cursor
        raise _NotAvailable

    def _starts(self, index: int) -> Iterator[_Position]:
        """Yield positions before the entry `index`, the nearest one first."""
        for number in range(self._log.end.segment, 0, -1):
            head = self._head(number)
            recent = [start for start in self._recent if start.segment == number]
            starts = [_Position(number, HEAD_BYTES, head.link, head.base_index), *recent]
            yield from (start for start in reversed(starts) if start.last_index < index)

    def _collect(
        self, cursor: _Cursor, wanted: EntriesWanted
    ) -> Generator[None, None, EntriesRead]:
        """Take the entries after the cursor's first one, and leave the last of them there."""
        committed = cursor.committed
        prev = committed[0]
        entries: list[Entry] = []
        size_bytes = 0
        while size_bytes < wanted.size_bytes_max:
            if len(committed) == 1:
                if not self._advance(cursor, wanted):
                    break
                yield None
                continue
            entry = committed[1]
            size_bytes += len(entry.payload) + ENTRY_OVERHEAD_BYTES
            if entries and size_bytes > wanted.size_bytes_max:
                break
            if entry.index != committed.popleft().index + 1:
                raise _NotAvailable
            entries.append(entry)
        if wanted.size_bytes_max and not entries:
            raise _NotAvailable
        return EntriesRead(wanted, prev.index, prev.term, tuple(entries))

    def _advance(self, cursor: _Cursor, wanted: EntriesWanted) -> bool:
        """Read on; return False if the durable log has no more committed entries."""
        position = cursor.position
        end = self._log.end
        is_last = position.segment == end.segment
        stop = end.offset if is_last else self._head(position.segment + 1).previous_end
        if position.offset < stop:
            cursor.read_block(self._disk, stop)
            while self._recent and self._recent[-1][:2] >= position[:2]:
                self._recent.pop()
            self._recent.append(position)
        elif is_last:
            # The newest commit index is written only with the next entries.
            count = len(cursor.committed)
            cursor.commit_to(wanted.durable_commit)
            return len(cursor.committed) > count
        else:
            cursor.position = position._replace(segment=position.segment + 1, offset=HEAD_BYTES)
        return True

    def _bytes_after(self, position: _Position) -> int:
        end = self._log.end
        heads = map(self._head, range(position.segment + 1, end.segment + 1))
        return sum([head.previous_end for head in heads]) + end.offset - position.offset

    def _head(self, number: int) -> SegmentHead:
        return read_segment_head(self._disk, self._log.end.link.log, number)


class OldEntries:
    """The reads of all followers that catch up from the log on disk."""

    def __init__(self, disk: ReadableDisk, log: Log) -> None:
        self._disk = disk
        self._log = log
        self._readers: dict[int, _FollowerReader] = {}

    def read(self, wanted: EntriesWanted, missed_bytes_max: int) -> Iterator[EntriesRead | None]:
        """Start a read, which yields None after each step and finally the answer.

        A follower that lacks more than `missed_bytes_max` of the log gets no entries.
        """
        reader = self._readers.setdefault(wanted.to, _FollowerReader(self._disk, self._log))
        for answer in reader.read(wanted, missed_bytes_max):
            reader.idle_checks = 0
            yield answer

    def expire_readers(self) -> None:
        """Free the readers that are no longer used; called once a second."""
        for follower, reader in list(self._readers.items()):
            reader.idle_checks += 1
            if reader.idle_checks > _IDLE_CHECKS:
                del self._readers[follower]


def _may_precede(entry: Entry, wanted: EntriesWanted) -> bool:
    """Whether the follower may have this entry."""
    return entry.index <= wanted.prev_index and entry.term <= wanted.prev_term_max


def _starts_at(cursor: _Cursor, wanted: EntriesWanted) -> bool:
    first = cursor.committed[0]
    return first.index == wanted.prev_index and _may_precede(first, wanted)


def _first_record_bytes(block: memoryview) -> int:
    header = record.decode_header(block, 0)
    return record.HEADER_BYTES + (header.padded_bytes if header is not None else 0)
