"""Tells the steward that rate-limited jobs have started.

Until then, such a job keeps its token out of the bucket (`limits.rule`), so that jobs which were
admitted at different times cannot start together. A job that ends needs no report any more. So
the report may wait a little for that end if the job's producer has found the rate to have room.
"""

import asyncio
import itertools
from collections.abc import Iterable

from coord.client.retrying import pause_before_retry
from coord.errors import MaybeDone, Unavailable
from coord.process.event_log import EventLog
from coord.recipes.parts.waits import until_set
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.lifecycle.transitions import report_start
from coord.workers.worker.held_job import HeldJob

REPORTS_MAX = 64  # per transaction

log = EventLog("workers")


class StartReports:
    """The reports of one worker in one session; there is at most one for each held job."""

    def __init__(self, job_space: JobSpace) -> None:
        self._client = job_space.client
        self._places = job_space.places
        self._unsent: dict[bytes, HeldJob] = {}
        self._timer = job_space.timer
        self._due_unix_ms: int | None = None
        self._is_sooner = asyncio.Event()

    def add(self, held: HeldJob) -> None:
        """Queue the report of a job's start, to be sent within its `report_within_ms`."""
        self._unsent[held.kv.key] = held
        due_unix_ms = self._timer.now_unix_ms() + held.job.report_within_ms
        if self._due_unix_ms is None or due_unix_ms < self._due_unix_ms:
            self._due_unix_ms = due_unix_ms
            self._is_sooner.set()

    def discard(self, jobs: Iterable[HeldJob]) -> None:
        """Drop the reports of jobs that need none any more."""
        for held in jobs if self._unsent else ():
            if self._unsent.get(held.kv.key) is held:
                del self._unsent[held.kv.key]

    async def send(self) -> None:
        """Send all reports whenever one is due, until cancelled."""
        while True:
            while self._due_unix_ms is None or self._timer.now_unix_ms() < self._due_unix_ms:
                self._is_sooner.clear()
                await until_set(self._is_sooner, self._timer, self._due_unix_ms)
            self._due_unix_ms = None
            while batch := list(itertools.islice(self._unsent.values(), REPORTS_MAX)):
                txns = (report_start(self._places, held.id, held.kv, held.job) for held in batch)
                try:
                    await self._client.txn(success=[txn.nested() for txn in txns])
                except (Unavailable, MaybeDone) as error:
                    log.warning("cannot report the start of jobs", error=str(error))
                    await pause_before_retry(error)
                else:
                    self.discard(batch)
