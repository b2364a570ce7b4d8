"""Simulates manual requests to a schedule: backfills, and retries of its runs."""

import asyncio
import re
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from random import Random

from attrs import frozen

from coord.errors import Refused
from coord.workers.errors import BackfillInProgress, NoBackfill, UnknownSchedule
from coord.workers.jobs.job import JobId
from coord.workers.jobs.lifecycle.durable import job_under
from coord.workers.pipelines.keys import is_pipeline_id
from coord.workers.pipelines.store import PipelineStore
from coord.workers.schedules.store import ScheduleStore
from coord.workers.timetable.times import iso
from simulation.cluster.violation import Violation
from simulation.jobs.combinations.record import Record

SCHEDULE = "regular"
_REPEATED_WORK = re.compile("another run|was run again|repeat steps|repeat its finished jobs")
_DELETED_JOB = re.compile(r"job (\S+) of stage \S+ was deleted")
_UNFINISHED_CHILDREN = re.compile(r"has unfinished child jobs, .*?: (.*?)( and \d+ more)?\. ")


@frozen
class RunRequests:
    """Random requests for the schedule of a simulation."""

    schedules: ScheduleStore
    pipelines: PipelineStore
    rng: Random
    record: Record

    async def backfill(self) -> None:
        """Start a backfill of the last seconds."""
        rng = self.rng
        with suppress(BackfillInProgress, UnknownSchedule), self._unless_rightly_refused():
            first = iso(self.schedules.timer.now_unix_ms() - rng.randrange(500, 3_000))
            failed = rng.random() < 0.2
            missing = rng.random() < 0.2
            await self.schedules.start_backfill(
                SCHEDULE,
                first,
                failed=failed,
                missing=missing,
                again=not (failed or missing),  # it is meant to run every scheduled time again
                max_running=rng.choice((None, None, 1, 2, 0)),
                by="user",
            )

    async def steer(self) -> None:
        """Pause or cancel the backfill, or retry a pipeline that did not succeed."""
        way = self.rng.random()
        with suppress(NoBackfill, UnknownSchedule):
            if way < 0.2:
                await self.schedules.cancel_backfill(SCHEDULE)
            elif way < 0.5:
                await self.schedules.pause_backfill(SCHEDULE)
                await asyncio.sleep(self.rng.choice((0.05, 0.5)))
                await self.schedules.resume_backfill(SCHEDULE)
            else:
                for run in await self.schedules.runs(SCHEDULE):
                    if is_pipeline_id(run.id) and run.state in ("failed", "cancelled"):
                        with self._unless_rightly_refused():
                            await self.pipelines.retry(run.id, removed=())

    @contextmanager
    def _unless_rightly_refused(self) -> Iterator[None]:
        """Accept the refusals that keep a scheduled time from repeating or skipping work."""
        asked_revision = self.record.revision
        try:
            yield
        except Refused as error:
            if listed := _UNFINISHED_CHILDREN.search(str(error)):
                for job in listed[1].split(", "):
                    self._check_unfinished_child(JobId.parse(job), asked_revision)
            elif deleted := _DELETED_JOB.search(str(error)):
                trace = self.record.history.traces[JobId.parse(deleted[1])]
                if trace.last.state is not None:
                    raise Violation(f"{trace.id} still exists, but: {error}") from error
            elif not _REPEATED_WORK.search(str(error)):
                raise

    def _check_unfinished_child(self, job: JobId, asked_revision: int) -> None:
        """Check that a durable function's descendant was unfinished during the request."""
        trace = self.record.history.traces[job]
        revisions = range(asked_revision, self.record.revision + 1)
        has_parent = any(job_under(b"", origin.encode()) for origin in trace.first.job.origins)
        if not has_parent or not any(map(trace.is_open_at, revisions)):
            raise Violation(f"{job} blocked a rerun, but it is not an unfinished child job")
