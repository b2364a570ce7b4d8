"""Writes Celery's `crontab` as a cron line with the same scheduled times.

Celery has expanded each field to a set of numbers, which is what counts. A field is kept as it was
written if a cron line gives the same numbers.
"""

from collections.abc import Iterable, Iterator
from datetime import datetime
from itertools import groupby
from typing import Any

from cronsim import CronSim, CronSimError

from coord.errors import Misuse
from coord.workers.timetable.cron_syntax import check_line
from coord.workers.timetable.zones import find_zone

_FIELDS = (
    ("minute", "minutes", range(60)),
    ("hour", "hours", range(24)),
    ("day_of_month", "days", range(1, 32)),
    ("month_of_year", "months", range(1, 13)),
    ("day_of_week", "weekdays", range(7)),
)
"""Celery's name of each field, that of `cronsim`, and its range."""
_NAME_CHARS = 3
_OF_THE_MACHINE = "localtime"


def cron_line(when: Any) -> str | None:
    """Return the cron line of a `crontab`, or None if there is none.

    There is none if it restricts both the day of the month and the day of the week: Celery requires
    both to match, cron only one.
    """
    fields = [_field(when, number) for number in range(len(_FIELDS))]
    line = " ".join(fields)
    if "*" not in (fields[2], fields[4]):
        return None
    try:
        check_line(line)
    except Misuse:  # too long
        return None
    return line


def zone_name(zone: object) -> str | None:
    """Return the name of a time zone in the IANA database, or None if it has none."""
    name = str(zone)
    try:
        find_zone(name)
    except Misuse:
        return None
    return None if name == _OF_THE_MACHINE else name


def _field(when: Any, position: int) -> str:
    name, _, whole = _FIELDS[position]
    numbers: set[int] = getattr(when, name)
    if numbers == set(whole):
        return "*"
    text = _as_written(getattr(when, f"_orig_{name}"))
    return text if _numbers(text, position) == numbers else ",".join(_ranges(numbers))


def _as_written(value: Any) -> str:
    """Return a field in the syntax of cron, which has only the short names, such as MON."""
    text = str(value) if isinstance(value, str | int) else ",".join(map(str, sorted(value)))
    words = "".join(char if char.isalpha() else f" {char} " for char in text).split()
    return "".join(word[:_NAME_CHARS] for word in words).upper()


def _numbers(text: str, position: int) -> set[int]:
    """Return the numbers that cron reads in a field; none if it does not understand it."""
    fields = ["*"] * len(_FIELDS)
    fields[position] = text
    _, attribute, whole = _FIELDS[position]
    try:
        numbers: set[int] = getattr(CronSim(" ".join(fields), datetime(2000, 1, 1)), attribute)  # noqa: DTZ001
    except CronSimError, ValueError:
        return set()
    return numbers & set(whole) | {
        0 for number in numbers if number not in whole
    }  # 7 is Sunday, too


def _ranges(numbers: Iterable[int]) -> Iterator[str]:
    """Yield numbers as in "1-5", "7"."""
    for _, group in groupby(enumerate(sorted(numbers)), lambda pair: pair[1] - pair[0]):
        run = [number for _, number in group]
        yield str(run[0]) if len(run) == 1 else f"{run[0]}-{run[-1]}"
