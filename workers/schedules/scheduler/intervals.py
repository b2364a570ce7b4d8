"""Lists the intervals of a schedule, each with what its stored record and its outcome say.

An interval that is neither owed nor has had a run has no record; it follows from the rules.
"""

from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import Any, Literal

from attrs import frozen

from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.run_info import RunStatus, local_time
from coord.workers.schedules.schedule import Overlap, StartedId
from coord.workers.schedules.scheduler.firing import ScheduleSnapshot
from coord.workers.schedules.scheduler.pending_intervals import is_owed, pending_backfill_intervals
from coord.workers.schedules.scheduler.runs import read_runs
from coord.workers.timetable.intervals import Fired, last_runs, runs_for
from coord.workers.timetable.times import is_in_pause

IntervalState = RunStatus | Literal["owed", "missing"]
FAILED = frozenset({"failed", "cancelled", "expired"})


@frozen
class IntervalRecord:
    """The time between two scheduled times of a schedule, with its last run.

    Attributes:
        start_unix_ms, due_unix_ms, zone: see `start` and `due`.
        state: "owed" if the schedule or its backfill will start a first run, or one after a
            failure. Otherwise the state of the last run. Without a run it is "missing", or
            "unknown" if the history does not reach back that far.
        params: the parameters that were given for that run, in place of the schedule's. None if
            version 0.4.0 started the run, and it may have had some.
        id: the job or pipeline of that run; None if there is none.
        error: why that run did not succeed, or what it skipped.
        outdated_by: the input that arrived or changed after the run had waited for it; "" if there
            is none, or if this was not checked.
        is_rejected: whether that run is "cancelled" because a reviewer rejected it.
    """

    start_unix_ms: int
    due_unix_ms: int
    zone: str
    state: IntervalState
    params: Mapping[str, Any] | None = None
    id: StartedId | None = None
    error: str = ""
    outdated_by: str = ""
    is_rejected: bool = False

    @property
    def start(self) -> datetime:
        """The previous scheduled time, in the zone of the schedule."""
        return local_time(self.start_unix_ms, self.zone)

    @property
    def due(self) -> datetime:
        """The scheduled time, at which the interval ends."""
        return local_time(self.due_unix_ms, self.zone)

    @property
    def is_hole(self) -> bool:
        """Whether the run failed or is missing, and no new run starts without a request."""
        return self.state == "missing" or self.state in FAILED


async def read_intervals(
    job_space: JobSpace,
    snapshot: ScheduleSnapshot,
    firings: Sequence[Fired],
    starts: Mapping[int, int],
) -> list[IntervalRecord]:
    """Return a record for each scheduled time in `starts`, which maps it to its start.

    `firings` must have been read after the snapshot. Otherwise a run that starts between the two
    reads appears to be missing.
    """
    schedule = snapshot.schedule
    state = snapshot.state
    backfill = snapshot.backfill
    assert state is not None
    last_run_by_due = runs_for(last_runs(firings), starts)
    distinct_runs = {fired.number: fired for fired in last_run_by_due.values()}
    runs = {
        run.due_unix_ms: run
        for run in await read_runs(job_space, schedule, list(distinct_runs.values()))
    }
    # Merged times share one record, under the time of their run if that is asked for.
    starts = dict(starts)
    for due, fired in list(last_run_by_due.items()):
        run = runs.get(fired.firing.due_unix_ms)
        if schedule.overlap is not Overlap.MERGE and run and run.state in FAILED:
            # Its rerun will be for its own time only, so the earlier times are missing.
            if due != fired.firing.due_unix_ms:
                del last_run_by_due[due]
        elif due != fired.firing.due_unix_ms and fired.firing.due_unix_ms in starts:
            del starts[due]
        elif fired.firing.merged_from_unix_ms:
            starts[due] = fired.firing.previous_unix_ms or starts[due]
    backfill_intervals = (
        pending_backfill_intervals(backfill, schedule.rule)
        if backfill and not backfill.paused
        else ()
    )
    backfill_by_due = {interval.due_unix_ms: interval for interval in backfill_intervals}
    complete_unix_ms = complete_since(firings)
    zone = schedule.rule.zone
    will_decide = not schedule.paused or schedule.owes_pauses

    def build_record(due: int, start: int) -> IntervalRecord:
        run = runs.get(last_run_by_due[due].firing.due_unix_ms) if due in last_run_by_due else None
        if due in backfill_by_due and (run is None or run.state in FAILED):
            return IntervalRecord(start, due, zone, "owed", backfill_by_due[due].params)
        if run:
            params = last_run_by_due[due].firing.params
            if params is None and not (
                schedule.params and last_run_by_due[due].firing.is_requested
            ):
                params = {}
            return IntervalRecord(
                start_unix_ms=start,
                due_unix_ms=due,
                zone=zone,
                state=run.state,
                params=params,
                id=run.id,
                error=run.error,
                is_rejected=run.is_rejected,
            )
        will_start = is_owed(state, due) or (will_decide and due > state.settled_unix_ms)
        if will_start and not is_in_pause(schedule.rule, due):
            return IntervalRecord(start, due, zone, "owed", {})
        interval_state: IntervalState = "missing" if due > complete_unix_ms else "unknown"
        return IntervalRecord(start, due, zone, interval_state, {})

    return [build_record(due, start) for due, start in starts.items()]


def complete_since(firings: Sequence[Fired]) -> int:
    """Return the time after which the history has the runs of all scheduled times."""
    numbers = {0, *(fired.number for fired in firings)}
    after_gaps = (fired for fired in firings if fired.number - 1 not in numbers)
    return max((fired.firing.fired_unix_ms for fired in after_gaps), default=0)
