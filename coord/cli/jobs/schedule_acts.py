"""The `coord schedule` commands pause, resume, skip, remove, undo and expire."""

import click

from coord.cli.jobs.confirmation import YES, confirm
from coord.cli.jobs.schedule_store import signed, with_schedules
from coord.cli.output import Format, print_json, print_table, write_out
from coord.workers.errors import UnknownSchedule
from coord.workers.schedules.store import ScheduleStore
from coord.workers.timetable.times import iso
from coord.workers.views.schedule_text import next_text


@click.command(name="pause")
@click.argument("name")
@click.option("--until", metavar="TIME", help="Resume by itself: 2027-01-04, or with T08:00.")
@signed
@write_out()
@with_schedules
async def pause(
    store: ScheduleStore, form: Format, name: str, until: str | None, by: str, why: str
) -> None:
    """Pause a schedule until it is resumed. Jobs that are already enqueued still run.

    A time without an offset is in the schedule's zone, and a day stands for its beginning.

    \b
    Example:
        coord schedule pause report --why "the printer is broken"
        coord schedule pause report --until 2030-01-04
    """
    revision = await store.pause(name, until=until, by=by, why=why)
    _done(form, name, revision, f"paused until {until}" if until else "paused")


@click.command(name="skip")
@click.argument("name")
@click.option("--due", metavar="TIME", help="The day or due time to leave out. Default: the next.")
@click.option("--clear", is_flag=True, help="Take back all skips that are still to come.")
@signed
@write_out()
@with_schedules
async def skip(
    store: ScheduleStore, form: Format, name: str, due: str | None, clear: bool, by: str, why: str
) -> None:
    """Leave out the next due time of a schedule. Repeated, it leaves out one more.

    \b
    Example:
        coord schedule skip report --why "a holiday"
        coord schedule skip report --clear
    """
    if clear and due:
        raise click.UsageError("--due and --clear are mutually exclusive")
    if clear:
        revision = await store.unskip(name, by=by, why=why)
    else:
        revision = await store.skip(name, due=due, by=by, why=why)
    listed = await store.find(name)
    skips = ", ".join(iso(each, listed.schedule.rule.zone) for each in listed.skips_unix_ms)
    _done(form, name, revision, f"skips {skips or 'nothing'}; next {next_text(listed)}")


@click.command(name="expire")
@write_out()
@with_schedules
async def expire(store: ScheduleStore, form: Format) -> None:
    """Delete the schedules whose --forget-after has passed, and print their names.

    The steward does this by itself, unless its role may not edit schedules.

    \b
    Example:
        coord schedule expire
    """
    names = await store.expire()
    if form is Format.JSON:
        print_json(names)
    elif form is Format.TABLE:
        print_table(("name",), [(name,) for name in names])
    else:
        for name in names:
            click.echo(name)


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
