"""Separates the stops of a schedule (its pause and its skips) from its settings. No I/O.

Stops and settings are stored in one record, so that a single condition guards the start of a run.
Code that restores or imports settings keeps the current stops, so that it never resumes a schedule
by accident.

A later pause never shortens an earlier one. `resume` with a single name ends all pauses of that
schedule, and keeps its skips. An edit with `paused=False` also ends an indefinite pause.
`app.schedules.set` replaces the whole schedule, and warns if that ends a pause or a skip.
"""

from collections.abc import Collection

from msgspec.structs import replace

from coord.workers.schedules.pauses import gaps
from coord.workers.schedules.schedule import FOR_GOOD, Schedule
from coord.workers.timetable.calendar import Gap
from coord.workers.timetable.times import with_gaps


def is_paused(schedule: Schedule, now_unix_ms: int) -> bool:
    """Tell whether a schedule is paused, either indefinitely or until a time."""
    return pause_end(schedule, now_unix_ms) > 0


def pause_end(schedule: Schedule, now_unix_ms: int) -> int:
    """Return the end of a schedule's pause in Unix milliseconds.

    The result is `FOR_GOOD` for an indefinite pause, and 0 if the schedule is not paused.
    """
    if schedule.paused:
        return FOR_GOOD
    return gaps.paused_until(schedule.rule, now_unix_ms) or 0


def with_stops_of(settings: Schedule, current: Schedule) -> Schedule:
    """Return the schedule `settings` with the pause, skips and moves of `current`."""
    rule = with_gaps(settings.rule, gaps.gaps_of(current.rule))
    return replace(settings, rule=rule, paused=current.paused)


def has_same_settings(first: Schedule | None, second: Schedule | None) -> bool:
    """Tell whether two versions differ at most in their stops; None stands for no schedule."""
    if first is None or second is None:
        return first is second
    return with_stops_of(first, second).says_the_same(second)


def ends_a_stop(old: Schedule, new: Schedule, now_unix_ms: int, kept_gaps: Collection[Gap]) -> bool:
    """Tell whether replacing `old` with `new` lets runs start that `old` prevents.

    This is the case if `new` is not paused, and it ends the pause of `old` or omits an upcoming gap
    that is not in `kept_gaps`.
    """
    upcoming_gaps = {gap for gap in gaps.gaps_of(old.rule) if gap.end_unix_ms > now_unix_ms}
    return not new.paused and (
        old.paused or not upcoming_gaps <= {*gaps.gaps_of(new.rule), *kept_gaps}
    )


def with_pause(schedule: Schedule, end_unix_ms: int, now_unix_ms: int) -> Schedule:
    """Return the schedule with a pause that ends at `end_unix_ms`, keeping its skips.

    Pass 0 to resume the schedule, or `FOR_GOOD` to pause it indefinitely.

    Raises:
        Misuse: the end time has passed.
    """
    if end_unix_ms not in (0, FOR_GOOD):
        return gaps.with_pause_until(schedule, end_unix_ms, now_unix_ms)
    return replace(gaps.end_gaps(schedule, "pause", now_unix_ms), paused=end_unix_ms == FOR_GOOD)
