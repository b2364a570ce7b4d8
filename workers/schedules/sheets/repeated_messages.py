"""Warns about new rows whose message another schedule sends too. Pure functions."""

from collections.abc import Collection, Iterable

from coord.workers.functions.catalog import Catalog
from coord.workers.schedules.schedule import Once, Schedule
from coord.workers.schedules.sheets.moved_rows import message_of
from coord.workers.schedules.sheets.schedule_labels import schedule_label
from coord.workers.schedules.sheets.times import when_cells

type NextRuns = Iterable[tuple[Schedule, int | None]]
"""Schedules, each with the time of its next run, if it has one."""


def find_repeated_messages(
    created: NextRuns, others: NextRuns, deleted: Collection[str], catalog: Catalog
) -> dict[str, str]:
    """Return a warning for each created schedule that repeats a message, by name.

    Args:
        created: the schedules that an import creates.
        others: the schedules that have no row in the file, and that the import does not remove.
        deleted: the names of those that had a row in this sheet. Any time of theirs counts.
        catalog: decodes arguments.
    """
    warnings: dict[tuple[bytes | None, int | None], str] = {}  # by message and time; None is any
    for other, due in sorted(others, key=lambda pair: pair[1] or 0):
        if other.paused or (due is None and other.name not in deleted):
            continue
        if (message := message_of(other, catalog)) is None:
            continue
        subject = f"“{schedule_label(other)}”"
        if other.name not in deleted:
            warnings[message, due] = f"{subject} already sends the same message at the same time"
        elif due is not None:
            warnings[message, None] = (
                f"{subject} has the same message, and its row is gone; both are sent unless you "
                "remove it"
            )
        elif isinstance(other.rule, Once):
            time = " ".join(when_cells(other.rule).values())
            warnings[message, None] = (
                f"{subject} had the same message, and was due on {time}; this row sends it again"
            )
    found = {}
    for schedule, due in created if warnings else ():
        message = message_of(schedule, catalog)
        if warning := warnings.get((message, due)) or warnings.get((message, None)):
            found[schedule.name] = warning
    return found
