"""Prepares the `StageNote` of each job that the steward enqueues."""

from collections.abc import Mapping
from functools import partial

from attrs import frozen

from coord.protocol.requests import TxnOp
from coord.workers.gates.conditions import SignalRecord
from coord.workers.jobs.fields.stage_note import StageNote
from coord.workers.jobs.job_space import JobSpace
from coord.workers.pipelines.items.comparison import Comparison, read_comparison
from coord.workers.pipelines.items.vanished import build_vanished_op
from coord.workers.pipelines.other_runs import read_other_runs
from coord.workers.pipelines.release import Decide, StagePages
from coord.workers.pipelines.run import Run, StageHistory
from coord.workers.pipelines.spec import Pipeline


@frozen
class _ComparedStage:
    """A stage's comparison, which is valid for one opening and until the next repair."""

    version: tuple[int, StageHistory]
    comparison: Comparison
    vanished_op: TxnOp


class JobNotes:
    """Builds the notes, and caches the comparisons, because a stage can take many transactions."""

    def __init__(self, job_space: JobSpace) -> None:
        self._job_space = job_space
        self._compared: dict[str, dict[str, _ComparedStage]] = {}

    async def prepare(
        self, pages: StagePages, spec: Pipeline, run: Run, signals: Mapping[str, SignalRecord]
    ) -> tuple[Decide, tuple[TxnOp, ...]]:
        """Return what decides about each job of a stage, and the operations for its last batch.

        Raises:
            Misuse: the items of the stage are invalid. This is found before any job is enqueued.
        """
        stage = pages.stage
        history = run.stages[stage.name]._history
        approvals = {
            name: signals[name].by or signals[name].user
            for name, gated in spec.approvals.items()
            if name in signals and gated in spec.earlier_than(stage.name)
        }
        if history is None:
            return (lambda _: StageNote(approvals) if approvals else None), ()
        note = StageNote(approvals, not history.refuses_keys, refuses_key=history.refuses_keys)
        if not stage.item_key:
            return (lambda _: note), ()
        by_stage = self._compared.setdefault(pages.pipeline, {})
        compared = by_stage.get(stage.name)
        if compared is None or compared.version != (run.retries, history):
            compared = by_stage[stage.name] = await self._compare(pages, run, history)
        return partial(compared.comparison.decide, note=note), (compared.vanished_op,)

    def forget(self, pipeline: str) -> None:
        """Drop the comparisons of a pipeline that has ended."""
        self._compared.pop(pipeline, None)

    async def _compare(self, pages: StagePages, run: Run, history: StageHistory) -> _ComparedStage:
        assert run.info is not None
        job_space = self._job_space
        pipeline = pages.pipeline
        others = await read_other_runs(job_space, pipeline, run.info)
        comparison = await read_comparison(job_space, pipeline, run, pages.stage, history, others)
        changes = comparison.summarize(await pages.read_all())
        vanished_op = build_vanished_op(
            job_space.places, pipeline, run.info, pages.stage.name, changes, others
        )
        return _ComparedStage((run.retries, history), comparison, vanished_op)
