"""Evaluates a `RunDone` condition from the states of the upstream runs. No I/O.

For `RunDone("etl")`, scheduled times from before `etl` was created are ignored, except in a
backfill of that period. The stage fails if this leaves nothing to wait for, or if a required run is
no longer in the history of `etl`.

If a schedule waits for its own previous run:

- The schedule's first run does not wait.
- A stage that will be skipped still waits.
- A repair or backfill runs concurrently with the run that is waiting for it, and does not count
  towards `--max-running`.
- In a run that is part of a backfill or waits for one, timeouts and a `RunTime` in that gate take
  effect only after the awaited run or stage has ended.

If a schedule waits for one of its own stages, and the previous run has no such stage, that whole
run must have succeeded.
"""

from collections.abc import Sequence

from coord.workers.gates.conditions import LeafState, RunDone
from coord.workers.gates.run_reads import AwaitedRun
from coord.workers.gates.upstream_times import DUE_TIMES_MAX
from coord.workers.jobs.run_info import INCOMPLETE, RunInfo, due_text, local_time

NAMED_MAX = 3  # upstream runs listed in one explanation
UNSUCCESSFUL_STATES = ("failed", "cancelled", "expired", "missing", *INCOMPLETE)


def evaluate_run_done(
    leaf: RunDone, waiting_run: RunInfo, awaited: Sequence[AwaitedRun] | None
) -> tuple[LeafState, bool]:
    """Return the state of the condition, and whether the stage must fail instead of waiting.

    The state has the number of finished runs, the number required, and an explanation for users.

    Args:
        leaf: the condition, which is a leaf in the tree of a gate's conditions.
        waiting_run: the run whose stage waits.
        awaited: the upstream runs that it needs; None if their schedule does not exist.
    """
    if awaited is None:
        return LeafState(
            0, 1, by=f"it has no run for {waiting_run}, as there is no such schedule"
        ), False
    if len(awaited) > DUE_TIMES_MAX:
        return LeafState(
            0, 1, by=f"it has more than {DUE_TIMES_MAX} scheduled times for this run"
        ), True
    if not awaited:
        if waiting_run.schedule == leaf.schedule:
            return LeafState(1, 1, by="this is its first scheduled time"), False
        if waiting_run.covered:
            return LeafState(1, 1, by=f"none of its runs covers {waiting_run.covered}"), False
        return LeafState(0, 1, by=f"it has no scheduled time up to {waiting_run}"), True
    pending_runs = [upstream for upstream in awaited if not upstream.is_done]
    lost_runs = [
        upstream for upstream in pending_runs if _should_stop_waiting(leaf, waiting_run, upstream)
    ]
    descriptions = [
        _describe_upstream_run(leaf, waiting_run, upstream)
        for upstream in (lost_runs or pending_runs or awaited[:1])[:NAMED_MAX]
    ]
    if len(awaited) > 1:
        first_time = format_scheduled_time(waiting_run, awaited[0].due_unix_ms)
        last_time = format_scheduled_time(waiting_run, awaited[-1].due_unix_ms)
        period = f"{first_time} to {last_time}"
        descriptions = [
            f"its scheduled times from {period}",
            *(descriptions if pending_runs else ()),
        ]
    return LeafState(
        len(awaited) - len(pending_runs), len(awaited), by="; ".join(descriptions)
    ), bool(lost_runs)


def format_scheduled_time(waiting_run: RunInfo, due_unix_ms: int) -> str:
    """Format a scheduled time in the time zone of the waiting run."""
    return due_text(local_time(due_unix_ms, waiting_run.zone))


def _should_stop_waiting(leaf: RunDone, waiting_run: RunInfo, run: AwaitedRun) -> bool:
    """Tell whether an upstream run's state makes the waiting stage fail."""
    # Waiting is futile if the run lacks the awaited stage, or cannot be identified.
    if run.stages or (run.state in ("unknown", "undeclared") and run.run is None):
        return True
    # "early" means that the upstream schedule did not exist yet. Only automatic runs fail then.
    # A user who requests a run for an old day can backfill the upstream schedule too.
    if run.state == "early":
        return waiting_run.cause in ("due", "buffered")
    return leaf.if_failed == "fail" and run.state in UNSUCCESSFUL_STATES


def _describe_upstream_run(leaf: RunDone, waiting_run: RunInfo, run: AwaitedRun) -> str:
    due = format_scheduled_time(waiting_run, run.due_unix_ms)
    if run.state == "undeclared":
        return "it does not declare which dates its runs cover; set covers on that schedule"
    if run.state == "owed":
        return f"a backfill has yet to run {due}"
    if run.is_lost_date:
        return f"an edit has left {due} without a run; run it with --again, or mark it as done"
    if run.run is None:
        advice = "backfill it, or mark it as done"
        if run.state == "early":
            time = local_time(run.due_unix_ms, waiting_run.zone).isoformat()
            advice += (
                f". To run it, use `coord schedule run {leaf.schedule} --due {time} --overlap`"
            )
        reason_by_state = {
            "missing": f", which was {'merged' if run.merged else 'skipped'}; {advice}",
            "early": f", when it did not exist; {advice}",
            "unknown": f" in its history any more; {advice}",
        }
        return f"it has no run for {due}{reason_by_state.get(run.state, '')}"
    if run.stages:
        return f"its run of {due} has only the stages {', '.join(run.stages)}"
    if run.is_rejected and not run.is_done:
        return f"its run of {due} needs a correction and a new approval, as it was {run.error}"
    part = "that stage of " if leaf.stage and run.stage_unix_ms else ""
    error = f": {run.error}" if run.error and not run.is_done else ""
    return f"{part}its run of {due} is {run.state.replace('_', ' ')}{error}"
