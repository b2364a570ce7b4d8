"""Finds what an edit would send twice, send despite a skip, or leave out. Pure functions."""

from collections.abc import Iterable
from itertools import islice

from attrs import frozen
from msgspec.structs import replace

from coord.workers.schedules.pauses.gaps import (
    gaps_of,
    moved,
    paused_until,
    skipped_dues,
    with_gaps,
)
from coord.workers.schedules.pauses.periods import Period, period_of
from coord.workers.schedules.schedule import Cron, Rule
from coord.workers.timetable.calendar import Gap
from coord.workers.timetable.intervals import Interval
from coord.workers.timetable.times import dues, iso, next_due

RUNS_COMPARED = 100


@frozen
class Repeat:
    """More runs in the present period than the new rule has in a whole one.

    Attributes:
        unit: the period: "hour", "day", "week", "month" or "year".
        warning: the same for people.
        gap: leaves out the runs that are too many.
    """

    unit: str
    warning: str
    gap: Gap


def repeat_of(old: Rule, new: Rule, firings: Iterable[Interval], now_unix_ms: int) -> Repeat | None:
    """Return how a change of the rule repeats a run; None if it does not. Tests do not count."""
    whole = with_gaps(new, ())
    if with_gaps(old, ()) == whole or (period := period_of(new, now_unix_ms)) is None:
        return None
    regular = (each for each in firings if not each.is_requested)
    first = _before_move(period, old, new, now_unix_ms).first
    ran = sorted(each.due_unix_ms for each in regular if each.due_unix_ms >= first)
    coming = list(dues(new, now_unix_ms, period.last))
    excess = len(ran) + len(coming) - sum(1 for _ in dues(whole, period.first - 1, period.last))
    if excess <= 0 or not coming:
        return None
    when = "today" if period.unit == "day" else f"this {period.unit}"
    zone = new.zone if ran[-1] >= period.first else old.zone
    warning = (
        f"it has run {when} already, at {iso(ran[-1], zone)}, "
        f"and runs again at {iso(coming[0], new.zone)}"
    )
    last = period.last if excess >= len(coming) else coming[excess - 1]
    return Repeat(period.unit, warning, Gap("skip", now_unix_ms + 1, last))


def _before_move(period: Period, old: Rule, new: Rule, now_unix_ms: int) -> Period:
    """Return the period of a cron line as it lay in the old zone, if both are in the same one."""
    is_moved = isinstance(old, Cron) and isinstance(new, Cron) and old.line == new.line
    was = period_of(old, now_unix_ms) if is_moved and old.zone != new.zone else None
    is_same = was and iso(was.first, old.zone)[:13] == iso(period.first, new.zone)[:13]
    return was if was and is_same else period


def lost_skips(old: Rule, new: Rule, now_unix_ms: int) -> list[str]:
    """Return a warning if a change of the rule moves a skipped due time out of its gap."""
    whole, kept = with_gaps(new, ()), gaps_of(new)

    def is_lost(due: int) -> bool:
        gap = next(each for each in gaps_of(old) if each.covers(due))
        first = next_due(whole, max(now_unix_ms, gap.first_unix_ms - 1))
        return gap in kept and not (first and gap.covers(first))

    return [
        f"the skipped due time {iso(due, old.zone)} no longer exists, and no other one is skipped"
        for due in islice(filter(is_lost, skipped_dues(old, now_unix_ms)), 1)
    ]


def shifted_stops(old: Rule, new: Rule, now_unix_ms: int) -> list[str]:
    """Return warnings if a change of the rule lets its skips or its pause hit other days."""
    if not gaps_of(old) or replace(old, calendar=new.calendar) == new:
        return []
    earlier = {*gaps_of(old), *(moved(each, old, new.zone) for each in gaps_of(old))}
    kept = with_gaps(new, (each for each in gaps_of(new) if each in earlier))
    before, after = (
        {iso(due, rule.zone)[:10] for due in skipped_dues(rule, now_unix_ms)}
        for rule in (old, kept)
    )
    warnings, has_new_zone = [], old.zone != new.zone
    if (days := sorted(after - before)) and (has_new_zone or len(after) > len(before)):
        which = f"{len(days)} other days from {days[0]} to {days[-1]}" if days[1:] else days[0]
        warnings.append(f"an earlier skip now leaves out {which}, unless you clear its skips")
    until = paused_until(kept, now_unix_ms)
    if until and iso(until, old.zone) != iso(until, new.zone):
        warnings.append(f"in the new zone, its pause ends at {iso(until, new.zone)}")
    return warnings


def lost_run(old: Rule, new: Rule, now_unix_ms: int) -> str:
    """Return a warning if a coming run of this day or longer period moves into its past, or ""."""
    if replace(old, calendar=new.calendar) == new:
        return ""
    was, period = period_of(old, now_unix_ms), period_of(new, now_unix_ms)
    if was is None or period is None or was.unit != period.unit or period.unit == "hour":
        return ""
    sides = (old, _before_move(period, old, new, now_unix_ms)), (new, period)
    had, passed = (list(dues(rule, its.first - 1, now_unix_ms)) for rule, its in sides)
    wanted, coming = (list(dues(rule, now_unix_ms, its.last)) for rule, its in sides)
    if len(passed) <= len(had) or len(coming) >= len(wanted):
        return ""
    return (
        f"the new time {iso(passed[-1], new.zone)} has passed, so the run of "
        f"{iso(min({*wanted} - {*coming}), old.zone)} is left out unless you run the schedule now"
    )
