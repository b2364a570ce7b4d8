"""Times that count from the due time of a run: a time of day ("06:00") or a duration ("90m")."""

import re
from datetime import datetime, time, timedelta

from coord.errors import ErrorCode, Misuse
from coord.workers.jobs.checks import YEAR_MS
from coord.workers.jobs.run_info import local_time

_TIME_OF_DAY = re.compile(r"([01]?[0-9]|2[0-3]):([0-5][0-9])(?::([0-5][0-9]))?")
_DURATION = re.compile(r"([0-9]{1,12}) ?(ms|s|m|min|h|d)")
_UNITS_MS = {"d": 86_400_000, "h": 3_600_000, "m": 60_000, "min": 60_000, "s": 1_000, "ms": 1}


def relative_text(value: str | time | timedelta) -> str:
    """Return a relative time as it is stored."""
    if isinstance(value, timedelta):
        total_ms = value // timedelta(milliseconds=1)
        unit = next(unit for unit, size_ms in _UNITS_MS.items() if total_ms % size_ms == 0)
        return f"{total_ms // _UNITS_MS[unit]}{unit}"
    return value.isoformat() if isinstance(value, time) else value


def parse_relative(what: str, text: str) -> time | int:
    """Return a time of day, or a duration in milliseconds.

    Raises:
        Misuse: the text is neither; the message begins with `what`.
    """
    if clock := _TIME_OF_DAY.fullmatch(text.strip()):
        return time(int(clock[1]), int(clock[2]), int(clock[3] or 0))
    found = _DURATION.fullmatch(text.strip())
    if found and 0 < (after_ms := int(found[1]) * _UNITS_MS[found[2]]) <= YEAR_MS:
        return after_ms
    raise Misuse(
        f"{what} {text!r:.100}: write a time of day, such as 07:00, or a duration of up to a year "
        "after the due time, such as 90m or 2h",
        ErrorCode.INVALID_OPTION,
    )


def resolve_relative(text: str, due_unix_ms: int, zone: str) -> int:
    """Return the Unix milliseconds that a valid relative time means for one due time.

    A time of day is its first occurrence that is not before the due time. One that the clock skips
    is read as if the clock had not yet been set forward.
    """
    relative = parse_relative("time", text)
    if isinstance(relative, int):
        return due_unix_ms + relative
    due = local_time(due_unix_ms, zone)
    candidates = (
        datetime.combine(due.date() + timedelta(days=days), relative.replace(fold=fold), due.tzinfo)
        for days, fold in ((0, 0), (0, 1), (1, 0))
    )
    return next(at for each in candidates if (at := round(each.timestamp() * 1000)) >= due_unix_ms)
