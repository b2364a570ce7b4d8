"""`coord schedule`: inspect, create and change schedules."""

from typing import get_args

import click

from coord.cli.jobs.parts.redraw import shown, watch_option
from coord.cli.jobs.parts.schedule_store import search_options, with_schedules
from coord.cli.lazy_commands import LazyCommands
from coord.cli.output import Format, Table, print_result, write_out
from coord.workers.errors import UnknownSchedule
from coord.workers.formatting.change_text import declared_json, drift_lines, drift_word
from coord.workers.formatting.schedule_text import (
    COLUMNS,
    as_json,
    line,
    lines,
    row,
    version_json,
    version_line,
    zone_of,
)
from coord.workers.reconcile.plan import Drift
from coord.workers.schedules.queries.listing import Search, SortBy, rank_of
from coord.workers.schedules.store import ScheduleStore
from coord.workers.timetable.times import iso

_IN_OTHER_MODULES = {
    "actions": "schedule_undo:actions",
    "backfill": "schedule_runs:backfill",
    "continue": "schedule_acts:continue_",
    "day": "schedule_day:day",
    "edit": "schedule_sheets:edit",
    "expire": "schedule_acts:expire",
    "export": "schedule_sheets:export",
    "import": "schedule_sheets:import_",
    "intervals": "schedule_runs:intervals",
    "mark-done": "schedule_runs:mark_done",
    "occurrences": "schedule_occurrences:occurrences",
    "pause": "schedule_acts:pause",
    "remove": "schedule_acts:remove",
    "removed": "schedule_undo:removed",
    "resume": "schedule_acts:resume",
    "run": "schedule_runs:run",
    "runs": "schedule_runs:runs",
    "set": "schedule_set:set_",
    "signal": "schedule_runs:signal",
    "skip": "schedule_acts:skip",
    "stop-runs": "schedule_acts:stop_runs_",
    "undo": "schedule_undo:undo",
}


@click.group(name="schedule", commands=LazyCommands("coord.cli.jobs.schedules", _IN_OTHER_MODULES))
def schedule() -> None:
    """Manage schedules, which enqueue jobs by cron expressions, at intervals or once.

    \b
    Example:
        coord schedule set report --cron '0 7 * * MON-FRI' --zone Europe/Berlin --job send to=ann
        coord schedule list
        coord schedule undo report
    """


@schedule.command(name="list")
@search_options
@click.option(
    "--sort",
    type=click.Choice(get_args(SortBy)),
    default="name",
    show_default=True,
    help="Sort order, such as by next run or by most recent edit.",
)
@watch_option
@write_out()
@with_schedules
async def list_(
    store: ScheduleStore, form: Format, watch: bool, search: Search, sort: SortBy
) -> None:
    """List schedules: name, job, rule, and when each fires next.

    \b
    Example:
        coord schedule list
        coord schedule list --search 'free shipping' --failed --sort next
        coord schedule list --watch -w table
    """

    async def show_all() -> None:
        schedules = [*await store.list()]
        drift = await store.drift()
        if search != Search():
            names = {*await store.names(search.text, paused=search.paused, failed=search.failed)}
            schedules = [listed for listed in schedules if listed.schedule.name in names]
        now_unix_ms = store.timer.now_unix_ms()
        schedules.sort(key=lambda listed: rank_of(listed.schedule, sort, now_unix_ms))
        rows = ((*row(listed), drift_word(drift.get(listed.schedule.name))) for listed in schedules)
        print_result(
            form,
            (
                as_json(listed) | declared_json(drift.get(listed.schedule.name))
                for listed in schedules
            ),
            (
                f"{line(listed)}  {drift_word(drift.get(listed.schedule.name))}".rstrip()
                for listed in schedules
            ),
            Table((*COLUMNS, "source"), rows),
        )

    await shown(store.client, store.places.space.schedules, show_all, watch=watch)


@schedule.command(name="show")
@click.argument("name")
@write_out()
@with_schedules
async def show(store: ScheduleStore, form: Format, name: str) -> None:
    """Show a schedule's details and recent jobs.

    \b
    Example:
        coord schedule show report
    """
    listed = await store.find(name)
    fired = await store.firings(name)
    active_run = await store.standing(name)
    drift = (await store.drift(name)).get(name)
    print_result(
        form,
        lambda: as_json(listed, fired, active_run) | declared_json(drift),
        lambda: (*lines(listed, fired, active_run), *drift_lines(drift or Drift(""))),
        lambda: Table(COLUMNS, [row(listed)]),
    )


@schedule.command(name="next")
@click.argument("name")
@click.option(
    "-n",
    "--count",
    type=click.IntRange(1, 1000),
    default=5,
    show_default=True,
    help="Number of scheduled times.",
)
@write_out()
@with_schedules
async def next_(store: ScheduleStore, form: Format, name: str, count: int) -> None:
    """Print a schedule's upcoming times.

    The times are calculated as if the schedule were not paused.

    \b
    Example:
        coord schedule next report
        coord schedule next report -n 20 -w json
    """
    listed = await store.find(name)
    times = await store.next(name, count)
    zone = zone_of(listed.schedule.rule)
    print_result(
        form,
        ({"due_unix_ms": due, "due": iso(due, zone)} for due in times),
        (iso(due, zone) for due in times),
        Table(("due", "due (UTC)"), ((iso(due, zone), iso(due)) for due in times)),
    )


@schedule.command(name="history")
@click.argument("name")
@write_out()
@with_schedules
async def history(store: ScheduleStore, form: Format, name: str) -> None:
    """Show a schedule's edits, oldest first.

    Prints the author, time, reason and changes of each edit.

    The exit code is 1 if the schedule never existed, or its history was deleted.

    \b
    Example:
        coord schedule history report
        coord schedule undo report --to 3
    """
    versions = await store.history(name)
    if not versions:
        raise UnknownSchedule(name)
    befores = [None, *(version.edit.schedule for version in versions)]
    texts = list(map(version_line, versions, befores, strict=False))
    table = Table(("number", "edit"), (text.split("  ", 1) for text in texts))
    print_result(form, map(version_json, versions), texts, table)
