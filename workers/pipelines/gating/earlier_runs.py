"""Compares the latest run of a scheduled time with the runs that it has replaced."""

from collections.abc import Sequence

from coord.protocol.model import KeyValue
from coord.recipes.parts.paging import read_keys
from coord.workers.jobs.fields.unknown_fields import decode_as
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.keys import is_pipeline_id
from coord.workers.jobs.run_info import RunOutcome
from coord.workers.pipelines.data_flow import REACTING
from coord.workers.pipelines.lookup import read_pipeline
from coord.workers.pipelines.other_runs import read_other_work
from coord.workers.pipelines.run import STAGE_ENDED, Run
from coord.workers.timetable.intervals import NO_PIPELINE, Fired


async def describe_overwrite(
    job_space: JobSpace, schedule: str, runs: Sequence[Fired], latest_kv: KeyValue
) -> str:
    """Say which replaced run has done work after the latest had succeeded; "" if none has.

    `runs` are the decisive runs of one scheduled time, and `latest_kv` is the last one's outcome.
    """
    latest = decode_as(latest_kv.value, RunOutcome)
    if latest is None or latest.state != "done":
        return ""
    # A continued pipeline has several entries, of which the last has its current outcome.
    other_work = await read_other_work(job_space, schedule, runs[-1], runs)
    numbers = {
        run.job_id: run.number for run in runs if _is_pipeline(run) and run.job_id not in other_work
    }
    numbers.pop(runs[-1].job_id, None)
    keys = [job_space.places.run_outcome(schedule, number) for number in numbers.values()]
    for pipeline, kv in zip(numbers, await read_keys(job_space.client, keys), strict=True):
        if kv and kv.mod_revision < latest_kv.mod_revision:
            continue
        outcome = decode_as(kv.value, RunOutcome) if kv else None
        has_succeeded = outcome is not None and outcome.state == "done"
        if pipeline == latest._versions.results_in and (has_succeeded or outcome is None):
            continue  # it has the current results, so repairing it is in order
        run = None if has_succeeded else await read_pipeline(job_space, pipeline)
        if has_succeeded or (run and _has_worked_after(run, latest.ended_unix_ms)):
            return f"the replaced run {pipeline} has run jobs after it"
    return ""


async def find_last_success(
    job_space: JobSpace, schedule: str, runs: Sequence[Fired]
) -> Fired | None:
    """Return the last of some runs whose pipeline has succeeded; None if there is none."""
    pipelines = list(filter(_is_pipeline, reversed(runs)))
    keys = [job_space.places.run_outcome(schedule, run.number) for run in pipelines]
    for run, kv in zip(pipelines, await read_keys(job_space.client, keys), strict=True):
        if kv and (outcome := decode_as(kv.value, RunOutcome)) and outcome.state == "done":
            return run
    return None


def _is_pipeline(run: Fired) -> bool:
    return is_pipeline_id(run.job_id) and run.job_id != NO_PIPELINE


def _has_worked_after(run: Run, unix_ms: int) -> bool:
    return any(
        stage.state not in STAGE_ENDED or stage.since_unix_ms > unix_ms
        for stage in run.stages.values()
        if stage.opened_unix_ms and stage.when not in REACTING
    )
