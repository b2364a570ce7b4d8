"""How earlier releases stored a schedule, so that an unchanged declaration is recognized."""

from collections.abc import Mapping

from msgspec.structs import replace

from coord.workers.jobs.fields.headers import APPLICATION, without_costs
from coord.workers.jobs.lifecycle.retry_time import without_patience
from coord.workers.pipelines.spec import map_calls
from coord.workers.schedules.schedule import Overlap, Schedule


def list_older_forms(schedule: Schedule) -> list[Schedule]:
    """Return a schedule as 0.13.0 stored it, without its application and costs, and as 0.11.0."""
    pipeline = schedule.pipeline and map_calls(
        schedule.pipeline, lambda call, _: call._with_headers(_select_older_headers(call.headers))
    )
    job = replace(schedule.job, headers=_select_older_headers(schedule.job.headers))
    older = replace(schedule, job=job, pipeline=pipeline)
    return [older, with_older_defaults(older)]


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


def _select_older_headers(headers: Mapping[str, str]) -> dict[str, str]:
    return {name: text for name, text in without_costs(headers).items() if name != APPLICATION}
