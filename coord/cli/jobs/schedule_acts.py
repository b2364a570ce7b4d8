"""The `coord schedule` commands pause, resume, remove and undo."""

import click

from coord.cli.jobs.confirmation import YES, confirm
from coord.cli.jobs.schedule_store import signed, with_schedules
from coord.cli.output import Format, print_json, print_table, write_out
from coord.workers.errors import UnknownSchedule
from coord.workers.schedules.store import ScheduleStore


@click.command(name="pause")
@click.argument("name")
@signed
@write_out()
@with_schedules
async def pause(store: ScheduleStore, form: Format, name: str, by: str, why: str) -> None:
    """Pause a schedule until it is resumed. Jobs that are already enqueued still run.

    \b
    Example:
        coord schedule pause report --why "the printer is broken"
    """
    _done(form, name, await store.pause(name, by=by, why=why), "paused")


@click.command(name="resume")
@click.argument("name")
@signed
@write_out()
@with_schedules
async def resume(store: ScheduleStore, form: Format, name: str, by: str, why: str) -> None:
    """Resume a paused schedule. Due times during the pause are skipped.

    \b
    Example:
        coord schedule resume report
        coord schedule backfill report --from 2026-11-20 --to 2026-11-22
    """
    _done(form, name, await store.resume(name, by=by, why=why), "resumed")


@click.command(name="remove")
@click.argument("name")
@click.option(
    "--forget", is_flag=True, help="Also delete its history and counters; cannot be undone."
)
@YES
@signed
@write_out()
@with_schedules
async def remove(
    store: ScheduleStore, form: Format, name: str, forget: bool, yes: bool, by: str, why: str
) -> None:
    """Remove a schedule. Its history is kept, so `undo` restores it.

    \b
    Example:
        coord schedule remove report --why "nobody reads it"
        coord schedule remove report --forget --yes
    """
    if not forget:
        _done(form, name, await store.remove(name, by=by, why=why), "removed")
        return
    edits = len(await store.history(name))
    if not edits and await store.get(name) is None:
        raise UnknownSchedule(name)
    confirm(f"delete schedule {name} and its {edits} edits", yes)
    count = await store.forget(name)
    if form is Format.JSON:
        print_json({"name": name, "edits": count})
    elif form is Format.TABLE:
        print_table(("name", "edits"), [(name, count)])
    else:
        click.echo(f"{name} deleted, {count} edits")


@click.command(name="undo")
@click.argument("name")
@click.option(
    "--to",
    type=click.IntRange(0),
    help="Number of the version to restore; 0 for the state before the first.",
)
@signed
@write_out()
@with_schedules
async def undo(
    store: ScheduleStore, form: Format, name: str, to: int | None, by: str, why: str
) -> None:
    """Restore the previous version as a new edit. Repeated, it goes back further.

    \b
    Example:
        coord schedule undo report
        coord schedule undo report --to 3
    """
    _done(form, name, await store.undo(name, to=to, by=by, why=why), "undone")


def _done(form: Format, name: str, revision: int, what: str) -> None:
    if form is Format.JSON:
        print_json({"name": name, "revision": revision})
    elif form is Format.TABLE:
        print_table(("name", "what", "revision"), [(name, what, revision)])
    else:
        click.echo(f"{name} {what}")
