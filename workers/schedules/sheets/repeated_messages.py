"""Warns about new rows whose message another schedule sends too. Pure functions."""

from collections.abc import Collection, Iterable

import msgspec

from coord.workers.functions.catalog import Catalog
from coord.workers.jobs.fields.encoded import SEAL
from coord.workers.json_form import as_json
from coord.workers.schedules.job_settings import readable_args
from coord.workers.schedules.schedule import Once, Schedule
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
        if due is None and other.name not in deleted:
            continue
        if (message := _message_of(other, catalog)) is None:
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
        message = _message_of(schedule, catalog)
        if warning := warnings.get((message, due)) or warnings.get((message, None)):
            found[schedule.name] = warning
    return found


def _message_of(schedule: Schedule, catalog: Catalog) -> bytes | None:
    """Return a value that is equal for schedules that send the same; None if that is unknown.

    Only the title tells what a job without arguments is for.
    """
    args, unreadable = readable_args(schedule.job.name, schedule.job.args, catalog)
    args.pop(SEAL, None)
    if schedule.pipeline or {*unreadable} - {SEAL} or not (args or schedule.title):
        return None
    return msgspec.json.encode((schedule.job.name, as_json(args) or schedule.title), order="sorted")
