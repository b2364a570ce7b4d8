"""Finds the run that has replaced a pipeline: a later run for the same scheduled time.

A recomputation that found its data unchanged replaces nothing, because the earlier results apply.
"""

from collections.abc import Mapping

from attrs import frozen
from msgspec.structs import replace

from coord.protocol.requests import Compare
from coord.recipes.parts.paging import read_keys
from coord.workers.jobs.fields.encoded import is_encoded
from coord.workers.jobs.fields.unknown_fields import decode_as
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.lifecycle.transitions import unchanged_since
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.jobs.run_info import RunInfo, RunOutcome
from coord.workers.pipelines.run import Run
from coord.workers.timetable.intervals import NO_PIPELINE, Fired, read_fired_for
from coord.workers.timetable.times import iso


@frozen
class Replacement:
    """The run that has replaced a pipeline.

    Attributes:
        run_id: its ID; "" if there is none.
        state: how it has ended, as in `RunOutcome`; "" while it is unfinished.
        guards: if there is none, the conditions that this is still so.
    """

    run_id: str = ""
    state: str = ""
    guards: tuple[Compare, ...] = ()


def describe_replacement(run_id: str) -> str:
    """Say what has happened to a pipeline that the run `run_id` has replaced."""
    if run_id == NO_PIPELINE:
        return "its scheduled time was marked as done"
    return f"it was replaced by run {run_id}"


def advise_on_replaced(pipeline: str, run: Run, replacement: Replacement) -> str:
    """Say what a person can do with an unfinished pipeline that was replaced."""
    assert run.info is not None
    discard = (
        f"Discard this run with `coord pipeline cancel {pipeline}`, and add --hard if its cleanup "
        "would delete data of the newer run"
    )
    if replacement.state != "cancelled":
        return discard
    due = iso(run.info.due_unix_ms, run.info.zone)
    return (
        "That run was cancelled or rejected, so the day is not done. Continue it with "
        f"`coord schedule run {run.schedule} --due {due} --overlap`. {discard}"
    )


async def read_replacement(
    job_space: JobSpace, pipeline: str, run: Run, *, for_repair: bool = False
) -> Replacement:
    """Return what has replaced a pipeline. A role that cannot read the history finds nothing.

    Other parameters can mean other work, such as another region, which a person may approve or
    restart too. Such a run counts only `for_repair`, because that can be part of a bulk retry.
    """
    if run.info is None or not run.schedule:
        return Replacement()
    client = job_space.client
    places = job_space.places
    with if_permitted():
        history = places.fired_runs(run.schedule)
        revision = (await client.get(history)).revision
        later_runs = await read_later_runs(job_space, pipeline, run.info)
        if not for_repair:
            later_runs = [
                later
                for later in later_runs
                if not _are_other_params(later.firing.params or {}, run.info.params)
            ]
        keys = [places.run_outcome(run.schedule, later.number) for later in later_runs]
        outcomes = [
            decode_as(kv.value, RunOutcome) if kv else None for kv in await read_keys(client, keys)
        ]
        if all(outcome and outcome._versions.unchanged_at for outcome in outcomes):
            return Replacement(guards=(unchanged_since(history, revision),))
        return Replacement(str(later_runs[-1].job_id), outcomes[-1].state if outcomes[-1] else "")
    return Replacement()


def _are_other_params(given: Mapping[str, object], params: Mapping[str, object]) -> bool:
    """Tell whether the parameters that a person has passed contradict `params`.

    Encrypted values do not count, because 0.11.0 stored equal values in different forms.
    """
    return any(
        value != params[name] and not (is_encoded(value) or is_encoded(params[name]))
        for name, value in given.items()
        if name in params
    )


async def is_replaced(job_space: JobSpace, pipeline: str, run: Run) -> bool:
    """Tell whether a later run has replaced a pipeline."""
    return bool((await read_replacement(job_space, pipeline, run)).run_id)


async def overrule_replacement(job_space: JobSpace, pipeline: str, run: Run) -> Run:
    """Return a run that continues although it was replaced, because a person has decided that."""
    return replace(
        run, _continues_despite=(await read_replacement(job_space, pipeline, run)).run_id
    )


async def read_later_runs(job_space: JobSpace, pipeline: str, info: RunInfo) -> list[Fired]:
    """Return the decisive runs that have started after a pipeline, for the same scheduled time."""
    runs = await read_fired_for(
        job_space.client, job_space.places, info.schedule, info.due_unix_ms, after=info.number
    )
    return [later for later in runs if later.firing.is_decisive and later.job_id != pipeline]
