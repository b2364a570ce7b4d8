"""`coord apply`, `coord diff` and `coord export`: schedules, gates and limits from one source."""

from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import nullcontext
from typing import Any

import click

from coord.cli.jobs.declarations.apply_source import read_sources
from coord.cli.jobs.parts.application import check_option, using_catalog
from coord.cli.jobs.parts.confirmation import YES, confirm, write_file
from coord.cli.jobs.parts.data_files import data_text, form_of
from coord.cli.jobs.parts.job_store import with_job_store
from coord.cli.jobs.parts.schedule_store import signed
from coord.cli.output import Format, Table, print_result, write_out
from coord.errors import NotDone
from coord.process.exit_codes import ExitCode
from coord.workers.declarations.document import manifest_as_data
from coord.workers.declarations.store import ManifestStore
from coord.workers.formatting.change_text import change_json, change_lines
from coord.workers.jobs.store import JobStore
from coord.workers.reconcile.plan import Change
from coord.workers.schedules.pauses.gaps import LEFT_OUT

NAMES_SHOWN = 10


def _source_options(command: Callable[..., Any]) -> Callable[..., Any]:
    for option in (
        check_option,
        click.option("--overwrite", is_flag=True, help="Also replace manual edits, except pauses."),
        click.option(
            "--prune/--no-prune",
            default=True,
            help="Whether to remove entries that were deleted from the source. Default: "
            "remove them.",
        ),
        click.option(
            "--source",
            "name",
            metavar="NAME",
            help="Name of the source. Default: `source` in the file. Without either, the name "
            "of the file or module is used, and nothing can be removed.",
        ),
        click.option("-f", "--file", "named", hidden=True),
        click.argument("file", required=False),
    ):
        command = option(command)
    return command


@click.command(name="apply")
@_source_options
@YES
@signed
@write_out()
@with_job_store
async def apply(store: JobStore, form: Format, checks: bool, yes: bool, **given: Any) -> None:
    """Apply declared schedules, gates, limits and quotas.

    Adds, updates and removes entries so that the cluster matches a file or application (the
    source).

    FILE is a YAML, TOML or JSON file, - for standard input, or module:function. Without FILE, the
    command uses the declarations of the application in -A. If the source is invalid, nothing is
    changed.

    Only settings that changed in the source are updated, so manual edits are kept. If a setting
    changed in the source and was also edited manually, the manual edit is kept. Everything else is
    applied, and the exit code is 1. To replace the edit, pass --overwrite.

    \b
    Example:
        coord apply shop.yaml
        coord apply -A shop.jobs:app --yes --why "release 42"
    """
    async with using_catalog(store.client, store.places, checks=checks) as catalog:
        manifests = ManifestStore(store, catalog)
        sources = await read_sources(manifests, **given)
    gone = [change for source in sources for change in source.changes if change.action == "remove"]
    if gone:
        names = ", ".join(f"{change.kind} {change.name}" for change in gone[:NAMES_SHOWN])
        more = f" and {len(gone) - NAMES_SHOWN} more" if gone[NAMES_SHOWN:] else ""
        confirm(f"remove {names}{more}", yes)
    changes = []
    for source in sources:
        async with source.release.applying() if source.release else nullcontext():
            changes += await manifests.reconciler.apply(source.name, source.definitions)
    _print(changes, form, "{add} added, {change} changed, {remove} removed, {keep} unchanged")
    if any(change.drift.conflicts for change in changes):
        raise NotDone("conflicts remain: copy the edits into the source, or apply with --overwrite")


@click.command(name="diff")
@_source_options
@write_out()
@with_job_store
async def diff(store: JobStore, form: Format, checks: bool, **given: Any) -> None:
    """Show what `coord apply` would change.

    Also lists the manual edits that it would keep. This command changes nothing.

    The exit code is 1 if there is something to apply, or a conflict.

    \b
    Example:
        coord diff shop.yaml
        coord diff -A shop.jobs:app -w json
    """
    async with using_catalog(store.client, store.places, checks=checks) as catalog:
        sources = await read_sources(ManifestStore(store, catalog), **given)
    changes = [*source.changes for source in sources]
    _print(changes, form, "{add} to add, {change} to change, {remove} to remove, {keep} unchanged")
    if any(change.action != "keep" or change.drift.conflicts for change in changes):
        raise click.exceptions.Exit(ExitCode.NOT_DONE)


@click.command(name="export")
@click.argument("file", default="-")
@click.option(
    "--source",
    metavar="NAME",
    help="Export only the entries that this source applied. Default: all.",
)
@click.option(
    "-w",
    "--write-out",
    "--format",
    "form",
    type=click.Choice(["YAML", "TOML", "JSON"], case_sensitive=False),
    help="Output format. Default: inferred from the extension of FILE, otherwise YAML.",
)
@YES
@with_job_store
async def export(
    store: JobStore, file: str, source: str | None, form: str | None, yes: bool
) -> None:
    """Print or save the stored schedules, gates, limits and quotas as a file for `coord apply`.

    The file includes manual edits and all stored arguments, even secret ones. It omits skipped runs
    and pauses that have an end time. The command warns about each omission.

    \b
    Example:
        coord export shop.yaml
        coord export --source shop -w json
    """
    async with using_catalog(store.client, store.places) as catalog:
        manifests = ManifestStore(store, catalog)
        stored = await manifests.stored(source)
        data = manifest_as_data(stored, manifests)
    if source is not None and not stored:
        raise NotDone(f"nothing belongs to the source {source!r}")
    text = data_text({"source": source, **data} if source else data, form or form_of(file, ""))
    write_file(file, text.encode(), yes)
    for name, entry in data["schedules"].items():
        if LEFT_OUT in entry:
            lacks = (
                f"the file omits {entry[LEFT_OUT]}, which a copy in another space would also lack"
            )
            click.echo(f"warning: schedule {name}: {lacks}", err=True)


def _print(changes: Sequence[Change], form: Format, summary: str) -> None:
    rows = (
        (
            change.kind,
            change.name,
            change.action,
            len(change.drift.edits),
            len(change.drift.conflicts),
        )
        for change in changes
    )
    print_result(
        form,
        map(change_json, changes),
        lambda: [
            (*change_lines(change) for change in changes),
            summary.format_map(Counter[str](change.action for change in changes)),
        ],
        Table(("kind", "name", "action", "edits", "conflicts"), rows),
    )
