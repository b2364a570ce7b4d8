"""Searches the jobs of several queues together, newest first.

An item ends with the digits that the store gave its job when it was enqueued, so the keys of each
place and priority are in order of age. These ranges are merged. One call reads at one revision, and
the next continues with older jobs: a job that changes state meanwhile is found exactly once.

For a tag, the ranges of `tag_index` replace those of a queue's newer jobs, if that reads less.
"""

import re
from bisect import bisect_left
from collections.abc import Callable, Iterable, Set
from typing import override

from attrs import define, field, frozen

from coord.client import ops
from coord.errors import ErrorCode, error_from
from coord.protocol.model import KeyValue
from coord.protocol.requests import SortOrder
from coord.recipes.parts.interfaces import UntilCompacted, only
from coord.recipes.parts.paging import read_page
from coord.workers.jobs.job import PRIORITY_MAX, JobId, outcome_prefix
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.lifecycle.tag_index import buckets_to_read
from coord.workers.jobs.queries.listing import found_at, place_of
from coord.workers.jobs.queries.lookup import find_all, range_replies
from coord.workers.jobs.queries.search import PLACES
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.jobs.states import State

SCANNED_MAX = 20_000  # jobs per call, roughly
# Page sizes for one range: the first, and the largest that it grows to.
FIRST_READ = 64
READ_MAX = 4_096
ENTRIES_READ_MAX = 128
ENTRY_COST = 4  # looking up the job of an index entry takes as long as scanning this many jobs
_DIGITS = 20
_NEWEST = "8" + "0" * (_DIGITS - 1)


@frozen
class SearchPage:
    """A page of jobs, the next cursor ("" at the end), and how many are unscanned and scanned."""

    jobs: tuple[JobStatus, ...]
    after: str
    left: int
    searched: int = 0


def cursor_after(revision: int) -> str:
    """Return the cursor that begins a search at the jobs that were enqueued up to a revision."""
    return f"{revision + 1:016x}0000"


def sequence_of(job_id: JobId) -> str:
    """Return a job's position, which is less than the cursor of each page that can have it."""
    return job_id.item[-_DIGITS:]


def _sequence_of(kv: KeyValue) -> bytes:
    """Return the sequence number in a job's key; a higher one means a newer job."""
    return kv.key[-_DIGITS:]


@define
class _Range:
    """The jobs of one place and priority; `kvs` are those read and not yet taken, oldest first."""

    queue: str
    states: frozenset[State]
    place: bytes
    start: bytes
    end: bytes
    limit: int = FIRST_READ
    kvs: list[KeyValue] = field(factory=list)
    has_more: bool = True

    @property
    def value_prefix(self) -> bytes:
        """How the values of the wanted keys begin."""
        return outcome_prefix(self.states)

    def may_match(self, kv: KeyValue, test: Callable[[KeyValue], bool]) -> bool:
        """Apply a quick test to the stored job of a key."""
        return test(kv)

    def status_of(self, kv: KeyValue) -> JobStatus | None:
        """Return the job of a key that was taken; None if it is in none of the states."""
        return found_at(self.queue, self.states, self.place, kv)

    async def read(self, job_space: JobSpace, revision: int) -> None:
        """Buffer the next page of older jobs, and grow the page size if the page fitted."""
        reply, used_limit = await read_page(
            client=job_space.client,
            start=self.start,
            end=self.end,
            limit=self.limit,
            sort_order=SortOrder.DESCEND,
            value_prefix=self.value_prefix,
            revision=revision,
        )
        self.kvs[:0] = reversed(reply.kvs)
        self.has_more = reply.more
        self.end = reply.kvs[-1].key if reply.kvs else self.start
        self.limit = min(4 * used_limit, READ_MAX) if used_limit == self.limit else used_limit

    def take(self, oldest: bytes) -> list[KeyValue]:
        """Remove and return the buffered jobs whose sequence number is at least `oldest`."""
        index = bisect_left(self.kvs, oldest, key=_sequence_of)
        taken = self.kvs[index:]
        self.kvs = self.kvs[:index]
        return taken


@define
class _IndexRange(_Range):
    """The entries of one bucket and priority in the index of tags, with their jobs."""

    statuses: dict[bytes, JobStatus] = field(factory=dict)

    @property
    @override
    def value_prefix(self) -> bytes:
        return b""

    @override
    def may_match(self, kv: KeyValue, test: Callable[[KeyValue], bool]) -> bool:
        return kv.key in self.statuses and test(self.statuses[kv.key].kv)

    @override
    def status_of(self, kv: KeyValue) -> JobStatus | None:
        return self.statuses[kv.key]

    @override
    async def read(self, job_space: JobSpace, revision: int) -> None:
        self.limit = min(self.limit, ENTRIES_READ_MAX)
        await super().read(job_space, revision)
        ids = [JobId(self.queue, kv.key.removeprefix(self.place).decode()) for kv in self.kvs]
        self.statuses = {
            kv.key: status
            for kv, status in zip(self.kvs, await find_all(job_space, ids), strict=True)
            if status is not None and status.state in self.states
        }


async def search_newest(
    job_space: JobSpace,
    queues: Iterable[str],
    states: Set[State],
    wanted: Callable[[JobStatus], bool],
    limit: int,
    after: str = "",
    may_match: Callable[[KeyValue], bool] = lambda kv: True,
    tag: str = "",
    since: str = "",
) -> SearchPage:
    """Return up to `limit` matching jobs; fewer, or none, after looking at SCANNED_MAX.

    Args:
        job_space: the store to search.
        queues: the names of the queues.
        states: the states to search.
        wanted: returns whether a job matches.
        limit: maximum number of jobs.
        after: `after` of the previous call.
        may_match: a quick test of a stored job, which saves decoding it.
        tag: only jobs with this tag match; "" for any.
        since: the `sequence_of` a job that no match is older than, which shortens the search.

    Raises:
        Misuse: `after` is not from a call, or the name of a queue is invalid.
    """
    if not re.fullmatch(f"([0-9a-f]{{{_DIGITS}}})?", after):
        raise error_from(
            ErrorCode.INVALID_OPTION,
            f"after {after!r:.200}: must be the `after` value of the previous page",
        )
    queues = list(queues)
    while True:
        with UntilCompacted():
            revision = (await job_space.client.get(job_space.places.steward, limit=1)).revision
            before = (after or _NEWEST).encode()
            indexed_since = await _read_index_start(job_space, tag)
            ranges: list[_Range] = []
            remaining_count = 0
            for queue in queues:
                scan = _QueueScan(job_space, queue, frozenset(states), revision, since.encode())
                queue_ranges, count = await scan.find_cheapest(before, tag, indexed_since)
                ranges += queue_ranges
                remaining_count += count
            return await _merge_ranges(
                job_space=job_space,
                revision=revision,
                ranges=ranges,
                remaining_count=remaining_count,
                wanted=lambda status: (not tag or tag in status.tags) and wanted(status),
                may_match=may_match,
                limit=limit,
            )


async def _merge_ranges(
    job_space: JobSpace,
    revision: int,
    ranges: list[_Range],
    remaining_count: int,
    wanted: Callable[[JobStatus], bool],
    may_match: Callable[[KeyValue], bool],
    limit: int,
) -> SearchPage:
    """Merge the ranges newest first, and return a page of the matching jobs."""
    jobs: list[JobStatus] = []
    scanned_count = 0
    while True:
        for key_range in ranges:
            if key_range.has_more and not key_range.kvs:
                await key_range.read(job_space, revision)
        # All unread jobs are older than `oldest`, so buffered jobs from there on can be merged now.
        oldest = max(
            (_sequence_of(key_range.kvs[0]) for key_range in ranges if key_range.has_more),
            default=b"",
        )
        taken = [(kv, key_range) for key_range in ranges for kv in key_range.take(oldest)]
        candidates = [(kv, source) for kv, source in taken if source.may_match(kv, may_match)]
        for kv, key_range in sorted(
            candidates, key=lambda pair: _sequence_of(pair[0]), reverse=True
        ):
            if len(jobs) == limit:
                cursor = _sequence_of(jobs[-1].kv)
                scanned_count += sum(_sequence_of(other) >= cursor for other, _ in taken)
                left = remaining_count - scanned_count
                return SearchPage(tuple(jobs), cursor.decode(), left, scanned_count)
            status = key_range.status_of(kv)
            if status is not None and wanted(status):
                jobs.append(status)
        scanned_count += len(taken)
        if not oldest or len(jobs) == limit or scanned_count >= SCANNED_MAX:
            left = remaining_count - scanned_count if oldest else 0
            return SearchPage(tuple(jobs), oldest.decode(), left, scanned_count)


async def _read_index_start(job_space: JobSpace, tag: str) -> bytes:
    """Return the sequence number from which the index has all jobs with a tag; b"" for none."""
    with if_permitted():
        if tag and buckets_to_read(tag):
            mark = only(await job_space.client.get(job_space.places.tags_indexed))
            return b"%016x0000" % mark.create_revision if mark else b""
    return b""


@frozen
class _QueueScan:
    """Finds the ranges of one queue that have keys, and returns them with the number of keys."""

    job_space: JobSpace
    queue: str
    states: frozenset[State]
    revision: int
    since: bytes

    async def find_cheapest(
        self, before: bytes, tag: str, indexed_since: bytes
    ) -> tuple[list[_Range], int]:
        """Return ranges that cover the jobs with a tag that are older than `before`."""
        jobs, job_count = await self._find_jobs(before)
        if job_count <= FIRST_READ or not b"" < indexed_since < before:
            return jobs, job_count
        index = self.job_space.places.queue(self.queue).tags
        candidates: list[_Range] = [
            _IndexRange(self.queue, self.states, place, start + indexed_since, start + before)
            for place in (index + bucket for bucket in buckets_to_read(tag))
            for start in _list_rank_prefixes(place)
        ]
        entries, entry_count = await self._select_with_keys(candidates)
        if ENTRY_COST * entry_count >= job_count:
            return jobs, job_count
        older_jobs, older_count = await self._find_jobs(indexed_since)
        return entries + older_jobs, entry_count + older_count

    async def _find_jobs(self, before: bytes) -> tuple[list[_Range], int]:
        """Return the ranges of all jobs that are older than `before`."""
        held_ranges = []
        candidates = []
        for states in filter(None, (place_states & self.states for place_states in PLACES)):
            place = place_of(self.job_space, self.queue, next(iter(states)))
            if State.RUNNING in states:  # ordered by worker; there are at most as many as slots
                held = _Range(self.queue, states, place, place, ops.prefix_end(place))
                while held.has_more:
                    await held.read(self.job_space, self.revision)
                older_kvs = (kv for kv in held.kvs if _sequence_of(kv) < before)
                held.kvs = sorted(older_kvs, key=_sequence_of)
                held_ranges.append(held)
            else:
                starts = _list_rank_prefixes(place)
                candidates += [
                    _Range(
                        self.queue, states, place, start + min(self.since, before), start + before
                    )
                    for start in starts
                ]
        ranges, count = await self._select_with_keys(candidates)
        return held_ranges + ranges, count + sum(len(held.kvs) for held in held_ranges)

    async def _select_with_keys(self, candidates: list[_Range]) -> tuple[list[_Range], int]:
        if not candidates:
            return [], 0
        existence_reads = [
            ops.get(each.start, range_end=each.end, limit=1, keys_only=True, revision=self.revision)
            for each in candidates
        ]
        count_reads = [
            ops.get(each.start, range_end=each.end, count_only=True) for each in candidates
        ]
        reply = await self.job_space.client.txn(success=[*existence_reads, *count_reads])
        answers = range_replies(reply)
        ranges = [each for each, answer in zip(candidates, answers, strict=False) if answer.kvs]
        return ranges, sum(answer.count for answer in answers[len(candidates) :])


def _list_rank_prefixes(place: bytes) -> list[bytes]:
    return [place + b"%d" % rank for rank in range(PRIORITY_MAX + 1)]
