"""Keeps the stops of a schedule, its pause and its skips, apart from its settings. Pure functions.

Both are stored in one record, so that one condition guards a firing. But whatever restores or
imports settings takes the stops from the present, and so never starts a schedule.
"""

from collections.abc import Collection

from msgspec.structs import replace

from coord.workers.schedules.pauses import gaps
from coord.workers.schedules.schedule import FOR_GOOD, Schedule
from coord.workers.timetable.calendar import Gap


def is_paused(schedule: Schedule, now_unix_ms: int) -> bool:
    """Tell whether a schedule is paused, for good or until a time."""
    return pause_end(schedule, now_unix_ms) > 0


def pause_end(schedule: Schedule, now_unix_ms: int) -> int:
    """Return when the pause of a schedule ends, or FOR_GOOD; 0 if it is not paused."""
    return FOR_GOOD if schedule.paused else gaps.paused_until(schedule.rule, now_unix_ms) or 0


def with_stops_of(settings: Schedule, present: Schedule) -> Schedule:
    """Return the settings of one schedule with the pause and the skips of another."""
    rule = gaps.with_gaps(settings.rule, gaps.gaps_of(present.rule))
    return replace(settings, rule=rule, paused=present.paused)


def has_same_settings(one: Schedule | None, other: Schedule | None) -> bool:
    """Tell whether two versions differ at most in their stops; None stands for no schedule."""
    if one is None or other is None:
        return one is other
    return with_stops_of(one, other).says_the_same(other)


def ends_a_stop(old: Schedule, new: Schedule, now_unix_ms: int, kept: Collection[Gap]) -> bool:
    """Tell whether replacing a schedule ends its pause, or drops an upcoming gap not `kept`."""
    coming = {each for each in gaps.gaps_of(old.rule) if each.end_unix_ms > now_unix_ms}
    return not new.paused and (old.paused or not coming <= {*gaps.gaps_of(new.rule), *kept})


def with_pause(schedule: Schedule, end_unix_ms: int, now_unix_ms: int) -> Schedule:
    """Return a schedule whose pause has another `pause_end`; its skips stay.

    Raises:
        Misuse: that time has passed.
    """
    if end_unix_ms not in (0, FOR_GOOD):
        return gaps.pausing_until(schedule, end_unix_ms, now_unix_ms)
    return replace(gaps.ending(schedule, "pause", now_unix_ms), paused=end_unix_ms == FOR_GOOD)
