"""Pausing, resuming, skipping and removing, as changes to one schedule. Pure functions.

The operations on one schedule and the actions on many share them.
"""

from itertools import islice

from coord.errors import Refused
from coord.workers.schedules.changes.manual_runs import Day, span
from coord.workers.schedules.pauses import gaps, stops
from coord.workers.schedules.schedule import Schedule
from coord.workers.timetable.times import dues, iso, next_due, parse_time


def pausing(old: Schedule, until: Day | None, now_unix_ms: int) -> Schedule:
    """Return a schedule that is paused for good, or at least until a time in its zone."""
    until_unix_ms = None if until is None else parse_time(str(until), old.rule.zone)
    return stops.paused(old, until_unix_ms, now_unix_ms)


def longer_pause(old: Schedule, until: Day | None, now_unix_ms: int) -> tuple[str, ...]:
    """Return a warning if a schedule stays paused beyond a time."""
    if until is None:
        return ()
    end = gaps.paused_until(old.rule, now_unix_ms) or 0
    if not old.paused and end <= parse_time(str(until), old.rule.zone):
        return ()
    return (f"it stays paused until {'it is resumed' if old.paused else iso(end, old.rule.zone)}",)


def resuming(old: Schedule, at: Day | None, now_unix_ms: int) -> Schedule:
    """Return a schedule whose pause, if it has one, ends now or at a time in its zone."""
    if at is None or not stops.is_paused(old, now_unix_ms):
        return stops.resumed(old, now_unix_ms)
    return gaps.pausing_until(old, parse_time(str(at), old.rule.zone), now_unix_ms)


def due_to_skip(schedule: Schedule, due: Day | None, now_unix_ms: int) -> int:
    """Return the next due time, or the one given as a time or as the day that has only it.

    Raises:
        Refused: there is no such due time.
    """
    if due is None:
        if (wanted := next_due(schedule.rule, now_unix_ms)) is None:
            raise Refused(f"schedule {schedule.name} is never due again")
        return wanted
    first, last = span(due, schedule.rule.zone)
    found = list(islice(dues(gaps.with_gaps(schedule.rule, ()), first - 1, last), 2))
    if len(found) != 1:
        raise Refused(f"{due} has {'several due times' if found else 'no due time'}")
    return found[0]
