"""Merges a run whose default retries were ended by the next scheduled time into that time's run.

The new run's interval begins where the failed run's began. The same transaction deletes the dead
job, because retrying it later would process its interval twice.

This continues for as long as any job is retried by default. Then the run stays failed, so that
input which can never be processed does not stop the schedule permanently.

A run that has recorded steps or a checkpoint also stays failed, since a new run would repeat them.
"""

from attrs import frozen
from msgspec.structs import replace

from coord.recipes.parts.interfaces import only
from coord.workers.jobs.job import JobId
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.lifecycle.retry_time import PATIENCE_MS
from coord.workers.jobs.lifecycle.transitions import PendingTxn, purge_dead
from coord.workers.jobs.queries.lookup import find
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.run_info import RunOutcome
from coord.workers.jobs.states import State
from coord.workers.schedules.schedule import Overlap, Schedule, decode
from coord.workers.timetable.intervals import Interval, read_fired


@frozen
class MergedRun:
    """The interval of a run that includes a failed one, and the deletion of the dead job."""

    interval: Interval
    purge: PendingTxn


async def merge_failed_run(
    job_space: JobSpace, schedule: Schedule, last_number: int, interval: Interval
) -> MergedRun | None:
    """Merge the schedule's run `last_number` into a run that is about to start; None if not."""
    is_merging = schedule.overlap is Overlap.MERGE and not schedule.covers
    if not (is_merging and schedule.pipeline is None and last_number) or interval.is_requested:
        return None
    client = job_space.client
    places = job_space.places
    kv = only(await client.get(places.run_outcome(schedule.name, last_number)))
    outcome = decode(kv.value, RunOutcome) if kv else None
    if outcome is None or outcome.state != "failed":
        return None
    runs = await read_fired(client, places, schedule.name, last_number - 1)
    if not runs or not isinstance(job_id := runs[0].job_id, JobId):
        return None
    failed = runs[0].firing
    if failed.is_requested or failed.due_unix_ms != interval.previous_unix_ms:
        return None
    status = await find(job_space, job_id)
    if status is None or status.job is None or not _was_ended_by_next_time(status):
        return None
    # Compare with the end of the retries: time without workers must not use up the patience.
    failing_since_unix_ms = failed._failing_since_unix_ms or failed.fired_unix_ms
    if status.job.retry_until_unix_ms >= failing_since_unix_ms + PATIENCE_MS:
        return None
    merged = replace(
        interval,
        previous_unix_ms=failed.previous_unix_ms,
        merged_from_unix_ms=failed.merged_from_unix_ms or failed.due_unix_ms,
        _failing_since_unix_ms=failing_since_unix_ms,
    )
    return MergedRun(merged, purge_dead(places, job_id, status.kv, status.job))


def _was_ended_by_next_time(status: JobStatus) -> bool:
    """Tell whether a job without recorded progress died because its schedule ended its retries."""
    job = status.job
    if job is None or status.state is not State.DEAD or job.is_durable or job.position:
        return False
    has_used_patience = 0 < job._patience_end_unix_ms == job.retry_until_unix_ms <= job.due_unix_ms
    return has_used_patience and status.attempt >= job.attempts_max
