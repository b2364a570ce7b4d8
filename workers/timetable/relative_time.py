"""Times relative to a run's scheduled time: a time of day ("06:00") or a duration ("90m").

A run for a past day does not wait for a time that has passed. For a run that you start by hand
without `--due`, the time counts from the schedule's last scheduled time.
"""

import re
from datetime import datetime, time, timedelta

from coord.durations import exact_text, parse_ms
from coord.errors import Misuse
from coord.workers.jobs.calls.checks import YEAR_MS
from coord.workers.jobs.run_info import local_time

_HOURS = 24
_MINUTES = 60
_TIME_OF_DAY = re.compile(r"([01]?[0-9]|2[0-3]):([0-5][0-9])(?::([0-5][0-9]))?")


def relative_text(value: str | time | timedelta | float) -> str:
    """Return a relative time as it is stored; a number is seconds, like every duration.

    Raises:
        Misuse: it is a number such as 7.30, which may be meant as a time of day.
    """
    if isinstance(value, float) and 0 <= value < _HOURS:
        hour, minute = divmod(round(value * 100), 100)
        clock = f'"{hour:02}:{minute:02}"' if minute < _MINUTES else 'one such as "07:30"'
        detail = f"time {value}: for a time of day write {clock}, and for seconds {value:g}s"
        raise Misuse(detail)
    if isinstance(value, int | float):
        return f"{value}s"
    if isinstance(value, timedelta):
        return exact_text(value // timedelta(milliseconds=1))
    return value.isoformat() if isinstance(value, time) else value


def parse_relative(what: str, text: str) -> time | int:
    """Return a time of day, or a duration in milliseconds.

    Raises:
        Misuse: the text is neither; the message begins with `what`.
    """
    if clock := _TIME_OF_DAY.fullmatch(text.strip()):
        return time(int(clock[1]), int(clock[2]), int(clock[3] or 0))
    if (after_ms := parse_ms(text)) and after_ms <= YEAR_MS:
        return after_ms
    raise Misuse(
        f"{what} {text!r:.100}: write a time of day, such as 07:00, or a duration of up to a year "
        "after the due time, such as 90m or 2h"
    )


def resolve_relative(text: str, due_unix_ms: int, zone: str) -> int:
    """Resolve a valid relative time against a scheduled time, to Unix milliseconds.

    A time of day means its first occurrence at or after the scheduled time. A time that the clock
    skips is read as if the clock had not yet been set forward.
    """
    relative = parse_relative("time", text.lower())  # a stored "30M" means minutes
    if isinstance(relative, int):
        return due_unix_ms + relative
    due = local_time(due_unix_ms, zone)
    candidates = (
        datetime.combine(due.date() + timedelta(days=days), relative.replace(fold=fold), due.tzinfo)
        for days, fold in ((0, 0), (0, 1), (1, 0))
    )
    candidates_unix_ms = (round(candidate.timestamp() * 1000) for candidate in candidates)
    return next(unix_ms for unix_ms in candidates_unix_ms if unix_ms >= due_unix_ms)
