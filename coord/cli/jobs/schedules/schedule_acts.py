"""The `coord schedule` commands pause, resume, skip, stop-runs, continue, remove and expire.

With several names, one of them is an action on many, which has one undo.
"""

import click
import msgspec

from coord.cli.jobs.parts.confirmation import FAILED_JOBS, INTERRUPTED_JOBS, YES, confirm
from coord.cli.jobs.parts.schedule_store import STOP_RUNS, print_edit, signed, warn, with_schedules
from coord.cli.jobs.schedules.schedule_undo import print_action
from coord.cli.output import Format, Table, print_note, print_result, write_out
from coord.workers.errors import UnknownSchedule
from coord.workers.formatting.schedule_text import next_text
from coord.workers.jobs.families.stops import select_kind
from coord.workers.schedules.store import ScheduleStore
from coord.workers.timetable.times import iso, parse_time

NAMES = click.argument("names", metavar="NAME...", nargs=-1, required=True)


@click.command(name="pause")
@NAMES
@click.option("--until", metavar="TIME", help="When to resume: 2027-01-04 or 2027-01-04T08:00.")
@STOP_RUNS
@signed
@write_out()
@with_schedules
async def pause(
    store: ScheduleStore,
    form: Format,
    names: tuple[str, ...],
    until: str | None,
    stop_runs: bool,
    by: str,
    why: str,
) -> None:
    """Pause schedules.

    Unfinished runs continue, with a warning, unless you pass --stop-runs.

    A time without an offset is in the schedule's zone, and a date alone means the start of that
    day. An existing longer pause is not shortened.

    \b
    Example:
        coord schedule pause report --until 2030-01-04
        coord schedule pause report --stop-runs --why "the printer is broken"
    """
    if len(names) > 1:
        done = await store.act_on_many(
            "pause", names, until=until, stop_runs=stop_runs, by=by, why=why
        )
        print_action(form, done, "paused")
        return
    (name,) = names
    revision = await store.pause(name, until=until, by=by, why=why, stop_runs=stop_runs, warn=warn)
    listed = await store.get(name) if until else None
    is_until = listed and listed.paused_until_unix_ms == parse_time(
        until or "", listed.schedule.rule.zone
    )
    print_edit(form, name, revision, f"paused until {until}" if is_until else "paused")


@click.command(name="stop-runs")
@click.argument("name")
@write_out()
@with_schedules
async def stop_runs_(store: ScheduleStore, form: Format, name: str) -> None:
    """Cancel a schedule's unfinished and dead runs.

    Also cancels the jobs that they spawned, and pauses the schedule's backfill.

    Running jobs are asked to stop. This also works for a removed schedule.

    \b
    Example:
        coord schedule stop-runs report
    """
    stopped = await store.stop_runs(name)
    print_result(
        form,
        {"name": name, **msgspec.structs.asdict(stopped)},
        f"{name}: {stopped.cancelled} cancelled, {stopped.ending} asked to end",
        Table(("name", "cancelled", "ending"), [(name, stopped.cancelled, stopped.ending)]),
    )
    if stopped.stopped:
        print_note(form, lambda: warn(stopped.warning))


@click.command(name="continue")
@click.argument("name")
@click.option("--run", default="", metavar="ID", help="Default: the last run that spawned jobs.")
@FAILED_JOBS
@INTERRUPTED_JOBS
@click.option(
    "--corrected",
    is_flag=True,
    help="Start a run with the current settings instead, only for the recipients that were missed.",
)
@click.option("--force", is_flag=True, help="Use the old arguments even if they were corrected.")
@write_out()
@with_schedules
async def continue_(
    store: ScheduleStore,
    form: Format,
    name: str,
    run: str,
    failed: bool,
    interrupted: bool,
    corrected: bool,
    force: bool,
) -> None:
    """Start the remaining jobs of a stopped run.

    These are the jobs that the run has spawned. They keep their arguments, and finished jobs do not
    run again. A paused schedule stays paused. `coord schedule runs` shows the progress.

    \b
    Example:
        coord schedule continue newsletter
        coord schedule continue newsletter --failed
    """
    kind: str = select_kind(failed=failed, interrupted=interrupted)
    if not corrected:
        run_id = str(
            await store.continue_run(name, run, failed=failed, interrupted=interrupted, force=force)
        )
    elif kind == "stopped":
        run_id = str(await store.correct_run(name, run))
        kind = "corrected"
    else:
        raise click.UsageError(f"--corrected cannot be combined with --{kind}")
    print_result(
        form,
        {"name": name, "run": run_id},
        f"{name}: starting the {kind} jobs of run {run_id}",
        Table(("name", "run"), [(name, run_id)]),
    )


@click.command(name="skip")
@NAMES
@click.option("--due", metavar="TIME", help="The day or scheduled time to skip. Default: the next.")
@click.option("--clear", is_flag=True, help="Remove all upcoming skips.")
@signed
@write_out()
@with_schedules
async def skip(
    store: ScheduleStore,
    form: Format,
    names: tuple[str, ...],
    due: str | None,
    clear: bool,
    by: str,
    why: str,
) -> None:
    """Skip a schedule's next run.

    Repeat the command to skip one more run.

    \b
    Example:
        coord schedule skip report --why "a holiday"
        coord schedule skip report --clear
    """
    if clear and due:
        raise click.UsageError("--due and --clear are mutually exclusive")
    if len(names) > 1:
        if clear or due:
            raise click.UsageError("--due and --clear take one schedule")
        print_action(form, await store.act_on_many("skip", names, by=by, why=why), "skips its next")
        return
    (name,) = names
    if clear:
        revision = await store.unskip(name, by=by, why=why)
    else:
        revision = await store.skip(name, due=due, by=by, why=why)
    listed = await store.find(name)
    skips = ", ".join(
        iso(skip_unix_ms, listed.schedule.rule.zone) for skip_unix_ms in listed.skips_unix_ms
    )
    print_edit(form, name, revision, f"skips {skips or 'nothing'}; next {next_text(listed)}")


@click.command(name="expire")
@write_out()
@with_schedules
async def expire(store: ScheduleStore, form: Format) -> None:
    """Delete expired schedules.

    Deletes the schedules whose --forget-after has passed, and prints their names.

    The steward does this automatically, unless its role may not edit schedules.

    \b
    Example:
        coord schedule expire
    """
    names = await store.expire()
    print_result(form, names, names, Table(("name",), ((name,) for name in names)))


@click.command(name="resume")
@NAMES
@click.option("--at", metavar="TIME", help="Resume at this time instead of now.")
@signed
@write_out()
@with_schedules
async def resume(
    store: ScheduleStore, form: Format, names: tuple[str, ...], at: str | None, by: str, why: str
) -> None:
    """Resume paused schedules.

    Scheduled times during the pause do not run, unless the overlap policy is queue_all. A backfill
    can run them.

    With one name, ends all pauses of that schedule. With several names, ends one shared pause, such
    as that of a campaign. Schedules that have another pause stay paused.

    \b
    Example:
        coord schedule resume report
        coord schedule backfill report --from 2026-11-20 --to 2026-11-22
    """
    if len(names) == 1:
        revision = await store.resume(names[0], by=by, why=why, at=at, warn=warn)
        print_edit(form, names[0], revision, f"runs from {at} on" if at else "resumed")
    elif at:
        raise click.UsageError("--at takes one schedule")
    else:
        print_action(form, await store.act_on_many("resume", names, by=by, why=why), "resumed")


@click.command(name="remove")
@NAMES
@click.option(
    "--forget", is_flag=True, help="Also delete its history and counters; cannot be undone."
)
@STOP_RUNS
@YES
@signed
@write_out()
@with_schedules
async def remove(
    store: ScheduleStore,
    form: Format,
    names: tuple[str, ...],
    forget: bool,
    stop_runs: bool,
    yes: bool,
    by: str,
    why: str,
) -> None:
    """Remove schedules.

    `coord schedule undo` restores them, unless they were removed with --forget. Unfinished runs
    continue unless you pass --stop-runs.

    \b
    Example:
        coord schedule remove report --why "nobody reads it"
        coord schedule remove report --forget --yes
    """
    if len(names) > 1:
        if forget:
            raise click.UsageError("--forget takes one schedule")
        done = await store.act_on_many("remove", names, stop_runs=stop_runs, by=by, why=why)
        print_action(form, done, "removed")
        return
    (name,) = names
    if not forget:
        revision = await store.remove(name, by=by, why=why, stop_runs=stop_runs, warn=warn)
        print_edit(form, name, revision, "removed")
        return
    edits = len(await store.history(name))
    if not edits and await store.get(name) is None:
        raise UnknownSchedule(name)
    confirm(f"delete schedule {name} and its {edits} edits", yes)
    if stop_runs:  # paused first, so that it starts nothing more
        await (
            store.pause(name, stop_runs=True) if await store.get(name) else store.stop_runs(name)
        )
    elif runs := await store.unended(name):
        warn(f"unfinished runs continue: {' '.join(run.id for run in runs)}")
    count = await store.forget(name)
    print_result(
        form,
        {"name": name, "edits": count},
        f"{name} deleted, {count} edits",
        Table(("name", "edits"), [(name, count)]),
    )
