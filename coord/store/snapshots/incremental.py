"""Writes a snapshot of format 3 or 4: the parts that are new, and a list of all that are in use.

History, packed blocks and the rest each go to files of their own, because they live for different
times. The store is unchanged until `adopt`, so a snapshot that fails leaves no trace in it.
"""

from collections.abc import Callable, Container, Generator, Iterator
from hashlib import blake2b
from itertools import islice
from typing import TypeVar
from zlib import crc32

from msgspec.structs import replace

from coord.protocol import limits
from coord.protocol.model import KeyValue
from coord.protocol.parts import PartReaders, SnapshotChunk, UsedFiles
from coord.store.footprint import Footprint
from coord.store.mvcc import archive
from coord.store.mvcc.archive import Archive, Chunk, ChunkEncoder, Position, Segment
from coord.store.mvcc.history import Change
from coord.store.packed.block import PackedBlock
from coord.store.packed.page import Page
from coord.store.part import Part, PartWriter, encode
from coord.store.snapshots.blocks import (
    LEAN_MAGIC,
    PARTS_MAGIC,
    Block,
    HistoryParts,
    HistorySizes,
    KeyParts,
    PageParts,
)
from coord.store.snapshots.blockstream import BlockWriter
from coord.store.snapshots.ledger import Ledger, SavedPage, block_bytes
from coord.store.snapshots.snapshot import Contents
from coord.store.state import State

GROUP_BYTES = 32 * limits.KIB  # mean size of a group of unpacked keys
SLICE_WORK = 2_000  # in units of about a microsecond
_ROW_BYTES = 32
_BYTES_PER_WORK = 256
_LISTED_PAGES = 8  # in one block of the list, which is loaded without a pause
_LISTED_ROWS = 32

T = TypeVar("T")


class IncrementalSnapshot:
    """A snapshot that is being written.

    Args:
        state: captured now.
        footprint: of that state; it must have counted all changes.
        previous: the parts of the last snapshot that was adopted.
        kept_files: the files that may be used again. Parts in any other are copied.
        first_id: new files count up from this random number.
        chunk_bytes: target size of a chunk.
        is_lean: whether to write format 4, as it must if the archive is lean already.
    """

    def __init__(
        self,
        state: State,
        footprint: Footprint,
        previous: Ledger,
        kept_files: Container[int],
        first_id: int,
        chunk_bytes: int,
        is_lean: bool = False,
    ) -> None:
        self._is_lean = is_lean or state.space.archive.is_lean
        self._space, self._footprint = state.space, footprint
        self._contents = Contents(state, chunk_bytes)
        self._sizes = HistorySizes(footprint.steps(), state.space.history.bulky_revision)
        self.disk_bytes = footprint.disk_bytes - state.space.archive.size_bytes
        """After `adopt`: what the footprint would estimate if nothing had changed meanwhile."""
        self._totals = (footprint.changes, footprint.made_bytes)
        self._previous, self._ledger = previous, Ledger()
        self._kept_files = kept_files
        self._chunk_bytes = chunk_bytes
        self._writer = PartWriter(first_id)
        self._segments: list[Segment] = []
        # By the identity of the originals, which the contents keep alive.
        self._pages: dict[int, Page] = {}
        self._blocks: dict[int, PackedBlock] = {}  # by that of `rest`

    def chunks(self) -> Iterator[SnapshotChunk]:
        """Yield the chunks, each after a few milliseconds at most; some are empty."""
        writer, work = self._writer, 0
        for step_work in self._write_parts():
            work += step_work
            if writer.waiting_bytes >= self._chunk_bytes:
                work = 0
                yield from writer.take()
            elif work >= SLICE_WORK:
                work = 0
                yield b""
        yield from writer.take()
        yield UsedFiles(tuple(sorted(self._ledger.used_bytes)), self._is_lean)
        yield from BlockWriter(magic=LEAN_MAGIC if self._is_lean else PARTS_MAGIC).pieces(
            self._list()
        )
        self._contents.close()

    def __del__(self) -> None:
        self._contents.close()

    def adopt(self, files: PartReaders, hot_history_bytes: int) -> Ledger:
        """Free the memory of what is now durable in `files`; return the parts in use."""
        space, revision = self._space, self._contents.head.revision
        for file in self._writer.files:
            file.reader = files[file.id]
        for at, page in enumerate(space.packed.pages):
            if id(page) not in self._ledger.pages:
                space.packed.relocate(at, self._pages.get(id(page)) or self._relocated(page))
        space.packed.cache.clear()
        space.archive = Archive(
            space.archive.cache, self._segments, revision, is_lean=self._is_lean
        )
        self.disk_bytes += space.archive.size_bytes
        space.archive.cache.expire()
        self._footprint.evict_history(revision, hot_history_bytes)
        self._footprint.saved_totals = self._totals
        return self._ledger

    def _relocated(self, page: Page) -> Page:
        """Return a page that has changed meanwhile, with the new places of its old blocks."""
        blocks = [
            replace(block, names=saved.names, rest=saved.rest)
            if (saved := self._blocks.get(id(block.rest)))
            else block
            for block in page.blocks
        ]
        return replace(page, blocks=blocks)

    def _list(self) -> Iterator[Block]:
        ledger = self._ledger
        yield from self._contents.tables()
        yield from _listed(PageParts, [each.part for each in ledger.pages.values()], _LISTED_PAGES)
        yield from self._contents.packed_leases()
        yield from _listed(KeyParts, list(ledger.groups.items()), _LISTED_ROWS)
        yield from _listed(HistoryParts, self._segments, _LISTED_ROWS)
        yield self._sizes

    # --- the parts; each generator yields the work of a step ----------------------------------

    def _write_parts(self) -> Iterator[int]:
        yield from self._keep_history()
        yield from self._write_history()
        self._writer.end_file()
        pages: list[Page] = []
        for page in self._contents.packed.pages:
            pages.append((yield from self._write_blocks(page)))
        self._writer.end_file()
        yield from map(self._write_page, pages)
        yield from self._write_keys()

    def _placed(self, data: bytes | Part) -> Part:
        """Return a place for some bytes in this snapshot: the old one if possible."""
        if isinstance(data, Part) and data.file.id in self._kept_files:
            return data
        return self._writer.add(data)

    def _keep_history(self) -> Iterator[int]:
        for segment in self._contents.archive.since(self._contents.head.compact_revision):
            chunks = []
            for chunk in segment.chunks:
                chunks.append(Chunk(chunk.start, self._ledger.add(self._placed(chunk.part))))
                yield 1
            self._segments.append(Segment(chunks, segment.last))

    def _write_history(self) -> Iterator[int]:
        encoder, chunks, last = ChunkEncoder(), list[Chunk](), 0
        for start, changes, size_bytes in _chunked(
            self._contents.unarchived_changes(self._is_lean)
        ):
            if len(chunks) == archive.SEGMENT_CHUNKS:
                self._segments.append(Segment(chunks, last))
                chunks = []
            chunks.append(Chunk(start, self._ledger.add(self._placed(encoder.encode(changes)))))
            last = changes[-1].kv.mod_revision
            yield len(changes) + size_bytes // _BYTES_PER_WORK
        if chunks:
            self._segments.append(Segment(chunks, last))

    def _write_blocks(self, page: Page) -> Generator[int, None, Page]:
        """Return the page with all its blocks in files of this snapshot."""
        saved = self._previous.pages.get(id(page))
        if saved is not None and all(file in self._kept_files for file in saved.block_bytes):
            return page
        for block in page.blocks:
            names, rest = self._placed(block.names), self._placed(block.rest)
            if names is not block.names or rest is not block.rest:
                self._blocks[id(block.rest)] = replace(block, names=names, rest=rest)
            yield 2
        made = self._pages[id(page)] = self._relocated(page)
        return made

    def _write_page(self, page: Page) -> int:
        saved, work = self._previous.pages.get(id(page)), 2
        if saved is None or saved.part.file.id not in self._kept_files:
            saved = SavedPage(page, self._placed(encode(page.blocks)), block_bytes(page))
            work *= len(page.blocks)
        self._ledger.add_page(saved)
        return work

    def _write_keys(self) -> Iterator[int]:
        for rows in _grouped(self._contents.unpacked_slices()):
            versions = ([kv.key for kv in rows], [kv.mod_revision for kv in rows])
            name = blake2b(encode(versions), digest_size=16).digest()
            part = self._previous.groups.get(name)
            if part is None or part.file.id not in self._kept_files:
                part = self._placed(encode(rows))
            self._ledger.groups[name] = self._ledger.add(part)
            yield len(rows)


def _listed(kind: Callable[[list[T]], Block], rows: list[T], count: int) -> Iterator[Block]:
    return (kind(rows[at : at + count]) for at in range(0, len(rows), count))


def _chunked(changes: Iterator[Change]) -> Iterator[tuple[Position, list[Change], int]]:
    """Divide the changes of whole revisions into chunks; yield start, changes and size of each."""
    following = (0, 0)  # the position after the last chunk
    while True:
        rows, size_bytes = [], 0
        for change in islice(changes, archive.CHUNK_CHANGES):
            rows.append(change)
            size_bytes += len(change.kv.value) + (len(change.before.value) if change.before else 0)
            if size_bytes >= archive.CHUNK_BYTES:
                break
        if not rows:
            return
        revisions = [change.kv.mod_revision for change in rows]
        first, last = revisions[0], revisions[-1]
        start = following if following[0] == first else (first, 0)
        yield start, rows, size_bytes
        following = (last, revisions.count(last) + (start[1] if first == last else 0))


def _grouped(slices: Iterator[list[KeyValue]]) -> Iterator[list[KeyValue]]:
    """Divide keys into groups that end by a key's hash, so that a change moves no other group."""
    rows: list[KeyValue] = []
    size_bytes, most_bytes = 0, 4 * GROUP_BYTES
    for kvs in slices:
        for kv in kvs:
            rows.append(kv)
            row_bytes = len(kv.key) + len(kv.value) + _ROW_BYTES
            size_bytes += row_bytes
            if crc32(kv.key) % GROUP_BYTES < row_bytes or size_bytes >= most_bytes:
                yield rows
                rows, size_bytes = [], 0
    if rows:
        yield rows
