"""Decides whether a scheduled time may run again, and how. No I/O.

Manual runs, backfills, actions on occurrences, retries of dead jobs and automatic recomputation all
call `decide`. They only read the facts, carry out the decision, and word the messages.

Some facts are expensive to read. Their defaults raise no objection, so a caller can ask with the
cheap facts first, and read the others only for a run that is still allowed.

Without `again`, the last run of the scheduled time decides:

- There is none: a run starts, unless its occurrence runs at another time.
- It is a pipeline that did not succeed: the pipeline continues with the same ID. The request is
  rejected if the pipeline was deleted, cannot be retried, or has completed jobs with different
  parameters.
- It is a single job that did not succeed: a new job replaces it.
- Its job has succeeded, but not all jobs that it has spawned: those continue, unless it is
  still sending.
- It has not ended, or the schedule has yet to start it: a pipeline with a failed job, a late
  partition or an older definition continues. Otherwise `run` is rejected, and a backfill skips the
  scheduled time with a warning.
- It has succeeded: `run` is rejected, so entering the command twice does no harm. A backfill skips
  the scheduled time with a warning, unless it selects outdated runs.
- It is no longer in the history, so it may have succeeded: the request is rejected.
"""

from collections.abc import Mapping
from enum import Enum, auto
from typing import Literal

from attrs import field, frozen

from coord.workers.jobs.run_info import INCOMPLETE
from coord.workers.schedules.scheduler.intervals import FAILED, IntervalState

Selection = Literal["failed", "missing", "outdated", "new input"]
Steps = Literal["none", "own", "other run", "unknown"]
Elsewhere = Literal["", "run manually", "moved", "rule edited"]

UNFINISHED = frozenset({"waiting", "running"})


class RerunDecision(Enum):
    """What happens to one scheduled time."""

    START = auto()  #: a new run starts
    CONTINUE = auto()  #: the unsuccessful pipeline continues, and keeps its finished work
    RESUME = auto()  #: its stopped and failed spawned jobs are enqueued again
    REPAIR = auto()  #: the unfinished pipeline is repaired in place
    NOT_SELECTED = auto()  #: the request is not about it
    REPLACED = auto()  #: it is skipped, because somebody has replaced its run with another
    UNDER_WAY = auto()  #: not allowed: it has an unfinished or pending run
    SUCCEEDED = auto()  #: not allowed: the request must not repeat a success
    SENDS_TWICE = auto()  #: not allowed: its occurrence runs at another time
    REPEATS_STEPS = auto()  #: not allowed: durable functions could repeat recorded steps


@frozen
class Rerun:
    """The options of a request to run scheduled times again.

    Attributes:
        params: its parameters, as stored.
        again: whether it asks for new runs, whatever they repeat.
        removed: for the pipelines that it continues; see `PipelineStore.retry`.
        stage: the only stage to run; "" for all.
        kind: "run" for one scheduled time, "send" for one occurrence that must succeed only once,
            or "backfill" for many scheduled times.
        selects: the scheduled times that it is about; empty for all.
        may_overlap: whether `again` also applies while a run of the same time is unfinished.
        skip_replaced: see `ScheduleStore.start_backfill`.
    """

    params: Mapping[str, object] = field(factory=dict)
    again: bool = False
    removed: tuple[str, ...] | None = None
    stage: str = ""
    kind: Literal["run", "send", "backfill"] = "run"
    selects: tuple[Selection, ...] = ()
    may_overlap: bool = False
    skip_replaced: bool = False

    @property
    def only_repairs(self) -> bool:
        """Whether the request only asks to retry the failed jobs of a run."""
        return not (self.again or self.params or self.stage)


@frozen
class Facts:
    """What is known about one scheduled time.

    Attributes:
        state: the state of its last run; see `IntervalRecord`.
        is_pipeline: whether that run is a pipeline.
        is_outdated: whether its input has changed since it was used, or has arrived too late.
        is_marked: whether a person has marked it as done.
        is_rejected: whether a reviewer has rejected that run. This is not a failure to repair.
        needs_repair: whether its unfinished pipeline has a failed job or an older definition.
        is_queued: whether a backfill will start a run for it.
        has_newer_run: for the retry of a dead job, whether another run has taken its place.
        steps: which run has steps that durable functions have recorded for its interval.
        elsewhere: why its occurrence runs at another time; "" if it does not.
        needs_every_interval: whether skipping an interval of the schedule could lose data.
        has_own_work: whether a run with another interval may leave the work of this one undone.
    """

    state: IntervalState
    is_pipeline: bool = False
    is_outdated: bool = False
    is_marked: bool = False
    is_rejected: bool = False
    needs_repair: bool = False
    is_queued: bool = False
    has_newer_run: bool = False
    steps: Steps = "none"
    elsewhere: Elsewhere = ""
    needs_every_interval: bool = False
    has_own_work: bool = False


def decide(request: Rerun, facts: Facts) -> RerunDecision:
    """Return what a request does with a scheduled time. The first matching rule applies."""
    if request.selects and not any(_matches(selection, facts) for selection in request.selects):
        return RerunDecision.NOT_SELECTED
    if facts.state in UNFINISHED:
        if request.only_repairs and (facts.needs_repair or facts.is_outdated):
            return RerunDecision.REPAIR
        return (
            RerunDecision.START
            if request.again and request.may_overlap
            else RerunDecision.UNDER_WAY
        )
    if request.again:
        return RerunDecision.START
    if facts.state in ("owed", "sending") or facts.is_queued:
        return RerunDecision.UNDER_WAY
    if facts.state in INCOMPLETE:
        return RerunDecision.RESUME
    # New input for a rejected run starts a new run, because its cleanup has already run.
    is_corrected = facts.is_rejected and facts.is_outdated
    can_continue = facts.is_pipeline and facts.state in FAILED and not is_corrected
    if facts.steps != "none" and not (facts.steps == "own" and can_continue):
        return RerunDecision.REPEATS_STEPS
    if facts.elsewhere:
        return _decide_covered_hole(request, facts)
    if facts.has_newer_run:
        return RerunDecision.REPLACED
    if facts.state in ("done", "unknown"):
        is_asked_for = facts.is_outdated and request.kind != "send"
        return RerunDecision.START if is_asked_for else RerunDecision.SUCCEEDED
    return RerunDecision.CONTINUE if can_continue else RerunDecision.START


def _matches(selection: Selection, facts: Facts) -> bool:
    """Tell whether a selection such as "failed" includes a scheduled time."""
    state = "done" if facts.is_rejected else facts.state  # only new input selects either
    match selection:
        case "failed":
            return state in FAILED | INCOMPLETE or facts.needs_repair
        case "missing":
            return state == "missing"
        case "outdated":
            return facts.is_outdated and state not in FAILED
        case "new input":  # for automatic recomputation, which never overrules a person
            return facts.is_outdated and state != "cancelled" and not facts.is_marked


def _decide_covered_hole(request: Rerun, facts: Facts) -> RerunDecision:
    """Decide a missing or failed time whose occurrence runs at another time."""
    if request.kind != "backfill" or facts.elsewhere == "rule edited":
        return RerunDecision.SENDS_TWICE
    if facts.elsewhere == "run manually" and facts.has_own_work and not request.skip_replaced:
        return RerunDecision.SENDS_TWICE  # only the author knows if the job needs its interval
    return RerunDecision.SENDS_TWICE if facts.needs_every_interval else RerunDecision.REPLACED
