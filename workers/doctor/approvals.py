"""Finds the gates and pipelines that are waiting for a signal or an approval."""

import shlex
from collections.abc import Collection, Iterable, Sequence
from contextlib import suppress

from attrs import evolve, frozen

from coord.doctor.finding import Finding, Remedy, Subject, warning
from coord.errors import Misuse
from coord.workers.doctor.run_health import RunHealth
from coord.workers.errors import UnknownPipeline
from coord.workers.gates.conditions import Condition, Signal, approval_names_of, holds_if
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.pipelines.plan import find_stages_at_gates
from coord.workers.pipelines.run import RUN_ENDED, Run
from coord.workers.pipelines.store import PipelineStore

APPROVAL = "approval"


@frozen
class WaitingApproval:
    """A signal that a gate or pipeline needs.

    Attributes:
        kind: "gate" or "pipeline".
        name: the name of the gate, or the ID of the pipeline.
        signal: the name of the signal.
        round: grows each time that the same subject needs the signal again.
        title: the title of a pipeline, with the period of its data.
        is_approval: whether the signal is an `Approval`.
    """

    kind: str
    name: str
    signal: str
    round: int
    title: str = ""
    is_approval: bool = False

    @property
    def remedy(self) -> Remedy:
        """The advice to send the signal."""
        verb = "approve" if self.is_approval else "signal"
        return (f"to approve: {shlex.join(('coord', self.kind, verb, self.name, self.signal))}",)

    def finding(self) -> Finding:
        """Return the waiting approval as a problem that can be acknowledged."""
        summary = f"{self.title} is waiting for {self.signal}".lstrip()
        finding = warning(Subject(self.kind, self.name), summary, remedy=self.remedy)
        finding = finding.named(APPROVAL, self.round)
        return evolve(finding, scope=self.signal)


async def read_required_approvals(job_space: JobSpace, runs: RunHealth) -> list[WaitingApproval]:
    """Return the signals that work is waiting for now.

    This omits a gate with an empty queue, a stage whose predecessors have not ended, and a signal
    that is only a manual override of another condition.
    """
    approvals = [
        WaitingApproval("gate", closed_gate.gate.name, signal, closed_gate.state.openings)
        for closed_gate in runs.shut
        if (closed_gate.ready or not closed_gate.gate.queue) and not closed_gate.state.has_failed
        if _is_required(closed_gate.gate.condition, closed_gate.signals)
        for signal in closed_gate.signals
    ]
    pipelines = PipelineStore(job_space)
    unfinished = [(pipeline, run) for pipeline, run in runs.living if run.state not in RUN_ENDED]
    for pipeline_approvals in await with_each(
        unfinished, lambda id_and_run: read_pipeline_approvals(pipelines, *id_and_run)
    ):
        approvals += pipeline_approvals
    return approvals


async def read_awaited_signals(job_space: JobSpace, ids: Sequence[str]) -> dict[str, list[str]]:
    """Return the signals that pipelines need now, by ID. Pipelines that need none are omitted."""
    pipelines = PipelineStore(job_space)

    async def read_signals(pipeline: str) -> list[str]:
        with suppress(UnknownPipeline), if_permitted():
            run = await pipelines.status(pipeline)
            approvals = await read_pipeline_approvals(pipelines, pipeline, run)
            return sorted({approval.signal for approval in approvals})
        return []

    signals = zip(ids, await with_each(ids, read_signals), strict=True)
    return {pipeline: names for pipeline, names in signals if names}


async def describe_awaited_signals(
    job_space: JobSpace, runs: Iterable[tuple[str | None, str]]
) -> dict[str | None, str]:
    """Return a note for each run that needs a signal now. `runs` are pairs of ID and state."""
    ids = [run_id for run_id, state in runs if run_id and state == "running" and ":" not in run_id]
    return {
        pipeline: f"waiting for approval: {', '.join(signals)}"
        for pipeline, signals in (await read_awaited_signals(job_space, ids)).items()
    }


async def read_pipeline_approvals(
    pipelines: PipelineStore, pipeline: str, run: Run
) -> list[WaitingApproval]:
    """Return the approvals and required signals that one pipeline is waiting for now."""
    try:
        spec = await pipelines.spec(pipeline)
        gates = {stage.name: stage.gate for stage in find_stages_at_gates(spec, run)}
        if not (spec.signal_names and gates):
            return []
        explanation = await pipelines.explain(pipeline, brief=True)
    except UnknownPipeline, Misuse:
        return []  # it was just deleted, or it is unreadable and the steward will fail it
    if explanation.replaced_by:
        return []
    period = f" (data of {run.info.covered})" if run.info and run.info.covered else ""
    return [
        WaitingApproval(
            "pipeline", pipeline, signal, run.retries, run.title + period, signal in spec.approvals
        )
        for stage in explanation.stages
        if (gate := gates.get(stage.name)) is not None
        for signal in stage.signals
        if signal in approval_names_of(gate) or _is_required(gate, stage.signals)
    ]


def _is_required(condition: Condition, missing: Collection[str]) -> bool:
    """Tell whether a condition can never hold without any of the missing signals."""
    return not holds_if(
        condition, lambda leaf: not (isinstance(leaf, Signal) and leaf.name in missing)
    )
