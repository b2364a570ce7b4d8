"""The columns that say when a schedule is due. Pure functions.

Most rows have a `time` with `days` or a `date`. A row with `every`, `date` and `time` repeats in
local time. Any other rule has only `cron`, `every` or `at`.
"""

import re
from collections.abc import Mapping
from datetime import datetime, time

from coord.durations import exact_text, parse_ms
from coord.errors import Misuse
from coord.workers.jobs.run_info import local_time
from coord.workers.schedules.schedule import Cron, Every, Once, Recurring, Rule
from coord.workers.schedules.sheets.cells import DAILY, WEEKDAYS, read_days, time_text
from coord.workers.timetable.recurrence import parse_step, step_text
from coord.workers.timetable.times import iso, parse_time

KINDS = ("date", "days", "cron", "every", "at")  # a row has one of these
WHEN_COLUMNS = ("date", "days", "time", "cron", "every", "at")
_RECURRING = ("every", "date", "time")
_DAY = f"(?:[0-6]|{'|'.join(WEEKDAYS)})"
_SPAN = f"{_DAY}(?:-{_DAY})?"
_WEEKLY = re.compile(rf"(\d\d?) (\d\d?) \* \* (\*|{_SPAN}(?:,{_SPAN})*)", re.IGNORECASE)


def when_cells(rule: Rule) -> dict[str, str]:
    """Return the cells for a rule, without its zone and calendar."""
    match rule:
        case Every():
            return {"every": exact_text(rule.interval_ms)}
        case Recurring():
            start = datetime.fromisoformat(rule.start)
            return {
                "every": step_text(rule),
                "date": start.date().isoformat(),
                "time": time_text(start.time()),
            }
        case Once():
            moment = local_time(rule.at_unix_ms, rule.zone)
            day = moment.date().isoformat()
            clock = time_text(moment.time())
            if parse_time(f"{day}T{clock}", rule.zone) == rule.at_unix_ms:
                return {"date": day, "time": clock}
            return {"at": iso(rule.at_unix_ms, rule.zone)}  # a fraction, or the repeated hour
        case Cron():
            if not (match := _WEEKLY.fullmatch(rule.line)):
                return {"cron": rule.line}
            day_names = re.sub(r"\d", lambda digit: WEEKDAYS[int(digit[0])], match[3])
            days = DAILY if day_names == "*" else read_days(day_names)
            return {"days": days, "time": time_text(time(int(match[2]), int(match[1])))}


def when_settings(stored: Mapping[str, str], given: Mapping[str, str]) -> dict[str, str]:
    """Return the timing settings of a row, using `stored` cells for columns that it lacks.

    Raises:
        Misuse: the cells do not describe exactly one rule.
    """
    cells = {column: given[column] for column in WHEN_COLUMNS if given.get(column)}
    if not cells.keys() & KINDS:
        cells |= {
            column: stored[column] for column in KINDS if column in stored and column not in given
        }
    if {"every", "date"} <= stored.keys() and not cells.keys() & {"days", "cron", "at"}:
        cells |= {column: stored[column] for column in _RECURRING if column not in given}
    if "every" in cells and not cells.keys() & {"cron", "at"}:
        is_calendar_step = parse_ms(cells["every"]) is None and parse_step(cells["every"])
        if is_calendar_step or "date" in cells:
            return _recurring_settings(cells)
    kinds = [column for column in KINDS if column in cells]
    if len(kinds) != 1:
        filled = " and ".join(kinds) or "no days"
        raise Misuse(f"it has {filled}; give either a date, or days such as {DAILY} or Mon-Fri")
    if kinds[0] not in ("date", "days"):
        if "time" in cells:
            raise Misuse(f"time cannot be combined with {kinds[0]}; use it with days or a date")
        return cells
    if not (clock := given.get("time", stored.get("time"))):
        raise Misuse("it needs a time, such as 09:00")
    if "date" in cells:
        return {"at": f"{cells['date']}T{clock}"}
    numbers = (str(int(part)) for part in reversed(clock.split(":")))
    days = "*" if cells["days"] == DAILY else cells["days"].upper().replace(" ", ",")
    return {"cron": " ".join((*numbers, "* *", days))}


def _recurring_settings(cells: Mapping[str, str]) -> dict[str, str]:
    """Convert the cells `every`, `date` and `time` to `repeat` and `start`."""
    every = cells["every"]
    if parse_step(every) is None:
        raise Misuse(
            f"every {every!r:.50} with a date must be whole days, weeks or months, such as "
            "2 weeks; for a fixed interval, leave date and time empty"
        )
    if cells.keys() != {*_RECURRING}:
        raise Misuse(
            f"every {every!r:.50} needs its first run in the columns date and time, and no days"
        )
    return {"repeat": every, "start": f"{cells['date']}T{cells['time']}"}
