"""Reads columns that are not settings: fields of the console's form, and weekdays. No I/O."""

import re
from collections.abc import Mapping
from decimal import Decimal

from coord.errors import Misuse
from coord.workers.schedules.sheets.cells import (
    DateOrder,
    NumberCell,
    check_weekday,
    is_weekday,
    read_date,
    read_number,
)
from coord.workers.schedules.sheets.csv_file import cell_text
from coord.workers.schedules.sheets.times import KINDS

WEEKDAY = "weekday"  # only repeats what the date says
FORM_COLUMNS = {
    "run": "run",
    "unit": "unit",
    "days_to_keep": "days_to_keep",
    "days_to_keep_the_schedule_after_its_last_run": "days_to_keep",
}
_FIXED_INTERVAL = "at a fixed interval"
_RUN_CHOICES = {  # the combinations of columns that can describe each choice
    "on days of the week": ("days", "cron"),
    "on days of the month": ("cron",),
    "every few days, weeks or months": ("date and every",),
    _FIXED_INTERVAL: ("every",),
    "once, at a set time": ("date", "at"),
    "by a cron expression": ("cron",),
}
_UNITS = ("seconds", "minutes", "hours", "days", "weeks", "months")


def resolve_form_columns(cells: Mapping[str, str], dates: DateOrder) -> dict[str, str]:
    """Return a row in which settings replace "Run", "Unit", "Days to keep" and a weekday.

    Raises:
        Misuse: one of these cells is invalid, or contradicts another cell.
    """
    row = _without_weekday(cells, dates)
    unit = _normalize(row.pop("unit", ""))
    if unit:
        if unit not in _UNITS and f"{unit}s" not in _UNITS:
            raise Misuse(f"column Unit: {unit!r:.50} is not one of {', '.join(_UNITS)}")
        if row.get("every") != "":  # a unit may be filled down into rows with other rules
            row["every"] = _add_unit("Every", row.get("every", ""), unit)
    if "days_to_keep" in row:
        if "forget_after" in row:
            raise Misuse("Days to keep and forget_after are the same setting; delete one column")
        days = row.pop("days_to_keep")
        is_forever = _normalize(days) in ("", "forever")
        row["forget_after"] = "" if is_forever else _add_unit("Days to keep", days, "days")
    choice = _normalize(row.pop("run", ""))
    if choice:
        _check_run(choice, row)
    if choice == _FIXED_INTERVAL:
        # Both a stored first run and the unit "weeks" would mean a rule in local time.
        row = {"date": "", "time": ""} | row
        if unit.startswith("week"):
            weeks = Decimal(row["every"].split()[0])
            row["every"] = f"{weeks * 7} days"
    return row


def _without_weekday(cells: Mapping[str, str], dates: DateOrder) -> dict[str, str]:
    """Return a row without the weekday that accompanies its date; raise Misuse if it is wrong."""
    row = dict(cells)
    weekdays = [row.pop(WEEKDAY, "")]
    try:
        date = read_date(cell_text(row.get("date", "")), dates)
    except Misuse:  # there is no date, or its column reports the error
        return row
    days = row.get("days", "")
    if is_weekday(days) and not days.lower().endswith(("days", "tags")):  # a plural is a rule
        weekdays.append(days)
        row["days"] = ""
    for weekday in filter(is_weekday, weekdays):
        check_weekday(weekday, date, weekday)
    return row


def _check_run(choice: str, row: Mapping[str, str]) -> None:
    """Raise Misuse unless the "Run" choice is known and matches the filled columns."""
    if choice not in _RUN_CHOICES:
        choices = ", ".join(map(repr, _RUN_CHOICES))
        raise Misuse(f"column Run: {choice!r:.50} is not one of {choices}")
    filled = " and ".join(column for column in KINDS if row.get(column))
    if filled not in _RUN_CHOICES[choice]:
        needed = " or ".join(_RUN_CHOICES[choice])
        raise Misuse(
            f"column Run: {choice!r} needs a value in {needed}, but the row has {filled or 'none'}"
        )


def _add_unit(label: str, cell: str, unit: str) -> str:
    number = read_number(cell_text(cell), "." if isinstance(cell, NumberCell) else "")
    if not re.fullmatch(r"\d*\.?\d+", number):
        raise Misuse(f"column {label}: enter a number of {unit}, such as 2, not {cell!r:.50}")
    return f"{number} {unit}"


def _normalize(cell: str) -> str:
    return " ".join(cell_text(cell).lower().split())
