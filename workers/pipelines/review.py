"""Tells the person who approves a stage which work a run repeats, and which items have changed.

A period is the span of data that a scheduled run processes, such as one day. A recomputation
processes a period again, for example because its input has changed. A repair runs stages of an
existing run again. A stage opens when it stops waiting and may start its jobs.
"""

from collections.abc import Iterator

import msgspec
from attrs import evolve

from coord.errors import Misuse
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.pipelines.data_flow import REACTING
from coord.workers.pipelines.items.comparison import ItemChanges, read_comparison
from coord.workers.pipelines.items.history import (
    find_earlier_pipelines,
    read_history,
    refuses_keys,
)
from coord.workers.pipelines.other_runs import OtherRuns, read_other_runs
from coord.workers.pipelines.release import StagePages
from coord.workers.pipelines.run import RUN_ENDED, STAGE_ENDED, STAGE_ENDED_WELL, Run, StageState
from coord.workers.pipelines.spec import Pipeline, Stage


class StageReview(msgspec.Struct, frozen=True):
    """A stage that has run for this period before, or that has an `item_key`.

    Attributes:
        name: its name.
        has_run_before: whether it has, in an earlier run or before a repair.
        effect: what running it again does; "" if it has opened, or has not run before.
        items: its items; None without `item_key`, before its input is ready, and while it runs.
        error: why its items cannot be compared, so that the stage fails; "" if they can.
    """

    name: str
    has_run_before: bool
    effect: str = ""
    items: ItemChanges | None = None
    error: str = ""


class Review(msgspec.Struct, frozen=True):
    """What a reviewer has to know about the earlier runs of a period.

    Attributes:
        cause: why the period runs again; "" if this is its first run.
        was_rejected: whether a reviewer's rejection of this period still applies. The run then
            needs a person's approval, and does not continue at the approval's deadline.
        stages: see `StageReview`.
    """

    cause: str = ""
    was_rejected: bool = False
    stages: tuple[StageReview, ...] = ()

    def lines(self) -> Iterator[str]:
        """Yield the review as text, without the items."""
        if self.cause:
            yield f"This is a recomputation, because {self.cause}."
        if self.was_rejected:
            yield "A reviewer has rejected this period before, so no deadline releases it."
        if names := [stage.name for stage in self.stages if stage.has_run_before]:
            yield f"These stages have already run for this period: {', '.join(names)}."
        for stage in self.stages:
            if stage.error:
                yield f"Stage {stage.name} cannot run: {stage.error}."
            elif stage.effect:
                yield f"Stage {stage.name} {stage.effect}."


async def read_review(job_space: JobSpace, pipeline: str, spec: Pipeline, run: Run) -> Review:
    """Compare a pipeline with the earlier runs of its period. This reads all their item records."""
    if run.info is None or not run.schedule:
        return Review()
    if spec.positions.keys() != run.stages.keys():
        return Review()  # a repair has changed the definition between the two reads
    with if_permitted():
        others = await read_other_runs(job_space, pipeline, run.info)
        earlier = tuple(other for other in others.same_work if other.pipeline < pipeline)
        # Stages with when="failure" or "always" react to this run's outcome, so they are omitted.
        stages = [
            await _review_stage(
                job_space, pipeline, spec, run, stage, evolve(others, same_work=earlier)
            )
            for stage in spec.stages
            if stage.when not in REACTING
        ]
        is_rejected = others.is_rejection_in_force or any(
            stage_run._was_rejected for stage_run in run.stages.values()
        )
        return Review(
            _describe_cause(run, others, has_earlier_run=bool(earlier)),
            is_rejected and run.state not in RUN_ENDED,
            tuple(stage for stage in stages if stage.has_run_before or stage.items or stage.error),
        )
    return Review()


def _describe_cause(run: Run, others: OtherRuns, *, has_earlier_run: bool) -> str:
    if run._outdated_by or not has_earlier_run:
        return run._outdated_by
    if others.request and others.request._outdated_by:
        return others.request._outdated_by
    assert run.info is not None
    causes = {"recompute": "its input has changed", "backfill": "a backfill includes it"}
    return causes.get(run.info.cause, "a person has asked for it")


async def _review_stage(
    job_space: JobSpace, pipeline: str, spec: Pipeline, run: Run, stage: Stage, others: OtherRuns
) -> StageReview:
    stage_run = run.stages[stage.name]
    has_run_before = bool(find_earlier_pipelines(pipeline, run, stage.name, others))
    is_waiting = stage_run.state is StageState.WAITING and not stage_run.opened_unix_ms
    effect = _describe_effect(pipeline, run, stage, others) if has_run_before and is_waiting else ""
    if not stage.item_key:
        return StageReview(stage.name, has_run_before, effect)
    feeders = (other.name for other in spec.stages if stage.name in other.feeds)
    # The history says which item records belong to earlier runs. It is stored when a stage opens.
    history = stage_run._history if stage_run.state in STAGE_ENDED else None
    if is_waiting and all(
        run.stages[name].state in STAGE_ENDED_WELL for name in (*stage.awaits, *feeders)
    ):
        # Its input is ready: preview the history with which it would open now, and store nothing.
        history, _ = await read_history(job_space, pipeline, run, stage, others)
    elif history is None or not stage_run.opened_unix_ms:
        # Nothing to compare: its input is not ready, it is running, or it ended without a history.
        return StageReview(stage.name, has_run_before, effect)
    comparison = await read_comparison(job_space, pipeline, run, stage, history, others)
    try:
        calls = await StagePages.of(job_space, pipeline, spec, run, stage.name).read_all()
        return StageReview(stage.name, has_run_before, effect, comparison.summarize(calls))
    except Misuse as error:
        return StageReview(stage.name, has_run_before, error=str(error))


def _describe_effect(pipeline: str, run: Run, stage: Stage, others: OtherRuns) -> str:
    if stage.item_key:
        return "runs only its new and changed items"
    if refuses_keys(pipeline, run, stage, others):
        return "runs all its jobs again, but a job that asks for an idempotency key fails"
    return "runs all its jobs again, with new idempotency keys"
