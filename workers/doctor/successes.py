"""Reads workers' statistics of successful jobs, to detect stalled queues."""

from collections import defaultdict
from collections.abc import Mapping, Set

from coord.workers.doctor.backlog import HOUR_MS
from coord.workers.jobs.job import DAY_MS
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.statistics.counts import PERIOD_MS, Counts, LastSuccess, bucket_of
from coord.workers.statistics.reader import PeriodCache, read_periods
from coord.workers.statistics.writer import OTHERS

SLOWER = 4  # a job may run or wait this many times as long as earlier jobs of its function


class Successes:
    """The recent successful jobs of a job space, by queue and function.

    Call `read` first, to load the counts of a time window. Workers count jobs in periods of
    PERIOD_MS. If a period has too many functions, the rest are counted together under the name
    OTHERS, so a success under that name may belong to any function.

    Attributes:
        last: the last success of each function.
    """

    def __init__(
        self,
        job_space: JobSpace,
        last: Mapping[str, LastSuccess],
        now_unix_ms: int,
        cache: PeriodCache | None = None,
    ) -> None:
        self.last = last
        self._read_periods = cache.read if cache else read_periods
        self._job_space = job_space
        self._now_unix_ms = now_unix_ms
        self._read_ms = 0
        self._counts = defaultdict[str, list[tuple[int, Counts]]](list)

    @property
    def queues(self) -> Set[str]:
        """The queues in which an attempt has ended within the loaded window."""
        return self._counts.keys()

    def usual_ms(self, name: str) -> int:
        """Return how long a function's job may run without progress before it looks stalled."""
        return max(HOUR_MS, SLOWER * self.last[name].longest_ms if name in self.last else 0)

    def usual_wait_ms(self, name: str) -> int:
        """Return the longest normal wait for a function's job, based on its last success."""
        waited_ms = self.last[name].waited_ms if name in self.last else None
        return DAY_MS if waited_ms is None else min(DAY_MS, SLOWER * waited_ms)

    def last_unix_ms(self, queue: str, name: str) -> int:
        """Return when a function last succeeded in a queue; 0 if not in the time that was read."""
        period_ends = [
            start + PERIOD_MS
            for start, counts in self._counts.get(queue, ())
            if counts.done and counts.name in (name, OTHERS)
        ]
        # `last` has the exact time, but for all queues. The counts have this queue's period.
        return (
            min(max(period_ends), self.last[name].unix_ms)
            if period_ends and name in self.last
            else 0
        )

    def new_failures_since(self, queue: str, name: str, unix_ms: int) -> list[int]:
        """Return the first time since `unix_ms` at which new jobs failed, for each period."""
        return [
            max(counts.new_failures_unix_ms[0], unix_ms)
            for _, counts in self._counts.get(queue, ())
            if counts.name == name and max(counts.new_failures_unix_ms, default=-1) >= unix_ms
        ]

    async def read(self, window_ms: int) -> None:
        """Load the counts of the last `window_ms`, unless they are already loaded."""
        if window_ms > self._read_ms:
            self._read_ms = window_ms
            self._counts.clear()
            with if_permitted():
                first_unix_ms = self._now_unix_ms - window_ms - PERIOD_MS
                periods = await self._read_periods(self._job_space, first_unix_ms)
                for start, period in periods.items():
                    for (queue, _), counts in period.counts.items():
                        self._counts[queue].append((start, counts))

    def rate(
        self, queue: str, name: str, window_ms: int, within_ms: int, waiting_unix_ms: int = 0
    ) -> float:
        """Return the successes per millisecond within a window that is already loaded.

        Args:
            queue, name: the queue and function to count; the name "" counts all functions.
            window_ms: how far back to count.
            within_ms: the result is 0 if the last success is older than this.
            waiting_unix_ms: when the job of interest began to wait; 0 to count all successes. Jobs
                that waited less than half as long are assumed to have overtaken it. They do not
                bring it closer to running, so they are not counted.
        """
        now = self._now_unix_ms
        done_by_period = dict[int, int]()
        for start, counts in self._counts.get(queue, ()):
            if start + PERIOD_MS > now - window_ms and (not name or counts.name in (name, OTHERS)):
                # `counts.waits` is a histogram of how long the jobs waited before they ran.
                min_bucket = bucket_of((start - waiting_unix_ms) // 2) if waiting_unix_ms else 0
                overtaking = sum(
                    count for bucket, count in counts.waits.items() if bucket < min_bucket
                )
                if counts.done > overtaking:
                    done_by_period[start] = done_by_period.get(start, 0) + counts.done - overtaking
        if not done_by_period or max(done_by_period) + PERIOD_MS <= now - within_ms:
            return 0.0
        return sum(done_by_period.values()) / max(1, now - min(done_by_period))
