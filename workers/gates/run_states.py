"""Evaluates a `RunDone` condition from the states of the upstream runs. No I/O."""

from collections.abc import Sequence

from coord.workers.gates.conditions import LeafState, RunDone
from coord.workers.gates.run_reads import AwaitedRun
from coord.workers.gates.upstream_times import DUES_MAX
from coord.workers.jobs.run_info import RunInfo, due_text, local_time

NAMED_MAX = 3
_LOST = ("failed", "cancelled", "expired", "missing")


def run_state(
    leaf: RunDone, own: RunInfo, awaited: Sequence[AwaitedRun] | None
) -> tuple[LeafState, bool]:
    """Return the state of a leaf, and whether the stage is to fail instead of waiting."""
    if awaited is None:
        return LeafState(0, 1, by=f"it has no run for {own}, as there is no such schedule"), False
    if len(awaited) > DUES_MAX:
        return LeafState(0, 1, by=f"it has more than {DUES_MAX} scheduled times for this run"), True
    if not awaited:
        if own.schedule == leaf.schedule:
            return LeafState(1, 1, by="this is its first scheduled time"), False
        if own.covered:
            return LeafState(1, 1, by=f"none of its runs covers {own.covered}"), False
        return LeafState(0, 1, by=f"it has no scheduled time up to {own}"), True
    left = [each for each in awaited if not each.is_done]
    lost = [each for each in left if _is_lost(leaf, own, each)]
    named = [_text(leaf, own, each) for each in (lost or left or awaited[:1])[:NAMED_MAX]]
    if len(awaited) > 1:
        period = f"{due_of(own, awaited[0].due_unix_ms)} to {due_of(own, awaited[-1].due_unix_ms)}"
        named = [f"its scheduled times from {period}", *(named if left else ())]
    return LeafState(len(awaited) - len(left), len(awaited), by="; ".join(named)), bool(lost)


def due_of(own: RunInfo, due_unix_ms: int) -> str:
    """Return a due time for people, in the zone of the run that waits."""
    return due_text(local_time(due_unix_ms, own.zone))


def _is_lost(leaf: RunDone, own: RunInfo, run: AwaitedRun) -> bool:
    if run.stages or (run.state in ("unknown", "undeclared") and run.run is None):
        return True
    if run.state == "early":  # whoever asks for an old day can backfill the other schedule too
        return own.cause in ("due", "buffered")
    return leaf.if_failed == "fail" and run.state in _LOST


def _text(leaf: RunDone, own: RunInfo, run: AwaitedRun) -> str:
    due = due_of(own, run.due_unix_ms)
    if run.state == "undeclared":
        return "it does not declare which dates its runs cover; set covers on that schedule"
    if run.state == "owed":
        return f"a backfill has yet to run {due}"
    if run.run is None:
        way_out = "backfill it, or mark it as done"
        why = {
            "missing": f", which was skipped; {way_out}",
            "early": f", when it did not exist; {way_out}",
            "unknown": f" in its history any more; {way_out}",
        }
        return f"it has no run for {due}{why.get(run.state, '')}"
    if run.stages:
        return f"its run of {due} has only the stages {', '.join(run.stages)}"
    part = "that stage of " if leaf.stage and run.stage_unix_ms else ""
    error = f": {run.error}" if run.error and not run.is_done else ""
    return f"{part}its run of {due} is {run.state}{error}"
