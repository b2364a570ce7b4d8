"""Checks that gates and stages open and close for a reason, and that queues obey them."""

from collections import Counter
from functools import partial
from itertools import pairwise

from attrs import evolve

from coord.workers.gates.gate import Gate, GateState
from coord.workers.jobs.states import State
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
from coord.workers.schedules.keys import SchedulePlaces
from coord.workers.schedules.schedule import Overlap
from simulation.cluster.violation import Violation
from simulation.jobs.combinations.conditions import PIPELINES, Moment, jobs_of, runs
from simulation.jobs.combinations.history import (
    GATES,
    IN_LINE,
    PLACES,
    History,
    JobTrace,
    Stay,
    run_ms,
)
from simulation.jobs.combinations.limit_checks import ahead_of
from simulation.jobs.combinations.record import Record

GATE = "gate-"


def check_gates(record: Record) -> None:
    """Check all claims, gates and stages of a run.

    Raises:
        Violation: a promise does not hold.
    """
    history = record.history
    for trace in history.traces.values():
        for claim in trace.entries(State.RUNNING):
            if trace.continued(claim):  # a closed queue does not stop the jobs that have begun
                continue
            # A job that was left to a suitable worker has not returned: it stays in its batch.
            before = trace.at(claim.revision - 1)
            was_left = before is not None and before.state is State.PARKED and before.was_claimed
            stay = evolve(claim, in_line_since=1) if was_left else claim
            if blockers := holding_back(history, trace.id.queue, stay, claim.revision - 1):
                raise Violation(
                    f"{trace.id} was claimed while shut by {blockers} ({claim.revision})"
                )
    for name in dict.fromkeys(gate.name for gate in record.plan.gates):
        for (since, _), (revision, _) in pairwise(history.changes(GATES.state(name))):
            _check_change(record, name, since, revision)
    for pipeline_id, run in runs(history, record.revision).items():
        _check_pipeline(record, pipeline_id, run)


def holding_back(history: History, queue: str, stay: Stay, revision: int) -> list[str]:
    """Return the pause and the gates that keep a job from being claimed.

    A batch gate (`rearm="empty"`) does not count if it has released this job.
    """
    reasons = []
    for why in history.closed_by(queue, revision):
        gate = history.gate(why.removeprefix(GATE), revision)
        if not (gate and (_is_member(stay, gate[1]) or _may_return(stay, *gate))):
            reasons.append(why)
    return reasons


def _is_member(stay: Stay, state: GateState) -> bool:
    """Tell whether a job was already waiting when the gate fixed its latest batch."""
    return 0 < stay.in_line_since <= state.batch_revision


def _may_return(stay: Stay, gate: Gate, state: GateState) -> bool:
    """Tell whether a batch gate lets a job pass again because it was claimed before."""
    is_batch = gate.rearm == "empty" and state.openings > 0
    return is_batch and stay.was_claimed and not gate.hold_returned


def unreleased(
    record: Record, gate: Gate, revision: int, *, members: bool = False
) -> list[JobTrace]:
    """Return the waiting jobs that are outside the latest batch of a batch gate.

    With `members`, return those inside the batch instead, which keep the gate open. Jobs that may
    pass anyway, or that are blocked by a dead job with their order key, are never included.
    """
    _, state = record.history.gate(gate.name, revision) or (gate, GateState(False, 0))
    return [
        trace
        for trace, stay in record.history.jobs(revision, *IN_LINE, queue=gate.queue)
        if _is_member(stay, state) == members and not _may_return(stay, gate, state)
        if not _is_behind_dead(record, trace, revision)
    ]


def next_batch(record: Record, gate: Gate, revision: int) -> tuple[str, list[JobTrace]]:
    """Return `Moment.batch` for a closed gate."""
    return (gate.queue, unreleased(record, gate, revision)) if gate.rearm == "empty" else ("", [])


def last_opening(history: History, name: str) -> int:
    """Return the revision at which a gate has last opened; 0 if it has not since it was made."""
    opened = 0
    openings = 0
    for revision, _ in history.changes(GATES.state(name)):
        gate_and_state = history.gate(name, revision)
        before = openings
        openings = gate_and_state[1].openings if gate_and_state else 0
        if openings != before:
            opened = revision if openings else 0
    return opened


def _is_behind_dead(record: Record, trace: JobTrace, revision: int) -> bool:
    return any(
        not earlier_trace.is_open_at(revision)
        for earlier_trace in ahead_of(record, trace, revision)
    )


def _check_change(record: Record, name: str, since: int, revision: int) -> None:
    """Check a change of a gate's state, which the steward has decided after the previous one."""
    history = record.history
    before = history.gate(name, since)
    after = history.gate(name, revision)
    if before is None or after is None or before[1] == after[1]:
        return
    if record.cluster.writers[revision] not in record.lives:
        return  # the user has done it
    (gate, state) = after
    now_ms = record.cluster.seen_ms[revision]
    record.counts[f"gates {'opened' if state.is_open else 'closed'}"] += 1
    if gate.rearm == "empty" and not gate.admit_late and state.is_open:
        _check_batch(record, gate, state, range(since, revision))
        return
    if gate.rearm == "empty" and not state.is_open:
        if state.batch_revision != before[1].batch_revision:
            raise Violation(f"gate {name} has changed its batch as it closed ({revision})")
        if not state.batch_revision and (left := unreleased(record, gate, revision)):
            raise Violation(f"gate {name} has left {left[0].id} of its batch behind ({revision})")
        return
    # The read came at some time before the change, so the gate gets the benefit of the doubt.
    moment_at = partial(Moment, history, gate=name, counts_filling=True)
    moments = (
        moment_at(past_revision, now_ms, batch=next_batch(record, gate, past_revision))
        if state.is_open
        else moment_at(past_revision, record.cluster.seen_ms[past_revision], is_strict=True)
        for past_revision in range(revision - 1, since - 1, -1)
    )
    is_for_ever = gate.rearm == "never" and not state.is_open
    if is_for_ever or all(moment.holds(gate.condition) != state.is_open for moment in moments):
        raise Violation(f"gate {name} became {state.word} without a reason ({revision}): {gate}")


def _check_batch(record: Record, gate: Gate, state: GateState, undecided: range) -> None:
    """Check that a gate has released just the jobs that waited when its condition was true."""
    history = record.history
    revision = undecided.stop
    fixed = state.batch_revision
    record.counts["batches with fixed members"] += 1
    if fixed not in undecided or GATE + gate.name not in history.closed_by(gate.queue, revision):
        raise Violation(f"gate {gate.name} lets later jobs into its batch ({revision})")
    now_ms = record.cluster.seen_ms[revision]
    batch = next_batch(record, gate, fixed)
    if not Moment(history, fixed, now_ms, gate=gate.name, batch=batch).holds(gate.condition):
        raise Violation(f"gate {gate.name} became open without a reason ({revision}): {gate}")
    if any(history.value(key, revision) for key in history.keys(GATES.signals(gate.name))):
        raise Violation(f"gate {gate.name} keeps a signal for a second batch ({revision})")


# --- pipelines ------------------------------------------------------------------------------------


def spec_of(history: History, pipeline_id: str) -> Pipeline:
    """Return the definition of a pipeline."""
    return decode_pipeline(history.changes(PIPELINES.spec(pipeline_id))[0][1] or b"")


def awaits_stages(stage: Stage, run: Run) -> bool:
    """Tell whether a stage has to wait for earlier ones."""
    endings = STAGE_ENDED_WELL if stage.when == "success" else STAGE_ENDED
    return any(run.stages[name].state not in endings for name in stage.awaits)


def _check_pipeline(record: Record, pipeline_id: str, last: Run) -> None:
    history = record.history
    spec = spec_of(history, pipeline_id)
    started = history.changes(PIPELINES.run(pipeline_id))[0][0]
    before: Run | None = None
    for revision, value in history.changes(PIPELINES.run(pipeline_id)):
        run = decode_run(value or history.value(PIPELINES.end(pipeline_id), revision) or b"")
        assert run is not None, pipeline_id
        for stage in spec.stages:
            progress = run.stages[stage.name]
            waited = before is None or before.stages[stage.name].state is StageState.WAITING
            # A stage that a retry has sent back to its gate keeps the time of its last opening.
            is_called_off = progress.state is StageState.CANCELLED and (
                before is not None
                and progress.opened_unix_ms == before.stages[stage.name].opened_unix_ms
            )
            has_left = progress.state is not StageState.WAITING and not is_called_off
            if waited and progress.opened_unix_ms and has_left:
                record.counts["stages opened"] += 1
                if awaits_stages(stage, run) or not _was_gate_true(
                    record, pipeline_id, run, stage, started, revision
                ):
                    raise Violation(
                        f"stage {stage.name} of {pipeline_id} opened early ({revision})"
                    )
        if run.state in RUN_ENDED:
            _check_end(record, pipeline_id, spec, run, revision)
        before = run
    for stage in spec.stages:
        stays = jobs_of(history, pipeline_id, stage.name, record.revision)
        calls = Counter((stay.label, str(stay.job.args.get("item"))) for stay in stays)
        if max(calls.values(), default=0) > 1:
            raise Violation(f"stage {stage.name} of {pipeline_id} has a job twice: {calls}")
    record.counts[f"pipelines {last.state.value} in the end"] += 1


def _was_gate_true(
    record: Record, pipeline_id: str, run: Run, stage: Stage, since: int, revision: int
) -> bool:
    """Tell whether the gate of a stage was true at some revision up to its opening."""
    if stage.gate is None:
        return True
    now_ms = record.cluster.seen_ms[revision]
    is_past = _is_past(record, run, stage, revision - 1)
    return any(
        Moment(record.history, past_revision, now_ms, pipeline=pipeline_id, is_past=is_past).holds(
            stage.gate
        )
        for past_revision in range(revision, since - 1, -1)
    )


def _is_past(record: Record, run: Run, stage: Stage, revision: int) -> bool:
    """Tell whether a stage repeats a scheduled time, and so need not count ended jobs again.

    That is so if the stage has already opened for this time. It is also so for a retry, manual run
    or backfill, if its time precedes the schedule's creation or the stage of a later run has
    stopped waiting.
    """
    if not (run.schedule and run.info):
        return False
    due = run.info.due_unix_ms
    set_at, _ = record.history.changes(SchedulePlaces(PLACES).spec(run.schedule))[0]
    is_behind = run_ms(due) < record.cluster.seen_ms[set_at]
    for other in runs(record.history, revision).values():
        if other.schedule == run.schedule and other.info and (at := other.stages.get(stage.name)):
            if other.info.due_unix_ms == due and at.opened_unix_ms:
                return True
            has_left = bool(at.opened_unix_ms) or at.state is not StageState.WAITING
            is_behind |= has_left and other.info.due_unix_ms > due
    return is_behind and (run.retries > 0 or run.info.cause in ("run", "backfill"))


def _check_end(record: Record, pipeline_id: str, spec: Pipeline, run: Run, revision: int) -> None:
    """Check that an ended pipeline has run all that it had to."""
    for stage in spec.stages:
        progress = run.stages[stage.name]
        stays = jobs_of(record.history, pipeline_id, stage.name, revision)
        labels = {call.args["label"] for call in stage.jobs}
        has_failures = stage.on_failure != "continue" and any(
            stay.state is not State.DONE for stay in stays
        )
        is_whole = labels <= {stay.label for stay in stays} and not has_failures
        if any(stay.is_open for stay in stays) or (
            progress.state is StageState.DONE and not is_whole
        ):
            raise Violation(
                f"{pipeline_id} has ended, and its stage {stage.name} is not whole: {stays}"
            )
        is_hard = pipeline_id in record.hard_cancels or (
            bool(run.schedule) and record.plan.overlap is Overlap.CANCEL_OLD
        )
        if stage.when == "always" and not progress.opened_unix_ms and not is_hard:
            raise Violation(f"{pipeline_id} has ended without its stage {stage.name}: {run}")
