"""Links a recomputation to the run before it: for its data versions, and for its results."""

from collections.abc import Sequence

import msgspec

from coord.recipes.parts.interfaces import only
from coord.recipes.parts.paging import read_keys
from coord.workers.errors import UnknownPipeline
from coord.workers.gates.run_reads import read_schedule_as
from coord.workers.jobs.fields.unknown_fields import decode_as
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.run_info import NO_VERSIONS, RunOutcome
from coord.workers.pipelines.data_versions import carry_baseline
from coord.workers.pipelines.keys import start_revision
from coord.workers.pipelines.lookup import read_pipeline
from coord.workers.pipelines.run import (
    RUN_ENDED,
    Baseline,
    Run,
    is_skipped_as_unchanged,
)
from coord.workers.timetable.intervals import Fired, last_runs, read_fired_for


class _Schedule(msgspec.Struct, frozen=True):
    recompute_ms: int = 0


async def read_baseline(
    job_space: JobSpace, schedule: str, runs: Sequence[Fired]
) -> Baseline | None:
    """Return the versions of a scheduled time's last successful run, if its output stands."""
    last = runs[-1]
    kv = only(await job_space.client.get(job_space.places.run_outcome(schedule, last.number)))
    outcome = decode_as(kv.value, RunOutcome) if kv else None
    if last.firing.stage or outcome is None:
        return None
    baseline = Baseline(last.job_id, outcome._versions) if outcome._versions.by_stage else None
    if outcome._is_rejected and (rejected_run := await read_pipeline(job_space, last.job_id)):
        baseline = carry_baseline(rejected_run)
    if baseline is None or not await _has_run_alone(job_space, schedule, last.job_id, runs):
        return None
    return baseline


async def is_baseline_valid(job_space: JobSpace, pipeline: str, run: Run) -> bool:
    """Tell whether the output of a recomputation's baseline still stands."""
    assert run.info is not None
    due = run.info.due_unix_ms
    runs = await read_fired_for(job_space.client, job_space.places, run.schedule, due)
    return await _has_run_alone(job_space, run.schedule, pipeline, runs)


async def _has_run_alone(
    job_space: JobSpace, schedule: str, pipeline: str, runs: Sequence[Fired]
) -> bool:
    """Tell whether the other runs of a scheduled time had ended before a pipeline started.

    A run that overlapped the pipeline, or was retried later, may have written other output.
    """
    other_runs = (run for run in runs if run.job_id != pipeline)
    keys = [job_space.places.run_outcome(schedule, run.number) for run in other_runs]
    outcome_kvs = await read_keys(job_space.client, keys)
    return all(kv is not None and kv.mod_revision < start_revision(pipeline) for kv in outcome_kvs)


async def find_pipeline_with_results(job_space: JobSpace, pipeline: str, stage: str) -> str:
    """Return `pipeline`, or the earlier one whose results stand for a stage that it skipped.

    Raises:
        UnknownPipeline: that earlier pipeline was deleted.
    """
    run = await read_pipeline(job_space, pipeline)
    while run and stage in run.stages and is_skipped_as_unchanged(run.stages[stage]):
        pipeline = run._versions.results_in
        run = await read_pipeline(job_space, pipeline)
        if run is None:
            raise UnknownPipeline(
                f"stage {stage} was skipped because its data was unchanged, and pipeline "
                f"{pipeline} with its last results was deleted"
            )
    return pipeline


async def has_current_results(job_space: JobSpace, pipeline: str, run: Run) -> bool:
    """Tell whether an unchanged recomputation refers to a pipeline's results, or may yet do so."""
    if run.info is None or run._versions == NO_VERSIONS:
        return False
    client = job_space.client
    due = run.info.due_unix_ms
    last = last_runs(await read_fired_for(client, job_space.places, run.schedule, due)).get(due)
    if last is None:
        return False
    if last.job_id == pipeline:
        schedule = await read_schedule_as(client, job_space.places, run.schedule, _Schedule)
        return schedule is not None and job_space.timer.now_unix_ms() <= due + schedule.recompute_ms
    source = str(last.job_id)
    while source and source != pipeline and (later_run := await read_pipeline(job_space, source)):
        source = later_run._versions.results_in
        may_be_unchanged = later_run.state not in RUN_ENDED or later_run.is_rejected
        if not source and later_run._baseline and may_be_unchanged:
            source = later_run._baseline.pipeline
    return source == pipeline
