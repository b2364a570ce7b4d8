"""Days in a time zone and their scheduled times, for lists, calendars and grids. No I/O."""

from calendar import monthrange
from collections.abc import Sequence
from contextlib import suppress
from datetime import date, timedelta
from functools import lru_cache
from itertools import islice, pairwise
from typing import Any, NamedTuple

from coord.errors import Misuse
from coord.workers.timetable.rules import Rule
from coord.workers.timetable.times import dues, iso, parse_time

TIMES_SHOWN = 3  # of one schedule on one day
YEARS = range(1971, 9000)
_FROM_TODAY = {"yesterday": -1, "": 0, "today": 0, "tomorrow": 1}


class Day(NamedTuple):
    """An ISO 8601 date, with its exclusive start and inclusive end in Unix milliseconds."""

    date: str
    after_unix_ms: int
    until_unix_ms: int

    @property
    def month(self) -> str:
        """The day's month, such as "2027-03"."""
        return self.date[:7]


def date_of(text: str, zone: str, now_unix_ms: int) -> date:
    """Parse a date such as "2027-03-01" or "tomorrow". An empty text means today.

    Raises:
        Misuse: the text or the zone is invalid.
    """
    if text in _FROM_TODAY:
        return date.fromisoformat(iso(now_unix_ms, zone)[:10]) + timedelta(_FROM_TODAY[text])
    with suppress(ValueError):
        day = date.fromisoformat(text)
        if day.year in YEARS:
            return day
    detail = (
        f"{text!r:.100} is not a date in the years {YEARS[0]} to {YEARS[-1]}, such as 2027-03-01"
    )
    raise Misuse(detail)


def days_from(first: date, count: int, zone: str) -> list[Day]:
    """Return consecutive days; where clocks change, one has 23 or 25 hours."""
    dates = [(first + timedelta(offset)).isoformat() for offset in range(count + 1)]
    bounds = pairwise(parse_time(day, zone) - 1 for day in dates)
    return [Day(day, *span) for day, span in zip(dates[:-1], bounds, strict=True)]


def month_of(text: str, zone: str, now_unix_ms: int) -> list[Day]:
    """Return the days of a month such as "2027-03", or of the current one for ""."""
    first = date_of(text and f"{text}-01", zone, now_unix_ms).replace(day=1)
    return days_from(first, monthrange(first.year, first.month)[1], zone)


def due_days(rule: Rule, days: Sequence[Day], now_unix_ms: int) -> dict[str, dict[str, Any]]:
    """Map each date to its first upcoming scheduled `times`, and whether it has `more`."""
    times_by_date = {}
    for day in days:
        if day.until_unix_ms > now_unix_ms:
            after_unix_ms = max(day.after_unix_ms, now_unix_ms)
            if times := first_due_times(rule, after_unix_ms, day.until_unix_ms, TIMES_SHOWN + 1):
                times_by_date[day.date] = {
                    "times": times[:TIMES_SHOWN],
                    "more": len(times) > TIMES_SHOWN,
                }
    return times_by_date


@lru_cache(maxsize=16_384)  # an open page asks again whenever any schedule starts a run
def first_due_times(
    rule: Rule, after_unix_ms: int, until_unix_ms: int, limit: int
) -> tuple[int, ...]:
    """Return up to `limit` scheduled times after one time, up to and including another."""
    return tuple(islice(dues(rule, after_unix_ms, until_unix_ms), limit))
