"""Changes the column `exclude` in a bulk edit, without losing the days of single schedules."""

from collections.abc import Iterable

from coord.errors import Misuse
from coord.workers.jobs.run_info import local_time
from coord.workers.schedules.schedule import Schedule
from coord.workers.schedules.sheets.csv_file import cell_text
from coord.workers.schedules.sheets.rows import read_dates

EXCLUDE = "exclude"


def shared_days(schedules: Iterable[Schedule]) -> set[str]:
    """Return the days that all the schedules exclude."""
    days = [_excluded_days(schedule) for schedule in schedules]
    return set.intersection(*days) if days else set()


def exclude_cell(schedule: Schedule, cell: str, shared: set[str], now_unix_ms: int) -> str:
    """Return the new cell of one schedule. "+DAYS" adds days, and "-DAYS" removes them.

    Raises:
        Misuse: a date is invalid, or plain dates would replace an upcoming day that is not among
            the `shared` ones. An empty cell and a JSON list may replace any day.
    """
    text = cell_text(cell.strip())
    if not text or text.startswith("["):
        return cell
    current_days = _excluded_days(schedule)
    given_days = set(read_dates(text.lstrip("+-"), ""))
    if text.startswith("+"):
        return ";".join(sorted(current_days | given_days))
    if text.startswith("-"):
        return ";".join(sorted(current_days - given_days))
    today = local_time(now_unix_ms, schedule.rule.zone).date().isoformat()
    if lost_days := [day for day in current_days - given_days - shared if day >= today]:
        raise Misuse(
            f"the schedule has its own excluded days, and would run again on {min(lost_days)}; "
            f'write +{min(given_days)} to add days, or ["{min(given_days)}"] to replace them'
        )
    return cell


def _excluded_days(schedule: Schedule) -> set[str]:
    calendar = schedule.rule.calendar
    return {day.isoformat() for day in calendar.exclude} if calendar else set()
