"""Lists the intervals of a schedule, each with its fate and the outcome of its last run."""

from collections.abc import Mapping
from datetime import datetime
from typing import Any, Literal

from attrs import frozen

from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.run_info import INCOMPLETE, RunStatus, local_time
from coord.workers.schedules.fate_names import FATE_NAMES
from coord.workers.schedules.schedule import Overlap, StartedId
from coord.workers.schedules.scheduler.runs import read_runs
from coord.workers.schedules.scheduler.starting import ScheduleSnapshot
from coord.workers.timetable.intervals import Fired
from coord.workers.timetable.ledger import Fate, Ledger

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
        return self.state == "missing" or self.state in FAILED | INCOMPLETE


async def read_intervals(
    job_space: JobSpace,
    snapshot: ScheduleSnapshot,
    ledger: Ledger[Fired],
    starts: Mapping[int, int],
) -> list[IntervalRecord]:
    """Return a record for each scheduled time in `starts`, which maps it to its start.

    The ledger's runs must have been read after the snapshot. Otherwise a run that starts between
    the two reads appears to be missing.
    """
    schedule = snapshot.schedule
    zone = schedule.rule.zone
    fates = {due: ledger.fate_of(due) for due in starts}
    fired_runs = {fired.number: fired for _, fired in fates.values() if fired}
    runs = {run.number: run for run in await read_runs(job_space, schedule, [*fired_runs.values()])}
    pending = () if snapshot.backfill and snapshot.backfill.paused else snapshot.backfill_intervals
    backfill_by_due = {interval.due_unix_ms: interval for interval in pending}
    records = []
    for due, (fate, fired) in fates.items():
        start = starts[due]
        run = runs[fired.number] if fired and fate is not Fate.UNCOVERED else None
        if fired and run and run.state in FAILED and schedule.overlap is not Overlap.MERGE:
            run = run if fate is Fate.STARTED else None  # its rerun will be for its own time only
        elif fired and run and fired.firing.merged_from_unix_ms:
            if fate is Fate.MERGED and run.due_unix_ms in starts:
                continue  # merged times share the record of their run
            start = fired.firing.previous_unix_ms or start
        if due in backfill_by_due and (run is None or run.state in FAILED):
            records.append(IntervalRecord(start, due, zone, "owed", backfill_by_due[due].params))
        elif fired and run:
            params = fired.firing.params
            if params is None and not (schedule.params and fired.firing.is_requested):
                params = {}
            records.append(
                IntervalRecord(
                    start, due, zone, run.state, params, run.id, run.error, "", run.is_rejected
                )
            )
        else:
            _, state, note = FATE_NAMES[fate]
            state = "unknown" if state == "missing" and ledger.is_forgotten(due) else state
            error = note if fate is Fate.UNCOVERED else ""
            records.append(IntervalRecord(start, due, zone, state, {}, error=error))
    return records
