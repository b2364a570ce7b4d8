"""Adds the times that a step or an edit drops to the ledger; see `timetable.ledger`. No I/O.

Each `MISSED` row is also the source of the record that the doctor reads; see `misses`.
"""

from collections.abc import Iterable, Iterator

from msgspec.structs import replace

from coord.protocol.requests import TxnOp
from coord.workers.schedules.keys import SchedulePlaces
from coord.workers.schedules.pauses.stops import is_paused
from coord.workers.schedules.schedule import CatchUp, Schedule, ScheduleState
from coord.workers.schedules.scheduler.misses import build_delete_misses_op, record_miss_ops
from coord.workers.schedules.scheduler.pending_intervals import first_waiting, is_waiting
from coord.workers.schedules.scheduler.plan import Plan
from coord.workers.timetable.intervals import Row
from coord.workers.timetable.ledger import Fate, Progress, with_row
from coord.workers.timetable.times import count_due_times, dues, next_due


def progress_of(state: ScheduleState) -> Progress:
    """Return the part of a state that the ledger reads."""
    waiting = [(span.first.due_unix_ms, span.last_unix_ms) for span in state.owed]
    return Progress(state.settled_unix_ms, waiting, state._rows)


def record_step(
    places: SchedulePlaces, schedule: Schedule, before: ScheduleState, plan: Plan
) -> tuple[ScheduleState, list[TxnOp]]:
    """Return the state after a step with its rows, and the writes of its missed times."""
    state, miss_ops = _record_rows(places, schedule, plan.state, _iter_step_rows(before, plan))
    if schedule.catch_up is CatchUp.LATEST and state.missed:  # a later time replaces all misses
        if started := [run.due_unix_ms for run in plan.starts if not run.is_requested]:
            return state, [build_delete_misses_op(places, schedule.name, max(started))]
        if miss_ops and any(dues(schedule.rule, plan.missed_unix_ms, state.settled_unix_ms)):
            return state, []
    return state, miss_ops


def record_edit(
    places: SchedulePlaces,
    old: Schedule,
    new: Schedule | None,
    before: ScheduleState,
    after: ScheduleState,
    paused_unix_ms: int,
) -> tuple[ScheduleState, list[TxnOp]]:
    """Return the state after an edit with its rows, and the writes of its missed times.

    `paused_unix_ms` is when `old` was paused if the edit drops times from before that; otherwise 0.
    """
    rows: list[Row] = [
        (span.first.due_unix_ms - 1, span.last_unix_ms, Fate.DROPPED)
        for span in (before.owed if after.skipped > before.skipped else ())
    ]
    start_unix_ms = before.settled_unix_ms
    missed = after.missed + count_due_times(old.rule, start_unix_ms, paused_unix_ms)
    if missed > before.missed:
        end_unix_ms = paused_unix_ms or after.settled_unix_ms
        missed_unix_ms = _missed_until(old, new, before, after.settled_unix_ms)
        rows += [
            (start_unix_ms, min(missed_unix_ms, end_unix_ms), Fate.MISSED),
            (max(start_unix_ms, missed_unix_ms), end_unix_ms, Fate.DROPPED),
        ]
    return _record_rows(places, old, replace(after, missed=missed), rows)


def _record_rows(
    places: SchedulePlaces, schedule: Schedule, state: ScheduleState, rows: Iterable[Row]
) -> tuple[ScheduleState, list[TxnOp]]:
    """Add the rows that are not empty to a state, and build the record of each missed one."""
    miss_ops: list[TxnOp] = []
    for row in rows:
        after_unix_ms, until_unix_ms, fate = row
        if after_unix_ms < until_unix_ms:
            state = replace(state, _rows=with_row(state._rows, row))
            if fate is Fate.MISSED:
                miss_ops += record_miss_ops(places, schedule, after_unix_ms, until_unix_ms)
    return state, miss_ops


def _iter_step_rows(before: ScheduleState, plan: Plan) -> Iterator[Row]:
    """Yield the rows of a step.

    An `OVERLAPPED` row may also span times that have a run or wait for one, because those facts
    come first.
    """
    after = plan.state
    if plan.missed_unix_ms:
        yield before.settled_unix_ms, plan.missed_unix_ms, Fate.MISSED
    if after.skipped > before.skipped:
        waiting = first_waiting(before)
        if waiting and not is_waiting(after, waiting):  # with `cancel_old`
            yield waiting - 1, waiting, Fate.OVERLAPPED
        yield plan.missed_unix_ms or before.settled_unix_ms, after.settled_unix_ms, Fate.OVERLAPPED


def _missed_until(
    old: Schedule, new: Schedule | None, before: ScheduleState, now_unix_ms: int
) -> int:
    """Return the time up to which an edit misses overdue times. The editor gives up later ones.

    A pause or a removal gives up the times that could still have started. So does a new date for a
    schedule that has only one time.
    """
    until_unix_ms = now_unix_ms
    if new is None or is_paused(new, now_unix_ms):
        until_unix_ms -= old.catch_up_ms + old.jitter_ms + 1
    count = count_due_times(old.rule, before.settled_unix_ms, until_unix_ms)
    is_single = count == 1 and not before.firings and next_due(old.rule, now_unix_ms) is None
    if is_single and new is not None and next_due(new.rule, now_unix_ms) is not None:
        return before.settled_unix_ms
    return until_unix_ms
