"""Decides the next step of a pipeline from its definition, run and jobs. No I/O and no clock.

`advance` carries out all steps that only change the run: stages end, gates open, a failure stops
the pipeline. `next_work` then returns the next step that changes jobs. The caller writes both in
transactions that require the run to be unchanged, so nothing is done twice.

The job counts come from a watch and may be outdated, but only in one direction: jobs that have
ended may still count as open. For the other direction, the transaction has a condition.

`taken_up` returns the run with which an ended pipeline continues.
"""

import math
from collections.abc import Callable, Mapping
from typing import TypeAlias

import msgspec
from attrs import field, frozen

from coord.errors import ErrorCode, Refused, error_from
from coord.old_names.renamed import add_old_names
from coord.workers.errors import NothingToRetry
from coord.workers.gates.condition_reads import Observation
from coord.workers.gates.conditions import (
    AllOf,
    Condition,
    Ended,
    Evaluation,
    Leaf,
    LeafState,
    Signal,
    SignalRecord,
    Size,
    Time,
    condition_text,
    evaluate,
    holds_if,
    next_time,
    signal_state,
    store_leaves,
    time_state,
)
from coord.workers.jobs.states import State
from coord.workers.pipelines.run import (
    RUN_ENDED,
    STAGE_ENDED,
    STAGE_ENDED_WELL,
    Cursor,
    Run,
    RunState,
    StageRun,
    StageState,
)
from coord.workers.pipelines.spec import Pipeline, Stage, StageWhen
from coord.workers.pipelines.stops import failure_cause
from coord.workers.pipelines.tally import Tally

_IN_HAND = frozenset({StageState.OPEN, StageState.RUNNING})


# --- the next step --------------------------------------------------------------------------------


@frozen
class Facts:
    """What is known about a pipeline besides its run.

    Attributes:
        tally: returns the job counts of a stage.
        signals: the given signals, by name.
        cancel: why all its stages are to be cancelled; None if that was not requested.
        now_unix_ms: the current time.
        reviving: for each stage that is stored as reviving, the revision of that run.
        soft_cancel: like `cancel`, but except for the stages with when="always".
        observed: by stage, what its gate waits for outside of the pipeline, if that was read.
    """

    tally: Callable[[str], Tally]
    signals: Mapping[str, SignalRecord]
    cancel: str | None
    now_unix_ms: int
    reviving: Mapping[str, int] = field(factory=dict, kw_only=True)
    soft_cancel: str | None = field(default=None, kw_only=True)
    observed: Mapping[str, Observation] = field(factory=dict, kw_only=True)

    def to_revive(self, stage: str) -> list[str]:
        """Return the failed jobs of a stage, without those that have failed again in this round."""
        tally, since = self.tally(stage), self.reviving.get(stage, math.inf)
        return [job for job in tally.failed if tally.failed_at.get(job, 0) < since]

    def size(self, leaf: Size) -> int:
        """Return the number of jobs that count for a condition."""
        tally = self.tally(leaf.stage)
        return tally.done if leaf.well else len(tally.ended)


@frozen
class Release:
    """Enqueue a stage's next jobs."""

    stage: str


@frozen
class Revive:
    """Return the failed jobs of a stage to their queues."""

    stage: str


@frozen
class EndJobs:
    """End the jobs of a stage that have not ended."""

    stage: str


@frozen
class Clear:
    """Delete what a stage has left, before it runs anew."""

    stage: str


Work: TypeAlias = Release | Revive | EndJobs | Clear


def advance(spec: Pipeline, run: Run, facts: Facts) -> Run:
    """Return the run after all steps that are due and do not change jobs."""
    if _clearing(run):
        return run  # no gate may open by results that are being deleted
    while True:
        failed = _fail(spec, _stop(run, facts), facts)
        further = _settle(spec, _stop(failed, facts), facts)
        if further == run:
            return run
        run = further


def next_work(run: Run, facts: Facts) -> Work | None:
    """Return the next step for a run returned by `advance`; None if it has to wait."""
    if name := _clearing(run):
        return None if facts.tally(name).open else Clear(name)
    stopped = stopped_stages(run, facts)
    for name in stopped:
        if facts.tally(name).open:
            return EndJobs(name)
    for name, stage in run.stages.items():
        if stage.state is StageState.OPEN and name not in stopped:
            return Revive(name) if stage.reviving else Release(name)
    return None


def stopped_stages(run: Run, facts: Facts) -> list[str]:
    """Return the stages whose jobs must not run; only a hard cancel spares none."""
    if run.state is RunState.RUNNING:
        return []
    spared: tuple[StageWhen, ...] = ()
    if facts.cancel is None and facts.soft_cancel is not None:
        spared = ("always",)
    elif facts.cancel is None and run.failed:
        spared = ("always", "failure")
    return [
        name
        for name, stage in run.stages.items()
        if stage.when not in spared or stage.state is StageState.FAILED
    ]


def newly_ended(before: Run, after: Run) -> tuple[str, ...]:
    """Return the stages that must have no open jobs for `after` to be true."""
    if after.state in RUN_ENDED:
        return tuple(name for name, stage in after.stages.items() if stage.opened_unix_ms)
    moved = {
        name: at.state
        for name, at in after.stages.items()
        if at.state is not before.stages[name].state
    }
    if after.state is RunState.STOPPING and _IN_HAND.intersection(moved.values()):
        return tuple(name for name, at in after.stages.items() if at.state in STAGE_ENDED)
    return tuple(name for name, state in moved.items() if state is StageState.DONE)


def next_check_unix_ms(spec: Pipeline, run: Run, now_unix_ms: int) -> int | None:
    """Return when time alone may advance the run; None for never."""
    waiting = [stage.gate for stage in spec.stages if _waits(run, stage) and stage.gate is not None]
    times = [next_time(gate, now_unix_ms) for gate in waiting]
    return min((time for time in times if time is not None), default=None)


def at_their_gates(spec: Pipeline, run: Run) -> list[Stage]:
    """Return the waiting stages that nothing but their gates holds back."""
    return [
        stage
        for stage in spec.stages
        if stage.gate is not None and _waits(run, stage)
        if all(run.stages[name].state in _endings(stage) for name in stage.awaits)
    ]


def gate_of(stage: Stage) -> Condition:
    """Return everything a stage waits for as one condition."""
    awaited = tuple(Ended(name) for name in stage.awaits)
    return AllOf((*awaited, *(() if stage.gate is None else (stage.gate,))))


def verdict(stage: Stage, run: Run, facts: Facts) -> Evaluation:
    """Return whether a stage may open, and what it waits for."""
    found = evaluate(gate_of(stage), lambda leaf: _state(leaf, stage, run, facts))
    if stage.when == "success":
        return found
    awaited = [
        msgspec.structs.replace(part, condition=f"stage {name} has ended")
        for name, part in zip(stage.awaits, found.parts, strict=False)
    ]
    return msgspec.structs.replace(found, parts=(*awaited, *found.parts[len(awaited) :]))


def _endings(stage: Stage) -> frozenset[StageState]:
    """Return the states in which the stages that a stage waits for let it open."""
    return STAGE_ENDED_WELL if stage.when == "success" else STAGE_ENDED


def _state(leaf: Leaf, stage: Stage, run: Run, facts: Facts) -> LeafState:
    match leaf:
        case Ended(name):
            found = run.stages[name]
            ended = found.state in _endings(stage)
            return LeafState(int(ended), 1, found.since_unix_ms if ended else 0)
        case Size():
            return LeafState(facts.size(leaf), leaf.at_least)
        case Signal(name):
            return signal_state(facts.signals.get(name))
        case Time():
            return time_state(leaf, facts.now_unix_ms)
        case _:
            observed = facts.observed.get(stage.name)
            return LeafState(0, 1) if observed is None else observed.states[leaf]


def _waits(run: Run, stage: Stage) -> bool:
    return run.stages[stage.name].state is StageState.WAITING


def _clearing(run: Run) -> str:
    return next((name for name, at in run.stages.items() if at.state is StageState.CLEARING), "")


def _fail(spec: Pipeline, run: Run, facts: Facts) -> Run:
    """Return the run with the stages failed that have a failed job in their last round.

    This comes before all other steps: after a dead job, workers cancel jobs of other stages by
    themselves, and these stages have neither failed nor ended.
    """
    stopped = stopped_stages(run, facts)
    failing = {
        stage.name: tally
        for stage in spec.stages
        if (tally := facts.tally(stage.name)).failed
        and stage.name not in stopped
        and _is_final(stage, run.stages[stage.name])
    }
    for name in [name for name, tally in failing.items() if _own_failures(tally)] or failing:
        run = with_failure(run, name, _failures(failing[name]), facts.now_unix_ms)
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


def _stop(run: Run, facts: Facts) -> Run:
    """Return the run; it is stopping if it is cancelled or a stage has failed."""
    if run.failed or run.state in RUN_ENDED:
        return run
    for name, why in run.causes.items():
        # After a cancel, this is a clean-up that has failed.
        cause = (f"{run.cause}; then " if run.cause else "") + failure_cause(name, why)
        return msgspec.structs.replace(run, state=RunState.STOPPING, cause=cause, failed=True)
    if run.state is RunState.STOPPING:
        return run
    for reason in (facts.cancel, facts.soft_cancel):
        if reason is not None:
            return msgspec.structs.replace(run, state=RunState.STOPPING, cause=reason)
    return run


def _settle(spec: Pipeline, run: Run, facts: Facts) -> Run:
    """Return the run with each stage advanced by one step, and ended if all stages have ended."""
    stopped = stopped_stages(run, facts)
    for stage in spec.stages:
        before = run.stages[stage.name]
        if before.state in STAGE_ENDED:
            continue
        if stage.name in stopped:
            after = _stop_stage(before, facts.tally(stage.name))
        elif before.state is not StageState.WAITING:
            after = _run_stage(stage, before, facts)
        elif any(facts.tally(name).open for name in stopped):
            continue  # what cleans up after a failure must not overlap with the stopped jobs
        else:
            after = _open_stage(stage, before, run, facts)
        if after.state is not before.state:
            after = msgspec.structs.replace(after, since_unix_ms=facts.now_unix_ms)
        if after != before:
            run = run.with_stage(stage.name, after)
    return _end(run, facts)


def _end(run: Run, facts: Facts) -> Run:
    """Return the run; it has ended if nothing is left to do."""
    if run.state in RUN_ENDED or any(
        stage.state not in STAGE_ENDED or facts.tally(name).open
        for name, stage in run.stages.items()
    ):
        return run
    if all(stage.state in STAGE_ENDED_WELL for stage in run.stages.values()):
        # If it was cancelled when nothing was left to cancel, it has still succeeded.
        state, cause = RunState.DONE, ""
    elif run.state is RunState.RUNNING or (run.causes and not run.failed):
        return run  # a stage has failed, so the run must stop first
    else:
        state, cause = RunState.FAILED if run.failed else RunState.CANCELLED, run.cause
    now_unix_ms = facts.now_unix_ms
    return msgspec.structs.replace(run, state=state, cause=cause, ended_unix_ms=now_unix_ms)


def _stop_stage(at: StageRun, tally: Tally) -> StageRun:
    if at.state in _IN_HAND and tally.open:
        return at
    whole = at.state is StageState.RUNNING and tally.done >= at.released and not tally.failed
    state = StageState.DONE if whole else StageState.CANCELLED
    return msgspec.structs.replace(at, state=state)


def _open_stage(stage: Stage, at: StageRun, run: Run, facts: Facts) -> StageRun:
    awaited = (run.stages[name].state for name in stage.awaits)
    if stage.when == "failure" and STAGE_ENDED_WELL.issuperset(awaited):
        return msgspec.structs.replace(at, state=StageState.SKIPPED)
    found = verdict(stage, run, facts)
    if not found.holds:
        cause = _why_never(stage, facts)
        return msgspec.structs.replace(at, state=StageState.FAILED, cause=cause) if cause else at
    return msgspec.structs.replace(
        at,
        state=StageState.OPEN,
        opened_unix_ms=facts.now_unix_ms,
        opened_by=found.evidence() if found.parts else (),
    )


def _why_never(stage: Stage, facts: Facts) -> str:
    """Return why the gate of a stage cannot open any more; "" if it can."""
    observed = facts.observed.get(stage.name)
    if observed is None or holds_if(gate_of(stage), lambda leaf: leaf not in observed.impossible):
        return ""
    leaf = next(leaf for leaf in store_leaves(stage.gate) if leaf in observed.impossible)
    return f"it waits until {condition_text(leaf)}, but {observed.states[leaf].by}"


def _run_stage(stage: Stage, at: StageRun, facts: Facts) -> StageRun:
    tally = facts.tally(stage.name)
    if at.reviving:
        return at if facts.to_revive(stage.name) else msgspec.structs.replace(at, reviving=False)
    if tally.failed and _is_final(stage, at):
        return at  # for `_fail`
    # The counts may be older than the run: no open job may also mean that none was seen yet.
    if at.state is StageState.OPEN or tally.open or len(tally.ended) < at.released:
        return at
    if tally.failed and stage.on_failure == "retry":
        return msgspec.structs.replace(
            at, state=StageState.OPEN, reviving=True, rounds=at.rounds + 1
        )
    return msgspec.structs.replace(at, state=StageState.DONE)


def _is_final(stage: Stage, at: StageRun) -> bool:
    """Tell whether a failed job now fails the stage."""
    known = msgspec.structs.replace(at, last_round=stage.last_round)  # older runs lack it
    return at.state in _IN_HAND and known.is_in_last_round


def _own_failures(tally: Tally) -> set[str]:
    return {job for job in tally.failed if tally.ended[job] is not State.CANCELLED}


def _failures(tally: Tally) -> str:
    failed = _own_failures(tally) or tally.failed
    first, others = min(failed), len(failed) - 1
    return f"job {first} is {tally.ended[first].value}" + (f", and {others} more" if others else "")


# --- continuing a pipeline that has ended ---------------------------------------------------------


def taken_up(spec: Pipeline, run: Run, stage: str, now_unix_ms: int, *, again: bool = False) -> Run:
    """Return the new run for a pipeline that has ended.

    Jobs that are dead, cancelled or expired return to their queues unchanged, and stages that never
    opened wait again. A stage that runs anew is cleared first, and then gets new jobs.

    Args:
        spec: the definition of the pipeline.
        run: the ended run.
        stage: the first stage to retry; "" for all stages that did not succeed.
        now_unix_ms: the current time.
        again: whether `stage` and all that follows from it run anew.

    Raises:
        Misuse: there is no such stage.
        NothingToRetry: all stages have succeeded, and none was named.
        Refused: a stage would not be retried, or would lose jobs; the message names it.
    """
    if (stage or again) and stage not in run.stages:
        detail = f"stage {stage!r}; there are {', '.join(run.stages)}"
        raise error_from(ErrorCode.INVALID_OPTION, detail)
    asked = later_than(spec, stage) if stage else set(run.stages)
    for name, at in run.stages.items():
        if at.state is StageState.FAILED and name not in asked:
            raise Refused(f"stage {name} failed, and it does not come after {stage}: retry that")
    unfinished = {name for name, at in run.stages.items() if at.state not in STAGE_ENDED_WELL}
    if not unfinished and not stage:
        raise NothingToRetry
    anew = set(asked) if again else set()
    for each in spec.stages:
        if each.when != "success" and unfinished.intersection(each.awaits):
            anew |= later_than(spec, each.name)  # it has answered a failure that is being undone
    _check_feeds(spec, run, anew)
    stages = dict(run.stages)
    for each in spec.stages:
        if each.name in {stage, *unfinished, *anew}:
            stages[each.name] = _again(each, stages[each.name], now_unix_ms, anew=each.name in anew)
    return msgspec.structs.replace(
        run,
        stages=stages,
        state=RunState.RUNNING,
        cause="",
        failed=False,
        ended_unix_ms=0,
        retries=run.retries + 1,
    )


def later_than(spec: Pipeline, stage: str) -> set[str]:
    """Return a stage and all stages that wait for it, directly or indirectly."""
    found = {stage}
    grown = True
    while grown:
        grown = False
        for other in spec.stages:
            if other.name not in found and found & set(other.needs):
                found.add(other.name)
                grown = True
    return found


def _check_feeds(spec: Pipeline, run: Run, anew: set[str]) -> None:
    """Refuse to clear added jobs that would not come back; they do not say who added them."""
    opened = [each for each in spec.stages if run.stages[each.name].opened_unix_ms]
    cleared = {fed for each in opened if each.name in anew for fed in each.feeds}
    for each in opened:
        if each.name not in anew and (shared := cleared.intersection(each.feeds)):
            raise Refused(
                f"stage {min(shared)} would lose the jobs that {each.name} added to it: run again "
                "from a stage before all that feed it, or start the pipeline anew"
            )


def _again(stage: Stage, at: StageRun, now_unix_ms: int, *, anew: bool) -> StageRun:
    at = msgspec.structs.replace(
        at,
        since_unix_ms=now_unix_ms,
        rounds=0,
        cause="",
        when=stage.when,
        last_round=stage.last_round,
    )
    if at.opened_unix_ms and not anew:
        return msgspec.structs.replace(at, state=StageState.OPEN, reviving=True)
    state = StageState.CLEARING if at.opened_unix_ms else StageState.WAITING
    return msgspec.structs.replace(
        at, state=state, cursor=Cursor(), released=0, reviving=False, opened_unix_ms=0, opened_by=()
    )


add_old_names(__name__)
