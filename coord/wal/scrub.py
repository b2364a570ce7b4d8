"""Checks that a running member's data folder has everything that its next start needs.

Writes to an open file succeed even if it was deleted, truncated or replaced, so files are reopened
by name. Each check confirms that they exist and that the log ends with its newest record. It also
verifies some checksums, continuing a *pass* over all data.

A check runs every second, and covers up to 64 part files, and 2 MiB or 256 records.
"""

import math
from collections.abc import Generator, Iterator
from contextlib import closing, contextmanager

from coord.errors import Corruption
from coord.protocol import limits
from coord.protocol.parts import PartReaders
from coord.wal import record
from coord.wal.disk import ReadableDisk, ReadableFile, is_shortage
from coord.wal.identity import IDENTITY_BYTES, IDENTITY_NAME, Identity, decode_identity
from coord.wal.items import SnapshotMark
from coord.wal.log import LogEnd
from coord.wal.origin import ORIGIN_NAME, decode_origin
from coord.wal.part_files import part_name, verify_parts
from coord.wal.segment import HEAD_BYTES, SegmentHead, decode_head, segment_name
from coord.wal.snapshot import read_chunks, read_digest

CHECK_BYTES = 2 * limits.MIB  # verified by one check
PASS_CHECKS = 30  # minimum number of checks between the starts of two passes
_RECORD_COST_BYTES = 8 * limits.KIB  # a record counts as at least this much: parsing takes time
_PARTS_PER_CHECK = 64  # part files looked for by one check; a large store has thousands
_BLOCK_BYTES = 64 * limits.KIB


class Scrubber:
    """The checks of one folder. Call it only from the thread that removes the folder's files."""

    def __init__(self, folder: ReadableDisk, identity: Identity) -> None:
        self._folder = folder
        self._identity = identity
        self._has_origin = ORIGIN_NAME in folder.list()
        self._pass: Generator[int] | None = None
        self._checks_until_pass = 0
        # Part files outlive snapshots, so they have a pass of their own.
        self._unverified: dict[int, int] = {}  # the next offset to verify, by part file
        self._checks_until_parts_pass = 0
        self._checks = 0

    def check(
        self,
        first_segment: int,
        end: LogEnd,
        snapshot: SnapshotMark | None,
        parts: PartReaders | None = None,
    ) -> None:
        """Make one check.

        Args:
            first_segment: number of the oldest segment that is needed.
            end: a durable end of the log.
            snapshot: the snapshot that the log names.
            parts: its part files.

        Raises:
            Corruption: a file is missing, unreadable, damaged or replaced; the message names it.
        """
        try:
            self._check_owner(end.link.log)
            self._check_files(first_segment, end, snapshot)
            self._checks_until_pass -= 1
            if self._pass is None and self._checks_until_pass <= 0:
                self._checks_until_pass = PASS_CHECKS
                self._pass = self._verify(first_segment, end, snapshot)
            self._continue_pass()
            self._check_parts(parts or {})
        except OSError as error:
            if not is_shortage(error):  # else the next check tries again
                raise

    def end_pass(self) -> None:
        """Abandon the current pass, because its files are about to be removed or closed."""
        if self._pass is not None:
            self._pass.close()
            self._pass = None

    def _continue_pass(self) -> None:
        budget_bytes = CHECK_BYTES
        for size_bytes in self._pass or ():
            budget_bytes -= size_bytes
            if budget_bytes <= 0:
                return
        self._pass = None

    def _check_parts(self, parts: PartReaders) -> None:
        self._checks_until_parts_pass -= 1
        self._unverified = {
            part_id: offset for part_id, offset in self._unverified.items() if part_id in parts
        }
        if parts and not self._unverified and self._checks_until_parts_pass <= 0:
            self._unverified = dict.fromkeys(parts, 0)
            self._checks_until_parts_pass = PASS_CHECKS
        budget_bytes = CHECK_BYTES
        self._checks += 1
        # Each check opens every n-th part file, starting with a different one.
        stride = math.ceil(len(parts) / _PARTS_PER_CHECK)
        for index, (file_id, part) in enumerate(parts.items()):
            if (index + self._checks) % stride:
                continue
            with self._open(part_name(file_id)) as file:
                if file.size_bytes != part.size_bytes:
                    raise Corruption("truncated or replaced")
                if budget_bytes > 0 and file_id in self._unverified:
                    start = self._unverified.pop(file_id)
                    stop = min(start + budget_bytes, part.size_bytes)
                    stop = max(verify_parts(file, file_id, start, stop))
                    budget_bytes -= stop - start
                    if stop < part.size_bytes:
                        self._unverified[file_id] = stop

    def _check_owner(self, log: int) -> None:
        with self._open(IDENTITY_NAME) as file:
            if decode_identity(file.read(0, IDENTITY_BYTES + 1)) != (self._identity, log):
                raise Corruption("replaced by a file from another folder")
        if self._has_origin:
            with self._open(ORIGIN_NAME) as file:
                if decode_origin(file.read(0, file.size_bytes)).node != self._identity.node:
                    raise Corruption("replaced by a file from another folder")

    def _check_files(self, first_segment: int, end: LogEnd, snapshot: SnapshotMark | None) -> None:
        for number in range(first_segment, end.segment + 1):
            self._read_head(number, end.link.log)
        with self._open(segment_name(end.segment)) as file:
            header = record.decode_header(file.read(end.last_record, record.HEADER_BYTES), 0)
            if header is None or header.next_link() != end.link or file.size_bytes < end.offset:
                raise Corruption("truncated or replaced: its newest record is missing")
        if snapshot is not None:
            with self._open(snapshot.name) as file:
                if read_digest(file) != snapshot.digest:
                    raise Corruption("truncated or replaced")

    def _verify(
        self, first_segment: int, end: LogEnd, snapshot: SnapshotMark | None
    ) -> Generator[int]:
        """Read everything once; yield the cost of each step in bytes."""
        if snapshot is not None:
            with self._open(snapshot.name) as file:
                yield from map(len, read_chunks(file))
        heads = [
            self._read_head(number, end.link.log)
            for number in range(first_segment, end.segment + 1)
        ]
        ends = [*(head.previous_end for head in heads[1:]), end.offset]
        for head, offset in zip(heads, ends, strict=True):
            with self._open(segment_name(head.number)) as file:
                yield from _verify_records(file, head.link, offset)

    def _read_head(self, number: int, log: int) -> SegmentHead:
        with self._open(segment_name(number)) as file:
            head = decode_head(file.read(0, HEAD_BYTES))
            if (head.log, head.number) != (log, number):
                raise Corruption("replaced by another segment")
            return head

    @contextmanager
    def _open(self, name: str) -> Iterator[ReadableFile]:
        """Open a file, and turn errors in the block into a `Corruption` that names the file."""
        try:
            with closing(self._folder.open(name)) as file:
                yield file
        except Corruption as error:
            raise Corruption(f"{name}: {error}") from error
        except FileNotFoundError as error:
            raise Corruption(f"{name}: missing") from error
        except OSError as error:
            if is_shortage(error):
                raise
            raise Corruption(f"{name}: cannot be read: {error.strerror}") from error


def _verify_records(file: ReadableFile, link: record.Link, end: int) -> Iterator[int]:
    """Follow the chain of a segment up to `end`, reading many small records at once."""
    offset = HEAD_BYTES
    block = memoryview(b"")
    while offset < end:
        if len(block) < record.HEADER_BYTES:
            block = memoryview(file.read(offset, _BLOCK_BYTES))
        header = record.decode_header(block, 0)
        size_bytes = record.HEADER_BYTES + (header.padded_bytes if header is not None else 0)
        if len(block) < size_bytes:
            block = memoryview(file.read(offset, size_bytes))
        try:
            link = record.decode(block, 0, link)[1].next_link()
        except Corruption as error:
            raise Corruption(f"at {offset}: {error}") from error
        offset = offset + size_bytes
        block = block[size_bytes:]
        yield max(size_bytes, _RECORD_COST_BYTES)
