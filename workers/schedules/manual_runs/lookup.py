"""Reads a schedule, its past scheduled times and its intervals, for an operation on it."""

from attrs import evolve

from coord.errors import Misuse
from coord.workers.errors import (
    ScheduleChanged,
    UnknownSchedule,
)
from coord.workers.jobs.fields.names import check_name
from coord.workers.schedules.edits.edits import EditContext
from coord.workers.schedules.edits.occurrence_status import read_series
from coord.workers.schedules.manual_runs.run_arguments import Day, period
from coord.workers.schedules.schedule import (
    BACKFILL_MAX,
    Schedule,
    ScheduleState,
)
from coord.workers.schedules.scheduler.intervals import (
    IntervalRecord,
    read_intervals,
)
from coord.workers.schedules.scheduler.starting import (
    ScheduleSnapshot,
    read_schedule,
)
from coord.workers.timetable.times import (
    iso,
)


async def known_schedule(
    context: EditContext, name: str, revision: int | None = None
) -> ScheduleSnapshot:
    """Read the snapshot of a schedule, with a fresh state if none is stored yet.

    Raises:
        UnknownSchedule: there is no schedule of this name.
        ScheduleChanged: it does not have the given revision.
    """
    check_name("schedule", name)
    snapshot = await read_schedule(context.client, context.places, name)
    if snapshot is None:
        raise UnknownSchedule(name)
    if revision not in (None, snapshot.revision):
        raise ScheduleChanged(name, snapshot.revision)
    if snapshot.state is None:
        snapshot = evolve(
            snapshot, state=ScheduleState(settled_unix_ms=context.timer.now_unix_ms())
        )
    return snapshot


async def intervals(
    context: EditContext, snapshot: ScheduleSnapshot, first: Day | None, last: Day | None
) -> list[IntervalRecord]:
    """Read the intervals from `first` to `last`; see `ScheduleStore.intervals`."""
    schedule = snapshot.schedule
    now = context.timer.now_unix_ms()
    series = await read_series(context.job_space, schedule, snapshot.state, all_runs=True)
    after, until = period(first or iso(0), last, schedule.rule.zone, now)
    if first is None:
        before_stored_runs = [fired.firing.due_unix_ms - 1 for fired in series.fired_runs]
        created_unix_ms = series.edits[0].at_unix_ms if series.edits else now
        after = min([series.ledger.complete_unix_ms or created_unix_ms, *before_stored_runs])
    starts = series.ledger.interval_starts(after, until, BACKFILL_MAX + 1)
    if len(starts) > BACKFILL_MAX:
        raise Misuse(f"more than {BACKFILL_MAX} intervals; choose a shorter period")
    return await read_intervals(context.job_space, snapshot, series.ledger, starts)


def waits_for_itself(schedule: Schedule) -> bool:
    """Tell whether each run waits for the previous one, whose repair it must not block."""
    return schedule.pipeline is not None and schedule.pipeline.waits_for_runs_of(schedule.name)
