"""Reads the overview for all pages of a user together, and keeps samples for the charts."""

import asyncio
from collections import deque

import msgspec

from coord.workers.console.job_times import read_job_times
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore
from coord.workers.overview.reader import read_overview_with_messages
from coord.workers.overview.values import Overview, Rates, rates
from coord.workers.schedules.bulk_actions.abandoned_actions import read_abandoned, settle_new
from coord.workers.schedules.edits.edits import EditContext

FRESH_MS = 250  # how long an overview is cached
CACHE_FACTOR = 4  # a slow overview is cached for this multiple of its read time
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
        self._read_lock = asyncio.Lock()
        self._last: Overview | None = None
        self._fresh_ms = FRESH_MS
        self._sampled: Overview | None = None
        self._rates = Rates({}, {})
        self._tried_actions: set[str] = set()
        self.samples: deque[Sample] = deque(maxlen=SAMPLES_MAX)
        """Oldest first. Samples are only taken while somebody requests the overview."""

    async def read(self) -> tuple[Overview, Rates]:
        """Return the overview, and the rates at which attempts end."""
        async with self._read_lock:
            now_unix_ms = self._store.job_space.timer.now_unix_ms()
            if self._last is None or now_unix_ms - self._last.unix_ms >= self._fresh_ms:
                await self._settle_actions()
                self._last = await read_overview_with_messages(self._store)
                self._fresh_ms = max(FRESH_MS, CACHE_FACTOR * (self._last.unix_ms - now_unix_ms))
                await self._record_sample(self._last)
            return self._last, self._rates

    async def _settle_actions(self) -> None:
        """Roll back abandoned imports with the user's permissions, which the steward may lack."""
        job_space = self._store.job_space
        context = EditContext(job_space)
        with if_permitted():
            abandoned_actions = await read_abandoned(job_space.client, context.places)
            await settle_new(context, abandoned_actions, self._tried_actions)

    async def _record_sample(self, overview: Overview) -> None:
        """Add a chart sample and update the rates, at most once per SAMPLE_MS."""
        previous = self._sampled
        if previous is not None and overview.unix_ms - previous.unix_ms < SAMPLE_MS:
            return
        times = await read_job_times(self._store, overview.queues)
        self._rates = rates(previous, overview)
        self._sampled = overview
        self.samples.append(
            Sample(
                unix_ms=overview.unix_ms,
                ended_per_s=sum(self._rates.workers.values()),
                ready=sum(queue.counts[State.READY] for queue in overview.queues),
                held=sum(queue.counts[State.RUNNING] for queue in overview.queues),
                wait_ms=times.wait_ms,
                run_ms=times.run_ms,
            )
        )
