"""Calendar arithmetic and parsing for `Recurring` rules. All times are naive local times.

If the local time does not exist, the run is due when the clock changes. If it occurs twice, only
the first counts. Changing `zone` keeps the local time.
"""

import re
from calendar import monthrange
from collections.abc import Iterator
from contextlib import suppress
from datetime import datetime, timedelta
from itertools import count

from coord.errors import Misuse
from coord.workers.timetable.rules import CalendarUnit, Recurring

_STEP = re.compile(r"(?:every )?([0-9]{1,6})? ?([a-z]+)")
_WORDS: dict[tuple[int, CalendarUnit], str] = {
    (1, "days"): "d day days daily",
    (1, "weeks"): "w week weeks weekly",
    (2, "weeks"): "fortnight fortnightly",
    (1, "months"): "mo month months monthly",
    (3, "months"): "quarter quarterly",
    (12, "months"): "y year years yearly",
}
_STEP_OF = {word: step for step, words in _WORDS.items() for word in words.split()}


def local_times(rule: Recurring, since: datetime) -> Iterator[datetime]:
    """Yield the local times of a rule in order, starting at most one step before `since`."""
    start = datetime.fromisoformat(rule.start)
    with suppress(OverflowError, ValueError):  # the sequence ends with the year 9999
        if rule.unit == "months":
            elapsed_months = (since.year - start.year) * 12 + since.month - start.month
            for index in count(max(0, elapsed_months // rule.interval)):
                yield _add_months(start, index * rule.interval)
        else:
            step = timedelta(**{rule.unit: rule.interval})
            for index in count(max(0, (since - start) // step)):
                yield start + index * step


def parse_step(text: str) -> tuple[int, CalendarUnit] | None:
    """Return the interval and unit of "2 weeks" or "monthly"; None for any other text."""
    match = _STEP.fullmatch(" ".join(text.lower().split()))
    if match is None or match[2] not in _STEP_OF:
        return None
    size, unit = _STEP_OF[match[2]]
    return int(match[1] or 1) * size, unit


def step_text(rule: Recurring) -> str:
    """Return the step of a rule, such as "2 weeks" or "1 month"."""
    return f"{rule.interval} {rule.unit.removesuffix('s') if rule.interval == 1 else rule.unit}"


def check_start(text: str) -> None:
    """Check the start of a rule.

    Raises:
        Misuse: the text is not a local date and time in whole seconds.
    """
    with suppress(ValueError):
        start = datetime.fromisoformat(text)
        if start.tzinfo is None and not start.microsecond and start.year > 1970:
            return
    raise Misuse(
        f"start {text!r:.100}: write a local date and time after 1970, such as 2027-03-02T18:00, "
        "and give the time zone separately"
    )


def _add_months(start: datetime, months: int) -> datetime:
    """Add months to a time, using the last day of the month if that month is too short."""
    year, month_index = divmod(start.year * 12 + start.month - 1 + months, 12)
    last_day = monthrange(year, month_index + 1)[1]
    return start.replace(year=year, month=month_index + 1, day=min(start.day, last_day))
