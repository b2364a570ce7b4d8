"""Lets a person send an overdue occurrence in place of the steward. No I/O.

The transaction that starts the run also decides its scheduled time, so the steward skips that time.

A schedule can have 20 separate skips of overdue times. Consecutive occurrences that are selected
together count as one.
"""

from attrs import frozen
from msgspec.structs import replace

from coord.errors import Refused
from coord.protocol.requests import TxnOp
from coord.workers.schedules.keys import SchedulePlaces
from coord.workers.schedules.occurrences.series import Series
from coord.workers.schedules.pauses.stops import is_paused
from coord.workers.schedules.schedule import CatchUp, Cause, ScheduleState
from coord.workers.schedules.scheduler.pending_intervals import interval_of
from coord.workers.schedules.scheduler.plan import Plan
from coord.workers.schedules.scheduler.starting import (
    record_decisions,
)
from coord.workers.timetable.intervals import Interval
from coord.workers.timetable.times import count_due_times, iso, next_due, previous_due

STEWARD_DELAY_MS = 5_000  # a live steward starts a run within this time


@frozen
class Takeover:
    """The run of an overdue occurrence, and the state and records to write with it."""

    interval: Interval
    state: ScheduleState
    ops: tuple[TxnOp, ...]
    warnings: tuple[str, ...]


def is_overdue(series: Series, due_unix_ms: int) -> bool:
    """Tell whether an occurrence of an active schedule waits for the steward's decision."""
    return series.is_undecided(due_unix_ms) and not is_paused(series.schedule, series.now_unix_ms)


def find_overdue(series: Series) -> int | None:
    """Return the overdue time that the steward would start first, or else the latest, if any."""
    schedule = series.schedule
    now_unix_ms = series.now_unix_ms
    latest = previous_due(schedule.rule, now_unix_ms + 1)
    if latest is None or not is_overdue(series, latest):
        return None
    after = series.state.settled_unix_ms
    if not schedule.runs_however_late:
        if schedule.catch_up is CatchUp.LATEST:
            return latest
        after = max(after, now_unix_ms - schedule.catch_up_ms - schedule.jitter_ms - 1)
    return min(next_due(schedule.rule, after) or latest, latest)


def take_over(places: SchedulePlaces, series: Series, due_unix_ms: int) -> Takeover:
    """Decide an overdue time. Earlier times that the steward would miss are recorded as missed.

    Raises:
        Refused: an earlier occurrence can still run. Scheduled times are decided in order.
    """
    schedule = series.schedule
    rule = schedule.rule
    old_state = series.state
    if old_state.owed or (find_overdue(series) or due_unix_ms) < due_unix_ms:
        raise Refused(
            "an earlier occurrence of its schedule is still waiting for a worker; "
            "send or skip that one first"
        )
    missed_count = count_due_times(rule, old_state.settled_unix_ms, due_unix_ms - 1)
    state = replace(
        old_state,
        settled_unix_ms=due_unix_ms,
        missed=old_state.missed + missed_count,
        skipped_in_a_row=0,
    )
    interval = interval_of(old_state, rule, due_unix_ms, Cause.DUE)
    step = Plan(state, (interval,), missed_unix_ms=due_unix_ms - 1 if missed_count else 0)
    state, decision_ops = record_decisions(places, schedule, old_state, step)
    later = next_due(rule, due_unix_ms)
    warnings = []
    if later is not None and later <= series.now_unix_ms:
        warnings.append(f"later runs are overdue too, from {iso(later, rule.zone)} on")
    return Takeover(
        interval=replace(interval, cause=Cause.RUN),  # so that its expiry counts from now
        state=state,
        ops=tuple(decision_ops),
        warnings=tuple(warnings),
    )
