"""`coord schedule set`: create or change a schedule."""

from collections.abc import Sequence
from itertools import islice
from typing import Any

import click

from coord.cli.jobs.parts.application import check_option, using_catalog
from coord.cli.jobs.parts.known_names import known_option, warn_if_unrunnable
from coord.cli.jobs.parts.schedule_store import signed, with_schedules
from coord.cli.jobs.schedules.schedule_options import GivenOptions, schedule_options
from coord.cli.option_help import CommonFirstCommand
from coord.cli.output import Format, Table, print_result, write_out
from coord.recipes.parts.timer import WallTimer
from coord.workers import json_form
from coord.workers.formatting.schedule_text import COLUMNS, as_json, line, row, zone_of
from coord.workers.schedules.checks import check_schedule
from coord.workers.schedules.pauses.gaps import copy_of
from coord.workers.schedules.schedule import Schedule
from coord.workers.schedules.store import ScheduleStore
from coord.workers.timetable.times import dues, iso

SHOWN = 5


@click.command(
    name="set",
    cls=CommonFirstCommand,
    common=("cron", "zone", "every_ms", "job", "pipeline", "queue", "dry_run", "app"),
)
@click.argument("name")
@click.argument("arguments", nargs=-1, metavar="[NAME=VALUE]...")
@schedule_options
@click.option("--like", metavar="NAME", help="Copy this schedule's settings to the new schedule.")
@click.option(
    "--dry-run", is_flag=True, help="Print the next scheduled times without changing anything."
)
@click.option(
    "--next-period/--send-again",
    default=None,
    help="Whether an occurrence that has already run stays done (the default), or runs again "
    "at its new time (the default with --at, an --every below a day, another function, "
    "or a much later day of the week, month or year). A single push that was stopped halfway goes "
    "only to the rest, unless you pass --send-again. Pass either flag alone to change that choice.",
)
@check_option
@known_option
@signed
@write_out()
@with_schedules
async def set_(
    store: ScheduleStore,
    form: Format,
    name: str,
    arguments: Sequence[str],
    app: str | None,
    checks: bool,
    like: str | None,
    dry_run: bool,
    next_period: bool | None,
    only_known: bool,
    by: str,
    why: str,
    **options: Any,
) -> None:
    """Create or change the schedule NAME. The change takes effect immediately.

    Options and arguments that are not given keep their values. A new job has the options that its
    function is declared with, and arguments are checked against that function. The declaration
    comes from the application in -A, or else from the workers.

    \b
    Example:
        coord schedule set report --cron '0 7 * * MON-FRI' --zone Europe/Berlin --job send to=ann
        coord schedule set report --zone America/New_York --why "moved office"
        coord schedule set sweep --every 30 --job sweep --overlap skip --jitter 5
        coord schedule set nightly --cron '0 3 * * *' --pipeline nightly.yaml
    """
    stored = await store.get(name)
    base = old = stored.schedule if stored else None
    if like is not None:
        if old is not None:
            raise click.UsageError(
                f"--like is for a new schedule, and there already is {name}; choose another name, "
                "or omit --like"
            )
        base = copy_of((await store.find(like)).schedule, store.timer.now_unix_ms())
    async with using_catalog(store.client, store.places.space, checks=checks) as catalog:
        request = GivenOptions(name, app, arguments, options, catalog)
        schedule = request.schedule(base)
    if dry_run:
        check_schedule(schedule)
        preview = await store.preview(old, schedule, next_period=next_period)
        for change in preview.occurrences:
            if change.text not in preview.warnings:
                click.echo(change.text, err=True)
        for warning in preview.warnings:
            click.echo(f"warning: {warning}", err=True)
        _print_dry(preview.schedule, form)
        return
    for queue, job in schedule.kinds_of_jobs:
        await warn_if_unrunnable(
            store.client, store.places.space, queue, job, only_known=only_known
        )
    await store.update(
        name,
        lambda _: schedule,
        by=by,
        why=why,
        revision=stored.revision if stored else 0,
        next_period=next_period,
    )
    listed = await store.get(name)
    assert listed is not None
    print_result(
        form, lambda: as_json(listed), lambda: line(listed), lambda: Table(COLUMNS, [row(listed)])
    )


def _print_dry(schedule: Schedule, form: Format) -> None:
    times = list(islice(dues(schedule.rule, WallTimer().now_unix_ms(), 2**63), SHOWN))
    print_result(
        form,
        lambda: {**json_form.as_json(schedule), "dues_unix_ms": times},
        (iso(due, zone_of(schedule.rule)) for due in times),
    )
