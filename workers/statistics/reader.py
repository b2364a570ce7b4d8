"""Reads the counts of all workers for the last day; periods that are over are read only once."""

import asyncio
from collections import defaultdict
from collections.abc import Iterator

import msgspec
from attrs import define, field

from coord.client import ops
from coord.recipes.mirror import read_all
from coord.recipes.parts.decoding import UNREADABLE
from coord.recipes.parts.paging import Pages
from coord.workers.jobs.fields.unknown_fields import decode_as
from coord.workers.jobs.job_space import JobSpace
from coord.workers.statistics.counts import KEPT_MS, PERIOD_MS, Counts, LastSuccess, PeriodCounts

_OPEN_MS = 2 * PERIOD_MS  # workers may be late, or their clocks behind
_HOUR_MS = 3_600_000
_PAGE_REPORTS = 500
_PAGE_KEYS = 5_000
Release = tuple[tuple[str, ...], str]
"""The tags of a worker, and the hash of its functions."""


@define
class Period:
    """The counts of all workers by queue and function, and the first start of each release."""

    counts: dict[tuple[str, str], Counts] = field(factory=dict)
    releases: dict[Release, int] = field(factory=dict)

    def add(self, report: PeriodCounts) -> None:
        """Add the report of one worker."""
        for counts in report.counts:
            self.counts.setdefault(
                (counts.queue, counts.name), Counts(counts.queue, counts.name)
            ).add(counts)
        release = (report.tags, report.functions)
        started = report.started_unix_ms
        self.releases[release] = min(self.releases.get(release, started), started)

    def of(self, queue: str, name: str) -> Iterator[Counts]:
        """Yield the counts of a queue and a function; "" for any."""
        for counts in self.counts.values():
            if queue in ("", counts.queue) and name in ("", counts.name):
                yield counts


class StatisticsReader:
    """The statistics of one space."""

    def __init__(self, job_space: JobSpace) -> None:
        self._job_space = job_space
        self._periods: dict[int, Period] = {}
        self._closed_unix_ms = 0
        self._reading = asyncio.Lock()
        self._recent = PeriodCache()

    async def last_hour(self) -> dict[int, Period]:
        """Return the current period and those of the hour before it, without reading older ones."""
        hour_ago_unix_ms = self._job_space.timer.now_unix_ms() - _HOUR_MS
        return await self._recent.read(self._job_space, hour_ago_unix_ms // PERIOD_MS * PERIOD_MS)

    async def last_day(self) -> dict[int, Period]:
        """Return the periods in which any job has run, by their start, oldest first."""
        async with self._reading:
            now_unix_ms = self._job_space.timer.now_unix_ms()
            first_unix_ms = now_unix_ms - KEPT_MS
            unread_unix_ms = max(first_unix_ms, self._closed_unix_ms)
            # The cache needs one request for each period, which is too many for a whole day.
            is_refresh = unread_unix_ms >= now_unix_ms - _HOUR_MS
            read = self._recent.read if is_refresh else read_periods
            new_periods = await read(self._job_space, unread_unix_ms)
            self._closed_unix_ms = now_unix_ms - _OPEN_MS - PERIOD_MS
            self._periods = {
                start_unix_ms: period
                for start_unix_ms, period in sorted((self._periods | new_periods).items())
                if start_unix_ms >= first_unix_ms
            }
            return self._periods


class PeriodCache:
    """Keeps the periods of one space, and decodes one again only if its reports have changed."""

    def __init__(self) -> None:
        # By the key prefix of a period: the revisions of its reports, and their content.
        self._decoded: dict[bytes, tuple[list[int], dict[int, Period]]] = {}
        self._longest_window_ms = 0

    async def read(self, job_space: JobSpace, first_unix_ms: int) -> dict[int, Period]:
        """Return the same as `read_periods`. The caller must not modify the periods."""
        now_unix_ms = job_space.timer.now_unix_ms()
        self._longest_window_ms = max(self._longest_window_ms, now_unix_ms - first_unix_ms)
        oldest = job_space.places.statistics_at(now_unix_ms - self._longest_window_ms)
        self._decoded = {
            prefix: cached for prefix, cached in self._decoded.items() if prefix >= oldest
        }
        periods = dict[int, Period]()
        for prefix, revisions in (await _read_revisions(job_space, first_unix_ms)).items():
            if prefix not in self._decoded or self._decoded[prefix][0] != revisions:
                content = await _read_range(job_space, prefix, ops.prefix_end(prefix))
                self._decoded[prefix] = (revisions, content)
            periods |= self._decoded[prefix][1]
        return periods


async def _read_revisions(job_space: JobSpace, first_unix_ms: int) -> dict[bytes, list[int]]:
    """Return the revisions of the reports from a time on, by the key prefix of their period."""
    start = job_space.places.statistics_at(first_unix_ms)
    end = ops.prefix_end(job_space.places.statistics)
    revisions = defaultdict[bytes, list[int]](list)
    async for reply in Pages(job_space.client, start, end, limit=_PAGE_KEYS, keys_only=True):
        for kv in reply.kvs:
            revisions[kv.key[: len(start)]].append(kv.mod_revision)
    return revisions


async def read_periods(job_space: JobSpace, first_unix_ms: int) -> dict[int, Period]:
    """Return the periods in which any job has run, by their start, from a time on."""
    start = job_space.places.statistics_at(first_unix_ms)
    end = ops.prefix_end(job_space.places.statistics)
    return await _read_range(job_space, start, end)


async def _read_range(job_space: JobSpace, start: bytes, end: bytes) -> dict[int, Period]:
    """Read the workers' reports in a key range, and sum them by the start of their period."""
    periods = dict[int, Period]()
    async for reply in Pages(job_space.client, start, end, limit=_PAGE_REPORTS):
        for kv in reply.kvs:
            try:
                report = msgspec.json.decode(kv.value, type=PeriodCounts)
            except UNREADABLE:
                continue
            periods.setdefault(report.unix_ms, Period()).add(report)
    return periods


async def read_last_successes(job_space: JobSpace) -> dict[str, LastSuccess]:
    """Return the last success of each function that has had one."""
    prefix = job_space.places.last_done
    kvs, _ = await read_all(job_space.client, prefix, prefix=True)
    return {
        key.removeprefix(prefix).decode(errors="replace"): success
        for key, kv in kvs.items()
        if (success := decode_as(kv.value, LastSuccess))
    }


def deployments(periods: dict[int, Period]) -> list[tuple[int, str]]:
    """Return the start time and worker tags of each release that followed another one."""
    starts: dict[Release, int] = {}
    for period in periods.values():
        starts = period.releases | starts
    first_unix_ms = min(periods, default=0)
    later_releases = sorted(
        (start_unix_ms, ", ".join(tags)) for (tags, _), start_unix_ms in starts.items()
    )[1:]
    return [deployment for deployment in later_releases if deployment[0] >= first_unix_ms]
