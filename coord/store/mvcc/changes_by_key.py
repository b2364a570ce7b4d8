"""Finds the revisions that changed a key or a range, without reading others.

Used by lagging watches. Revisions are sorted by key, one page at a time, from the newest back to
the requested one. This is done once for all watches. A range is then found in each page by
bisection. Pages contain keys and positions in history, but no values, so that they do not keep
compacted data in memory.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterator
from heapq import merge
from itertools import repeat

import msgspec

from coord.protocol.model import KeyValue
from coord.store.mvcc.history import Entry, History, Record, Run, key_of

PAGE_CHANGES = 1024  # minimum number of changes per page; a revision is never split
_WALK_SHARE = 8  # if a range has more than this share of a page, the page is scanned


class _Page(msgspec.Struct, frozen=True):
    """The changes of consecutive revisions, sorted by key, then by time.

    Runs are left out: their records have them in order already.
    """

    first: int
    last: int
    keys: list[bytes]
    revisions: list[int]
    places: list[int]
    runs: list[Run]

    def span(self, low: bytes, high: bytes | None) -> tuple[int, int]:
        """Return the positions of the keys of [low, high)."""
        start = bisect_left(self.keys, low)
        return start, len(self.keys) if high is None else bisect_left(self.keys, high, start)


class ChangesByKey:
    """The pages of a history."""

    def __init__(self, history: History) -> None:
        self._history = history
        self._pages: list[_Page] = []
        # Revisions from `_begins` up to, but not including, `_ends` have a page.
        self._begins = self._ends = 0
        self._tail: _Page | None = None  # the newest revisions, too few for a page

    def prepare(self, revision: int, changes_max: int) -> bool:
        """Sort about `changes_max` changes, as needed for find() from `revision` on.

        Returns:
            Whether everything needed is sorted.
        """
        history = self._history
        self.forget()
        while self._ends <= history.revision:
            if self._tail is not None and self._tail.last == history.revision:
                break
            page = self._page_from(self._ends)
            if len(page.keys) < PAGE_CHANGES and not page.runs and page.last == history.revision:
                self._tail = page
                break
            self._pages.append(page)
            self._tail = None
            self._ends = page.last + 1
            changes_max -= len(page.keys) + len(page.runs)
            if changes_max <= 0:
                return False
        oldest = max(history.first, 2)
        while self._begins > max(revision, oldest):
            if changes_max <= 0:
                return False
            page = self._page_back(self._begins - 1, oldest)
            self._pages.insert(0, page)
            self._begins = page.first
            changes_max -= len(page.keys) + len(page.runs)
        return True

    def find(
        self, low: bytes, high: bytes | None, revision: int, place: int
    ) -> Iterator[tuple[int, int]]:
        """Yield the changes of the keys of [low, high), in order: revision and position in it.

        Args:
            low: the first key.
            high: the key after the last one, None for no limit.
            revision: the first revision, which must be kept and prepared
            place: the first change within that revision.
        """
        pages = self._pages if self._tail is None else [*self._pages, self._tail]
        at = bisect_right(pages, revision, key=_first) - 1
        for page in pages[max(at, 0) :]:
            start, stop = page.span(low, high)
            if start == stop and not page.runs:
                continue
            positions: Iterator[tuple[int, int]]
            if (stop - start) * _WALK_SHARE > len(page.keys) > PAGE_CHANGES:
                positions = self._walk(page, low, high, revision, place)
            else:
                rows = zip(page.revisions[start:stop], page.places[start:stop], strict=True)
                positions = iter(sorted(rows))
            if page.runs:
                positions = merge(positions, self._in_runs(page, low, high, revision, place))
            yield from (row for row in positions if row >= (revision, place))

    def forget(self) -> None:
        """Drop the pages whose revisions are compacted or evicted."""
        compacted = self._history.first
        if self._ends < compacted:
            self._pages.clear()  # the revisions after them may be compacted as well
        elif self._pages and self._pages[0].last < compacted:
            del self._pages[: bisect_left(self._pages, compacted, key=_last)]
        if not self._pages:
            self._begins = self._ends = self._history.revision + 1
            self._tail = None
        else:
            self._begins = self._pages[0].first

    def _page_from(self, first: int) -> _Page:
        """Return a page of the revisions from `first` on."""
        last = first - 1
        count = 0
        while last < self._history.revision and count < PAGE_CHANGES:
            last += 1
            count += self._history.change_count(last)
        return self._page(first, last)

    def _page_back(self, last: int, oldest: int) -> _Page:
        """Return a page of the revisions up to `last`."""
        first = last + 1
        count = 0
        while first > oldest and count < PAGE_CHANGES:
            first -= 1
            count += self._history.change_count(first)
        return self._page(first, last)

    def _page(self, first: int, last: int) -> _Page:
        keys: list[bytes] = []
        revisions: list[int] = []
        places: list[int] = []
        runs: list[Run] = []
        for revision in range(first, last + 1):
            entry = self._history.entry(revision)
            if type(entry) is Record:
                runs += entry.runs
                for some in _outside_runs(entry):
                    keys += map(key_of, entry.changes[some.start : some.stop])
                    revisions += repeat(revision, len(some))
                    places += some
            else:
                assert type(entry) is KeyValue, "revision is not kept"
                keys.append(entry.key)
                revisions.append(revision)
                places.append(0)
        order = sorted(range(len(keys)), key=keys.__getitem__)
        return _Page(
            first, last, [keys[at] for at in order], [revisions[at] for at in order],
            [places[at] for at in order], runs,
        )  # fmt: skip

    def _walk(
        self, page: _Page, low: bytes, high: bytes | None, revision: int, place: int
    ) -> Iterator[tuple[int, int]]:
        """Yield a range's changes of one page by scanning it, as the range has most of them."""
        for number in range(max(page.first, revision), page.last + 1):
            begin = place if number == revision else 0
            for some in _outside_runs(self._history.entry(number)):
                for at in range(max(begin, some.start), some.stop):
                    key = self._history.key_at(number, at)
                    if key >= low and (high is None or key < high):
                        yield number, at

    def _in_runs(
        self, page: _Page, low: bytes, high: bytes | None, revision: int, place: int
    ) -> Iterator[tuple[int, int]]:
        """Yield a range's changes in the runs of one page."""
        for run in page.runs:
            if run.revision < revision or run.greatest < low:
                continue
            record = self._history.entry(run.revision)
            assert type(record) is Record
            start = max(run.start, place) if run.revision == revision else run.start
            start = bisect_left(record.changes, low, start, run.stop, key=key_of)
            stop = run.stop
            if high is not None:
                stop = bisect_left(record.changes, high, start, stop, key=key_of)
            yield from zip(repeat(run.revision), range(start, stop))


def _outside_runs(entry: Entry) -> list[range]:
    """Return the positions of a revision's changes that are in no run."""
    if type(entry) is not Record:
        return [range(1)]
    return [range(start, stop) for start, stop, is_run in entry.stretches() if not is_run]


def _first(page: _Page) -> int:
    return page.first


def _last(page: _Page) -> int:
    return page.last
