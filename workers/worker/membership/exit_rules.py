"""Lets a worker drain by itself: after a number of jobs, or when it has been idle for a time."""

import asyncio
from collections.abc import Sized

from coord.process.event_log import EventLog
from coord.workers.worker.settings import SLOTS_MAX, WorkerSettings
from coord.workers.worker.shutdown import Shutdown, Urgency
from coord.workers.worker.telemetry import WorkerCounters

log = EventLog("workers")


class ExitRules:
    """The rules for one session; `held` is a live view of its jobs."""

    def __init__(self, settings: WorkerSettings, tally: WorkerCounters, held: Sized) -> None:
        self._settings = settings
        self._counters = tally
        self._held = held
        self._settled = asyncio.Event()

    @property
    def room(self) -> int:
        """How many more jobs the worker may claim."""
        max_jobs = self._settings.max_jobs
        return max_jobs - self._jobs - len(self._held) if max_jobs else SLOTS_MAX

    @property
    def _jobs(self) -> int:
        """The number of attempts that count towards `max_jobs`."""
        return (
            self._counters.done
            + self._counters.failed
            + self._counters.snoozed
            + self._counters.cancelled
        )

    def on_settled(self) -> None:
        """Restart the idle timeout and check `max_jobs`, because outcomes were stored."""
        self._settled.set()

    async def run(self, shutdown: Shutdown) -> None:
        """Wait until `max_jobs` or `max_idle` is reached, and then request a drain."""
        max_jobs = self._settings.max_jobs
        idle_s = self._settings.max_idle
        if not (max_jobs or idle_s):
            return
        while not 0 < max_jobs <= self._jobs:
            self._settled.clear()
            try:
                async with asyncio.timeout(idle_s or None):
                    await self._settled.wait()
            except TimeoutError:
                if not self._held:
                    break
        log.info(
            "reached --max-jobs or --max-idle; exiting", worker=self._settings.name, jobs=self._jobs
        )
        shutdown.request(Urgency.DRAIN)
