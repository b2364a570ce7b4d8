"""`coord schedule export`, `import` and `edit`: many schedules as the rows of a spreadsheet."""

import sys
from collections.abc import Callable, Iterator
from typing import IO, Any

import click
import msgspec

from coord.cli.jobs.parts.confirmation import YES, confirm, write_file
from coord.cli.jobs.parts.schedule_store import STOP_RUNS, search_options, signed, with_schedules
from coord.cli.output import (
    Format,
    Table,
    print_note,
    print_result,
    write_out,
)
from coord.workers.schedules.bulk_actions.action_work import Progress
from coord.workers.schedules.queries.listing import Search
from coord.workers.schedules.sheets.cells import DateOrder
from coord.workers.schedules.sheets.changes import FILE_BYTES_MAX, ChangePlan
from coord.workers.schedules.sheets.csv_file import Separator
from coord.workers.schedules.sheets.imported_rows import Choice
from coord.workers.schedules.store import ScheduleStore

REPORTED_MIN = 200  # fewer schedules take no noticeable time
_ABSENT_ROWS_SHOWN = 20
_JSON_FIELDS = (
    "changes", "bad_rows", "unchanged", "warnings", "conflicts", "kept_edits", "absent",
    "starting", "stopping", "continuing", "encoding",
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
@_plan_options
@with_schedules
async def import_(
    store: ScheduleStore,
    file: IO[bytes],
    zone: str,
    encoding: str,
    dates: DateOrder | None,
    sheet: str,
    use_file: tuple[str, ...],
    keep_current: tuple[str, ...],
    overwrite: bool,
    source: str,
    remove: tuple[str, ...],
    keep: bool,
    next_period: bool,
    **given: Any,
) -> None:
    """Import schedules from a CSV or Excel file.

    The changes are applied together or not at all.

    The command shows the changes and asks for confirmation. If any rows are invalid, it lists them,
    changes nothing, and exits with code 2.

    If a row has been deleted or renamed, add --remove NAME to remove its schedule, or --keep to let
    it keep sending. An export may be filtered, so its missing rows count as deleted only with
    --source or --remove. An import ends only the pauses that its own sheet has made.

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
    plan = await store.plan_import(
        file.read(FILE_BYTES_MAX + 1),
        zone=zone,
        encoding=encoding,
        dates=dates or "",
        sheet=sheet,
        choices=choices,
        overwrite=overwrite,
        source=source,
        remove=remove,
        by=given["by"],
        next_period=next_period,
        progress=_reporter("checked"),
    )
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
    await _show_and_apply(store, plan, **given)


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
    plan = await store.plan_edit(
        names or await store.names(search.text, paused=search.paused, failed=search.failed),
        cells,
        replace=replace,
        next_period=next_period,
        progress=_reporter("checked"),
    )
    await _show_and_apply(store, plan, **given)


async def _show_and_apply(
    store: ScheduleStore, plan: ChangePlan, *, form: Format, dry_run: bool, yes: bool, **how: Any
) -> None:
    created = sum(change.is_new for change in plan.changes)
    action = ""
    changed = len(plan.changes) - created
    print_note(form, lambda: _print(plan, form))
    print_note(form, f"{created} to create, {changed} to change, {plan.unchanged} unchanged")
    try:
        plan.check()
        if plan.planned and not dry_run:
            removal = f", and remove {len(plan.removed)}" if plan.removed else ""
            confirm(f"create {created} and change {changed} schedules{removal}", yes)
            result = await store.apply_plan(plan, **how, progress=_reporter("saved"))
            action, known = result.id, [*plan.warnings, *_warnings(plan)]
            for warning in sorted({*result.warnings} - {*known}):  # a run may have come in between
                click.echo(f"warning: {warning}", err=True)
        elif plan.recorded and not dry_run:
            await store.apply_plan(plan, **how)
    finally:
        print_result(form, lambda: _plan_json(plan, action), None)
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
    for name in plan.removed:
        click.echo(f"remove {name}")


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
