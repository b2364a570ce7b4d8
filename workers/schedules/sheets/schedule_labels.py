"""What to call a schedule in front of people, who never chose a derived name. Pure functions."""

import re

from coord.workers.schedules.message import text_of
from coord.workers.schedules.schedule import Schedule

# Eight digits are more likely a date or a customer's number, unless a time and a date precede them,
# in either order. `format.js` has this rule too.
_TIME_AND_DATE = r"(\d\d-\d\d-\d{4}-\d\d-\d\d|\d{4}-\d\d-\d\d-\d\d-\d\d)"
_DERIVED_NAME = re.compile(rf".*(-(?!\d{{8}})|{_TIME_AND_DATE}.*-)[0-9a-f]{{8}}(-\d+)?")
_TEXT_CHARS_MAX = 60


def is_derived_name(name: str) -> bool:
    """Tell whether a name looks like one that an import derives from a row."""
    return _DERIVED_NAME.fullmatch(name) is not None


def as_derived_name(key: str) -> str:
    """Return the name for a new row's key, with a letter in its hash if it needs one."""
    return key if is_derived_name(key) else f"{key[:-1]}a"


def schedule_label(schedule: Schedule) -> str:
    """Return the title, or else the name. The start of the message replaces a derived name."""
    if schedule.title or not is_derived_name(schedule.name):
        return schedule.title or schedule.name
    text = " ".join(text_of(schedule).split())
    return f"{text[:_TEXT_CHARS_MAX]}…" if len(text) > _TEXT_CHARS_MAX else text or schedule.name
