"""Checks cron lines, rewrites them for `cronsim`, and describes them in English."""

import re
from functools import lru_cache

lazy from cronsim import CronSim, CronSimError

from coord.errors import ErrorCode, error_from
from coord.workers.timetable.zones import wall_at

LINE_CHARS_MAX = 200
_LINES_CACHED = 32_768
NAMED_LINES = {
    "@hourly": "0 * * * *",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@weekly": "0 0 * * 0",
    "@monthly": "0 0 1 * *",
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
}
_SYNTAX_HELP = (
    "the fields are minute (0-59), hour (0-23), day-of-month (1-31, L, LW), month (1-12, JAN-DEC) "
    "and day-of-week (0-7, SUN-SAT, 5L, MON#1), with second (0-59) before them if there are six; "
    f"or use one of {' '.join(NAMED_LINES)}"
)
_RANGE = re.compile(r"(\w+)-(\w+)(?:/([1-9][0-9]*))?", re.ASCII)
_MONTHS = ("JAN", "FEB", "MAR", "APR", "MAY", "JUN", "JUL", "AUG", "SEP", "OCT", "NOV", "DEC")
_WEEKDAYS = ("SUN", "MON", "TUE", "WED", "THU", "FRI", "SAT")
_NUMBERS = {
    "month": {name: number for number, name in enumerate(_MONTHS, 1)},
    "day-of-week": {name: number for number, name in enumerate(_WEEKDAYS)},
}
CRON_FIELDS = (
    ("second", 0, 59),
    ("minute", 0, 59),
    ("hour", 0, 23),
    ("day-of-month", 1, 31),
    ("month", 1, 12),
    ("day-of-week", 0, 6),
)


def check_line(line: object) -> None:
    """Check a cron line.

    Raises:
        Misuse: it is invalid; the message names the field.
    """
    if not isinstance(line, str):
        raise error_from(ErrorCode.INVALID_OPTION, f"cron line {line!r:.100}: must be a str")
    problem = (
        f"more than {LINE_CHARS_MAX} characters"
        if len(line) > LINE_CHARS_MAX
        else _find_line_error(line)
    )
    if problem:
        detail = f"cron line {line[:LINE_CHARS_MAX]!r}: {problem}; {_SYNTAX_HELP}"
        raise error_from(ErrorCode.INVALID_OPTION, detail)


@lru_cache(maxsize=_LINES_CACHED)
def debian_line(line: str) -> str:
    """Rewrite the cron syntax that Debian's cron lacks: `?`, and wrapping ranges like 22-2."""
    fields = line.split()
    if len(fields) not in (5, 6):
        return line
    plain_fields = [
        "*"
        if field == "?" and kind[0].startswith("day")
        else ",".join(_expand_wrapping_range(part, *kind) for part in field.split(","))
        for field, kind in zip(fields, CRON_FIELDS[-len(fields) :], strict=True)
    ]
    return line if plain_fields == fields else " ".join(plain_fields)


def line_in_words(line: str) -> str:
    """Return a checked cron line in English: "At 07:00 on Monday through Friday"."""
    words = CronSim(debian_line(NAMED_LINES.get(line, line)), wall_at(0, 0)).explain()
    for ordinal in ("1st", "2nd", "3rd"):  # cronsim writes "31th"
        words = re.sub(f"(?<=[2-5]){ordinal[0]}th", ordinal, words)
    return re.sub("(29th|30th|31st) day of every month$", r"\g<0> that has one", words)


def misplaced_seconds(line: str) -> list[str]:
    """Return a message if a line may have been written with its seconds last, as for croniter."""
    fields = line.split()
    reordered = " ".join(fields[-1:] + fields[:-1])
    if len(fields) != 6 or fields[-1] in ("*", "?") or reordered.split() == fields:
        return []
    if len(line) > LINE_CHARS_MAX or _find_line_error(line) or _find_line_error(reordered):
        return []
    return [
        f'its seconds are first, so it means "{line_in_words(line)}"; croniter reads them last. '
        f'For "{line_in_words(reordered)}", write {reordered!r}'
    ]


def _expand_wrapping_range(part: str, field: str, lowest: int, highest: int) -> str:
    """Expand a wrapping range such as 22-2 into a list; return other parts unchanged."""
    match = _RANGE.fullmatch(part.upper())
    if match is None:
        return part
    names = _NUMBERS.get(field, {})
    first, last = (int(end) if end.isdigit() else names.get(end, -1) for end in match.group(1, 2))
    if not lowest <= last < first <= highest + (field == "day-of-week"):  # Sunday is also 7
        return part
    values = [*range(first, highest + 1), *range(lowest, last + 1)]
    return ",".join(map(str, values[:: int(match[3] or 1)]))


@lru_cache(maxsize=_LINES_CACHED)
def _find_line_error(line: str) -> str:
    """Return why a cron line is invalid, or "" if it is valid."""
    if line.startswith("@"):
        return "" if line in NAMED_LINES else "no such name"
    try:
        CronSim(debian_line(line), wall_at(0, 0))
    except CronSimError as error:
        return str(error).lower()
    except AssertionError, ValueError, TypeError:  # raised for unexpected input
        return "not understood"
    return ""
