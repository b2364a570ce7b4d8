"""Checks the stages that a scheduled run is about to open against the other runs of its period.

- A replaced run starts no further stage, unless a person has told it to continue. Its cleanup and
  its reports of failures still start.
- A stage with `item_key` waits while another run is processing the same items.
- After a rejection, no deadline opens a gate in place of its reviewer.
"""

from attrs import frozen
from msgspec.structs import replace

from coord.client import ops
from coord.protocol.requests import Compare, TxnOp
from coord.workers.jobs.job_space import JobSpace
from coord.workers.pipelines.data_flow import REACTING
from coord.workers.pipelines.gating.outdated import OutdatedSearch
from coord.workers.pipelines.items.comparison import read_comparison
from coord.workers.pipelines.items.history import read_history
from coord.workers.pipelines.items.vanished import build_vanished_op
from coord.workers.pipelines.other_runs import OtherRun, OtherRuns, read_other_runs
from coord.workers.pipelines.plan import Facts, is_unapproved, newly_opened
from coord.workers.pipelines.replacement import read_replacement
from coord.workers.pipelines.run import (
    Run,
    RunState,
    StageState,
    changed_stages,
    is_skipped_as_unchanged,
)
from coord.workers.pipelines.spec import Pipeline

_WORKING = (StageState.OPEN, StageState.RUNNING, StageState.CLEARING)


@frozen
class StageStarts:
    """What the other runs of a period mean for one step of a pipeline.

    Attributes:
        others: those runs; None if the step starts no stage that needs them.
        held: the stages that must not open now.
        rejected: the stages that need a person, because the period was rejected.
        is_replaced: whether the stages are held because the run was replaced.
        guards: the conditions that these facts are still true.
    """

    others: OtherRuns | None = None
    held: frozenset[str] = frozenset()
    rejected: tuple[str, ...] = ()
    is_replaced: bool = False
    guards: tuple[Compare, ...] = ()

    def with_rejections(self, run: Run) -> Run:
        """Return the run with the rejection of its period noted in the `rejected` stages."""
        for name in self.rejected:
            run = run.with_stage(name, replace(run.stages[name], _was_rejected=True))
        return run

    async def record(
        self, job_space: JobSpace, pipeline: str, spec: Pipeline, before: Run, after: Run
    ) -> tuple[Run, list[TxnOp]]:
        """Give each stage that opens its `StageHistory`; return the run and more operations."""
        if self.others is None or after.info is None:
            return after, []
        operations: list[TxnOp] = []
        for name in newly_opened(before, after):
            history, history_ops = await read_history(
                job_space, pipeline, after, spec.stage(name), self.others
            )
            operations += history_ops
            after = after.with_stage(name, replace(after.stages[name], _history=history))
        assert after.info is not None
        for stage in map(spec.stage, _find_skipped_item_stages(spec, before, after)):
            history, history_ops = await read_history(
                job_space, pipeline, after, stage, self.others
            )
            earlier = await read_comparison(job_space, pipeline, after, stage, history, self.others)
            all_vanished = build_vanished_op(
                job_space.places,
                pipeline,
                after.info,
                stage.name,
                earlier.summarize([]),
                self.others,
            )
            operations += [*history_ops, all_vanished]
        return after, operations


async def check_starts(
    job_space: JobSpace, pipeline: str, spec: Pipeline, before: Run, after: Run, facts: Facts
) -> StageStarts:
    """Check the step from `before` to `after`. Nothing is read unless a stage stops waiting."""
    if after.info is None or not after.schedule:
        return StageStarts()
    opened = [spec.stage(name) for name in newly_opened(before, after)]
    if not (opened or _find_skipped_item_stages(spec, before, after)):
        return StageStarts()
    others = await read_other_runs(job_space, pipeline, after.info)
    if after.state is not RunState.RUNNING:  # its cleanup must start, because the run has to end
        return StageStarts(others)
    replacement = await read_replacement(job_space, pipeline, after)
    if replacement.run_id not in ("", after._continues_despite):
        held = frozenset(stage.name for stage in spec.stages if stage.when not in REACTING)
        return StageStarts(others, held, is_replaced=True)
    unapproved = tuple(stage.name for stage in opened if is_unapproved(stage, facts))
    held = frozenset(
        stage.name
        for stage in spec.stages
        if stage.item_key
        and any(_is_working(other, stage.name, after) for other in others.same_work)
    )
    # Only the latest run of a period is recomputed, so another one must not publish old results.
    if (
        unapproved
        and others.other_work
        and await OutdatedSearch(job_space).of_unfinished(pipeline, before)
    ):
        held |= {*unapproved}
    live_kvs = filter(None, (other.live_kv for other in others.same_work))
    guards = (
        *replacement.guards,
        *(ops.modified(kv.key, "==", kv.mod_revision) for kv in live_kvs),
    )
    rejected = unapproved if others.is_rejection_in_force else ()
    return StageStarts(others, held, rejected, guards=guards)


def _is_working(other: OtherRun, stage: str, run: Run) -> bool:
    """Tell whether another run may have unfinished jobs for a stage of `run`, under any name."""
    is_stopping = other.state is RunState.STOPPING  # a failed stage may still have running jobs
    return other.live_kv is not None and any(
        stage_run.state in _WORKING or (is_stopping and stage_run.released)
        for name, stage_run in (other.stages or {}).items()
        if name == stage or name not in run.stages
    )


def _find_skipped_item_stages(spec: Pipeline, before: Run, after: Run) -> list[str]:
    """Return the stages with `item_key` that a step skips, so that all their items vanish."""
    return [
        name
        for name in changed_stages(before, after)
        if spec.stage(name).item_key and not (stage_run := after.stages[name]).opened_unix_ms
        if stage_run.state is StageState.SKIPPED and not is_skipped_as_unchanged(stage_run)
    ]
