"""Reads what the other runs of a pipeline's scheduled time have done.

A run for which a person has passed other parameters is other work, such as another region. It
neither repeats nor replaces the work of this run.
"""

from collections.abc import Mapping, Sequence
from typing import Any

import msgspec
from attrs import frozen

from coord.protocol.model import KeyValue
from coord.recipes.parts.paging import read_keys
from coord.workers.gates.run_reads import read_schedule_as, saved_stages_key
from coord.workers.jobs.fields.unknown_fields import decode_as
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.keys import is_pipeline_id
from coord.workers.jobs.run_info import RunInfo, RunOutcome
from coord.workers.pipelines.keys import PipelinePlaces
from coord.workers.pipelines.run import Run, RunState, StageRun, decode_run
from coord.workers.timetable.intervals import NO_PIPELINE, Fired, Interval, read_fired_for


class _Schedule(msgspec.Struct, frozen=True):
    params: dict[str, Any] = {}


class _SavedStages(msgspec.Struct, frozen=True):
    stages: dict[str, StageRun] = {}


@frozen
class OtherRun:
    """Another pipeline for the same scheduled time.

    Attributes:
        pipeline: its ID.
        state: None if it was deleted.
        outcome: None while it is unfinished.
        stages: its stages; None if it has succeeded without a repair, and was deleted since.
        live_kv: its stored progress while it is unfinished.
    """

    pipeline: str
    state: RunState | None
    outcome: RunOutcome | None
    stages: Mapping[str, StageRun] | None
    live_kv: KeyValue | None

    def may_have_run(self, stage: str, run: Run) -> bool:
        """Tell whether it may have run a stage of `run`, also under another name."""
        if self.stages is None:
            return not (self.outcome and self.outcome._versions.unchanged_at)
        return bool(self.list_possible_names(stage, run))

    def list_possible_names(self, stage: str, run: Run) -> list[str]:
        """Return its started stages that may be a stage of `run`; none if they are unknown."""
        stages = self.stages or {}
        names = [stage] if stage in stages else stages.keys() - run.stages.keys()
        return [name for name in names if stages[name].has_started]


@frozen
class OtherRuns:
    """The other pipelines of a scheduled time.

    Attributes:
        request: how this pipeline was started; None if the history has forgotten that.
        same_work: those with the same parameters, oldest first.
        other_work: the IDs of the rest.
    """

    request: Interval | None = None
    same_work: tuple[OtherRun, ...] = ()
    other_work: frozenset[str] = frozenset()

    @property
    def is_rejection_in_force(self) -> bool:
        """Whether a reviewer has rejected one of them, and none has fully succeeded since."""
        for other in reversed(self.same_work):
            outcome = other.outcome
            is_done = outcome and outcome.state == "done" and not outcome.error
            if outcome and is_done and not outcome._versions.unchanged_at:
                return False
            if outcome and outcome._is_rejected:
                return True
            if any(stage._was_rejected for stage in (other.stages or {}).values()):
                return True
        return False


def get_work(defaults: Mapping[str, object], run: Fired) -> dict[str, object]:
    """Return a run's parameters with the current defaults, so that a changed default is no change.

    Equal encrypted values have one stored form; see `codecs.params.reuse_stored_forms`.
    """
    given = run.firing.params or {}
    return {name: given.get(name, default) for name, default in defaults.items()}


async def read_other_work(
    job_space: JobSpace, schedule: str, own: Fired, runs: Sequence[Fired]
) -> frozenset[str]:
    """Return the IDs of the runs whose parameters differ from those of `own`."""
    if not any(run.firing.params for run in (own, *runs)):
        return frozenset()
    stored = await read_schedule_as(job_space.client, job_space.places, schedule, _Schedule)
    given_names = (*(run.firing.params or ()) for run in (own, *runs))
    defaults = stored.params if stored else dict.fromkeys(given_names)
    work = get_work(defaults, own)
    return frozenset(str(run.job_id) for run in runs if get_work(defaults, run) != work)


async def read_other_runs(job_space: JobSpace, pipeline: str, info: RunInfo) -> OtherRuns:
    """Read the other pipelines that a schedule has started for a run's scheduled time."""
    places = job_space.places
    runs = await read_fired_for(job_space.client, places, info.schedule, info.due_unix_ms)
    # A continued pipeline has several entries. The first has its request, the last its outcome.
    first_entries = {run.job_id: run for run in reversed(runs)}
    own = first_entries.pop(pipeline, None)
    others = [
        run
        for run_id, run in first_entries.items()
        if is_pipeline_id(run_id) and run_id != NO_PIPELINE
    ]
    other_work = (
        await read_other_work(job_space, info.schedule, own, others) if own else frozenset()
    )
    numbers = {run.job_id: run.number for run in runs}
    same_work = [
        await _read_other_run(job_space, info.schedule, run.job_id, numbers[run.job_id])
        for run in sorted(others, key=lambda run: numbers[run.job_id])
        if run.job_id not in other_work
    ]
    return OtherRuns(own.firing if own else None, tuple(same_work), other_work)


async def _read_other_run(
    job_space: JobSpace, schedule: str, pipeline: str, number: int
) -> OtherRun:
    places = PipelinePlaces(job_space.places)
    keys = [
        places.run(pipeline),
        places.end(pipeline),
        saved_stages_key(job_space.places, schedule, number),
        job_space.places.run_outcome(schedule, number),
    ]
    live_kv, ended_kv, saved_kv, outcome_kv = await read_keys(job_space.client, keys)
    progress: Run | _SavedStages | None = None
    if run_kv := live_kv or ended_kv:
        progress = decode_run(run_kv.value)
    elif saved_kv:
        progress = decode_as(saved_kv.value, _SavedStages)
    outcome = decode_as(outcome_kv.value, RunOutcome) if outcome_kv else None
    state = progress.state if isinstance(progress, Run) else None
    return OtherRun(pipeline, state, outcome, progress.stages if progress else None, live_kv)
