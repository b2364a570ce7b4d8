"""Reads the overview for all pages of a user together, and keeps samples for the charts."""

import asyncio
from collections import deque

import msgspec

from coord.workers.console.job_times import read_job_times
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore
from coord.workers.overview.reader import read_overview
from coord.workers.overview.values import Overview, Rates, rates
from coord.workers.schedules.changes.edits import EditContext
from coord.workers.schedules.keys import SchedulePlaces
from coord.workers.schedules.many.abandoned_actions import read_abandoned, settle_new

FRESH_MS = 250  # how long an overview is used again
REST = 4  # a large one is used again for so many times as long as reading it took
SAMPLES_MAX = 600
SAMPLE_MS = 1_000  # between two samples


class Sample(msgspec.Struct, frozen=True):
    """One point in each chart.

    Attributes:
        unix_ms: the time.
        ended_per_s: attempts that ended per second since the previous sample.
        ready: number of ready jobs.
        held: number of running jobs.
        wait_ms: age of the oldest ready job.
        run_ms: median running time of the last jobs that ended; 0 if there are none.
    """

    unix_ms: int
    ended_per_s: float
    ready: int
    held: int
    wait_ms: int
    run_ms: int


class OverviewCache:
    """The last overview. Simultaneous requests share one read."""

    def __init__(self, store: JobStore) -> None:
        self._store = store
        self._reading = asyncio.Lock()
        self._last: Overview | None = None
        self._fresh_ms = FRESH_MS
        self._sampled: Overview | None = None
        self._rates = Rates({}, {})
        self._tried_actions: set[str] = set()
        self.samples: deque[Sample] = deque(maxlen=SAMPLES_MAX)
        """Oldest first. Samples are only taken while somebody requests the overview."""

    async def read(self) -> tuple[Overview, Rates]:
        """Return the overview, and the rates at which attempts end."""
        async with self._reading:
            now_unix_ms = self._store.site.timer.now_unix_ms()
            if self._last is None or now_unix_ms - self._last.unix_ms >= self._fresh_ms:
                await self._settle_actions()
                self._last = await read_overview(self._store)
                self._fresh_ms = max(FRESH_MS, REST * (self._last.unix_ms - now_unix_ms))
                await self._sample(self._last)
            return self._last, self._rates

    async def _settle_actions(self) -> None:
        """Set back a killed import with the rights of the user, which the steward may lack."""
        site = self._store.site
        context = EditContext(site.client, SchedulePlaces(site.places), site.timer)
        with if_permitted():
            found = await read_abandoned(site.client, context.places)
            await settle_new(context, found, self._tried_actions)

    async def _sample(self, now: Overview) -> None:
        before = self._sampled
        if before is not None and now.unix_ms - before.unix_ms < SAMPLE_MS:
            return
        times = await read_job_times(self._store, now.queues)
        self._sampled, self._rates = now, rates(before, now)
        self.samples.append(
            Sample(
                now.unix_ms,
                sum(self._rates.workers.values()),
                sum(queue.counts[State.READY] for queue in now.queues),
                sum(queue.counts[State.HELD] for queue in now.queues),
                times.wait_ms,
                times.run_ms,
            )
        )
