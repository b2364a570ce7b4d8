"""Sorted keys for range scans.

The keys are stored in a list of sorted chunks, with an upper bound for each. Adding a key costs
only a set insertion. New keys are merged into the chunks when a scan needs them, or when there are
`FOLD_KEYS`, so that a scan never has to merge more. Counting a range adds the lengths of chunks: a
thousand additions per million keys.

Ranges are half open, [low, high); `high` None means no upper limit.
"""

from bisect import bisect_left, bisect_right, insort
from collections.abc import Iterator
from itertools import filterfalse

CHUNK_KEYS = 512  # target size of a chunk, which is split at twice this
FOLD_KEYS = 512  # new keys before they are merged: takes 1 to 2 ms with a million keys
_MERGE_KEYS = CHUNK_KEYS // 8  # a smaller chunk is merged with its neighbour
_SPARSE = 16  # keys with this many others between them are inserted one by one
_RESORT_KEYS = 24  # with this many new keys in a chunk, sorting it again is cheaper


class OrderedKeys[K: (bytes, int)]:
    """A sorted set with cheap insertion."""

    __slots__ = ("_chunks", "_greatest", "fresh")

    def __init__(self) -> None:
        self._chunks: list[list[K]] = []
        self._greatest: list[K] = []
        self.fresh: set[K] = set()
        """New keys that are not in a chunk yet.

        Fast paths may add to it directly and then call `settle()`.
        """

    @classmethod
    def of_sorted(cls, keys: list[K]) -> OrderedKeys[K]:
        """Build from keys already in ascending order, without duplicates."""
        ordered_keys = cls()
        ordered_keys._chunks = [
            keys[at : at + CHUNK_KEYS] for at in range(0, len(keys), CHUNK_KEYS)
        ]
        ordered_keys._greatest = [chunk[-1] for chunk in ordered_keys._chunks]
        return ordered_keys

    def add(self, key: K) -> None:
        """Add a new key."""
        fresh = self.fresh
        fresh.add(key)
        if len(fresh) > FOLD_KEYS:
            self.fold()

    def add_all(self, keys: list[K]) -> None:
        """Add new keys, and call `settle()` later; this is faster if they are nearly in order."""
        if len(keys) < _RESORT_KEYS:
            self.fresh.update(keys)
        else:  # a set would shuffle them, and then they take several times as long to sort
            self._insert(sorted(keys))

    def settle(self) -> None:
        """Merge the keys in `fresh` if there are many."""
        if len(self.fresh) > FOLD_KEYS:
            self.fold()

    def remove(self, key: K) -> None:
        """Remove an existing key."""
        if key in self.fresh:
            self.fresh.remove(key)
            return
        place = bisect_left(self._greatest, key)
        chunk = self._chunks[place]
        at = bisect_left(chunk, key)
        assert chunk[at] == key, "removed key is not in the order"
        del chunk[at]
        if len(chunk) < _MERGE_KEYS:
            self._shrink(place)

    def discard(self, key: K) -> bool:
        """Remove a key if it exists; return whether it did."""
        if key not in self.fresh:
            place = bisect_left(self._greatest, key)
            chunk = self._chunks[place] if place < len(self._chunks) else []
            at = bisect_left(chunk, key)
            if chunk[at : at + 1] != [key]:
                return False
        self.remove(key)
        return True

    def remove_sorted(self, keys: list[K]) -> None:
        """Remove existing keys in ascending order; this is faster for many adjacent keys."""
        if self.fresh.issuperset(keys):
            self.fresh.difference_update(keys)
            return
        if self.fresh and not self.fresh.isdisjoint(keys):
            self.fold()
        first = bisect_left(self._greatest, keys[0])
        last = bisect_left(self._greatest, keys[-1], first) + 1
        at = 0
        if last - first <= 2 or (last - first) * CHUNK_KEYS > _SPARSE * len(keys):
            while at < len(keys):
                at = self._remove_from_chunk(keys, at)
            return
        left: list[K] = []
        for chunk, greatest in zip(
            self._chunks[first:last], self._greatest[first:last], strict=True
        ):
            stop = bisect_right(keys, greatest, at, min(at + len(chunk), len(keys)))
            if stop - at < len(chunk):
                left += filterfalse(set(keys[at:stop]).__contains__, chunk)
            at = stop
        assert at == len(keys), "removed key is not in the order"
        self._replace(first, last, left)

    def _remove_from_chunk(self, keys: list[K], at: int) -> int:
        """Remove the keys from a position on that share a chunk; return the next position."""
        place = bisect_left(self._greatest, keys[at])
        end = bisect_right(keys, self._greatest[place], at)
        chunk = self._chunks[place]
        keys = keys[at:end]
        start = bisect_left(chunk, keys[0])
        stop = bisect_right(chunk, keys[-1], start) if len(keys) > 1 else start + 1
        if stop - start > _SPARSE * len(keys):
            for key in keys:
                self.remove(key)
            return end
        around = chunk[start:stop]  # just these keys, at the head of a queue
        kept = [] if around == keys else list(filterfalse(set(keys).__contains__, around))
        assert len(kept) + len(keys) == len(around), "removed key is not in the order"
        chunk[start:stop] = kept
        if len(chunk) < _MERGE_KEYS:
            self._shrink(place)
        return end

    def add_sorted(self, keys: list[K]) -> None:
        """Add new keys in ascending order; this is faster for many adjacent keys."""
        if len(keys) >= FOLD_KEYS:
            self.fold()
            first = bisect_left(self._greatest, keys[0])
            last = bisect_left(self._greatest, keys[-1], first) + 1
        if len(keys) < FOLD_KEYS or (last - first) * CHUNK_KEYS > _SPARSE * len(keys):
            for key in keys:
                self.add(key)
            return
        merged = [key for chunk in self._chunks[first:last] for key in chunk]
        merged += keys
        merged.sort()  # two sorted runs, which are only merged
        self._replace(first, last, merged)

    def take(self, low: K, high: K | None) -> list[K]:
        """Remove and return all keys of [low, high), in ascending order."""
        taken = self.slice(low, high)
        if taken:
            self.remove_sorted(taken)
        return taken

    def drain(self, count: int) -> Iterator[list[K]]:
        """Remove all keys, and yield them in ascending order, at most `count` at a time."""
        self.fold()
        chunks = self._chunks[::-1]
        self._chunks = []
        self._greatest = []
        while chunks:
            keys = chunks.pop()
            while chunks and len(keys) < count:
                keys += chunks.pop()
            for at in range(0, len(keys), count):
                yield keys[at : at + count]

    def _replace(self, first: int, last: int, keys: list[K]) -> None:
        """Replace chunks by new ones with the given sorted keys."""
        parts = [keys[at : at + CHUNK_KEYS] for at in range(0, len(keys), CHUNK_KEYS)]
        self._chunks[first:last] = parts
        self._greatest[first:last] = [part[-1] for part in parts]

    def slice(self, low: K, high: K | None, limit: int | None = None) -> list[K]:
        """Return the first `limit` keys of [low, high), all of them if `limit` is None."""
        if self.fresh:
            self.fold()
        chunks = self._chunks
        place = bisect_left(self._greatest, low)
        if place == len(chunks):
            return []
        chunk = chunks[place]
        start = bisect_left(chunk, low)
        if limit is not None and (stop := start + limit) <= len(chunk):  # copy no more than that
            return chunk[start : stop if high is None else bisect_left(chunk, high, start, stop)]
        keys: list[K] = []
        while place < len(chunks):
            chunk = chunks[place]
            if high is not None and self._greatest[place] >= high:
                keys += chunk[start : bisect_left(chunk, high)]
                break
            keys += chunk[start:] if start else chunk
            if limit is not None and len(keys) >= limit:
                break
            place = place + 1
            start = 0
        return keys if limit is None or len(keys) <= limit else keys[:limit]

    def slice_last(self, low: K, high: K | None, limit: int) -> list[K]:
        """Return the last `limit` keys of [low, high), greatest first."""
        if self.fresh:
            self.fold()
        chunks = self._chunks
        place = len(chunks) - 1 if high is None else bisect_left(self._greatest, high)
        keys: list[K] = []
        if place == len(chunks):
            place -= 1
        while place >= 0 and len(keys) < limit:
            chunk = chunks[place]
            end = len(chunk) if high is None else bisect_left(chunk, high)
            start = max(bisect_left(chunk, low), end - (limit - len(keys)))
            keys += chunk[start:end][::-1]
            if chunk[0] < low:
                break
            place -= 1
        return keys

    def count(self, low: K, high: K | None) -> int:
        """Return the number of keys in [low, high)."""
        if self.fresh:
            self.fold()
        chunks = self._chunks
        first = bisect_left(self._greatest, low)
        if first == len(chunks):
            return 0
        before = bisect_left(chunks[first], low)
        if high is None:
            return sum(map(len, chunks[first:])) - before
        last = bisect_left(self._greatest, high)
        if last < first:
            return 0
        within = bisect_left(chunks[last], high) if last < len(chunks) else 0
        return max(sum(map(len, chunks[first:last])) + within - before, 0)

    def fold(self) -> None:
        """Merge the new keys into the chunks."""
        keys = sorted(self.fresh)
        self.fresh.clear()
        self._insert(keys)

    def _insert(self, keys: list[K]) -> None:
        """Insert new keys in ascending order into the chunks."""
        greatest = self._greatest
        chunks = self._chunks
        at = 0
        end = len(keys)
        place = 0
        while at < end:
            place = bisect_left(greatest, keys[at], place)
            if place == len(chunks):
                self._append(keys[at:])
                return
            stop = bisect_right(keys, greatest[place], at)
            chunk = chunks[place]
            if stop - at < _RESORT_KEYS:
                for key in keys[at:stop] if stop - at > 1 else (keys[at],):
                    insort(chunk, key)
            elif (gap := bisect_left(chunk, keys[at])) == bisect_left(chunk, keys[stop - 1], gap):
                chunk[gap:gap] = keys[at:stop]  # as at the tail of a queue
            else:
                chunk += keys[at:stop]
                chunk.sort()
            if len(chunk) > 2 * CHUNK_KEYS:
                self._split(place)
            at = stop

    def _append(self, keys: list[K]) -> None:
        """Append keys that are greater than all others."""
        if self._chunks and len(self._chunks[-1]) < CHUNK_KEYS:
            self._chunks[-1] += keys
            self._greatest[-1] = keys[-1]
        else:
            self._chunks.append(keys)
            self._greatest.append(keys[-1])
        if len(self._chunks[-1]) > 2 * CHUNK_KEYS:
            self._split(len(self._chunks) - 1)

    def _split(self, place: int) -> None:
        chunk = self._chunks[place]
        parts = [chunk[at : at + CHUNK_KEYS] for at in range(0, len(chunk), CHUNK_KEYS)]
        self._chunks[place : place + 1] = parts
        self._greatest[place : place + 1] = [part[-1] for part in parts]

    def _shrink(self, place: int) -> None:
        """Remove an empty chunk, or merge a small one with the previous chunk."""
        chunk = self._chunks[place]
        if chunk and (place == 0 or len(self._chunks[place - 1]) > CHUNK_KEYS):
            return
        if chunk:
            self._chunks[place - 1] += chunk
            self._greatest[place - 1] = self._greatest[place]
        del self._chunks[place], self._greatest[place]
