"""Finds the run that has replaced a pipeline: a later run for the same scheduled time.

A recomputation that found its data unchanged replaces nothing, because the earlier results apply.
"""

from attrs import frozen

from coord.protocol.requests import Compare
from coord.recipes.parts.paging import read_keys
from coord.workers.jobs.fields.unknown_fields import decode_as
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.lifecycle.transitions import unchanged_since
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.jobs.run_info import RunOutcome
from coord.workers.pipelines.run import Run
from coord.workers.timetable.intervals import NO_PIPELINE, read_fired_for


@frozen
class Replacement:
    """The ID of the run that has replaced a pipeline; without one, "" and guards for that."""

    run_id: str = ""
    guards: tuple[Compare, ...] = ()


def describe_replacement(run_id: str) -> str:
    """Say what has happened to a pipeline that the run `run_id` has replaced."""
    if run_id == NO_PIPELINE:
        return "its scheduled time was marked as done"
    return f"it was replaced by run {run_id}"


async def read_replacement(job_space: JobSpace, pipeline: str, run: Run) -> Replacement:
    """Return what has replaced a pipeline. A role that cannot read the history finds nothing."""
    if run.info is None or not run.schedule:
        return Replacement()
    client = job_space.client
    places = job_space.places
    with if_permitted():
        history = places.firings(run.schedule)
        revision = (await client.get(history)).revision
        later_runs = [
            later
            for later in await read_fired_for(
                client, places, run.schedule, run.info.due_unix_ms, after=run.info.number
            )
            if later.firing.is_decisive and later.job_id != pipeline
        ]
        keys = [places.run_outcome(run.schedule, later.number) for later in later_runs]
        for kv in await read_keys(client, keys):
            outcome = decode_as(kv.value, RunOutcome) if kv else None
            if outcome is None or not outcome._versions.unchanged_at:
                return Replacement(str(later_runs[-1].job_id))
        return Replacement(guards=(unchanged_since(history, revision),))
    return Replacement()


async def is_replaced(job_space: JobSpace, pipeline: str, run: Run) -> bool:
    """Tell whether a later run has replaced a pipeline."""
    return bool((await read_replacement(job_space, pipeline, run)).run_id)
