"""The history of a schedule's runs: for which due time each was started, and what came of it.

The transaction that ends a run's job or pipeline stores the outcome. For a run without one, the
job or pipeline itself is read: it has not ended, or an older version has ended it.
"""

import asyncio
from collections import defaultdict
from collections.abc import Sequence
from datetime import datetime

from attrs import frozen

from coord.protocol.model import KeyValue
from coord.recipes.parts.interfaces import KeyStore, only
from coord.recipes.parts.paging import read_keys
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.job import JobId, JobOutcome
from coord.workers.jobs.queries.lookup import JobStatus, find, find_all
from coord.workers.jobs.run_info import RunOutcome, RunStatus, local_time
from coord.workers.jobs.site import Site
from coord.workers.jobs.states import State
from coord.workers.pipelines.keys import PipelinePlaces, group_of
from coord.workers.pipelines.results import endings
from coord.workers.pipelines.run import RUN_ENDED, Run, decode_run
from coord.workers.schedules.keys import SchedulePlaces
from coord.workers.schedules.schedule import (
    Cause,
    DeadlineKind,
    Schedule,
    StartedId,
    decode,
)
from coord.workers.steward.bulk_reads import read_neighbours
from coord.workers.timetable.intervals import PAGE_RUNS, Fired, read_fired, started_id

JOBS_SAMPLED = 16  # the first of a stage, to tell whether it has begun
_UNKNOWN = RunOutcome("unknown")


@frozen
class RunRecord:
    """One run in the history of a schedule.

    Attributes:
        number: its position among the runs of the schedule, from 1.
        id: the id of its job or pipeline.
        due_unix_ms, zone: see `due`.
        cause: why it was started.
        fired_unix_ms: when it was started.
        state: "waiting" until a worker has taken a job of it, "running", "done", "failed",
            "cancelled" or "expired"; "unknown" if an older version has ended it and kept no record.
        ended_unix_ms: 0 if it has not ended.
        error: why it did not succeed, or what it skipped, in one line.
    """

    number: int
    id: StartedId
    due_unix_ms: int
    zone: str
    cause: Cause
    fired_unix_ms: int
    state: RunStatus
    ended_unix_ms: int = 0
    error: str = ""

    @property
    def due(self) -> datetime:
        """The due time, in the zone of the schedule."""
        return local_time(self.due_unix_ms, self.zone)

    @property
    def has_ended(self) -> bool:
        """Whether it neither waits nor runs."""
        return self.state not in ("waiting", "running")


async def read_firings(
    client: KeyStore, places: SchedulePlaces, name: str, after: int = 0
) -> list[Fired]:
    """Return the stored firings of a schedule whose numbers are above `after`, oldest first."""
    return await read_fired(client, places.space, name, after)


async def read_runs(site: Site, schedule: Schedule, firings: Sequence[Fired]) -> list[RunRecord]:
    """Return what has come of some firings of a schedule, in their order."""
    return await read_runs_of(site, schedule.name, schedule.rule.zone, firings)


async def read_runs_of(
    site: Site, name: str, zone: str, firings: Sequence[Fired]
) -> list[RunRecord]:
    """Like `read_runs`, for a schedule that need not exist any more."""
    runs: list[RunRecord] = []
    for first in range(0, len(firings), PAGE_RUNS):
        page = firings[first : first + PAGE_RUNS]
        keys = [site.places.run_outcome(name, each.number) for each in page]
        stored = zip(page, await read_neighbours(site.client, keys), strict=True)
        runs += await asyncio.gather(*(_record(site, name, zone, *each) for each in stored))
    return runs


async def read_outcomes(site: Site, runs: Sequence[tuple[str, int, str]]) -> list[RunOutcome]:
    """Return what has come of runs of many schedules, each given by name, number and id."""
    keys = [site.places.run_outcome(name, number) for name, number, _ in runs]
    stored = [*map(_stored, await read_keys(site.client, keys))]
    jobs = defaultdict[str, dict[int, JobId]](dict)  # after an outage, thousands may wait
    for at, outcome in enumerate(stored):
        if outcome is None and isinstance(started := started_id(runs[at][2]), JobId):
            jobs[started.queue][at] = started
    for ids in jobs.values():
        for at, status in zip(ids, await find_all(site, [*ids.values()]), strict=True):
            stored[at] = _of_job(status)
    others = [at for at, outcome in enumerate(stored) if outcome is None]
    found = iter(await with_each(others, lambda at: _unstored(site, keys[at], runs[at][2])))
    return [outcome or next(found) for outcome in stored]


async def _unstored(site: Site, key: bytes, started: str) -> RunOutcome:
    # A job that keeps no ending may have ended between the two reads.
    observed = await _observed(site, started_id(started))
    return observed or _stored(only(await site.client.get(key))) or _UNKNOWN


async def _record(site: Site, name: str, zone: str, fired: Fired, kv: KeyValue | None) -> RunRecord:
    key = site.places.run_outcome(name, fired.number)
    outcome = _stored(kv) or await _unstored(site, key, fired.job_id)
    return RunRecord(
        number=fired.number,
        id=fired.job_id,
        due_unix_ms=fired.firing.due_unix_ms,
        zone=zone,
        cause=fired.firing.cause,
        fired_unix_ms=fired.firing.fired_unix_ms,
        state=outcome.state,
        ended_unix_ms=outcome.ended_unix_ms,
        error=outcome.error,
    )


def _stored(kv: KeyValue | None) -> RunOutcome | None:
    return None if kv is None else decode(kv.value, RunOutcome)


async def _observed(site: Site, started: str) -> RunOutcome | None:
    if isinstance(started, JobId):
        return _of_job(await find(site, started))
    run = await read_pipeline(site, started)
    if run is None:
        return None
    if run.state in RUN_ENDED:
        return run.outcome
    return RunOutcome("running" if await _pipeline_has_begun(site, started, run) else "waiting")


def _of_job(found: JobStatus | None) -> RunOutcome | None:
    if found is None:
        return None
    if found.ending is not None:
        return RunOutcome.of_job(found.ending)
    return RunOutcome("running" if _job_has_begun(found) else "waiting")


async def has_reached(site: Site, run: RunRecord, kind: DeadlineKind) -> bool:
    """Tell whether a run has come as far as a deadline asks, in time or not."""
    if kind == "finish_by":
        return run.state == "done"
    if run.state in ("failed", "cancelled"):  # before or after it began
        if isinstance(run.id, JobId):
            if found := await find(site, run.id):
                return _job_has_begun(found)
        elif pipeline := await read_pipeline(site, run.id):
            return await _pipeline_has_begun(site, run.id, pipeline)
    elif run.state == "done" and run.error and not isinstance(run.id, JobId):
        pipeline = await read_pipeline(site, run.id)  # it may have done without all of its jobs
        if pipeline and any(at.released for at in pipeline.stages.values()):
            return await _pipeline_has_begun(site, run.id, pipeline)
    return run.state in ("running", "done", "failed")


async def read_pipeline(site: Site, pipeline: str) -> Run | None:
    """Return the progress of a live or ended pipeline; None if it was deleted."""
    places = PipelinePlaces(site.places)
    live, ended = await read_keys(site.client, [places.run(pipeline), places.end(pipeline)])
    return decode_run(kv.value) if (kv := live or ended) else None


def _job_has_begun(found: JobStatus) -> bool:
    was_started = found.job is not None and found.job.was_started
    was_taken = found.ending is not None and _was_taken(found.ending)
    return found.state is State.HELD or found.attempt > 0 or was_started or was_taken


def _was_taken(ending: JobOutcome) -> bool:
    """Tell whether a worker took a job to run it, even if it was cancelled before its attempt."""
    return ending.attempt > 0 or (ending.state is State.CANCELLED and bool(ending.worker))


async def _pipeline_has_begun(site: Site, pipeline: str, run: Run) -> bool:
    for stage in (name for name, at in run.stages.items() if at.released):
        prefix = site.places.group_open(group_of(pipeline, stage))
        first = await site.client.get(prefix, prefix=True, limit=JOBS_SAMPLED)
        for kv in first.kvs:
            found = await find(site, JobId.parse(kv.key.removeprefix(prefix).decode()))
            if found is not None and _job_has_begun(found):
                return True
        # Last, so that a job that ends meanwhile is seen.
        async for _, ending in endings(site.client, site.places, pipeline, stage):
            if _was_taken(ending):
                return True
    return False
