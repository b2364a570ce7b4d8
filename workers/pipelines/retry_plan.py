"""Decides what a repair of a pipeline runs. No I/O and no clock.

A request selects failed jobs. Two rules decide what else runs: no job keeps a result computed from
data that the repair changes, and no stage runs without input that a cleanup stage has removed. All
other work is kept, even if it ran after a repaired job. The repair is refused if these rules cannot
be checked, or if it would repeat the recorded steps of a durable function.
"""

from collections.abc import Collection, Mapping, Sequence
from typing import Literal

import msgspec
from attrs import evolve, field, frozen
from msgspec.structs import replace

from coord.errors import ErrorCode, Refused, error_from
from coord.workers.errors import NothingToRetry, PipelineStillRunning
from coord.workers.gates.conditions import Approval, Size, leaves
from coord.workers.jobs.lifecycle.durable import WITH_NEW_KEYS
from coord.workers.pipelines.cause_codes import REJECTED
from coord.workers.pipelines.data_flow import REACTING, find_consumers, iter_sources
from coord.workers.pipelines.gating.approvals import approved_stages
from coord.workers.pipelines.run import (
    RUN_ENDED,
    STAGE_ENDED,
    STAGE_ENDED_WELL,
    Cursor,
    Run,
    RunState,
    StageRun,
    StageState,
    is_skipped_as_unchanged,
)
from coord.workers.pipelines.spec import Pipeline, Stage
from coord.workers.pipelines.start import build_initial_run

ASKED = "you requested it"
_UNSUCCESSFUL_STATES = STAGE_ENDED - STAGE_ENDED_WELL
_EFFECTS = {
    "keep": "is unchanged",
    "continue": "runs its failed and stopped jobs",
    "extend": "gets jobs for the repaired items",
    "start": "starts",
    "redo": "restarts, with all its jobs",
}


class StageRetry(msgspec.Struct, frozen=True):
    """What a retry does with one stage, and why.

    `action` is "keep" (its results stay), "continue" (its failed and stopped jobs run again),
    "extend" (it gets jobs for the repaired items), "start" (it has not run yet) or "redo" (its
    results are deleted, and all its jobs run again).
    """

    stage: str
    action: Literal["keep", "continue", "extend", "start", "redo"]
    why: str = ""

    @property
    def effect(self) -> str:
        """The action as a sentence for people."""
        return f"stage {self.stage} {_EFFECTS[self.action]}"

    def __str__(self) -> str:
        return f"{self.action:8} {self.stage}" + (f": {self.why}" if self.why else "")


@frozen
class RetryRequest:
    """The options of a retry; see `PipelineStore.retry`.

    Attributes:
        corrected: the stages whose jobs differ in the definition that the retry uses.
        is_redefined: whether that definition differs from the stored one, in whatever way.
        scope: "all" selects the failed jobs of every stage, and "stage" only those of `stage`.
            "job" is like that, but the caller itself requeues one of them. "done" selects none,
            and lets `stage` count as done. "alone" restarts `stage`, and runs nothing else.
            "open" starts `stage` without waiting for its gate.
        outdated: the stages whose input changed after they opened. They run again, and so do all
            stages after them.
        reason: for "done" and "open", who has decided that and why.
        given_up: the stage and id of a failed job that is given up together with the retry.
        outdated_by: how that input has changed.
        is_automatic: whether it is a recomputation by the steward, which data versions can end.
        keep_replaced: whether to use the results of stages that a release has replaced.
    """

    stage: str = ""
    again: bool = False
    removed: Collection[str] | None = None
    corrected: Collection[str] = ()
    scope: Literal["all", "stage", "job", "done", "alone", "open"] = "all"
    reason: str = ""
    is_redefined: bool = False
    given_up: tuple[str, str] | None = None
    outdated: Collection[str] = ()
    outdated_by: str = ""
    is_automatic: bool = False
    keep_replaced: bool = False


@frozen
class Leftovers:
    """The job counts and journals of a run, as far as they matter for planning a retry.

    Attributes:
        done, failures: by stage, the numbers of jobs that have succeeded, and that have not.
        durable: the stages in which durable functions have recorded steps.
        lost: by stage, the ids of stopped durable jobs whose journals are gone.
    """

    done: Mapping[str, int] = field(factory=dict)
    failures: Mapping[str, int] = field(factory=dict)
    durable: Collection[str] = ()
    lost: Mapping[str, Sequence[str]] = field(factory=dict)

    def without(self, stage: str, job: str) -> Leftovers:
        """Return the counts after a failed job is given up, which counts it as a success."""
        lost_jobs = {
            name: [job_id for job_id in jobs if job_id != job] for name, jobs in self.lost.items()
        }
        return evolve(
            self,
            done={**self.done, stage: self.done.get(stage, 0) + 1},
            failures={**self.failures, stage: max(self.failures.get(stage, 0) - 1, 0)},
            lost={name: jobs for name, jobs in lost_jobs.items() if jobs},
        )


@frozen
class _Changes:
    """The stages that continue, restart or get more jobs. The last two map to reasons."""

    continued: set[str]
    restarted: dict[str, str]
    extended: dict[str, str] = field(factory=dict)

    def __contains__(self, name: str) -> bool:
        return name in self.continued or name in self.restarted or name in self.extended


def plan_retry(
    spec: Pipeline, run: Run, request: RetryRequest, job_counts: Leftovers
) -> tuple[StageRetry, ...]:
    """Decide a retry's action for each stage of `spec`, including stages new to the run.

    Raises:
        Misuse: there is no such stage.
        NothingToRetry: no job would run.
        PipelineStillRunning: the pipeline is stopping, or is running without a failure.
        Refused: the result could be wrong; the message names the stage and how to proceed.
    """
    stages = {stage.name: run.stages.get(stage.name, StageRun()) for stage in spec.stages}
    # `again` without a stage only allows jobs that lost their journals to restart.
    may_restart = bool(job_counts.lost) and request.again and not request.stage
    if may_restart:
        request = evolve(request, again=False)
    _check_request(spec, run, request)
    # First, the stages that the request itself continues or restarts.
    continued_stages = _select_stages_to_continue(spec, run, stages, request, job_counts)
    continued_stages -= _find_rejections_in_force(spec, run, request)
    requested_stages = _get_requested_restarts(spec, request)
    initial_restarts = dict.fromkeys(sorted(requested_stages), ASKED)
    if request.scope != "alone":
        initial_restarts |= dict.fromkeys(request.corrected, "its definition has changed")
        outdated_stages = spec.later_than(*(name for name in request.outdated if name in stages))
        initial_restarts = (
            dict.fromkeys(sorted(outdated_stages), "the input of the run has changed")
            | initial_restarts
        )
    if request.is_automatic:  # only a person retries an item that may have had its effect
        failed_items = (name for name in sorted(continued_stages) if spec.stage(name).item_key)
        initial_restarts = dict.fromkeys(failed_items, "it has failed items") | initial_restarts
    is_adopting = request.is_redefined and run.state is not RunState.DONE
    if not (
        continued_stages
        or initial_restarts
        or is_adopting
        or _was_abandoned(run)
        or request.scope == "done"
    ):
        raise _build_nothing_to_retry_error(run, request, job_counts)

    # Then add the stages that those changes affect, until no rule adds any more.
    given_up_stages = {request.given_up[0]} if request.given_up else set()
    given_up_stages |= {name for name, stage_run in stages.items() if stage_run.given_up}
    unchanged_stages = {name for name in given_up_stages if not job_counts.failures.get(name)}

    def propagate_changes(request: RetryRequest) -> _Changes:
        changes = _Changes(continued_stages, dict(initial_restarts))
        while request.scope != "alone" and (
            _add_consumers(spec, stages, changes, unchanged_stages)
            or _add_lapsed_approval(spec, stages, changes)
            or _add_lapsed_rejection(spec, stages, changes)
            or _add_removed(spec, stages, request, job_counts, changes)
        ):
            pass
        return changes

    changes = propagate_changes(request)
    restart_reasons = changes.restarted
    opened_stages = {name for name, stage_run in stages.items() if stage_run.opened_unix_ms}
    # Refuse a plan that would lose jobs, lack input, or repeat recorded steps.
    _check_feeds(spec, opened_stages, restart_reasons)
    _check_unchanged_sources(spec, stages, changes)
    for name in sorted(
        opened_stages.intersection(restart_reasons, job_counts.durable)
        - (requested_stages if request.again else set())
    ):
        if spec.stage(name).when not in REACTING:
            is_avoidable = name not in propagate_changes(evolve(request, removed=())).restarted
            raise _build_repeated_steps_error(
                spec, name, restart_reasons, is_avoidable=is_avoidable
            )
    _check_journals(() if may_restart else continued_stages.difference(restart_reasons), job_counts)

    return tuple(
        _decide_stage_action(stage, stages[stage.name], changes, job_counts)
        for stage in spec.stages
    )


def _was_abandoned(run: Run) -> bool:
    """Tell whether a steward that could not read the definition left stages unfinished."""
    has_unfinished = any(stage.state not in STAGE_ENDED for stage in run.stages.values())
    return run.state is RunState.FAILED and has_unfinished


def _decide_stage_action(
    stage: Stage, stage_run: StageRun, changes: _Changes, job_counts: Leftovers
) -> StageRetry:
    name = stage.name
    if name not in changes:
        return _build_keep_action(stage, stage_run, changes, job_counts)
    if not stage_run.opened_unix_ms:
        return StageRetry(name, "start")
    if name in changes.restarted:
        return StageRetry(name, "redo", changes.restarted[name])
    if name in changes.continued:
        return _build_continue_action(name, job_counts)
    return StageRetry(name, "extend", changes.extended[name])


def _select_stages_to_continue(
    spec: Pipeline,
    run: Run,
    stages: Mapping[str, StageRun],
    request: RetryRequest,
    job_counts: Leftovers,
) -> set[str]:
    """Return the stages that the request continues directly, before following data flow."""
    if request.scope == "alone" or _is_behind_failures(spec, run, request):
        return set()
    selected_stages = {
        name for name, stage_run in stages.items() if stage_run.state in _UNSUCCESSFUL_STATES
    }
    if request.scope == "all" or run.fail_fast:  # a failure has stopped all of them
        selected_stages |= {
            name
            for name, stage_run in stages.items()
            if stage_run.state is StageState.RUNNING and job_counts.failures.get(name)
            if spec.stage(name).on_failure == "stop"
        }
    else:
        selected_stages &= spec.later_than(request.stage) - (run.causes.keys() - {request.stage})
    if request.scope == "all" and not request.given_up:
        selected_stages |= _find_stages_short_of_successes(spec, stages, job_counts)
    selected_stages |= stages.keys() - run.stages.keys()
    if request.scope == "done":
        return selected_stages - {request.stage}
    return selected_stages | ({request.stage} if job_counts.failures.get(request.stage) else set())


def _find_rejections_in_force(spec: Pipeline, run: Run, request: RetryRequest) -> set[str]:
    """Return the stages that a rejection has stopped, unless the request is about that rejection.

    The repair of another branch must not overrule the reviewer.
    """
    if run.is_rejected and request.scope == "all" and not request.stage:
        return set()
    stopped = {name for name, stage_run in run.stages.items() if stage_run.is_stopped_by_rejection}
    return stopped - spec.later_than(request.stage) if request.stage in stopped else stopped


def _find_stages_short_of_successes(
    spec: Pipeline, stages: Mapping[str, StageRun], job_counts: Leftovers
) -> set[str]:
    """Return the stages that have ignored so many failures that the gate of another has failed."""
    return {
        leaf.stage
        for name, stage_run in stages.items()
        if stage_run.state is StageState.FAILED and not stage_run.opened_unix_ms
        for leaf in leaves(spec.stage(name).gate)
        if isinstance(leaf, Size) and leaf.well and job_counts.failures.get(leaf.stage)
        if stages[leaf.stage].state is StageState.DONE
        if spec.stage(leaf.stage).on_failure == "continue"
        if job_counts.done.get(leaf.stage, 0) < leaf.at_least
    }


def _is_behind_failures(spec: Pipeline, run: Run, request: RetryRequest) -> bool:
    """Tell whether a stage is marked as done while a failure before it stops all others."""
    if request.scope != "done" or not run.fail_fast or request.stage in run.causes:
        return False
    return not spec.earlier_than(request.stage).isdisjoint(run.causes)


def _get_requested_restarts(spec: Pipeline, request: RetryRequest) -> set[str]:
    if request.scope in ("alone", "open"):
        return {request.stage}
    return spec.later_than(request.stage) if request.again else set()


def _build_nothing_to_retry_error(
    run: Run, request: RetryRequest, job_counts: Leftovers
) -> Refused:
    if run.state not in RUN_ENDED:
        return PipelineStillRunning("the pipeline is still running, and has no failed job to retry")
    if not request.stage:
        if tolerant_stages := sorted(name for name, count in job_counts.failures.items() if count):
            return NothingToRetry(
                f"no stage has failed, but {', '.join(tolerant_stages)} continued after failed "
                "jobs; to retry those jobs, name their stage"
            )
        return NothingToRetry()
    return NothingToRetry(
        f"nothing to retry: no job of stage {request.stage} has failed; --again "
        "(again=True) restarts it and all stages that depend on it"
    )


def apply_retry_plan(
    spec: Pipeline,
    run: Run,
    plan: Collection[StageRetry],
    now_unix_ms: int,
    revision: int = 0,
) -> Run:
    """Return the run after applying a retry plan that was made at `revision`."""
    fresh_run = build_initial_run(spec, now_unix_ms)
    changed_stages = {planned_step.stage for planned_step in plan if planned_step.action != "keep"}
    downstream_stages = spec.later_than(*changed_stages)
    stages = {}
    for step in plan:
        stage = spec.stage(step.stage)
        fresh_stage = fresh_run.stages[step.stage]
        stage_run = run.stages.get(step.stage, fresh_stage)
        if step.action in ("continue", "extend"):
            must_wait = step.stage in downstream_stages and not changed_stages.isdisjoint(
                spec.suppliers(stage)
            )
            if stage.for_each and stage.for_each.stage in changed_stages:
                stage_run = replace(stage_run, passes=(*stage_run.passes, revision))
            if not changed_stages.isdisjoint(approved_stages(spec, step.stage)):
                stage_run = replace(stage_run, needs_approval=True)
            state = StageState.WAITING if must_wait or stage_run.needs_approval else StageState.OPEN
            stage_run = replace(
                stage_run, state=state, reviving=stage_run.reviving or step.action == "continue"
            )
        elif step.action != "keep":
            is_cleared = step.action == "redo" or stage_run.state is StageState.CLEARING
            state = StageState.CLEARING if is_cleared else StageState.WAITING
            stage_run = replace(
                stage_run, state=state, cursor=Cursor(), released=0, reviving=False, passes=()
            )
            stage_run = replace(
                stage_run, opened_unix_ms=0, opened_by=(), given_up=(), is_stale=False
            )
            override = "" if is_cleared else stage_run.gate_override
            stage_run = replace(stage_run, needs_approval=False, gate_override=override)
        if step.action != "keep":
            stage_run = replace(
                stage_run,
                since_unix_ms=now_unix_ms,
                rounds=0,
                cause="",
                cause_code="",
                is_announced=False,
                _was_rejected=stage_run._was_rejected or stage_run.cause_code == REJECTED,
                _rejection=stage_run.last_rejection,
            )
        stages[step.stage] = replace(
            stage_run, when=fresh_stage.when, last_round=fresh_stage.last_round
        )
    return replace(
        run,
        stages=stages,
        state=fresh_run.state,
        cause="",
        cause_code="",
        failed=False,
        ended_unix_ms=0,
        retries=run.retries + 1,
        keep_ms=fresh_run.keep_ms,
        fail_fast=fresh_run.fail_fast,
        overdue_unix_ms=fresh_run.overdue_unix_ms,
    )


def find_stages_left_stale(spec: Pipeline, run: Run, plan: Collection[StageRetry]) -> list[str]:
    """Return the kept stages that used results which the plan recomputes.

    Such stages exist only if a single stage is rerun alone.
    """
    consumers = find_consumers(spec, {step.stage for step in plan if step.action == "redo"})
    return [
        step.stage
        for step in plan
        if step.action == "keep"
        and (
            run.stages[step.stage].opened_unix_ms or is_skipped_as_unchanged(run.stages[step.stage])
        )
        and step.stage in consumers
    ]


def later_than(spec: Pipeline, stage: str) -> set[str]:
    """Return a stage and all stages that wait for it, directly or indirectly."""
    return spec.later_than(stage)


def _build_keep_action(
    stage: Stage, stage_run: StageRun, changes: _Changes, job_counts: Leftovers
) -> StageRetry:
    """Build the "keep" action, with a warning if the stage may be stale or has failures."""
    name = stage.name
    repaired = next((earlier for earlier in stage.awaits if earlier in changes), "")
    if stage_run.opened_unix_ms and repaired:
        why = (
            f"it ran before this repair of {repaired}; if it used that stage's output, "
            f"--stage {name} --again reruns it"
        )
        return StageRetry(name, "keep", why)
    count = job_counts.failures.get(name) if stage_run.state is StageState.DONE else 0
    why = f"{count} of its jobs have failed and are not retried; --stage {name} retries them"
    return StageRetry(name, "keep", why if count else "")


def _build_continue_action(name: str, job_counts: Leftovers) -> StageRetry:
    count = len(job_counts.lost.get(name, ()))
    why = f"{count} of its jobs have lost their journals and restart, {WITH_NEW_KEYS}"
    return StageRetry(name, "continue", why if count else "")


def _build_repeated_steps_error(
    spec: Pipeline, name: str, reasons: Mapping[str, str], *, is_avoidable: bool
) -> Refused:
    """Build the error for a restart that would repeat a durable function's recorded steps.

    `is_avoidable` means that the restart is needed only because a cleanup stage removed output.
    """
    earlier_restarts = sorted(spec.earlier_than(name).intersection(reasons))
    first_stage = max(earlier_restarts, key=lambda stage: len(spec.later_than(stage)))
    root_cause = "" if first_stage == name else f" ({first_stage}: {reasons[first_stage]})"
    # The way that repeats nothing comes first.
    safe_advice = (
        " If the remaining stages do not need the deleted output, pass --nothing-removed "
        "(removed=[])."
    )
    return Refused(
        f"stage {name} would have to restart, because {reasons[name]}{root_cause}, and its durable "
        f"functions would repeat their recorded steps, {WITH_NEW_KEYS}."
        f"{safe_advice if is_avoidable else ''} If repeating them is safe, pass "
        f"--stage {first_stage} --again (again=True)"
    )


def _check_journals(continued: Collection[str], job_counts: Leftovers) -> None:
    """Refuse to continue durable jobs that lost their journals and would start over."""
    name = min((stage for stage in job_counts.lost if stage in continued), default=None)
    if name is None:
        return
    jobs = job_counts.lost[name]
    more = f" and {len(jobs) - 3} more" if len(jobs) > 3 else ""
    raise Refused(
        f"an older version has deleted the journals of stopped jobs of stage {name}, so they would "
        f"repeat their steps, {WITH_NEW_KEYS}: {', '.join(jobs[:3])}{more}. If that is safe, give "
        "--again without --stage (again=True); all other jobs keep their results and journals"
    )


def _check_request(spec: Pipeline, run: Run, request: RetryRequest) -> None:
    """Raise if a request names unknown stages, or does not fit the state of the run."""
    if run.state is RunState.STOPPING:
        raise PipelineStillRunning("the pipeline is stopping; it can be retried once it has ended")
    names = [stage.name for stage in spec.stages]
    if request.again and not request.stage:
        detail = f"--again needs --stage; the stages are {', '.join(names)}"
        raise error_from(ErrorCode.INVALID_OPTION, detail)
    for name in (*([request.stage] if request.stage else ()), *(request.removed or ())):
        if name not in names:
            detail = f"unknown stage {name!r}; the stages are {', '.join(names)}"
            raise error_from(ErrorCode.INVALID_OPTION, detail)
    if request.scope == "done":
        stage_run = run.stages.get(request.stage)
        if stage_run is None:
            detail = f"specify the stage to mark as done; the stages are {', '.join(names)}"
            raise error_from(ErrorCode.INVALID_OPTION, detail)
        if stage_run.state not in _UNSUCCESSFUL_STATES and (
            stage_run.state is not StageState.WAITING or stage_run.opened_unix_ms
        ):
            raise Refused(
                f"stage {request.stage} is {stage_run.state.value}, and cannot be marked as done"
            )
    if request.scope == "open":
        _check_can_open(spec, run, request.stage)
    if request.stage and run.fail_fast and not _is_behind_failures(spec, run, request):
        for name in sorted((run.causes.keys() & names) - spec.later_than(request.stage)):
            detail = f"stage {name} failed, and does not depend on {request.stage}; retry it first"
            raise Refused(detail)


def _check_can_open(spec: Pipeline, run: Run, name: str) -> None:
    """Raise unless a stage has an unopened gate with conditions other than approvals."""
    if not name:
        raise error_from(ErrorCode.INVALID_OPTION, f"name a stage: {', '.join(spec.positions)}")
    gate = spec.stage(name).gate
    if gate is None:
        why = "it has no gate"
    elif run.stages.get(name, StageRun()).opened_unix_ms:
        why = "it has already started"
    elif all(isinstance(leaf, Approval) for leaf in leaves(gate)):
        why = "it waits only for an approval. Give that with `coord pipeline approve`"
    else:
        return
    raise Refused(f"cannot open a gate for stage {name}, because {why}")


def _add_lapsed_approval(spec: Pipeline, stages: Mapping[str, StageRun], changes: _Changes) -> bool:
    """Add a stage whose approval lapses; return whether there was one.

    Such a stage runs again even if it takes no results, because later stages rely on its approval.
    """
    for name in spec.approvals.values():
        has_lapsed = any(earlier in changes for earlier in approved_stages(spec, name))
        if has_lapsed and stages[name].opened_unix_ms and name not in changes:
            changes.restarted[name] = "the results that were approved are recomputed"
            return True
    return False


def _add_lapsed_rejection(
    spec: Pipeline, stages: Mapping[str, StageRun], changes: _Changes
) -> bool:
    """Add a rejected stage whose input is recomputed; return whether there was one."""
    for name, stage_run in stages.items():
        is_stopped = stage_run.is_stopped_by_rejection and name not in changes
        if is_stopped and any(earlier in changes for earlier in spec.earlier_than(name)):
            changes.continued.add(name)
            return True
    return False


def _add_consumers(
    spec: Pipeline,
    stages: Mapping[str, StageRun],
    changes: _Changes,
    unchanged_stages: Collection[str],
) -> bool:
    """Add stages that used changing data to `changes`; return whether any was added.

    A stage that was marked as done stays done if its source only continues without a given-up job.
    """
    previous_sizes = len(changes.restarted), len(changes.extended)
    for stage in (
        candidate for candidate in spec.stages if candidate.name not in changes.restarted
    ):
        stage_run = stages[stage.name]
        if stage_run.state is StageState.WAITING and not stage_run.opened_unix_ms:
            continue
        is_marked = stage_run.state is StageState.DONE and not stage_run.opened_unix_ms
        for name, data_use in iter_sources(spec, stage):
            is_same = is_marked and name in unchanged_stages and name not in changes.restarted
            if name not in changes or is_same:
                continue
            is_stale = data_use == "whole" or (data_use == "items" and name in changes.restarted)
            # A stage that never opened was skipped or held back. That decision is made again.
            if is_stale or stage.when in REACTING or not stage_run.opened_unix_ms:
                changes.restarted.setdefault(stage.name, f"it depends on {name}")
            elif data_use == "items":
                changes.extended.setdefault(stage.name, f"for the repaired items of {name}")
    return previous_sizes != (len(changes.restarted), len(changes.extended))


def _add_removed(
    spec: Pipeline,
    stages: Mapping[str, StageRun],
    request: RetryRequest,
    job_counts: Leftovers,
    changes: _Changes,
) -> bool:
    """Add the stages whose output is needed and was removed; return whether there were any.

    Raises:
        Refused: no stage was added, and a cleanup stage does not declare what it removes.
    """
    cleaners = [
        stage
        for stage in spec.stages
        if stages[stage.name].released and (stage.when == "always" or stage.removes is not None)
    ]
    # If a cleanup stage lacks `removes`, an empty `removed` may refer to that stage alone.
    has_undeclared_cleaner = any(stage.removes is None for stage in cleaners)
    if request.removed is not None and not request.removed and not has_undeclared_cleaner:
        return False
    previous_count = len(changes.restarted)
    maybe_removed = dict[str, list[str]]()
    for cleaner in cleaners:
        for name in _find_needed_outputs(spec, cleaner, changes):
            if name in changes.restarted or not job_counts.done.get(name):
                continue
            if name in (*(cleaner.removes or ()), *(request.removed or ())):
                changes.restarted[name] = f"{cleaner.name} has deleted its output"
            elif cleaner.removes is None and request.removed is None:
                maybe_removed.setdefault(cleaner.name, []).append(name)
    if maybe_removed and previous_count == len(changes.restarted):
        name, names = next(iter(maybe_removed.items()))
        raise Refused(
            f"stage {name} may have deleted the output of {', '.join(names)}. Name the "
            f"stages to rerun with --removed {names[0]} (removed=[{names[0]!r}]), or none with "
            f"--nothing-removed (removed=[]). To declare this, set `removes` on stage {name}. "
            'A stage that does not clean up should have when="ended"'
        )
    return previous_count != len(changes.restarted)


def _find_needed_outputs(spec: Pipeline, cleaner: Stage, changes: _Changes) -> list[str]:
    """Return the stages before a cleanup stage whose output a rerun stage may need."""
    # Stages after the cleanup never have that output, even in a run without failures.
    later_stages = spec.later_than(cleaner.name)
    consumers = (
        candidate
        for candidate in spec.stages
        if candidate.name in changes and candidate.name not in later_stages
    )
    needed_stages = spec.earlier_than(
        *(candidate.name for candidate in consumers if candidate.when not in REACTING)
    )
    needed_stages &= spec.earlier_than(cleaner.name)
    return [stage.name for stage in spec.stages if stage.name in needed_stages]


def _check_unchanged_sources(
    spec: Pipeline, stages: Mapping[str, StageRun], changes: _Changes
) -> None:
    """Refuse to run a stage whose input is in the pipeline of an earlier run."""
    for source, stage_run in stages.items():
        if source in changes or not is_skipped_as_unchanged(stage_run):
            continue
        for name in find_consumers(spec, {source}):
            if name in changes and spec.stage(name).when not in REACTING:
                raise Refused(
                    f"stage {name} needs the results of {source}, which this run skipped because "
                    "its data was unchanged. Rerun the whole day with `coord schedule run NAME "
                    "--due DAY --again`"
                )


def _check_feeds(
    spec: Pipeline, opened_stages: Collection[str], restart_reasons: Collection[str]
) -> None:
    """Refuse a retry that restarts only some of the stages that feed another stage.

    Added jobs do not record their origin, so all are deleted, and some would not be added again.
    """
    feeders = [stage for stage in spec.stages if stage.name in opened_stages]
    cleared_stages = {*stage.feeds for stage in feeders if stage.name in restart_reasons}
    for stage in feeders:
        if stage.name not in restart_reasons and (
            shared := cleared_stages.intersection(stage.feeds)
        ):
            raise Refused(
                f"stage {min(shared)} would lose the jobs that {stage.name} added to it, because "
                f"{stage.name} would not run again. Retry from an earlier stage, so that every "
                f"stage that adds jobs to {min(shared)} runs again, or start a new pipeline"
            )
