"""The hour, day, week, month or year in which people count the runs of a rule. Pure functions."""

from datetime import date, datetime, time, timedelta
from itertools import islice, pairwise

from attrs import frozen
from msgspec.structs import replace

from coord.workers.jobs.calls.checks import UNIX_MS_MAX
from coord.workers.jobs.run_info import local_time
from coord.workers.schedules.schedule import Every, Rule
from coord.workers.timetable.times import dues, find_zone, first_shown

HOUR_MS = 3_600_000
_DUES_COMPARED = 8
# With an hour to spare for daylight saving time.
_SHORTEST_HOURS = {"year": 365 * 24 - 1, "month": 28 * 24 - 1, "week": 7 * 24 - 1, "day": 2}


@frozen
class Period:
    """One hour, day, week, month or year, with its first and last Unix millisecond."""

    unit: str
    first: int
    last: int


def period_of(rule: Rule, unix_ms: int) -> Period | None:
    """Return the period of a rule around a time; None if it is due more than once an hour."""
    times = islice(dues(replace(rule, calendar=None), unix_ms - 1, UNIX_MS_MAX), _DUES_COMPARED)
    step_ms = min((b - a for a, b in pairwise(times)), default=24 * HOUR_MS)
    if isinstance(rule, Every):
        step_ms = rule.interval_ms
    local = local_time(unix_ms, rule.zone)
    if step_ms < HOUR_MS or local.year == date.max.year:
        return None
    unit = next((each for each, n in _SHORTEST_HOURS.items() if step_ms >= n * HOUR_MS), "hour")
    if unit == "hour":
        first = unix_ms - (local.minute * 60 + local.second) * 1000 - unix_ms % 1000
        return Period(unit, first, first + HOUR_MS - 1)
    first, end = (
        first_shown(find_zone(rule.zone), datetime.combine(day, time())) * 1000
        for day in _days(unit, local.date())
    )
    return Period(unit, first, end - 1)


def _days(unit: str, day: date) -> tuple[date, date]:
    """Return the first day of a period, and that of the next."""
    match unit:
        case "year":
            return date(day.year, 1, 1), date(day.year + 1, 1, 1)
        case "month":
            return day.replace(day=1), (day.replace(day=28) + timedelta(4)).replace(day=1)
        case "week":
            monday = day - timedelta(day.weekday())
            return monday, monday + timedelta(7)
    return day, day + timedelta(1)
