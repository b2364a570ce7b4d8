"""What a worker counts for each function and period, as it is stored. No I/O."""

import math
from collections.abc import Iterable

import msgspec

PERIOD_MS = 300_000
KEPT_MS = 86_400_000
_PER_DOUBLING = 4  # buckets, so that each is 19 % wider than the one before
Times = dict[int, int]
"""A histogram of durations: their number by bucket."""


def bucket_of(ms: int) -> int:
    """Return the bucket of a duration; negative ones, from clocks that differ, count as 0."""
    return int(_PER_DOUBLING * math.log2(ms)) + 1 if ms > 0 else 0


def middle_ms(bucket: int) -> float:
    """Return the duration that stands for a bucket."""
    return round(float(2 ** ((bucket - 0.5) / _PER_DOUBLING)), 1) if bucket else 0.0


def quantile_ms(times: Times, share: float) -> float | None:
    """Return the quantile `share` of a histogram, within 10 %; None if it is empty."""
    remaining = share * sum(times.values())
    for bucket in sorted(times):
        remaining -= times[bucket]
        if remaining <= 0:
            return middle_ms(bucket)
    return None


class Counts(msgspec.Struct, array_like=True):
    """The attempts of one function in one queue; `waits` only has first attempts."""

    queue: str = ""
    name: str = ""
    done: int = 0
    retried: int = 0
    dead: int = 0
    waits: Times = {}
    runs: Times = {}
    new_failures_unix_ms: tuple[int, ...] = ()
    """The earliest and the latest time at which a job failed for the first time and was retried."""

    def note_new_failure(self, unix_ms: int) -> None:
        """Extend `new_failures_unix_ms` to a time."""
        times = (*self.new_failures_unix_ms, unix_ms)
        self.new_failures_unix_ms = (min(times), max(times))

    def add(self, other: Counts) -> None:
        """Add other counts to these."""
        self.done += other.done
        self.retried += other.retried
        self.dead += other.dead
        for unix_ms in other.new_failures_unix_ms:
            self.note_new_failure(unix_ms)
        for histogram, other_histogram in ((self.waits, other.waits), (self.runs, other.runs)):
            for bucket, count in other_histogram.items():
                histogram[bucket] = histogram.get(bucket, 0) + count


def total(all_counts: Iterable[Counts]) -> Counts:
    """Return the sum of counts, without names."""
    summed = Counts()
    for counts in all_counts:
        summed.add(counts)
    return summed


class LastSuccess(msgspec.Struct, frozen=True, omit_defaults=True):
    """When a job of a function last succeeded, and the longest run that its worker has seen."""

    unix_ms: int
    longest_ms: int
    waited_ms: int | None = None
    """How long that job waited in its queue before it started."""


class PeriodCounts(msgspec.Struct, frozen=True):
    """The counts of one worker in one period.

    Attributes:
        unix_ms: the start of the period.
        worker: its name.
        started_unix_ms: when it was started.
        tags, functions: its tags and the hash of its functions, which together tell its release.
        counts: by queue and function.
    """

    unix_ms: int
    worker: str
    started_unix_ms: int
    tags: tuple[str, ...]
    functions: str
    counts: list[Counts]
