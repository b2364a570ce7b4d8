"""All packed keys of a store, in key order.

Ranges are half open, [low, high); `high` None means no upper limit. A key that leaves is only
marked as gone in its block, which is rewritten later.
"""

from bisect import bisect_left, bisect_right
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from itertools import islice
from math import ceil
from operator import attrgetter

from msgspec.structs import replace

from coord.protocol.model import KeyValue
from coord.store.large.locations import locations_bytes, values_bytes
from coord.store.large.values import inline_bytes_of, row_sizes
from coord.store.packed.block import LEASE, BlockCache, PackedBlock, Summary, key_hash, pack_block
from coord.store.packed.page import Page, pages_of
from coord.store.scan import next_bytes

BLOCK_BYTES = 32 * 1024  # of keys and values; limits the time to open a block
# Each block costs memory, so a block of big values may exceed BLOCK_BYTES, up to either of these:
_FULL_KEYS = 16
_LARGE_BYTES = 128 * 1024
_ADDED_BLOCKS = 4  # new blocks made by one call
_NAMES_WORK = 32  # the work charged for decoding the key names of a block
_NAME_BYTES = 70  # overhead of a key in the list of a large removal
_OVERHEAD_BYTES = 700  # of a block in memory
_PLACES_BYTES = 200  # in place of a body that is on disk


_first, _last, _count, _key = map(attrgetter, ("first", "last", "count", "key"))


def overlapping[S: Summary](parts: list[S], low: bytes, high: bytes | None) -> list[S]:
    """Return those of some blocks or pages in ascending order that may have keys of a range."""
    start = bisect_left(parts, low, key=_last)
    return parts[start : None if high is None else bisect_left(parts, high, start, key=_first)]


def merged(some: list[KeyValue], others: list[KeyValue]) -> list[KeyValue]:
    """Join two lists in key order, unless one is empty; a key in both must be the same there."""
    if not some or not others:
        return some or others
    by_key = {kv.key: kv for kv in (*some, *others)}
    return [by_key[key] for key in sorted(by_key)]


class PackedKeys:
    """The packed keys. Reads return new objects each time.

    Keys are compressed in blocks, and blocks are grouped in pages. A "place" is the number of a row
    in its block. `block.gone` is a bit mask of the places whose keys were removed, and such a block
    is "dirty" until it is rewritten.
    """

    __slots__ = (
        "_dirty", "cache", "count", "large_bytes", "lease_counts", "names_bytes", "pages",
        "plain_bytes", "saved_bytes", "stored_bytes", "unsaved_bytes",
    )  # fmt: skip

    def __init__(self, cache: BlockCache | None = None) -> None:
        self.pages: list[Page] = []
        self.count = 0
        self.plain_bytes = 0
        """Estimated size of the keys and values, without large values."""
        self.large_bytes = 0
        """Size of the large values, all of which are on disk."""
        self.stored_bytes = 0
        """Estimated size of the blocks in memory."""
        self.saved_bytes = self.unsaved_bytes = 0
        """Size of the compressed keys and values on disk, and of those in memory."""
        self.names_bytes = 0
        """Estimated memory that it takes to delete all keys, whose names are then listed."""
        self.lease_counts: dict[int, int] = {}
        """The number of packed keys of each lease that has any."""
        self._dirty: dict[bytes, None] = {}  # the last keys of blocks from which keys are gone
        self.cache = cache or BlockCache()

    @classmethod
    def restored(
        cls, blocks: list[PackedBlock], lease_counts: dict[int, int], cache: BlockCache
    ) -> PackedKeys:
        """Build from blocks in ascending order."""
        return cls.of_pages(pages_of(blocks), lease_counts, cache)

    @classmethod
    def of_pages(
        cls, pages: list[Page], lease_counts: dict[int, int], cache: BlockCache
    ) -> PackedKeys:
        """Build from pages in ascending order."""
        table = cls(cache)
        table.pages = pages
        table.lease_counts = lease_counts
        blocks = [*page.blocks for page in pages]
        table._account(blocks, 1)
        table._dirty = {block.last: None for block in blocks if block.gone}
        return table

    def frozen(self, pages: Iterable[Page] | None = None) -> PackedKeys:
        """Return a copy for reading only, of all pages or of some, without leases and sizes."""
        table = PackedKeys(self.cache)
        table.pages = list(self.pages if pages is None else pages)
        table.count = self.count if pages is None else sum(map(_count, table.pages))
        return table

    def relocate(self, at: int, page: Page) -> None:
        """Replace a page by one with the same blocks in other places."""
        for old, new in zip(self.pages[at].blocks, page.blocks, strict=True):
            if old is not new:
                self._account([old], -1)
                self._account([new], 1)
        self.pages[at] = page

    # --- read -------------------------------------------------------------------------------

    def get(self, key: bytes) -> KeyValue | None:
        """Return a key; None if it is not packed."""
        location = self._find(key)
        return None if location is None else self.cache.rows(*location)[0]

    def _find(self, key: bytes) -> tuple[PackedBlock, tuple[int]] | None:
        pages = self.pages
        if not pages or key > pages[-1].last:
            return None
        blocks = pages[bisect_left(pages, key, key=_last)].blocks
        block = blocks[bisect_left(blocks, key, key=_last)]
        if key < block.first or key_hash(key) not in block.key_hashes:
            return None
        keys = self.cache.names(block.names)[0]
        at = bisect_left(keys, key)
        return (block, (at,)) if keys[at] == key and not block.gone >> at & 1 else None

    def blocks(self, low: bytes, high: bytes | None) -> Iterator[PackedBlock]:
        """Yield the blocks that may have keys of a range, as they are at the first step."""
        for page in overlapping(self.pages, low, high):
            yield from overlapping(page.blocks, low, high)

    def rows(self, block: PackedBlock, low: bytes, high: bytes | None) -> list[KeyValue]:
        """Return a block's keys within a range."""
        places = self._places(block, low, high)
        return self.cache.rows(block, places) if places else []

    def _places(self, block: PackedBlock, low: bytes, high: bytes | None) -> Sequence[int]:
        keys = self.cache.names(block.names)[0]
        stop = len(keys) if high is None else bisect_left(keys, high)
        places = range(bisect_left(keys, low), stop)
        gone = block.gone
        return [at for at in places if not gone >> at & 1] if gone else places

    def first(self, low: bytes, high: bytes | None, limit: int) -> list[KeyValue]:
        """Return the first `limit` keys of a range."""
        kvs: list[KeyValue] = []
        for block in self.blocks(low, high):
            if places := self._places(block, low, high)[: limit - len(kvs)]:
                kvs += self.cache.rows(block, places)
            if len(kvs) == limit:
                break
        return kvs

    def count_of(self, low: bytes, high: bytes | None) -> int:
        """Return the number of keys in a range."""
        return self._count_in(self.pages, low, high)

    def _count_in[S: Summary](self, parts: list[S], low: bytes, high: bytes | None) -> int:
        parts = overlapping(parts, low, high)
        count: int = sum(map(_count, parts))
        # Only the first and the last part can reach beyond the range.
        for edge in parts if len(parts) < 2 else (parts[0], parts[-1]):
            if edge.first < low or (high is not None and edge.last >= high):
                count -= edge.count
                if isinstance(edge, Page):
                    count += self._count_in(edge.blocks, low, high)
                elif isinstance(edge, PackedBlock):
                    count += len(self._places(edge, low, high))
        return count

    def count_leased(self, low: bytes, high: bytes | None, lease: int) -> int:
        """Return the number of a lease's keys in a range."""
        count = self.lease_counts.get(lease, 0)
        if not count or (not low and high is None):
            return count
        return sum(len(places) for _, places in self._found(low, high, lease))

    def keys_of(self, lease: int) -> list[bytes]:
        """Return the keys of a lease, in order."""
        names = self.cache.names
        return [names(b.names)[0][at] for b, places in self._found(lease=lease) for at in places]

    def _found(
        self, low: bytes = b"", high: bytes | None = None, lease: int = 0
    ) -> Iterator[tuple[PackedBlock, Sequence[int]]]:
        """Yield the rows of a range block by block; only those of a lease, unless that is 0."""
        mark = LEASE.pack(lease)
        for page in overlapping(self.pages, low, high):
            if lease and lease not in page.leases:
                continue
            self.cache.meter.spend(len(page.blocks) // 8)
            for block in overlapping(page.blocks, low, high):
                if lease and mark not in block.leases:
                    continue
                self.cache.meter.spend(_NAMES_WORK)
                places = self._places(block, low, high)
                if lease:
                    leases = self.cache.names(block.names)[1]
                    places = [at for at in places if leases[at] == lease]
                if places:
                    yield block, places

    def beside(
        self, slices: Iterator[list[KeyValue]], low: bytes = b"", end: bytes | None = None
    ) -> Iterator[list[KeyValue]]:
        """Merge the packed keys of a range into ascending slices of its unpacked keys."""
        for others in slices:
            if not others:
                yield others
                continue
            high = next_bytes(others[-1].key)
            start = 0
            for block in self.blocks(low, high):
                stop = bisect_right(others, block.last, start, key=_key)
                yield merged(others[start:stop], self.rows(block, low, high))
                start = stop
            yield others[start:]
            low = high
        for block in self.blocks(low, end):
            yield self.rows(block, low, end)

    # --- remove -----------------------------------------------------------------------------

    def take(self, key: bytes) -> KeyValue | None:
        """Remove and return a key; None if it is not packed."""
        location = self._find(key)
        if location is None:
            return None
        self._drop(*location)
        return self.cache.rows(*location)[0]

    def take_all(self, keys: list[bytes]) -> list[KeyValue]:
        """Like `take`, for keys in ascending order; each block is changed only once."""
        taken: list[KeyValue] = []
        at = 0
        while at < len(keys):
            if (location := self._find(keys[at])) is None:
                at += 1
                continue
            block = location[0]
            stop = bisect_right(keys, block.last, at)
            names = self.cache.names(block.names)[0]
            wanted = set(keys[at:stop])
            places = [row for row in self._places(block, keys[at], None) if names[row] in wanted]
            taken += self.cache.rows(block, places)
            self._drop(block, places)
            at = stop
        return taken

    def take_some(
        self, low: bytes, high: bytes | None, lease: int, blocks_max: int
    ) -> list[KeyValue]:
        """Remove and return the first keys of a range, or of a lease within it; none at the end."""
        taken: list[KeyValue] = []
        for block, places in islice(self._found(low, high, lease), blocks_max):
            taken += self.cache.rows(block, places)
            self._drop(block, places)
        return taken

    def cut(self, low: bytes, high: bytes | None, lease: int) -> tuple[list[bytes], PackedKeys]:
        """Remove all keys of a range, or of a lease within it, without looking at their values.

        Returns:
            The keys in order, and a table in which their versions can still be found. Its
            sizes are those of what was removed.
        """
        pages = overlapping(self.pages, low, high)
        before = self.frozen([page for page in pages if not lease or lease in page.leases])
        keys: list[bytes] = []
        plain_bytes = self.plain_bytes
        stored_bytes = self.stored_bytes
        for block, places in self._found(low, high, lease):
            keys += map(self.cache.names(block.names)[0].__getitem__, places)
            self._drop(block, places)
        before.plain_bytes = plain_bytes - self.plain_bytes
        before.stored_bytes = stored_bytes - self.stored_bytes
        return keys, before

    def undo_cut(self, before: PackedKeys, low: bytes, high: bytes) -> None:
        """Put back all keys of a range from the table that `cut` has returned.

        Other keys may have been removed since, but no block may have been added or rewritten.
        """
        for page in overlapping(before.pages, low, high):
            at = bisect_left(self.pages, page.first, key=_last)
            left = overlapping(self.pages, page.first, next_bytes(page.last))
            by_last = {block.last: block for page in left for block in page.blocks}
            for block, places in before.frozen([page])._found(low, high):
                by_last[block.last] = self._with_rows(block, by_last.get(block.last), places)
            if blocks := sorted(by_last.values(), key=_last):
                self.pages[at : at + len(left)] = [_with_blocks(page, blocks)]

    def _with_rows(
        self, block: PackedBlock, left: PackedBlock | None, places: Sequence[int]
    ) -> PackedBlock:
        """Undo `_drop` for a block, of which only `left` is current."""
        leases = self.cache.names(block.names)[1]
        self._count_leases(map(leases.__getitem__, places), 1)
        gone = left.gone if left else (1 << len(leases)) - 1
        gone -= sum([1 << place for place in places])
        block = block.with_gone(gone)
        self._account([left] if left else [], -1)
        self._account([block], 1)
        if gone:
            self._dirty[block.last] = None
        else:
            self._dirty.pop(block.last, None)
        return block

    def _drop(self, block: PackedBlock, places: Sequence[int]) -> None:
        """Mark rows of a current block as gone."""
        self._count_leases(map(self.cache.names(block.names)[1].__getitem__, places), -1)
        at_page, at = self._locate(block.last)
        page = self.pages[at_page]
        assert page.blocks[at] is block, "the block is current"
        left: list[PackedBlock] = []
        if len(places) < block.count:
            gone = block.gone | sum([1 << place for place in places])
            left = [block.with_gone(gone)]
            self._dirty[block.last] = None
        else:
            self._dirty.pop(block.last, None)
        self._account([block], -1)
        self._account(left, 1)
        blocks = page.blocks.copy()
        blocks[at : at + 1] = left
        if not blocks:
            del self.pages[at_page]
            return
        first = blocks[0].first
        last = blocks[-1].last
        count = page.count - len(places)
        self.pages[at_page] = replace(page, blocks=blocks, first=first, last=last, count=count)

    # --- add --------------------------------------------------------------------------------

    def add(self, rows: list[KeyValue], block_keys: int) -> int:
        """Pack the first of some keys in ascending order, which takes a millisecond at most.

        Returns:
            How many were packed; at least one.
        """
        rows = rows[: _ADDED_BLOCKS * block_keys]
        at_page, at = self._locate(rows[0].key)
        blocks = self.pages[at_page].blocks if self.pages else []
        is_inside = at < len(blocks) and blocks[at].first <= rows[0].key
        if at < len(blocks):
            high = next_bytes(blocks[at].last) if is_inside else blocks[at].first
            del rows[bisect_left(rows, high, key=_key) :]
        parts = islice(divided(rows, block_keys), _ADDED_BLOCKS)
        rows = []
        for part in parts:
            rows += part
            if sum(map(inline_bytes_of, part)) >= 2 * BLOCK_BYTES:
                break
        self._rewrite(at_page, at, at + is_inside, rows, block_keys)
        self._count_leases([kv.lease for kv in rows], 1)
        return len(rows)

    @property
    def is_dirty(self) -> bool:
        """Whether `rewrite_dirty` has something to do."""
        return bool(self._dirty)

    def rewrite_dirty(self, block_keys: int) -> None:
        """Rewrite a block from which keys are gone, so that their values take no more space."""
        at_page, at = self._locate(self._dirty.popitem()[0])
        self._rewrite(at_page, at, at + 1, [], block_keys)

    def _rewrite(
        self, at_page: int, start: int, stop: int, added: list[KeyValue], block_keys: int
    ) -> None:
        """Replace the blocks [start, stop) of a page, one or none, by new ones with more keys."""
        blocks = self.pages[at_page].blocks if self.pages else []
        count = len(added) + sum(map(_count, blocks[start:stop]))
        is_insertion = bool(added) and start < stop
        if start and _has_room(blocks[start - 1], count if start < stop else 1, block_keys):
            start -= 1
        old = blocks[start:stop]
        rows = [*self.rows(block, b"", None) for block in old]
        both = merged(rows, added)
        assert len(both) == len(rows) + len(added), "a key is packed only once"
        if stop < len(blocks):  # in equal parts, so that the next key finds room in each
            block_count = ceil(len(both) / block_keys)
            block_keys = ceil(len(both) / block_count)
        new = list(map(pack_block, divided(both, block_keys, is_insertion)))
        for block in old:
            self._dirty.pop(block.last, None)
        self._account(old, -1)
        self._account(new, 1)
        self.pages[at_page : at_page + 1] = pages_of([*blocks[:start], *new, *blocks[stop:]])

    def _locate(self, key: bytes) -> tuple[int, int]:
        """Return the page and position of the first block that does not end before a key."""
        if not self.pages:
            return 0, 0
        at_page = min(bisect_left(self.pages, key, key=_last), len(self.pages) - 1)
        return at_page, bisect_left(self.pages[at_page].blocks, key, key=_last)

    def _account(self, blocks: list[PackedBlock], sign: int) -> None:
        """Add blocks to the counts and sizes (`sign` 1), or subtract them (`sign` -1)."""
        for block in blocks:
            self.count += sign * block.count
            self.plain_bytes += sign * block.count * block.key_bytes
            self.names_bytes += sign * block.count * (len(block.last) + _NAME_BYTES)
            if block.large:
                self.large_bytes += sign * values_bytes(block.large)
                self.stored_bytes += sign * locations_bytes(block.large)
            if isinstance(block.rest, bytes):
                self.unsaved_bytes += sign * block.body_bytes
                self.stored_bytes += sign * (block.body_bytes + _OVERHEAD_BYTES)
            else:
                self.saved_bytes += sign * block.body_bytes
                self.stored_bytes += sign * (_PLACES_BYTES + _OVERHEAD_BYTES)

    def _count_leases(self, leases: Iterable[int], sign: int) -> None:
        counts = self.lease_counts
        for lease, count in Counter(leases).items():
            if lease and (left := counts.get(lease, 0) + sign * count):
                counts[lease] = left
            elif lease:
                del counts[lease]


def _with_blocks(page: Page, blocks: list[PackedBlock]) -> Page:
    count = sum(map(_count, blocks))
    return replace(page, blocks=blocks, first=blocks[0].first, last=blocks[-1].last, count=count)


def _has_room(block: PackedBlock, count: int, block_keys: int) -> bool:
    return block.count + count <= block_keys and 2 * block.count * block.key_bytes < BLOCK_BYTES


def divided(
    rows: list[KeyValue], block_keys: int, is_insertion: bool = False
) -> Iterator[list[KeyValue]]:
    """Yield the rows of each block. After an insertion they are small, as more will follow."""
    start = size_bytes = 0
    for stop, row_bytes in enumerate(row_sizes(rows), 1):
        size_bytes += row_bytes
        most_bytes = BLOCK_BYTES if is_insertion or stop - start >= _FULL_KEYS else _LARGE_BYTES
        if stop - start == block_keys or size_bytes >= most_bytes or stop == len(rows):
            yield rows[start:stop]
            start = stop
            size_bytes = 0
