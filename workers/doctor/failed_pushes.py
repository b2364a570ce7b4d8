"""Finds the error groups whose jobs are resent from the calendar instead of being retried.

A push is the job of a schedule that expires. A retry rejects it once it has expired, whereas
"Send now" always works, and uses the current text.
"""

from collections.abc import Iterable

import msgspec

from coord.recipes.parts.interfaces import only
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.job import JobId
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.queries.error_groups import ErrorGroup
from coord.workers.jobs.queries.lookup import find
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.jobs.run_info import run_of
from coord.workers.timetable.intervals import decode_fired


class FailedPushes(msgspec.Struct, frozen=True):
    """The approximate period in which the failed pushes of an error group were scheduled."""

    first_unix_ms: int
    last_unix_ms: int


async def find_failed_pushes(
    job_space: JobSpace, groups: Iterable[ErrorGroup]
) -> dict[str, FailedPushes]:
    """Return a period for the ID of each group with dead jobs whose latest job is a push."""
    dead_groups = [group for group in groups if group.dead]
    periods = await with_each(dead_groups, lambda group: _read_period(job_space, group))
    return {group.id: period for group, period in zip(dead_groups, periods, strict=True) if period}


async def _read_period(job_space: JobSpace, group: ErrorGroup) -> FailedPushes | None:
    """Estimate when a group's pushes were scheduled; None if its sample is not a push."""
    with if_permitted():
        status = await find(job_space, JobId.parse(group.sample))
        due = await read_push_time(job_space, status) if status else None
        if due:
            duration_ms = group.last_unix_ms - group.first_unix_ms
            return FailedPushes(due - duration_ms, max(due, group.last_unix_ms))
    return None


async def read_push_time(job_space: JobSpace, status: JobStatus) -> int | None:
    """Return the scheduled time of a push in Unix milliseconds; None for any other job."""
    with if_permitted():
        job = status.job
        run = run_of(job) if job and job.expires_unix_ms else None
        if run is None or not run.schedule:
            return None
        key = job_space.places.fired_run(run.schedule, run.number)
        kv = only(await job_space.client.get(key, prefix=True, limit=1))
        fired = decode_fired(job_space.places.fired_runs(run.schedule), kv) if kv else None
        # The calendar can resend neither the child of a run nor an additional run.
        if fired and fired.job_id == str(status.id) and fired.firing.occurrence_unix_ms:
            return fired.firing.occurrence_unix_ms
    return None
