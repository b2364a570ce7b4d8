"""The defaults of 0.11.0, by which a stored schedule is recognized as an unchanged declaration."""

from msgspec.structs import replace

from coord.workers.jobs.lifecycle.retry_time import without_patience
from coord.workers.pipelines.spec import map_calls
from coord.workers.schedules.schedule import Overlap, Schedule


def with_older_defaults(schedule: Schedule) -> Schedule:
    """Return a schedule as 0.11.0 stored it: it skips, and gives jobs five attempts."""
    pipeline = schedule.pipeline and map_calls(
        schedule.pipeline, lambda call, _: replace(call, backoff=without_patience(call.backoff))
    )
    return replace(
        schedule,
        overlap=Overlap.SKIP if schedule.overlap is Overlap.MERGE else schedule.overlap,
        job=replace(schedule.job, backoff=without_patience(schedule.job.backoff)),
        pipeline=pipeline,
    )
