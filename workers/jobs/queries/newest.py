"""Searches the jobs of several queues together, newest first.

An item ends with the digits that the store gave its job when it was enqueued, so the keys of each
place and priority are in order of age. These ranges are merged. One call reads at one revision, and
the next continues with older jobs: a job that changes state meanwhile is found exactly once.
"""

import re
from bisect import bisect_left
from collections.abc import Callable, Iterable, Set

from attrs import define, field, frozen

from coord.client import ops
from coord.errors import ErrorCode, error_from
from coord.protocol.model import KeyValue
from coord.protocol.requests import SortOrder
from coord.recipes.parts.interfaces import UntilCompacted
from coord.recipes.parts.paging import read_page
from coord.workers.jobs.job import PRIORITY_MAX, outcome_prefix
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.queries.listing import found_at, place_of
from coord.workers.jobs.queries.lookup import range_replies
from coord.workers.jobs.queries.search import PLACES
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.states import State

SCANNED_MAX = 20_000  # jobs per call, roughly
# Page sizes for one range: the first, and the largest that it grows to.
FIRST_READ = 64
READ_MAX = 4_096
_DIGITS = 20
_NEWEST = "8" + "0" * (_DIGITS - 1)


@frozen
class SearchPage:
    """A page of jobs, the next cursor ("" at the end), and how many are unscanned and scanned."""

    jobs: tuple[JobStatus, ...]
    after: str
    left: int
    searched: int = 0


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

    async def read(self, job_space: JobSpace, revision: int) -> None:
        """Buffer the next page of older jobs, and grow the page size if the page fitted."""
        reply, used_limit = await read_page(
            client=job_space.client,
            start=self.start,
            end=self.end,
            limit=self.limit,
            sort_order=SortOrder.DESCEND,
            value_prefix=outcome_prefix(self.states),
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


async def search_newest(
    job_space: JobSpace,
    queues: Iterable[str],
    states: Set[State],
    wanted: Callable[[JobStatus], bool],
    limit: int,
    after: str = "",
    may_match: Callable[[KeyValue], bool] = lambda kv: True,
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
            ranges, remaining_count = await _find_ranges(
                job_space, queues, states, (after or _NEWEST).encode(), revision
            )
            return await _merge_ranges(
                job_space=job_space,
                revision=revision,
                ranges=ranges,
                remaining_count=remaining_count,
                wanted=wanted,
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
        candidates = [pair for pair in taken if may_match(pair[0])]
        for kv, key_range in sorted(
            candidates, key=lambda pair: _sequence_of(pair[0]), reverse=True
        ):
            if len(jobs) == limit:
                cursor = _sequence_of(jobs[-1].kv)
                scanned_count += sum(_sequence_of(other) >= cursor for other, _ in taken)
                left = remaining_count - scanned_count
                return SearchPage(tuple(jobs), cursor.decode(), left, scanned_count)
            status = found_at(key_range.queue, key_range.states, key_range.place, kv)
            if status is not None and wanted(status):
                jobs.append(status)
        scanned_count += len(taken)
        if not oldest or len(jobs) == limit or scanned_count >= SCANNED_MAX:
            left = remaining_count - scanned_count if oldest else 0
            return SearchPage(tuple(jobs), oldest.decode(), left, scanned_count)


async def _find_ranges(
    job_space: JobSpace, queues: Iterable[str], states: Set[State], before: bytes, revision: int
) -> tuple[list[_Range], int]:
    """Return the ranges that have jobs older than `before`, and the number of those jobs."""
    ranges = []
    count = 0
    for queue in queues:
        candidates = []
        for shared_states in filter(
            None, (frozenset(place_states & states) for place_states in PLACES)
        ):
            place = place_of(job_space, queue, next(iter(shared_states)))
            if (
                State.RUNNING in shared_states
            ):  # ordered by worker; there are at most as many as slots
                held_range = _Range(queue, shared_states, place, place, ops.prefix_end(place))
                while held_range.has_more:
                    await held_range.read(job_space, revision)
                held_range.kvs = sorted(
                    (kv for kv in held_range.kvs if _sequence_of(kv) < before), key=_sequence_of
                )
                ranges.append(held_range)
                count += len(held_range.kvs)
                continue
            starts = (place + b"%d" % rank for rank in range(PRIORITY_MAX + 1))
            candidates += [
                _Range(queue, shared_states, place, start, start + before) for start in starts
            ]
        count_reads = [
            ops.get(key_range.start, range_end=key_range.end, count_only=True)
            for key_range in candidates
        ]
        existence_reads = [
            ops.get(
                key_range.start, range_end=key_range.end, limit=1, keys_only=True, revision=revision
            )
            for key_range in candidates
        ]
        answers = (
            range_replies(await job_space.client.txn(success=[*existence_reads, *count_reads]))
            if count_reads
            else []
        )
        ranges += [
            key_range for key_range, answer in zip(candidates, answers, strict=False) if answer.kvs
        ]
        count += sum(answer.count for answer in answers[len(existence_reads) :])
    return ranges, count
