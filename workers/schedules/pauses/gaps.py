"""Skips, and pauses until a time. Pure functions.

Both are gaps in the calendar of a rule, so nothing in them starts by itself. What is skipped is no
due time, and the next run's interval includes it. What is paused is a hole; see `times.unpaused`.
"""

import math
from collections.abc import Collection, Iterable
from itertools import islice

from msgspec.structs import replace

from coord.errors import ErrorCode, Misuse, Refused
from coord.workers.jobs.run_info import local_time
from coord.workers.schedules.pauses.periods import period_of
from coord.workers.schedules.schedule import Cron, Rule, Schedule
from coord.workers.timetable.calendar import Calendar, Gap
from coord.workers.timetable.times import COUNT_MAX, dues, iso, next_due, parse_time

PAST_GAPS_KEPT = 20  # so that recent days do not look like holes
SKIPPED_MAX = 100  # due times that are listed
LEFT_OUT = "x-left-out"  # the remark in which an export names what it lacks, such as gaps


def gaps_of(rule: Rule) -> tuple[Gap, ...]:
    """Return the gaps of a rule, past ones too."""
    return rule.calendar.gaps if rule.calendar else ()


def with_gaps(rule: Rule, gaps: Iterable[Gap]) -> Rule:
    """Return a rule with other gaps."""
    calendar = replace(rule.calendar or Calendar(), gaps=tuple(gaps))
    return replace(rule, calendar=None if calendar == Calendar() else calendar)


def paused_until(rule: Rule, now_unix_ms: int) -> int | None:
    """Return the end of the pause that is in effect; None if there is none."""
    lasts = (each.last_unix_ms for each in gaps_of(rule) if each.kind == "pause")
    return next((last + 1 for last in lasts if last > now_unix_ms), None)


def skipped_dues(rule: Rule, now_unix_ms: int) -> list[int]:
    """Return the coming due times that are skipped."""
    if not gaps_of(rule):
        return []
    whole = with_gaps(rule, ())
    found = (
        due
        for gap in gaps_of(rule)
        if gap.kind == "skip"
        for due in dues(whole, max(now_unix_ms, gap.first_unix_ms - 1), gap.last_unix_ms)
    )
    return sorted(set(islice(found, SKIPPED_MAX)))


def coming_stops(rule: Rule, now_unix_ms: int) -> str:
    """Return the gaps that are not over, for people; "" if there are none."""
    until, skipped = paused_until(rule, now_unix_ms), skipped_dues(rule, now_unix_ms)
    pause = [f"its pause until {iso(until, rule.zone)}"] if until else []
    return ", ".join([*pause, *(f"its skip of {iso(due, rule.zone)}" for due in skipped)])


def skipping(schedule: Schedule, due: int, now_unix_ms: int) -> Schedule:
    """Return a schedule that leaves out a due time, given in Unix milliseconds.

    The only due time of a day, week or month takes that period along. So it stays skipped if the
    schedule is moved to another hour.

    Raises:
        Refused: it has no such due time to come.
    """
    rule = schedule.rule
    if due in skipped_dues(rule, now_unix_ms):
        return schedule
    if due <= now_unix_ms or next_due(rule, due - 1) != due:
        why = "has passed" if due <= now_unix_ms else f"is no due time of {schedule.name}"
        raise Refused(f"{iso(due, rule.zone)} {why}; nothing was skipped")
    gap, period = Gap("skip", due, due), period_of(rule, due)
    if period and [*islice(dues(with_gaps(rule, ()), period.first - 1, period.last), 2)] == [due]:
        gap = Gap("skip", max(period.first, now_unix_ms + 1), period.last)
    return adding(schedule, gap, now_unix_ms)


def with_moved_skips(old: Schedule | None, new: Schedule) -> Schedule:
    """Return an edited schedule whose skips have followed its cron line into another zone."""
    if old is None or not (isinstance(old.rule, Cron) and isinstance(new.rule, Cron)):
        return new
    was, rule = old.rule, new.rule
    if was.zone == rule.zone or gaps_of(was) != gaps_of(rule):
        return new
    return replace(new, rule=with_gaps(rule, (_following(it, was, rule) for it in gaps_of(was))))


def _following(gap: Gap, was: Cron, rule: Cron) -> Gap:
    """Return a gap for another zone; a changed line may name the same moments there, or days."""
    there, skipped = moved(gap, was, rule.zone), _first_due(was, gap)
    if was.line == rule.line:
        return there

    def distance_ms(each: Gap) -> float:
        due = _first_due(rule, each)
        return math.inf if due is None or skipped is None else abs(due - skipped)

    return min(gap, there, key=distance_ms)


def _first_due(rule: Rule, gap: Gap) -> int | None:
    return next(dues(with_gaps(rule, ()), gap.first_unix_ms - 1, gap.last_unix_ms), None)


def moved(gap: Gap, rule: Rule, zone: str) -> Gap:
    """Return a skip at the same local times of another zone, if its due times move with that."""
    here = replace(rule, calendar=None)
    before, after = (next_due(it, gap.first_unix_ms - 1) for it in (here, replace(here, zone=zone)))
    if gap.kind != "skip" or before == after:
        return gap
    first, end = (
        parse_time(local_time(each, rule.zone).replace(tzinfo=None).isoformat(), zone)
        for each in (gap.first_unix_ms, gap.last_unix_ms + 1)
    )
    return replace(gap, first_unix_ms=first, last_unix_ms=max(first, end - 1))


def pausing_until(schedule: Schedule, until_unix_ms: int, now_unix_ms: int) -> Schedule:
    """Return a schedule that is due again from a time on, in place of any other pause.

    Raises:
        Misuse: that time has passed.
    """
    if until_unix_ms <= now_unix_ms + 1:
        detail = f"until {iso(until_unix_ms, schedule.rule.zone)}: that time has passed"
        raise Misuse(detail, ErrorCode.INVALID_OPTION)
    if paused_until(schedule.rule, now_unix_ms) == until_unix_ms and not schedule.paused:
        return schedule
    resumed = replace(ending(schedule, "pause", now_unix_ms), paused=False)
    return adding(resumed, Gap("pause", now_unix_ms + 1, until_unix_ms - 1), now_unix_ms)


def copy_of(schedule: Schedule, now_unix_ms: int) -> Schedule:
    """Return what a duplicate begins with: no gaps, and paused if the original is in any way."""
    is_paused = schedule.paused or paused_until(schedule.rule, now_unix_ms) is not None
    return replace(schedule, rule=with_gaps(schedule.rule, ()), paused=is_paused)


def adding(schedule: Schedule, gap: Gap, now_unix_ms: int) -> Schedule:
    """Return a schedule with one more gap, and without the oldest ones."""
    past = [each for each in gaps_of(schedule.rule) if each.last_unix_ms < now_unix_ms]
    kept = [each for each in gaps_of(schedule.rule) if each not in past[:-PAST_GAPS_KEPT]]
    return replace(schedule, rule=with_gaps(schedule.rule, [*kept, gap]))


def ending(
    schedule: Schedule, kind: str, now_unix_ms: int, only: Collection[Gap] | None = None
) -> Schedule:
    """Return a schedule whose gaps of one kind end now; what they have left out stays out."""
    gaps = [
        replace(each, last_unix_ms=min(each.last_unix_ms, now_unix_ms))
        if each.kind == kind and (only is None or each in only)
        else each
        for each in gaps_of(schedule.rule)
    ]
    left = (each for each in gaps if each.first_unix_ms <= each.last_unix_ms)
    return replace(schedule, rule=with_gaps(schedule.rule, left))


def agree_until(old: Rule, new: Rule, after_unix_ms: int, until_unix_ms: int) -> bool:
    """Tell whether two rules differ only in calendars, and not in a period's few due times."""
    if old == new or replace(old, calendar=new.calendar) != new:
        return old == new
    before, after = (
        list(islice(dues(rule, after_unix_ms, until_unix_ms), COUNT_MAX)) for rule in (old, new)
    )
    return before == after and len(before) < COUNT_MAX
