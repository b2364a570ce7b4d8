"""Decides what each job of a pipeline's stage is told, in addition to its arguments.

The steward attaches a `StageNote` to a job when it enqueues it. The note says who has approved the
stage, and whether the job must record its result for later runs of the same period.

All jobs of a stage get the same note, unless the stage has an `item_key`. Each job is then compared
with the earlier runs of the period; see `items.comparison`. An unchanged item keeps its earlier
result and gets no job. Every other item gets a note with an idempotency key of its own.
"""

from collections.abc import Mapping

from attrs import frozen

from coord.protocol.requests import TxnOp
from coord.workers.gates.conditions import SignalRecord
from coord.workers.jobs.fields.stage_note import StageNote
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.lifecycle.item_records import ItemRecord
from coord.workers.pipelines.items.comparison import Comparison, read_comparison
from coord.workers.pipelines.items.vanished import build_vanished_op
from coord.workers.pipelines.other_runs import read_other_runs
from coord.workers.pipelines.release import StagePages
from coord.workers.pipelines.run import Run, StageHistory
from coord.workers.pipelines.spec import JobTemplate, Pipeline


@frozen
class _ComparedStage:
    """The comparison of a stage's items with earlier runs.

    Attributes:
        retries, history: the comparison is valid while these values of the run stay the same.
        comparison: decides about each item.
        vanished_op: records the items that earlier runs had, and this run lacks.
    """

    retries: int
    history: StageHistory
    comparison: Comparison
    vanished_op: TxnOp


@frozen
class StageNotes:
    """The notes for the jobs of one stage."""

    _shared_note: StageNote | None
    _items: _ComparedStage | None = None

    def decide(self, call: JobTemplate) -> StageNote | ItemRecord | None:
        """Return the note for a call's job, or the earlier result that makes a job unnecessary."""
        if self._shared_note is None or self._items is None:
            return self._shared_note
        return self._items.comparison.decide(call, self._shared_note)

    @property
    def last_ops(self) -> tuple[TxnOp, ...]:
        """The operations for the transaction that enqueues the last jobs of the stage."""
        return (self._items.vanished_op,) if self._items else ()


class JobNotes:
    """Builds the notes, and caches the comparisons, because a stage can take many transactions."""

    def __init__(self, job_space: JobSpace) -> None:
        self._job_space = job_space
        self._compared: dict[str, dict[str, _ComparedStage]] = {}
        """By the ID of the pipeline and the name of the stage."""

    async def prepare(
        self, pages: StagePages, spec: Pipeline, run: Run, signals: Mapping[str, SignalRecord]
    ) -> StageNotes:
        """Return the notes for the jobs of the stage that `pages` belongs to.

        Raises:
            Misuse: the items of the stage are invalid. This is found before any job is enqueued.
        """
        stage = pages.stage
        approvers = {
            name: signals[name].by or signals[name].user
            for name, gated_stage in spec.approvals.items()
            if name in signals and gated_stage in spec.earlier_than(stage.name)
        }
        history = run.stages[stage.name]._history
        if history is None:  # the stage records nothing for later runs
            return StageNotes(StageNote(approvers) if approvers else None)
        note = StageNote(
            approvers, is_recorded=not history.refuses_keys, refuses_key=history.refuses_keys
        )
        if not stage.item_key:
            return StageNotes(note)
        by_stage = self._compared.setdefault(pages.pipeline, {})
        compared = by_stage.get(stage.name)
        if compared is None or (compared.retries, compared.history) != (run.retries, history):
            compared = by_stage[stage.name] = await self._compare(pages, run, history)
        return StageNotes(note, compared)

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
        return _ComparedStage(run.retries, history, comparison, vanished_op)
