"""`coord schedule export`, `import` and `edit`: many schedules as the rows of a spreadsheet."""

import sys
from collections.abc import Awaitable, Callable, Iterator
from functools import partial
from typing import IO, Any

import click
import msgspec

from coord.cli.jobs.parts.confirmation import YES, announce, confirm_plan, write_file
from coord.cli.jobs.parts.schedule_store import STOP_RUNS, search_options, signed, with_schedules
from coord.cli.output import (
    Format,
    Table,
    print_note,
    print_result,
    write_out,
)
from coord.errors import Misuse
from coord.workers.actions.plan import Plan
from coord.workers.actions.sheets import plan_changes
from coord.workers.jobs.job_space import JobSpace
from coord.workers.schedules.bulk_actions.action_work import Progress
from coord.workers.schedules.queries.listing import Search
from coord.workers.schedules.sheets.cells import DateOrder
from coord.workers.schedules.sheets.changes import FILE_BYTES_MAX, ChangePlan
from coord.workers.schedules.sheets.csv_file import Separator
from coord.workers.schedules.sheets.headings import NeedsMatching
from coord.workers.schedules.sheets.imported_rows import Choice
from coord.workers.schedules.sheets.rows import NO_FUNCTION
from coord.workers.schedules.store import ScheduleStore

REPORTED_MIN = 200  # fewer schedules take no noticeable time
_ABSENT_ROWS_SHOWN = 20
_MATCHING_OPTIONS = "the options for this are --job, --column HEADING=COLUMN and --name-from"
_JSON_FIELDS = (
    "changes", "bad_rows", "unchanged", "warnings", "conflicts", "kept_edits", "absent",
    "starting", "stopping", "continuing", "encoding", "moved", "pairs", "skipped",
)  # fmt: skip


def _plan_options(command: Callable[..., Any]) -> Callable[..., Any]:
    for option in (
        write_out(),
        signed,
        STOP_RUNS,
        YES,
        click.option(
            "--next-period/--send-again",
            default=True,
            help="Whether an occurrence that has already run stays done (the default), "
            "or runs again at its new time.",
        ),
        click.option("--dry-run", is_flag=True, help="Only show the changes."),
    ):
        command = option(command)
    return command


@click.command(name="export")
@click.argument("file", default="-")
@search_options
@click.option(
    "--separator",
    type=click.Choice([",", ";"]),
    default=",",
    show_default=True,
    help="Spreadsheets with decimal commas, such as German ones, expect a semicolon.",
)
@YES
@with_schedules
async def export(
    store: ScheduleStore, file: str, search: Search, separator: Separator, yes: bool
) -> None:
    """Export schedules as CSV.

    Prints or saves a file that you can edit in a spreadsheet and pass to `coord schedule import`.

    Secrets and pipelines are not exported, and an import does not change them. For a complete copy,
    use `coord export`.

    \b
    Example:
        coord schedule export all.csv
        coord schedule export --search report --separator ';'
    """
    data = await store.export_csv(
        search.text, paused=search.paused, failed=search.failed, separator=separator
    )
    write_file(file, data, yes)


@click.command(name="import")
@click.argument("file", type=click.File("rb"))
@click.option(
    "--zone", default="UTC", show_default=True, help="Time zone for new rows without one."
)
@click.option(
    "--encoding", default="", help="Encoding of a CSV file that is not UTF, such as windows-1252."
)
@click.option(
    "--dates",
    type=click.Choice(["dmy", "mdy"]),
    help="Order in dates such as 01/02/2027, if the file does not show it.",
)
@click.option("--sheet", default="", help="Sheet of the workbook, if several have schedules.")
@click.option("--job", metavar="FUNCTION", default="", help="Function of new rows that name none.")
@click.option(
    "--column",
    "columns",
    metavar="HEADING=COLUMN",
    multiple=True,
    help="Read this heading as that column, or ignore it with HEADING=.",
)
@click.option(
    "--name-from",
    metavar="HEADING",
    multiple=True,
    help="Column that identifies a row, if the file has no names.",
)
@click.option(
    "--use-file", metavar="NAME", multiple=True, help="Use the file's values for this row."
)
@click.option("--keep-current", metavar="NAME", multiple=True, help="Keep the edit for this row.")
@click.option("--overwrite", is_flag=True, help="Let all other rows replace edits and removals.")
@click.option(
    "--source",
    metavar="NAME",
    default="",
    help="Name of this sheet, if you keep several.",
)
@click.option(
    "--remove", metavar="NAME", multiple=True, help="Remove this schedule, whose row was deleted."
)
@click.option("--keep", is_flag=True, help="Keep the other schedules whose rows were deleted.")
@click.option("--move", is_flag=True, help="Accept the proposed pushes for rows without names.")
@click.option(
    "--pair",
    "pairs",
    metavar="ROW=NAME",
    multiple=True,
    help="This row is that existing push, or a new one with ROW=.",
)
@click.option("--resume", metavar="NAME", multiple=True, help="End all pauses of this schedule.")
@click.option(
    "--everybody",
    metavar="NAME",
    multiple=True,
    help="Send this half-sent push to all recipients again, and not only to the rest.",
)
@_plan_options
@with_schedules
async def import_(
    store: ScheduleStore,
    file: IO[bytes],
    zone: str,
    encoding: str,
    dates: DateOrder | None,
    sheet: str,
    job: str,
    columns: tuple[str, ...],
    name_from: tuple[str, ...],
    use_file: tuple[str, ...],
    keep_current: tuple[str, ...],
    overwrite: bool,
    source: str,
    remove: tuple[str, ...],
    keep: bool,
    move: bool,
    pairs: tuple[str, ...],
    resume: tuple[str, ...],
    everybody: tuple[str, ...],
    next_period: bool,
    **given: Any,
) -> None:
    """Import schedules from a CSV or Excel file.

    The changes are applied together or not at all.

    For a sheet with its own headings, pass --job, --column and --name-from once. They are
    remembered for its --source.

    The command shows the changes and asks for confirmation. If any rows are invalid, it lists them,
    changes nothing, and exits with code 2.

    If a row has been deleted or renamed, add --remove NAME to remove its schedule, or --keep to let
    it keep sending. An export may be filtered, so its missing rows count as deleted only with
    --source or --remove. Without --resume, an import ends only the pauses of its own sheet.

    In a sheet without names, a changed row may be an existing push. The command then proposes that
    push, and changes nothing until you add --move or --pair. With only --keep, both are sent.

    Only what has changed in the file since its last import or its export is applied. If somebody
    has edited the same setting, the command keeps that edit, reports a conflict, and applies the
    other changes. Resolve the conflict with --use-file NAME or --keep-current NAME.

    \b
    Example:
        coord schedule import pushes.csv --dry-run
        coord schedule import pushes.csv --zone Europe/Berlin --yes --why "spring campaign"
    """
    if both := {*use_file} & {*keep_current}:
        raise click.UsageError(f"{min(both)} has both --use-file and --keep-current")
    choices: dict[str, Choice] = dict.fromkeys(use_file, "file")
    choices.update(dict.fromkeys(keep_current, "current"))
    if incomplete := [match for match in columns if "=" not in match]:
        raise click.UsageError(f"--column {incomplete[0]!r}: write it like Message=text")
    rows_and_names = [pair.partition("=") for pair in pairs]
    for row, equals, name in rows_and_names:
        if not (row.isdecimal() and equals):
            raise click.UsageError(f"--pair {row + equals + name!r}: write it like 7=NAME, or 7=")
    matches = (match.rpartition("=") for match in columns)
    read_changes = partial(
        store.plan_import,
        file.read(FILE_BYTES_MAX + 1),
        zone=zone,
        encoding=encoding,
        dates=dates or "",
        sheet=sheet,
        job=job,
        columns={heading.strip(): column.strip() for heading, _, column in matches},
        name_from=name_from or None,
        choices=choices,
        overwrite=overwrite,
        source=source,
        remove=remove,
        moves=move if move or keep else None,
        pairs={int(row): name for row, _, name in rows_and_names},
        resume=resume,
        everybody=everybody,
        by=given["by"],
        next_period=next_period,
        progress=_reporter("checked"),
    )
    try:
        plan = await read_changes()
    except NeedsMatching as error:
        raise Misuse(f"{error}; {_MATCHING_OPTIONS}") from None
    is_complete = bool(source or remove) or not plan.is_export
    if not plan.bad_rows:
        print_note(given["form"], lambda: _print_summary(plan, is_complete=is_complete))
    if (
        is_complete
        and not (keep or given["dry_run"] or plan.bad_rows)
        and (kept := _still_sending(plan))
    ):
        raise click.UsageError(
            f"{kept[0]} is not in the file, and would keep sending; add --remove {kept[0]} or "
            "--keep. Nothing was changed"
        )
    await _show_and_apply(store, plan, read_changes, **given)


@click.command(name="edit")
@click.argument("words", nargs=-1, metavar="[NAME]... [COLUMN=VALUE]...")
@search_options
@click.option(
    "--replace", nargs=2, metavar="OLD NEW", help="Replace a text in titles and arguments."
)
@_plan_options
@with_schedules
async def edit(
    store: ScheduleStore,
    words: tuple[str, ...],
    search: Search,
    replace: tuple[str, str] | None,
    next_period: bool,
    **given: Any,
) -> None:
    """Change several schedules together.

    Changes the schedules that you name, or all that match. Either all change or none does.

    The columns are those of `coord schedule export`. The command shows the changes and asks first.
    exclude=+DAY adds to the excluded days of each schedule, and exclude=-DAY removes a day.

    \b
    Example:
        coord schedule edit report time=10:00 args.to=bob --yes
        coord schedule edit --search report --replace 9.99 7.99 --dry-run
    """
    names = tuple(word for word in words if "=" not in word)
    cells = dict(word.split("=", 1) for word in words if "=" in word)
    if bool(names) == (search != Search()):
        raise click.UsageError("give either names, or --search, --paused, --active or --failed")
    read_changes = partial(
        store.plan_edit,
        names or await store.names(search.text, paused=search.paused, failed=search.failed),
        cells,
        replace=replace,
        next_period=next_period,
        progress=_reporter("checked"),
    )
    await _show_and_apply(store, await read_changes(), read_changes, **given)


async def _show_and_apply(
    store: ScheduleStore,
    changes: ChangePlan,
    read_changes: Callable[[], Awaitable[ChangePlan]],
    *,
    form: Format,
    dry_run: bool,
    yes: bool,
    **how: Any,
) -> None:
    """Show `changes`, and apply them once they are confirmed. Show them again if they change."""
    plan_for = partial(plan_changes, store.job_space, stop_runs=how["stop_runs"])
    shown = await plan_for(changes)
    is_fresh = True
    action = ""

    async def planner(_revision: int) -> Plan:
        nonlocal changes, shown, is_fresh
        if not is_fresh:
            changes = await read_changes()
            earlier, shown = shown, await plan_for(changes)
            if shown.token != earlier.token:
                _print_changes(shown.prepared, form)
        is_fresh = False
        return shown

    async def apply(_job_space: JobSpace, plan: Plan) -> str:
        result = await store.apply_plan(plan.prepared, **how, progress=_reporter("saved"))
        known = {*plan.prepared.warnings, *_warnings(plan.prepared)}
        for warning in sorted({*result.warnings} - known):  # a run may have come in between
            click.echo(f"warning: {warning}", err=True)
        return result.id

    _print_changes(shown.prepared, form)
    try:
        changes.check()
        if dry_run or yes:
            print_note(form, lambda: announce(shown.lines))
        if changes.planned and not dry_run:
            action = await confirm_plan(store.job_space, planner, apply, yes)
        elif changes.recorded and not dry_run:
            await store.apply_plan(changes, **how)
    finally:
        print_result(form, lambda: _plan_json(changes, action), None)
    if action:
        print_note(form, f"done; to undo it: coord schedule undo --action {action}")


def _still_sending(plan: ChangePlan) -> list[str]:
    """Return the schedules that have no row in the file, and would continue to run."""
    return [row.name for row in plan.absent if row.next_unix_ms and not row.is_removed]


def _print_summary(plan: ChangePlan, *, is_complete: bool) -> None:
    """Print what starts and stops sending. Suggest removals only if the file is a whole sheet."""
    if plan.encoding:
        click.echo(f"read as {plan.encoding}; to choose another, add --encoding", err=True)
    click.echo(
        f"{len(plan.starting)} will start sending, {len(plan.stopping)} will stop, "
        f"{plan.continuing} will keep sending",
        err=True,
    )
    kept = _still_sending(plan)
    shown = kept[:_ABSENT_ROWS_SHOWN]
    if is_complete:
        for name in shown:
            advice = f"to remove it, add --remove {name}"
            click.echo(f"{name} is not in the file, and keeps sending; {advice}", err=True)
    elif shown:
        click.echo(f"not in this export, and still sending: {', '.join(shown)}", err=True)
    if more := kept[_ABSENT_ROWS_SHOWN:]:
        click.echo(f"and {len(more)} more; -w json lists them all", err=True)
    for pair in plan.pairs:
        click.echo(f"row {pair.row} ({pair.label}) is {pair.name or 'a new push'}", err=True)
    for name in (change.name for change in plan.changes if change.stays_paused):
        click.echo(f"{name} stays paused; to resume it, add --resume {name}", err=True)
    for name in plan.removed:
        click.echo(f"remove {name}")


def _print_changes(plan: ChangePlan, form: Format) -> None:
    created = sum(change.is_new for change in plan.changes)
    changed = len(plan.changes) - created
    print_note(form, lambda: _print(plan, form))
    counts = f"{created} to create, {changed} to change, {plan.unchanged} unchanged"
    print_note(form, counts + (f", {plan.skipped} skipped" if plan.skipped else ""))


def _print(plan: ChangePlan, form: Format) -> None:
    for warning in plan.warnings:
        click.echo(f"warning: {warning}", err=True)
    for conflict in plan.conflicts:
        for cell in () if conflict.is_removed else conflict.cells:
            values = f"current {cell.before!r}, file {cell.after!r}"
            click.echo(f"conflict in {conflict.name}, {cell.column}: {values}", err=True)
    if plan.conflicts or plan.kept_edits:
        click.echo("to choose a side, add --use-file NAME or --keep-current NAME", err=True)
    rows = (
        (change.name, cell.column, cell.before, cell.after)
        for change in plan.changes
        for cell in change.cells
    )
    print_note(form, _change_lines(plan), Table(("name", "column", "before", "after"), rows))
    for warning in _warnings(plan):
        click.echo(f"warning: {warning}", err=True)
    for bad in plan.bad_rows:
        click.echo(str(bad), err=True)
        if bad.option and plan.what == "import":
            click.echo(f"to import it as it is, add --{bad.option} {bad.name}", err=True)
    if any(bad.error == NO_FUNCTION for bad in plan.bad_rows):
        click.echo("to choose the function, add --job FUNCTION", err=True)


def _change_lines(plan: ChangePlan) -> Iterator[str]:
    for change in plan.changes:
        yield f"{'create' if change.is_new else 'change'} {change.name}"
        for cell in change.cells:
            before = "" if change.is_new else f"{cell.before!r} -> "
            yield f"  {cell.column}: {before}{cell.after!r}"


def _plan_json(plan: ChangePlan, action: str) -> dict[str, object]:
    fields = {field: msgspec.to_builtins(getattr(plan, field)) for field in _JSON_FIELDS}
    return fields | {"action": action}


def _warnings(plan: ChangePlan) -> list[str]:
    return [f"{change.name}: {text}" for change in plan.changes for text in change.warnings]


def _reporter(verb: str) -> Progress:
    """Return a function that shows progress: in place on a terminal, else a line for each tenth."""
    tenths = 0

    def report(done: int, total: int) -> None:
        nonlocal tenths
        text = f"{done} of {total} {verb}"
        if total >= REPORTED_MIN and sys.stderr.isatty():
            click.echo(f"\r{text}", err=True, nl=done == total)
        elif total >= REPORTED_MIN and done * 10 // total > tenths:
            tenths = done * 10 // total
            click.echo(text, err=True)

    return report
