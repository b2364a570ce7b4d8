"""Keeps the stops of a schedule, its pause and its skips, apart from its settings. Pure functions.

Both are stored in one record, so that one condition guards a firing. But whatever restores or
imports settings takes the stops from the present, and so never starts a schedule.
"""

from msgspec.structs import replace

from coord.workers.schedules.pauses import gaps
from coord.workers.schedules.schedule import Schedule


def is_paused(schedule: Schedule, now_unix_ms: int) -> bool:
    """Tell whether a schedule is paused, for good or until a time."""
    return schedule.paused or gaps.paused_until(schedule.rule, now_unix_ms) is not None


def with_stops_of(settings: Schedule, present: Schedule) -> Schedule:
    """Return the settings of one schedule with the pause and the skips of another."""
    rule = gaps.with_gaps(settings.rule, gaps.gaps_of(present.rule))
    return replace(settings, rule=rule, paused=present.paused)


def has_same_settings(one: Schedule | None, other: Schedule | None) -> bool:
    """Tell whether two versions differ at most in their stops; None stands for no schedule."""
    if one is None or other is None:
        return one is other
    return with_stops_of(one, other).says_the_same(other)


def ends_a_stop(old: Schedule, new: Schedule, now_unix_ms: int) -> bool:
    """Tell whether replacing a schedule ends its pause, or drops a gap that is not over."""
    coming = {each for each in gaps.gaps_of(old.rule) if each.last_unix_ms > now_unix_ms}
    return not new.paused and (old.paused or not coming <= {*gaps.gaps_of(new.rule)})


def paused(schedule: Schedule, until_unix_ms: int | None, now_unix_ms: int) -> Schedule:
    """Return a schedule that is paused at least until a time, or with None for good.

    Raises:
        Misuse: that time has passed.
    """
    if until_unix_ms is None:
        return replace(resumed(schedule, now_unix_ms), paused=True)
    wanted = gaps.pausing_until(schedule, until_unix_ms, now_unix_ms)
    is_longer = (gaps.paused_until(schedule.rule, now_unix_ms) or 0) > until_unix_ms
    return schedule if schedule.paused or is_longer else wanted


def resumed(schedule: Schedule, now_unix_ms: int) -> Schedule:
    """Return a schedule without its pause; its skips stay."""
    return replace(gaps.ending(schedule, "pause", now_unix_ms), paused=False)


def with_pause_of(schedule: Schedule, earlier: Schedule, now_unix_ms: int) -> Schedule:
    """Return a schedule with what is left of the pause of an earlier version, if anything."""
    if earlier.paused:
        return paused(schedule, None, now_unix_ms)
    if until_unix_ms := gaps.paused_until(earlier.rule, now_unix_ms):
        return gaps.pausing_until(schedule, until_unix_ms, now_unix_ms)
    return resumed(schedule, now_unix_ms)
