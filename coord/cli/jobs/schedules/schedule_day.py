"""`coord schedule day`: what was sent on a day, and what will be."""

from collections.abc import Callable
from typing import Any

import click
import msgspec
from attrs import evolve

from coord.cli.jobs.parts.schedule_store import with_schedules
from coord.cli.output import Format, Table, print_result, write_out
from coord.workers.doctor.approvals import describe_awaited_signals
from coord.workers.formatting.run_text import progress_text
from coord.workers.jobs.run_info import local_time
from coord.workers.schedules.queries.day_list import OUTCOMES, DayPage, DueTime
from coord.workers.schedules.store import ScheduleStore

NAMES_SHOWN = 10
LATE_MS = 60_000  # the line of a run that ended later says when


def day_filters(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add the options that select lines of a day."""
    options = (
        click.option("--zone", default="UTC", show_default=True, help="Time zone of the day."),
        click.option(
            "--search", "text", default="", help="Filter by words, including those in arguments."
        ),
        click.option(
            "--outcome",
            "outcomes",
            multiple=True,
            type=click.Choice(OUTCOMES),
            help="Only scheduled times with this outcome. Can be repeated.",
        ),
        click.option("--name", default="", help="Only this schedule, however often it is due."),
        click.option(
            "--overdue",
            is_flag=True,
            help="Only planned runs whose time has passed, as after a restore.",
        ),
    )
    for option in reversed(options):
        command = option(command)
    return command


@click.command(name="day")
@click.argument("day", default="today")
@day_filters
@write_out()
@with_schedules
async def day(store: ScheduleStore, form: Format, day: str, zone: str, **filters: Any) -> None:
    """List the scheduled runs of one day.

    Covers all schedules, and shows each run's outcome, title and text.

    DAY is a date, yesterday, today or tomorrow. Each line has the text that was sent, even if the
    schedule was edited or removed since. Omitted schedules are reported on standard error.

    \b
    Example:
        coord schedule day tomorrow --zone Asia/Kolkata
        coord schedule day yesterday --outcome failed --outcome missed -w json
    """
    page = await read_day(store, day, zone, **filters)
    occurrences = page.due_times
    states = ((line.id, line.outcome) for line in occurrences)
    notes = await describe_awaited_signals(store.job_space, states)
    rows = [
        _row(evolve(line, note=notes.get(line.id, line.note)), page.zone) for line in occurrences
    ]
    print_result(
        form,
        lambda: msgspec.to_builtins(occurrences),
        ("  ".join(filter(None, row)) for row in rows),
        Table(("time", "outcome", "name", "title", "text", "note"), rows),
    )
    report_omissions(page)


async def read_day(
    store: ScheduleStore, day: str, zone: str, *, overdue: bool = False, **filters: Any
) -> DayPage:
    """Return all lines of a day as one page."""
    page = await store.day(day, zone, limit=1_000, **filters)
    occurrences = [*page.due_times]
    while page.after:
        page = await store.day(page.day, zone, limit=1_000, after=page.after, **filters)
        occurrences += page.due_times
    return evolve(
        page, due_times=tuple(line for line in occurrences if line.is_overdue or not overdue)
    )


def report_omissions(page: DayPage) -> None:
    """Name the schedules that a list omits, on standard error."""
    for names, why in (
        (page.frequent, "left out, as they are due too often; see --name"),
        (page.forgotten, "runs of this day may have left the history; see --keep-runs"),
    ):
        if names:
            more = f" and {len(names) - NAMES_SHOWN} more" if names[NAMES_SHOWN:] else ""
            click.echo(f"{', '.join(names[:NAMES_SHOWN])}{more}: {why}", err=True)


def _row(due: DueTime, zone: str) -> tuple[str, ...]:
    at = local_time(due.at_unix_ms, zone)
    ended = local_time(due.ended_unix_ms, zone)
    late = f"ended {ended:%H:%M}" if ended.date() == at.date() else f"ended {ended:%Y-%m-%d %H:%M}"
    is_late = due.ended_unix_ms > due.at_unix_ms + LATE_MS
    progress = progress_text(due.progress) if due.progress else ""
    notes = [late if is_late else "", progress, due.note, due.by and f"by {due.by}", due.why]
    if due.moved_to_unix_ms:
        notes.insert(0, f"to {local_time(due.moved_to_unix_ms, zone):%Y-%m-%d %H:%M}")
    elif due.original_unix_ms:
        notes.append(f"originally {local_time(due.original_unix_ms, zone):%Y-%m-%d %H:%M}")
    note = "; ".join(filter(None, notes))
    texts = (" ".join(text.split()) for text in (due.title, due.text, note))
    return at.strftime("%H:%M:%S").removesuffix(":00"), due.outcome, due.name, *texts
