"""Adds the times that a step or an edit drops to the ledger; see `timetable.ledger`. No I/O."""

from msgspec.structs import replace

from coord.workers.schedules.schedule import Schedule, ScheduleState
from coord.workers.schedules.scheduler.pending_intervals import first_waiting, is_waiting
from coord.workers.timetable.ledger import Fate, Progress, with_row
from coord.workers.timetable.times import dues


def progress_of(state: ScheduleState) -> Progress:
    """Return the part of a state that the ledger reads."""
    waiting = [(span.first.due_unix_ms, span.last_unix_ms) for span in state.owed]
    return Progress(state.settled_unix_ms, waiting, state._rows)


def with_step_rows(
    before: ScheduleState, after: ScheduleState, missed_unix_ms: int = 0
) -> ScheduleState:
    """Return the state after a step with its rows; see `Plan.missed_unix_ms`.

    A row may also span times that have a run or wait for one, because those facts come first.
    """
    rows = after._rows
    start_unix_ms = before.settled_unix_ms
    if after.missed > before.missed:
        end_unix_ms = missed_unix_ms or after.settled_unix_ms
        rows = with_row(rows, (start_unix_ms, end_unix_ms, Fate.MISSED))
        start_unix_ms = end_unix_ms
    if after.skipped > before.skipped:
        if (waiting := first_waiting(before)) and not is_waiting(
            after, waiting
        ):  # with `cancel_old`
            rows = with_row(rows, (waiting - 1, waiting, Fate.OVERLAPPED))
        if after.settled_unix_ms > start_unix_ms:
            rows = with_row(rows, (start_unix_ms, after.settled_unix_ms, Fate.OVERLAPPED))
    return after if rows is after._rows else replace(after, _rows=rows)


def with_edit_rows(
    old: Schedule | None, before: ScheduleState, after: ScheduleState
) -> ScheduleState:
    """Return the state after an edit with its rows."""
    if old is None:
        return after
    rows = after._rows
    for span in before.owed if after.skipped > before.skipped else ():
        rows = with_row(rows, (span.first.due_unix_ms - 1, span.last_unix_ms, Fate.DROPPED))
    # The counter ignores a paused schedule, which can still have overdue times from before that.
    undecided_times = dues(old.rule, before.settled_unix_ms, after.settled_unix_ms)
    if after.missed > before.missed or (old.paused and any(undecided_times)):
        rows = with_row(rows, (before.settled_unix_ms, after.settled_unix_ms, Fate.MISSED))
    return replace(after, _rows=rows)
