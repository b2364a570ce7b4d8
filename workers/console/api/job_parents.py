"""Finds the job that has started another, for the link on that job's page."""

import msgspec

from coord.workers.jobs.families.membership import parse_run_key, root_of
from coord.workers.jobs.job import JobId
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.queries.lookup import find
from coord.workers.jobs.queries.spawned import parent_of
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.timetable.intervals import decode_fired


class ParentJob(msgspec.Struct):
    """The job that has started another. `name` is empty if it is gone, or may not be read."""

    id: str
    name: str = ""


async def read_parent(job_space: JobSpace, status: JobStatus) -> ParentJob | None:
    """Return the parent of a job; None if it has none, or its ID is no longer known."""
    if (parent := parent_of(status)) is None:
        return None
    parent_id = JobId.parse(parent.member) if parent.member else root_of(parent.family)
    parent_id = parent_id or await _find_job_of_run(job_space, parent.family)
    if parent_id is None:
        return None
    with if_permitted():
        if parent_status := await find(job_space, parent_id):
            return ParentJob(str(parent_id), parent_status.name)
    return ParentJob(str(parent_id))


async def _find_job_of_run(job_space: JobSpace, run: str) -> JobId | None:
    schedule, number = parse_run_key(run)
    places = job_space.places
    with if_permitted():
        for kv in (await job_space.client.get(places.fired_run(schedule, number), prefix=True)).kvs:
            fired = decode_fired(places.fired_runs(schedule), kv)
            if fired and isinstance(fired.job_id, JobId):
                return fired.job_id
    return None
