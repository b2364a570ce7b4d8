"""Decides the next step of a pipeline from its definition, run and jobs. No I/O and no clock.

`advance` carries out all steps that only change the run: stages end, gates open, a failure stops
the pipeline. `next_work` then returns the next step that changes jobs. The caller writes both in
transactions that require the run to be unchanged, so nothing is done twice.

The job counts come from a watch and may lag behind the store. If a finished job still counts as
open, the next step is only delayed. If an open job is missing from the counts, a stage may end too
early. The transaction that ends a stage therefore requires that the stage has no open jobs; see
`newly_ended`.

A chain of stages takes two steps per stage, so a step examines only the stages that can change.

A stage fails if it waits for a `Size` that the earlier stage has finished without reaching. A
repair then retries the failed jobs that the earlier stage ignored.
"""

import heapq
import math
from collections.abc import Callable, Mapping

import msgspec
from attrs import field, frozen

from coord.durations import exact_text
from coord.workers.gates.condition_reads import Observation
from coord.workers.gates.conditions import (
    AllOf,
    AnyOf,
    Approval,
    Condition,
    Ended,
    Evaluation,
    Leaf,
    LeafState,
    RunDone,
    Signal,
    SignalRecord,
    Size,
    Time,
    approval_names_of,
    condition_text,
    evaluate,
    holds_if,
    leaves,
    next_time,
    only_approvals,
    signal_state,
    time_state,
    timeout_ms,
)
from coord.workers.jobs.states import State
from coord.workers.pipelines import cause_codes
from coord.workers.pipelines.data_versions import compare_version, record_versions
from coord.workers.pipelines.gating.run_gates import needs_reading
from coord.workers.pipelines.gating.stage_observation import StageObservation
from coord.workers.pipelines.retry_deadlines import with_deadlines
from coord.workers.pipelines.run import (
    RUN_ENDED,
    STAGE_ENDED,
    STAGE_ENDED_WELL,
    Run,
    RunState,
    StageRun,
    StageState,
    changed_stages,
    first_waiting,
    is_skipped_as_unchanged,
    named_in,
    stages_in,
)
from coord.workers.pipelines.spec import Pipeline, Stage, StageWhen
from coord.workers.pipelines.stops import failure_cause
from coord.workers.pipelines.tally import Tally

# The most `opened_by` texts in one run, which must fit into a single stored value.
EVIDENCE_MAX = 2_000
# The most failed stages that a run's cause names.
CAUSES_NAMED = 3
_ACTIVE_STATES = frozenset({StageState.OPEN, StageState.RUNNING})
_NOT_ENDED = frozenset(StageState) - STAGE_ENDED

type _Ending = tuple[StageState, str, str]
"""The final state of a stage that does not open, with its cause and the code of that cause."""


@frozen
class Facts:
    """What is known about a pipeline besides its run.

    Attributes:
        tally: returns the job counts of a stage.
        signals: the given signals, by name.
        cancel: why all its stages are to be cancelled; None if that was not requested.
        now_unix_ms: the current time.
        reviving: for each stage whose failed jobs are being requeued (`StageRun.reviving`), the
            revision at which that run was stored.
        soft_cancel: like `cancel`, but spares the stages with when="always".
        observed: by stage, what its gate waits for outside of the pipeline, if that was read.
        held: stages that must not open because of another run; see `starting_stages`.
    """

    tally: Callable[[str], Tally]
    signals: Mapping[str, SignalRecord]
    cancel: str | None
    now_unix_ms: int
    reviving: Mapping[str, int] = field(factory=dict, kw_only=True)
    soft_cancel: str | None = field(default=None, kw_only=True)
    observed: Mapping[str, Observation] = field(factory=dict, kw_only=True)
    held: frozenset[str] = field(default=frozenset(), kw_only=True)

    def to_revive(self, stage: str) -> list[str]:
        """Return a stage's failed jobs to requeue, except those that failed again this round."""
        tally = self.tally(stage)
        round_revision = self.reviving.get(stage, math.inf)
        return [job for job in tally.failed if tally.failed_at.get(job, 0) < round_revision]

    def size(self, leaf: Size) -> int:
        """Return the number of jobs that count for a condition."""
        tally = self.tally(leaf.stage)
        return tally.done if leaf.well else len(tally.ended)


@frozen
class Release:
    """Enqueue a stage's next jobs."""

    stage: str


@frozen
class RetryFailedJobs:
    """Return the failed jobs of a stage to their queues."""

    stage: str


@frozen
class EndJobs:
    """End the jobs of a stage that have not ended."""

    stage: str


@frozen
class Clear:
    """Delete a stage's earlier results and failed jobs before it restarts."""

    stage: str


type Work = Release | RetryFailedJobs | EndJobs | Clear


def advance(spec: Pipeline, run: Run, facts: Facts) -> Run:
    """Return the run after all steps that are due and do not change jobs."""
    if _find_clearing_stage(run):
        # No gate may open on the basis of results that are being deleted.
        return run
    run = _restart_timeouts_at_turn(spec, run, facts)
    while True:
        run_with_failures = _fail_fast(spec, _stop_if_needed(spec, run, facts), facts)
        next_run = _advance_stages(spec, _stop_if_needed(spec, run_with_failures, facts), facts)
        if next_run == run:
            return with_deadlines(spec, run)
        run = next_run


def next_work(run: Run, facts: Facts) -> Work | None:
    """Return the next step for a run returned by `advance`; None if it has to wait."""
    if name := _find_clearing_stage(run):
        return EndJobs(name) if facts.tally(name).open else Clear(name)
    stopped_names = dict.fromkeys(stopped_stages(run, facts))
    for name in stopped_names:
        if facts.tally(name).open:
            return EndJobs(name)
    for name in stages_in(run, StageState.OPEN):
        if name not in stopped_names:
            return RetryFailedJobs(name) if run.stages[name].reviving else Release(name)
    return None


def stopped_stages(run: Run, facts: Facts) -> list[str]:
    """Return the stages whose jobs must not run.

    In a running pipeline, these are the stages being cleared. Otherwise they are all stages, except
    those whose `when` lets them run after a failure or soft cancel. A hard cancel spares none.
    """
    if run.state is RunState.RUNNING:
        return stages_in(run, StageState.CLEARING)
    spared: tuple[StageWhen, ...] = ()
    if facts.cancel is None and facts.soft_cancel is not None:
        spared = ("always",)
    elif facts.cancel is None and run.failed:
        spared = ("always", "failure", "ended")
    return [
        name
        for name, stage in run.stages.items()
        if stage.when not in spared or stage.state is StageState.FAILED
    ]


def newly_ended(before: Run, after: Run) -> tuple[str, ...]:
    """Return the stages that must have no open jobs for the step to `after` to be valid."""
    if after.state in RUN_ENDED:
        return tuple(name for name, stage in after.stages.items() if stage.opened_unix_ms)
    new_states = {
        name: state
        for name in changed_stages(before, after)
        if (state := after.stages[name].state) is not before.stages[name].state
    }
    # A stage that opens while the run stops, such as a cleanup, must not overlap with other jobs.
    if after.state is RunState.STOPPING and _ACTIVE_STATES.intersection(new_states.values()):
        return tuple(
            name for name, stage_run in after.stages.items() if stage_run.state in STAGE_ENDED
        )
    success_states = {StageState.DONE, StageState.SKIPPED}
    return tuple(
        name
        for name, state in new_states.items()
        if state in success_states
        or (not after.fail_fast and before.stages[name].state is StageState.RUNNING)
    )


def newly_opened(before: Run, after: Run) -> list[str]:
    """Return the stages that open in the step to `after`."""
    return [
        name
        for name in changed_stages(before, after)
        if after.stages[name].opened_unix_ms and not before.stages[name].opened_unix_ms
    ]


def is_unapproved(stage: Stage, facts: Facts) -> bool:
    """Tell whether a stage's gate has approvals, and none of them was given."""
    names = approval_names_of(stage.gate)
    return bool(names) and facts.signals.keys().isdisjoint(names)


def next_check_unix_ms(spec: Pipeline, run: Run, now_unix_ms: int) -> int | None:
    """Return when time alone may advance the run; None for never."""
    waiting_stages = find_stages_at_gates(spec, run)
    times = [
        next_time(stage.gate, now_unix_ms) for stage in waiting_stages if stage.gate is not None
    ]
    times += [_compute_gate_deadline(stage, run) for stage in waiting_stages]
    times.append(run.overdue_unix_ms)
    return min((time for time in times if time and time > now_unix_ms), default=None)


def _compute_gate_deadline(stage: Stage, run: Run) -> int:
    """Return the Unix milliseconds at which a stage's gate times out; 0 for never."""
    wait_start_ms = max(run.stages[name].since_unix_ms for name in (stage.name, *stage.awaits))
    return wait_start_ms + timeout_ms(stage.gate_timeout) if stage.gate_timeout else 0


def _compute_turn_unix_ms(stage: Stage, facts: Facts) -> int | None:
    """Return when a stage's turn in a backfill began; None if not yet, 0 if it needs none.

    If a schedule waits for its own previous run, a backfill starts all runs together. Each run's
    timeouts count only from its turn, as if the runs had been started one after another.
    """
    observation = facts.observed.get(stage.name)
    turns = observation.turns if observation else {}
    turn_times = [turns[leaf] for leaf in leaves(stage.gate) if leaf in turns] if turns else []
    return None if None in turn_times else max(filter(None, turn_times), default=0)


def _restart_timeouts_at_turn(spec: Pipeline, run: Run, facts: Facts) -> Run:
    """Restart the stage and pipeline timeouts when a stage's turn in a backfill begins."""
    for name in facts.observed:
        turn_unix_ms = _compute_turn_unix_ms(spec.stage(name), facts)
        stage_run = run.stages[name]
        if turn_unix_ms and turn_unix_ms > stage_run.since_unix_ms:
            run = run.with_stage(
                name, msgspec.structs.replace(stage_run, since_unix_ms=turn_unix_ms)
            )
            if 0 < run.overdue_unix_ms < (new_deadline := turn_unix_ms + timeout_ms(spec.timeout)):
                run = msgspec.structs.replace(run, overdue_unix_ms=new_deadline)
    return run


def find_stages_at_gates(spec: Pipeline, run: Run) -> list[Stage]:
    """Return the waiting stages that nothing but their gates holds back."""
    return [
        stage
        for stage in map(
            spec.stage, sorted(first_waiting(spec, run), key=spec.positions.__getitem__)
        )
        if stage.gate is not None and _is_waiting_to_open(run, stage)
        if all(run.stages[name].state in _get_unblocking_states(stage) for name in stage.awaits)
    ]


def _have_all_stages_ended(run: Run) -> bool:
    return not any(named_in(run, state) for state in _NOT_ENDED)


def gate_of(stage: Stage) -> Condition:
    """Return everything a stage waits for as one condition."""
    awaited = tuple(Ended(name) for name in stage.awaits)
    return AllOf((*awaited, *(() if stage.gate is None else (stage.gate,))))


def _with_remaining_gate(stage: Stage, stage_run: StageRun) -> Stage:
    """Return a stage without the conditions that it has passed, or that an operator has waived.

    After a rejection, the gate needs an approval even if a deadline could open it.
    """
    if stage_run.opened_unix_ms and not stage_run.needs_approval:
        return msgspec.structs.replace(stage, gate=None)
    approvals = tuple(map(Approval, approval_names_of(stage.gate)))
    gate = stage.gate
    if stage_run.opened_unix_ms or stage_run.gate_override:
        gate = only_approvals(gate)
    if stage_run._was_rejected and approvals and only_approvals(gate) is None:
        person = AnyOf(approvals) if approvals[1:] else approvals[0]
        gate = AllOf((gate, person)) if gate else person
    return stage if gate is stage.gate else msgspec.structs.replace(stage, gate=gate)


def evaluate_stage(stage: Stage, run: Run, facts: Facts) -> Evaluation:
    """Evaluate everything that a stage waits for: the earlier stages and its gate."""
    stage = _with_remaining_gate(stage, run.stages[stage.name])
    evaluation = evaluate(gate_of(stage), lambda leaf: _evaluate_leaf(leaf, stage, run, facts))
    if stage.when == "success":
        return evaluation
    stage_parts = [
        msgspec.structs.replace(part, condition=f"stage {name} has ended")
        for name, part in zip(stage.awaits, evaluation.parts, strict=False)
    ]
    return msgspec.structs.replace(
        evaluation, parts=(*stage_parts, *evaluation.parts[len(stage_parts) :])
    )


def _get_unblocking_states(stage: Stage) -> frozenset[StageState]:
    """Return the states of an awaited stage that allow `stage` to open."""
    return STAGE_ENDED_WELL if stage.when == "success" else STAGE_ENDED


def _evaluate_leaf(leaf: Leaf, stage: Stage, run: Run, facts: Facts) -> LeafState:
    match leaf:
        case Ended(name):
            stage_run = run.stages[name]
            has_ended = stage_run.state in _get_unblocking_states(stage)
            return LeafState(int(has_ended), 1, stage_run.since_unix_ms if has_ended else 0)
        case Size():
            return LeafState(facts.size(leaf), leaf.at_least)
        case Signal(name) | Approval(name) if name in facts.signals:
            return signal_state(facts.signals[name])
        case Time() if _compute_turn_unix_ms(stage, facts) is None:
            return LeafState(0, 1, by="in a backfill, the previous run must end first")
        case Time():
            return time_state(leaf, facts.now_unix_ms)
        case _:
            observed = facts.observed.get(stage.name)
            return (observed.states if observed else {}).get(leaf, LeafState(0, 1))


def _is_waiting_to_open(run: Run, stage: Stage) -> bool:
    """Tell whether a stage is waiting and has not opened before."""
    stage_run = run.stages[stage.name]
    return stage_run.state is StageState.WAITING and not stage_run.opened_unix_ms


def _find_clearing_stage(run: Run) -> str:
    """Return the name of the first stage that is being cleared, or "" if none is."""
    return next(iter(stages_in(run, StageState.CLEARING)), "")


def _fail_fast(spec: Pipeline, run: Run, facts: Facts) -> Run:
    """In a `fail_fast` run, fail each stage that has a failed job and no retry round left.

    This must run before the stages are advanced. After a job dies, workers cancel the jobs of other
    stages themselves, and those cancellations must not be mistaken for failures of their stages.
    """
    if not run.fail_fast:
        # `_advance_active_stage` fails the stage once all of its jobs have ended.
        return run
    stopped_names = set(stopped_stages(run, facts))
    failing_tallies = {
        stage.name: tally
        for stage in map(spec.stage, stages_in(run, *_ACTIVE_STATES))
        if (tally := facts.tally(stage.name)).has_failure
        and stage.name not in stopped_names
        and _is_failure_final(stage, run.stages[stage.name])
    }
    root_causes = [
        name for name, tally in failing_tallies.items() if _get_uncancelled_failures(tally)
    ]
    for name in root_causes or failing_tallies:
        run = with_failure(run, name, _describe_failures(failing_tallies[name]), facts.now_unix_ms)
    return run


def with_failure(run: Run, stage: str, cause: str, now_unix_ms: int) -> Run:
    """Return the run with one stage failed."""
    failed = msgspec.structs.replace(
        run.stages[stage],
        state=StageState.FAILED,
        cause=cause,
        reviving=False,
        since_unix_ms=now_unix_ms,
    )
    return run.with_stage(stage, failed)


def _stop_if_needed(spec: Pipeline, run: Run, facts: Facts) -> Run:
    """Return the run, marked as stopping if it was cancelled, timed out or has failed."""
    if run.failed or run.state in RUN_ENDED:
        return run
    is_overdue = (
        0 < run.overdue_unix_ms <= facts.now_unix_ms
        and run.state is RunState.RUNNING
        and all(
            _compute_turn_unix_ms(spec.stage(name), facts) is not None for name in facts.observed
        )
    )
    if run.causes and (run.fail_fast or _have_all_stages_ended(run) or is_overdue or run.cause):
        causes = [failure_cause(name, stage_cause) for name, stage_cause in run.causes.items()]
        cause = causes[0] if run.fail_fast else "; ".join(causes[:CAUSES_NAMED])
        # The run was already cancelled.
        if run.cause:
            cause = f"{run.cause}; {'then' if run.fail_fast else 'also'} {cause}"
        code = cause_codes.CANCELLED if run.cause else cause_codes.STAGE_FAILED
        return _mark_stopping(run, code, cause, failed=True)
    if run.state is RunState.STOPPING:
        return run
    if is_overdue:
        unfinished = ", ".join(
            name for name, stage_run in run.stages.items() if stage_run.state not in STAGE_ENDED
        )
        cause = (
            f"timeout of {exact_text(timeout_ms(spec.timeout))} exceeded; not ended: {unfinished}"
        )
        return _mark_stopping(run, cause_codes.TIMEOUT, cause, failed=True)
    for reason in (facts.cancel, facts.soft_cancel):
        if reason is not None:
            return _mark_stopping(run, cause_codes.CANCELLED, reason, failed=False)
    return run


def _mark_stopping(run: Run, code: str, cause: str, *, failed: bool) -> Run:
    return msgspec.structs.replace(
        run, state=RunState.STOPPING, cause_code=code, cause=cause, failed=failed
    )


def _mark_ended(
    stage_run: StageRun, state: StageState, cause: str, code: str = cause_codes.NOT_NEEDED
) -> StageRun:
    return msgspec.structs.replace(stage_run, state=state, cause=cause, cause_code=code)


def _advance_stages(spec: Pipeline, run: Run, facts: Facts) -> Run:
    """Return the run with each stage advanced by one step, and ended if all stages have ended."""
    stopped_names = set(stopped_stages(run, facts))
    are_jobs_stopping = any(facts.tally(name).open for name in stopped_names)
    candidates = stopped_names.union(first_waiting(spec, run), stages_in(run, *_ACTIVE_STATES))
    position_heap = sorted(spec.positions[name] for name in candidates if name in spec.positions)
    while position_heap:
        position = heapq.heappop(position_heap)
        stage = spec.stages[position]
        before = run.stages[stage.name]
        if before.state in STAGE_ENDED:
            continue
        if stage.name in stopped_names:
            after = _stop_stage(before, facts.tally(stage.name))
        elif before.state is not StageState.WAITING:
            after = _advance_active_stage(stage, before, run, facts)
        elif are_jobs_stopping:
            # Cleanup stages must not overlap with jobs that are still being stopped.
            continue
        elif _is_held_back(spec, stage, run) or _is_gate_unread(stage, run, facts):
            continue
        else:
            after = _advance_waiting_stage(stage, before, run, facts)
        if after.state is not before.state:
            after = msgspec.structs.replace(after, since_unix_ms=facts.now_unix_ms)
        if after != before:
            run = run.with_stage(stage.name, after)
        if after.state in STAGE_ENDED:
            run = compare_version(spec, run, stage.name, facts.tally)
            for name in spec.awaiting([stage.name]) - candidates:
                if spec.positions[name] > position:  # the others are due in the next pass
                    candidates.add(name)
                    heapq.heappush(position_heap, spec.positions[name])
    return _end_if_finished(spec, run, facts)


def _is_held_back(spec: Pipeline, stage: Stage, run: Run) -> bool:
    """Tell whether a stage before a waiting one has not ended; a repair may reopen any of them."""
    for name in stage.awaits:
        if run.stages[name].state not in STAGE_ENDED:
            return True
    earlier = spec.suppliers(stage) if run.retries else ()
    return any(run.stages[name].state not in STAGE_ENDED for name in earlier)


def _is_gate_unread(stage: Stage, run: Run, facts: Facts) -> bool:
    """Tell whether a scheduled stage must wait until its gate is read from the store.

    The read supplies the `Opening` that has to be stored when the stage opens.
    """
    is_recorded = (
        bool(run.schedule) and needs_reading(stage, run) and _is_waiting_to_open(run, stage)
    )
    is_due = is_recorded and all(
        run.stages[name].state in _get_unblocking_states(stage) for name in stage.awaits
    )
    return is_due and stage.name not in facts.observed


def _end_if_finished(spec: Pipeline, run: Run, facts: Facts) -> Run:
    """Return the run with its final state if all of its stages and jobs have ended."""
    if run.state in RUN_ENDED or not _have_all_stages_ended(run):
        return run
    if any(facts.tally(name).open for name in run.stages):
        return run
    if all(stage.state in STAGE_ENDED_WELL for stage in run.stages.values()):
        # If it was cancelled when nothing was left to cancel, it has still succeeded.
        state = RunState.DONE
        cause = ""
        run = record_versions(spec, msgspec.structs.replace(run, cause_code=""), facts.tally)
    elif run.state is RunState.RUNNING and not run.causes and (cause := _describe_rejections(run)):
        state = RunState.CANCELLED
        run = msgspec.structs.replace(run, cause_code=cause_codes.REJECTED)
    elif run.state is RunState.RUNNING or (run.causes and not run.failed):
        return run  # a stage has failed, so the run must stop first
    else:
        state = RunState.FAILED if run.failed else RunState.CANCELLED
        cause = run.cause
    now_unix_ms = facts.now_unix_ms
    return msgspec.structs.replace(run, state=state, cause=cause, ended_unix_ms=now_unix_ms)


def _describe_rejections(run: Run) -> str:
    """Return who has rejected stages of a run, and why; "" if nobody has."""
    rejected = (stage for stage in run.stages.values() if stage.cause_code == cause_codes.REJECTED)
    return "; ".join(dict.fromkeys(stage.cause for stage in rejected))


def _stop_stage(stage_run: StageRun, tally: Tally) -> StageRun:
    """Return a stopped stage's next state; it is unchanged while it has open jobs.

    The stage is completed if all of its jobs had succeeded, and cancelled otherwise.
    """
    if stage_run.state in _ACTIVE_STATES and tally.open:
        return stage_run
    has_fully_succeeded = (
        stage_run.state is StageState.RUNNING
        and tally.done >= stage_run.released
        and not tally.failed
    )
    if has_fully_succeeded:
        return _complete_stage(stage_run, tally)
    return msgspec.structs.replace(stage_run, state=StageState.CANCELLED)


def _complete_stage(stage_run: StageRun, tally: Tally) -> StageRun:
    """Mark a stage as done, or as skipped if all of its jobs were skipped."""
    # A job that was given up is stored as skipped, but the stages behind it are to run.
    if tally.skipped and len(tally.skipped) == len(tally.ended) and not stage_run.given_up:
        cause = tally.skipped[min(tally.skipped)]
        return _mark_ended(stage_run, StageState.SKIPPED, cause)
    cause = _describe_failures(tally) if tally.failed else ""
    return msgspec.structs.replace(stage_run, state=StageState.DONE, cause=cause)


def _advance_waiting_stage(stage: Stage, stage_run: StageRun, run: Run, facts: Facts) -> StageRun:
    """Return the next state of a waiting stage once all stages before it have ended.

    A waiting stage with `opened_unix_ms` has opened before, and continues after a repair.
    """
    awaited_states = {name: run.stages[name].state for name in stage.awaits}
    if stage.when == "failure" and all(
        state in STAGE_ENDED_WELL or run.stages[name].is_stopped_by_rejection
        for name, state in awaited_states.items()
    ):
        return _mark_ended(stage_run, StageState.SKIPPED, "")
    if any(
        facts.tally(name).open
        for name in awaited_states
        if awaited_states[name] is StageState.FAILED
    ):
        return stage_run
    evaluation = evaluate_stage(stage, run, facts)
    skipped_name = "" if stage_run.opened_unix_ms else _find_skip_cause(stage, run)
    if skipped_name and (evaluation.holds or not _is_awaiting_previous_run(stage, run, facts)):
        cause = f"stage {skipped_name} was skipped"
        return _mark_ended(stage_run, StageState.SKIPPED, cause)
    if not evaluation.holds:
        if outcome := _decide_unsatisfiable_gate(stage, run, facts):
            return _mark_ended(stage_run, *outcome)
        outcome = (
            None
            if stage_run.opened_unix_ms
            else _decide_gate_timeout(stage, run, facts, evaluation)
        )
        return stage_run if outcome is None else _mark_ended(stage_run, *outcome)
    if stage_run.opened_unix_ms:
        return msgspec.structs.replace(stage_run, state=StageState.OPEN, needs_approval=False)
    if stage.name in facts.held:
        return stage_run
    evidence = evaluation.evidence() if evaluation.parts else ()
    return msgspec.structs.replace(
        stage_run,
        state=StageState.OPEN,
        opened_unix_ms=facts.now_unix_ms,
        opened_by=evidence[-(EVIDENCE_MAX // len(run.stages)) :],
    )


def _is_awaiting_previous_run(stage: Stage, run: Run, facts: Facts) -> bool:
    """Tell whether a stage still waits for its schedule's previous run.

    Such a stage must not be skipped yet, or the next run could overtake the previous one.
    """
    previous_run_leaves = (
        part
        for part in leaves(stage.gate)
        if isinstance(part, RunDone) and part.schedule == run.schedule
    )
    return any(not _evaluate_leaf(leaf, stage, run, facts).holds for leaf in previous_run_leaves)


def _find_skip_cause(stage: Stage, run: Run) -> str:
    """Return the skipped stage that causes `stage` to be skipped too, or "" if none does."""
    states = {name: run.stages[name].state for name in stage.awaits}
    skipped_names = [
        name
        for name, state in states.items()
        if state is StageState.SKIPPED and not is_skipped_as_unchanged(run.stages[name])
    ]
    if (
        stage.when != "success"
        or not skipped_names
        or not STAGE_ENDED_WELL.issuperset(states.values())
    ):
        return ""
    is_enough = {"any": True, "all": len(skipped_names) == len(states), "never": False}[
        stage.skip_if
    ]
    return skipped_names[0] if is_enough else ""


def _decide_unsatisfiable_gate(stage: Stage, run: Run, facts: Facts) -> _Ending | None:
    """Return the ending of a stage that can never open; None if it can."""
    stage = _with_remaining_gate(stage, run.stages[stage.name])
    observed = facts.observed.get(stage.name)
    impossible_leaves: dict[Leaf, _Ending] = {}
    for leaf in leaves(gate_of(stage)):
        if observed is not None and leaf in observed.impossible:
            impossible_leaves[leaf] = (
                StageState.FAILED,
                observed.states[leaf].by,
                cause_codes.IMPOSSIBLE_GATE,
            )
        elif isinstance(leaf, Ended | Size) and not _evaluate_leaf(leaf, stage, run, facts).holds:
            state = run.stages[leaf.stage].state
            if state is StageState.DONE and isinstance(leaf, Size):
                impossible_leaves[leaf] = (
                    StageState.FAILED,
                    f"that stage has ended with {facts.size(leaf)}",
                    "",
                )
            elif state is StageState.SKIPPED:
                impossible_leaves[leaf] = state, "that stage was skipped", cause_codes.NOT_NEEDED
            elif run.stages[leaf.stage].is_stopped_by_rejection:
                reason = "a reviewer has rejected the run"
                impossible_leaves[leaf] = state, reason, cause_codes.AFTER_REJECTION
            elif state in STAGE_ENDED and not run.fail_fast:
                impossible_leaves[leaf] = StageState.CANCELLED, f"that stage is {state.value}", ""
    if holds_if(gate_of(stage), lambda leaf: leaf not in impossible_leaves):
        return None
    leaf, (state, reason, code) = next(iter(impossible_leaves.items()))
    return state, f"it waits until {condition_text(leaf)}, but {reason}", code


def _decide_gate_timeout(
    stage: Stage, run: Run, facts: Facts, evaluation: Evaluation
) -> _Ending | None:
    """Return the ending of a stage whose gate has timed out, or None."""
    if _compute_turn_unix_ms(stage, facts) is None:
        return None
    is_read = stage.name in facts.observed or not needs_reading(stage, run)
    if not is_read or not 0 < _compute_gate_deadline(stage, run) <= facts.now_unix_ms:
        return None
    limit = exact_text(timeout_ms(stage.gate_timeout))
    state = StageState.FAILED if stage.on_timeout == "fail" else StageState.SKIPPED
    observed = facts.observed.get(stage.name)
    missing_sources = observed.missing_text if isinstance(observed, StageObservation) else ""
    # The names come before the conditions, because the history of a schedule shortens errors.
    names = f" ({missing_sources})" if missing_sources else ""
    unmet_text = evaluation.missing_text()
    code = cause_codes.GATE_TIMEOUT if state is StageState.SKIPPED else ""
    return state, f"its gate timed out after {limit}{names}, waiting until {unmet_text}", code


def _advance_active_stage(stage: Stage, stage_run: StageRun, run: Run, facts: Facts) -> StageRun:
    """Return an active stage's next state: unchanged, failed, retrying or complete."""
    tally = facts.tally(stage.name)
    if stage_run.reviving:
        return (
            stage_run
            if facts.to_revive(stage.name)
            else msgspec.structs.replace(stage_run, reviving=False)
        )
    if tally.has_failure and run.fail_fast and _is_failure_final(stage, stage_run):
        # `_fail_fast` fails this stage.
        return stage_run
    # The counts may be older than the run. No open job can also mean that the watch has not seen
    # the jobs yet, so wait until as many jobs have ended as were enqueued.
    if stage_run.state is StageState.OPEN or tally.open or len(tally.ended) < stage_run.released:
        return stage_run
    # A worker stops other jobs before it stores the failure that caused the stop, and it may crash
    # in between. Wait for all open jobs, so that the real cause gets the blame if it is stored.
    if tally.stopped and any(facts.tally(name).open for name in run.stages):
        return stage_run
    if (tally.failed and _is_failure_final(stage, stage_run)) or (
        tally.stopped and stage.on_failure != "retry"
    ):
        return msgspec.structs.replace(
            stage_run, state=StageState.FAILED, cause=_describe_failures(tally)
        )
    if tally.failed and stage.on_failure == "retry":
        return msgspec.structs.replace(
            stage_run, state=StageState.OPEN, reviving=True, rounds=stage_run.rounds + 1
        )
    return _complete_stage(stage_run, tally)


def _is_failure_final(stage: Stage, stage_run: StageRun) -> bool:
    """Tell whether a failed job now fails the stage."""
    # Runs stored by older releases lack `last_round`.
    updated_run = msgspec.structs.replace(stage_run, last_round=stage.last_round)
    return stage_run.state in _ACTIVE_STATES and updated_run.is_in_last_round


def _get_uncancelled_failures(tally: Tally) -> set[str]:
    return {job for job in tally.failed if tally.ended[job] is not State.CANCELLED}


def _describe_failures(tally: Tally) -> str:
    failed_jobs = _get_uncancelled_failures(tally) or tally.failed
    first_job = min(failed_jobs)
    other_count = len(failed_jobs) - 1
    more_text = f", and {other_count} more" if other_count else ""
    error = tally.errors.get(first_job)
    return f"job {first_job} is {tally.ended[first_job].value}{more_text}" + (
        f": {error}" if error else ""
    )
