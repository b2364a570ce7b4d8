"""Adds the period to claimed jobs that were enqueued before their schedule had `covers`."""

from collections import defaultdict
from collections.abc import Sequence
from contextlib import suppress
from functools import partial

from coord.client.retrying import until_answered
from coord.errors import Misuse
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.fields.headers import RUN
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.jobs.run_info import run_headers, run_of
from coord.workers.worker.held_job import HeldJob
from coord.workers.worker.outage_log import warn
from coord.workers.worker.session_context import SessionContext
lazy from coord.workers.pipelines.added_periods import add_missing_period


class RunPeriods:
    """Looks up the periods of one session's jobs."""

    def __init__(self, context: SessionContext) -> None:
        self._context = context
        self._started_unix_ms = context.timer.now_unix_ms()

    def may_lack_period(self, held: HeldJob) -> bool:
        """Tell whether to read a job's schedule before the job starts.

        That would slow down every scheduled job. But code that needs the period comes with a
        release, so it is enough to check the jobs that are older than this worker, and retries.
        """
        job = held.job
        if job.created_unix_ms > self._started_unix_ms and not job.history:
            return False
        run = run_of(job)
        return run is not None and bool(run.schedule) and run.covered is None

    async def add_to(self, jobs: Sequence[HeldJob]) -> None:
        """Add the period to those jobs whose schedule has `covers` by now."""
        jobs_by_run = defaultdict[str, list[HeldJob]](list)
        for held in filter(self.may_lack_period, jobs):
            jobs_by_run[held.job.headers[RUN]].append(held)
        await with_each(list(jobs_by_run.values()), self._add_to_run)

    async def _add_to_run(self, jobs: Sequence[HeldJob]) -> None:
        context = self._context
        run = run_of(jobs[0].job)
        assert run is not None
        read = partial(add_missing_period, context.client, context.places, run)
        with if_permitted():
            run = await until_answered(
                read, warn("cluster unavailable", worker=context.settings.name)
            )
        for held in jobs if run.covered else ():
            headers = held.job.headers | run_headers(run)
            with suppress(Misuse):  # a job of the maximum size has no room for the period
                held.set_headers(headers)
