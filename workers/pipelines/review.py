"""Tells the person who approves a stage which work a run repeats, and which items have changed.

A period is the span of data that a scheduled run processes, such as one day. A recomputation
processes a period again, for example because its input has changed. A repair runs stages of an
existing run again. A stage opens when it stops waiting and may start its jobs.
"""

from collections.abc import Iterator
from contextlib import suppress

import msgspec
from attrs import evolve
from msgspec.structs import replace

from coord.errors import Misuse
from coord.recipes.parts.paging import read_keys
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.pipelines.data_flow import REACTING
from coord.workers.pipelines.items.comparison import ItemChanges, compare_calls, read_comparison
from coord.workers.pipelines.items.history import (
    find_earlier_pipelines,
    read_history,
    refuses_keys,
)
from coord.workers.pipelines.keys import PipelinePlaces
from coord.workers.pipelines.other_runs import OtherRun, OtherRuns, read_other_runs
from coord.workers.pipelines.release import StagePages
from coord.workers.pipelines.run import (
    RUN_ENDED,
    STAGE_ENDED,
    STAGE_ENDED_WELL,
    Run,
    StageState,
    decode_pipeline,
    decode_run,
)
from coord.workers.pipelines.spec import Pipeline, Stage


class StageReview(msgspec.Struct, frozen=True):
    """A stage that has run for this period before, has an `item_key`, or was rejected.

    Attributes:
        name: its name.
        has_run_before: whether it has, in an earlier run or before a repair.
        effect: what running it again does; "" if it has opened, or has not run before.
        items: its items; None without `item_key`, before its input is ready, and while it runs.
        error: why its items cannot be compared, so that the stage fails; "" if they can.
        since_rejection: how its items differ from those that a reviewer has rejected; None if
            there are none, or if they are no longer stored.
    """

    name: str
    has_run_before: bool
    effect: str = ""
    items: ItemChanges | None = None
    error: str = ""
    since_rejection: ItemChanges | None = None


class Review(msgspec.Struct, frozen=True):
    """What a reviewer has to know about the earlier runs of a period.

    Attributes:
        cause: why the period runs again; "" if this is its first run.
        was_rejected: whether a reviewer's rejection of this period still applies. The run then
            needs a person's approval, and does not continue at the approval's deadline.
        stages: see `StageReview`.
        rejections: sentences that say who has rejected the results, and why.
    """

    cause: str = ""
    was_rejected: bool = False
    stages: tuple[StageReview, ...] = ()
    rejections: tuple[str, ...] = ()

    def lines(self) -> Iterator[str]:
        """Yield the review as text, without the items."""
        if self.cause:
            yield f"This is a recomputation, because {self.cause}."
        if self.was_rejected:
            yield "A reviewer has rejected this period before, so no deadline releases it."
        yield from self.rejections
        if names := [stage.name for stage in self.stages if stage.has_run_before]:
            yield f"These stages have already run for this period: {', '.join(names)}."
        for stage in self.stages:
            if stage.error:
                yield f"Stage {stage.name} cannot run: {stage.error}."
            elif stage.effect:
                yield f"Stage {stage.name} {stage.effect}."


async def read_review(
    job_space: JobSpace, pipeline: str, spec: Pipeline, run: Run, *, all_items: bool = False
) -> Review:
    """Compare a pipeline with the earlier runs of its period. This reads all their item records."""
    rejections = [] if run.state in RUN_ENDED else _describe_own_rejections(run)
    if run.info is None or not run.schedule:
        return Review(rejections=tuple(rejections))
    if spec.positions.keys() != run.stages.keys():
        return Review()  # a repair has changed the definition between the two reads
    with if_permitted():
        others = await read_other_runs(job_space, pipeline, run.info)
        earlier = tuple(other for other in others.same_work if other.pipeline < pipeline)
        # Stages with when="failure" or "always" react to this run's outcome, so they are omitted.
        stages = [
            await _review_stage(
                job_space,
                pipeline,
                spec,
                run,
                stage,
                evolve(others, same_work=earlier),
                all_items=all_items,
            )
            for stage in spec.stages
            if stage.when not in REACTING
        ]
        rejected = _find_rejected_run(evolve(others, same_work=earlier))
        if rejected and run.state not in RUN_ENDED:
            changes = await _compare_with_rejected(
                job_space, pipeline, spec, run, rejected.pipeline, all_items=all_items
            )
            stages = [replace(stage, since_rejection=changes.get(stage.name)) for stage in stages]
            rejections[:0] = (
                f"In an earlier run, stage {name} was {stage_run.last_rejection}."
                for name, stage_run in (rejected.stages or {}).items()
                if stage_run.last_rejection
            )
        is_rejected = others.is_rejection_in_force or any(
            stage_run._was_rejected for stage_run in run.stages.values()
        )
        return Review(
            _describe_cause(run, others, has_earlier_run=bool(earlier)),
            is_rejected and run.state not in RUN_ENDED,
            tuple(
                stage
                for stage in stages
                if stage.has_run_before or stage.items or stage.error or stage.since_rejection
            ),
            tuple(rejections),
        )
    return Review()


def _describe_own_rejections(run: Run) -> list[str]:
    """Describe the rejections in a run that was then repaired."""
    texts = [
        f"Before this run was retried, stage {name} was {stage_run._rejection}."
        for name, stage_run in run.stages.items()
        if stage_run._rejection
    ]
    if texts and (names := [name for name, stage in run.stages.items() if stage.has_run_before]):
        texts.append(f"A retry has replaced the results of these stages: {', '.join(names)}.")
    return texts


def _find_rejected_run(others: OtherRuns) -> OtherRun | None:
    """Return the latest run that was rejected, if that rejection still applies."""
    rejected_runs = (
        other
        for other in reversed(others.same_work)
        if any(stage.last_rejection for stage in (other.stages or {}).values())
    )
    return next(rejected_runs, None) if others.is_rejection_in_force else None


async def _compare_with_rejected(
    job_space: JobSpace, pipeline: str, spec: Pipeline, run: Run, rejected: str, *, all_items: bool
) -> dict[str, ItemChanges]:
    """Compare the jobs that wait for an approval with those of a rejected pipeline, by stage."""
    places = PipelinePlaces(job_space.places)
    spec_kv, *run_kvs = await read_keys(
        job_space.client, [places.spec(rejected), places.run(rejected), places.end(rejected)]
    )
    old_run = next((decode_run(kv.value) for kv in run_kvs if kv), None)
    if spec_kv is None or old_run is None:
        return {}
    old_spec = decode_pipeline(spec_kv.value)
    changes = {}
    for stage in spec.stages:
        old_stage = old_run.stages.get(stage.name)
        if not (old_stage and old_stage.is_stopped_by_rejection):
            continue
        if _has_input(spec, run, stage) and _has_input(
            old_spec, old_run, old_spec.stage(stage.name)
        ):
            old_pages = StagePages.of(job_space, rejected, old_spec, old_run, stage.name)
            pages = StagePages.of(job_space, pipeline, spec, run, stage.name)
            with suppress(Misuse):  # the stage will fail with this error, and then report it
                compared = compare_calls(stage, await old_pages.read_all(), await pages.read_all())
                changes[stage.name] = ItemChanges.of(compared, all_items=all_items)
    return changes


def _has_input(spec: Pipeline, run: Run, stage: Stage) -> bool:
    """Tell whether all stages from which a stage gets its jobs have succeeded."""
    feeders = (other.name for other in spec.stages if stage.name in other.feeds)
    return all(run.stages[name].state in STAGE_ENDED_WELL for name in (*stage.awaits, *feeders))


def _describe_cause(run: Run, others: OtherRuns, *, has_earlier_run: bool) -> str:
    if run._outdated_by or not has_earlier_run:
        return run._outdated_by
    if others.request and others.request._outdated_by:
        return others.request._outdated_by
    assert run.info is not None
    causes = {"recompute": "its input has changed", "backfill": "a backfill includes it"}
    return causes.get(run.info.cause, "a person has asked for it")


async def _review_stage(
    job_space: JobSpace,
    pipeline: str,
    spec: Pipeline,
    run: Run,
    stage: Stage,
    others: OtherRuns,
    *,
    all_items: bool,
) -> StageReview:
    stage_run = run.stages[stage.name]
    has_run_before = bool(find_earlier_pipelines(pipeline, run, stage.name, others))
    is_waiting = stage_run.state is StageState.WAITING and not stage_run.opened_unix_ms
    effect = _describe_effect(pipeline, run, stage, others) if has_run_before and is_waiting else ""
    if not stage.item_key:
        return StageReview(stage.name, has_run_before, effect)
    # The history says which item records belong to earlier runs. It is stored when a stage opens.
    history = stage_run._history if stage_run.state in STAGE_ENDED else None
    if is_waiting and _has_input(spec, run, stage):
        # Its input is ready: preview the history with which it would open now, and store nothing.
        history, _ = await read_history(job_space, pipeline, run, stage, others)
    elif history is None or not stage_run.opened_unix_ms:
        # Nothing to compare: its input is not ready, it is running, or it ended without a history.
        return StageReview(stage.name, has_run_before, effect)
    comparison = await read_comparison(job_space, pipeline, run, stage, history, others)
    try:
        calls = await StagePages.of(job_space, pipeline, spec, run, stage.name).read_all()
        return StageReview(
            stage.name, has_run_before, effect, comparison.summarize(calls, all_items=all_items)
        )
    except Misuse as error:
        return StageReview(stage.name, has_run_before, error=str(error))


def _describe_effect(pipeline: str, run: Run, stage: Stage, others: OtherRuns) -> str:
    if stage.item_key:
        return "runs only its new and changed items"
    if refuses_keys(pipeline, run, stage, others):
        return "runs all its jobs again, but a job that asks for an idempotency key fails"
    return "runs all its jobs again, with new idempotency keys"
