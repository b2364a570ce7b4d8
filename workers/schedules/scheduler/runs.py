"""Reads the history of a schedule's runs, with their scheduled times and outcomes.

The transaction that ends a run's job or pipeline stores the outcome. For a run without one, the
job or pipeline itself is read: it has not ended, or an older version has ended it.
"""

import asyncio
from collections import defaultdict
from collections.abc import Sequence
from datetime import datetime

from attrs import frozen

from coord.protocol.model import KeyValue
from coord.recipes.parts.interfaces import only
from coord.recipes.parts.paging import read_keys
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.families.counts import RunProgress
from coord.workers.jobs.fields.tracebacks import short_headline
from coord.workers.jobs.job import JobId, JobOutcome
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.lifecycle.error_kinds import is_retrying, last_failure
from coord.workers.jobs.queries.lookup import find, find_all
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.run_info import (
    ERROR_CHARS_MAX,
    INCOMPLETE,
    RunOutcome,
    RunStatus,
    local_time,
)
from coord.workers.jobs.states import State
from coord.workers.pipelines.keys import group_of
from coord.workers.pipelines.lookup import read_pipeline
from coord.workers.pipelines.results import endings
from coord.workers.pipelines.run import RUN_ENDED, Run
from coord.workers.schedules.schedule import (
    Cause,
    DeadlineKind,
    Schedule,
    StartedId,
    decode,
)
from coord.workers.steward.bulk_reads import read_neighbours
from coord.workers.timetable.intervals import PAGE_RUNS, Fired, started_id

JOBS_SAMPLED = 16  # how many jobs of a stage are read to tell whether it has begun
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
            If its job has succeeded but not all jobs that it spawned, it is "sending", "stopped" or
            "partly_failed".
        ended_unix_ms: 0 if it has not ended.
        error: why it did not succeed, why its job is retrying, or what it skipped, in one line.
        unchanged_at: the stage at which a recomputation found its data unchanged; otherwise "".
        is_rejected: whether it is "cancelled" because a reviewer rejected it; see `error`.
        progress: of the jobs that it has spawned; None if there are none. Delayed ones can
            still wait when the run is "done".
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
    unchanged_at: str = ""
    is_rejected: bool = False
    progress: RunProgress | None = None

    @property
    def due(self) -> datetime:
        """The scheduled time, in the zone of the schedule."""
        return local_time(self.due_unix_ms, self.zone)

    @property
    def is_retrying(self) -> bool:
        """Whether its job has failed before, and has not ended."""
        return self.state == "running" and bool(self.error)

    @property
    def has_ended(self) -> bool:
        """Whether the run is neither waiting nor running. Its spawned jobs may still be sending."""
        return self.state not in ("waiting", "running")


async def read_runs(
    job_space: JobSpace, schedule: Schedule, fired_runs: Sequence[Fired]
) -> list[RunRecord]:
    """Return the current state of each run in `firings`, in the same order."""
    return await read_runs_of(job_space, schedule.name, schedule.rule.zone, fired_runs)


async def read_runs_of(
    job_space: JobSpace, name: str, zone: str, fired_runs: Sequence[Fired]
) -> list[RunRecord]:
    """Like `read_runs`, for a schedule that need not exist any more."""
    runs: list[RunRecord] = []
    for offset in range(0, len(fired_runs), PAGE_RUNS):
        page = fired_runs[offset : offset + PAGE_RUNS]
        keys = [job_space.places.run_outcome(name, fired.number) for fired in page]
        with_outcomes = zip(page, await read_neighbours(job_space.client, keys), strict=True)
        runs += await asyncio.gather(
            *(
                _read_run_record(job_space, name, zone, *fired_and_kv)
                for fired_and_kv in with_outcomes
            )
        )
    return runs


async def read_outcomes(
    job_space: JobSpace, runs: Sequence[tuple[str, int, str]]
) -> list[RunOutcome]:
    """Return the outcomes of runs, each given as (schedule name, run number, ID)."""
    keys = [job_space.places.run_outcome(name, number) for name, number, _ in runs]
    outcomes = [*map(_decode_outcome, await read_keys(job_space.client, keys))]
    jobs_by_queue = defaultdict[str, dict[int, JobId]](dict)  # after an outage, thousands may wait
    for index, outcome in enumerate(outcomes):
        if outcome is None and isinstance(run_id := started_id(runs[index][2]), JobId):
            jobs_by_queue[run_id.queue][index] = run_id
    for ids in jobs_by_queue.values():
        for index, status in zip(ids, await find_all(job_space, [*ids.values()]), strict=True):
            outcomes[index] = _outcome_of_job(status)
    unresolved_indexes = [index for index, outcome in enumerate(outcomes) if outcome is None]
    resolved_outcomes = iter(
        await with_each(
            unresolved_indexes,
            lambda index: _read_unstored_outcome(job_space, keys[index], runs[index][2]),
        )
    )
    return [outcome or next(resolved_outcomes) for outcome in outcomes]


async def _read_unstored_outcome(job_space: JobSpace, key: bytes, run_id: str) -> RunOutcome:
    """Return the outcome of a run that had none stored under `key`; it may be "unknown"."""
    # Read the key again: a job that keeps no result may have ended since the first read.
    observed = await _observe_outcome(job_space, started_id(run_id))
    return observed or _decode_outcome(only(await job_space.client.get(key))) or _UNKNOWN


async def _read_run_record(
    job_space: JobSpace, name: str, zone: str, fired: Fired, kv: KeyValue | None
) -> RunRecord:
    """Return a run with the outcome in `kv`, or else the state of its job or pipeline."""
    key = job_space.places.run_outcome(name, fired.number)
    outcome = _decode_outcome(kv) or await _read_unstored_outcome(job_space, key, fired.job_id)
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
        unchanged_at=outcome._versions.unchanged_at,
        is_rejected=outcome._is_rejected,
    )


def _decode_outcome(kv: KeyValue | None) -> RunOutcome | None:
    return None if kv is None else decode(kv.value, RunOutcome)


async def _observe_outcome(job_space: JobSpace, run_id: str) -> RunOutcome | None:
    """Derive a run's state from its job or pipeline; None if that no longer exists."""
    if isinstance(run_id, JobId):
        return _outcome_of_job(await find(job_space, run_id))
    run = await read_pipeline(job_space, run_id)
    if run is None:
        return None
    if run.state in RUN_ENDED:
        return run.outcome
    return RunOutcome("running" if await _pipeline_has_begun(job_space, run_id, run) else "waiting")


def _outcome_of_job(job_status: JobStatus | None) -> RunOutcome | None:
    if job_status is None:
        return None
    if job_status.ending is not None:
        return RunOutcome.of_job(job_status.ending)
    if job_status.job is not None and is_retrying(job_status.job):
        error = short_headline(last_failure(job_status.job).cause, ERROR_CHARS_MAX)
        return RunOutcome("running", error=f"retrying after: {error}")
    return RunOutcome("running" if _job_has_begun(job_status) else "waiting")


async def has_reached(job_space: JobSpace, run: RunRecord, kind: DeadlineKind) -> bool:
    """Tell whether a run has begun (`start_by`) or succeeded (`finish_by`), at any time."""
    if kind == "finish_by":
        return run.state == "done"
    if run.state in ("failed", "cancelled"):  # before or after it began
        if isinstance(run.id, JobId):
            if job_status := await find(job_space, run.id):
                return _job_has_begun(job_status)
        elif pipeline := await read_pipeline(job_space, run.id):
            return await _pipeline_has_begun(job_space, run.id, pipeline)
    elif run.state == "done" and run.error and not isinstance(run.id, JobId):
        pipeline = await read_pipeline(job_space, run.id)  # it may have skipped all of its jobs
        if pipeline and any(stage.released for stage in pipeline.stages.values()):
            return await _pipeline_has_begun(job_space, run.id, pipeline)
    return run.state in ("running", "sending", "done", "failed", *INCOMPLETE)


def _job_has_begun(job_status: JobStatus) -> bool:
    was_started = job_status.job is not None and job_status.job.was_started
    was_taken = job_status.ending is not None and _was_taken(job_status.ending)
    return job_status.state is State.RUNNING or job_status.attempt > 0 or was_started or was_taken


def _was_taken(outcome: JobOutcome) -> bool:
    """Tell whether a worker took a job to run it, even if it was cancelled before its attempt."""
    return outcome.attempt > 0 or (outcome.state is State.CANCELLED and bool(outcome.worker))


async def _pipeline_has_begun(job_space: JobSpace, pipeline: str, run: Run) -> bool:
    """Tell whether a worker has taken a job of a pipeline; unfinished jobs are sampled."""
    for stage in (name for name, progress in run.stages.items() if progress.released):
        prefix = job_space.places.group_open(group_of(pipeline, stage))
        sample = await job_space.client.get(prefix, prefix=True, limit=JOBS_SAMPLED)
        for kv in sample.kvs:
            job_status = await find(job_space, JobId.parse(kv.key.removeprefix(prefix).decode()))
            if job_status is not None and _job_has_begun(job_status):
                return True
        # Read the outcomes last, so that a job that ends in the meantime is still seen.
        async for _, outcome in endings(job_space.client, job_space.places, pipeline, stage):
            if _was_taken(outcome):
                return True
    return False
