"""`coord job codecs` counts the uses of codecs and keys, and `coord job seal` requires them."""

from collections import Counter
from collections.abc import Collection, Sequence

import click

from coord.cli.jobs.parts.application import named_app
from coord.cli.jobs.parts.job_store import with_job_store
from coord.cli.output import Format, Table, print_result, print_table, write_out
from coord.errors import NotDone
from coord.recipes.parts.paging import Pages
from coord.workers.declarations.seals import find_unsealed, require_seals, seal_jobs
from coord.workers.jobs.fields.encoded import ENCODED, START, describe_codecs
from coord.workers.jobs.store import JobStore

PAGE_KEYS = 5_000
_UNSEALED_COLUMNS = ("where", "name", "function", "jobs")


@click.command(name="codecs")
@click.option(
    "--unsealed",
    is_flag=True,
    help="Instead, count the unfinished jobs, schedules and pipelines that would be rejected if "
    "you required encryption.",
)
@write_out(Format.TABLE)
@with_job_store
async def codecs(store: JobStore, form: Format, unsealed: bool = False) -> None:
    """Show which codecs and key versions are in use.

    Counts their uses in all jobs, results, schedules and pipelines in the space. You can remove an
    encryption key that is not listed, once no outbox has rows that were written with it.

    \b
    Example:
        coord job codecs
        coord job codecs --unsealed
    """
    if unsealed:
        _print(form, _UNSEALED_COLUMNS, await _unsealed(store))
        return
    space = store.places.space
    counts = Counter[tuple[str, str]]()
    async for page in Pages(store.client, space, limit=PAGE_KEYS):
        for kv in (kv for kv in page.kvs if START.encode() in kv.value):
            parts = kv.key.removeprefix(space).decode(errors="replace").split("/")
            where = " ".join(parts[2:3] if parts[0] == "queue" else parts[:1])
            matches = ENCODED.finditer(kv.value.decode("latin-1"))
            counts.update({(name, where) for match in matches for name in match[1].split()})
    rows = [
        (name, describe_codecs(name), where, counts[name, where]) for name, where in sorted(counts)
    ]
    _print(form, ("codec", "meaning", "where", "records"), rows)


@click.command(name="seal")
@with_job_store
async def seal(store: JobStore) -> None:
    """Require encryption for an application's jobs.

    Seals the waiting and dead jobs of the application in -A. Its workers then run only jobs that
    were created with its key. Run this after you have upgraded all programs that enqueue its jobs,
    and their outboxes are empty.

    If running jobs, schedules or pipelines would fail, the command lists them, requires nothing,
    and exits with 1. Store those schedules again with -A, wait for the rest, and repeat it.

    \b
    Example:
        coord job seal -A shop
    """
    loaded = named_app()
    if loaded is None or not (codecs := loaded.app.codecs) or not codecs.expects_seal:
        raise click.UsageError(
            "use -A to name an application that has Encryption, without required=False"
        )
    app = loaded.app
    functions = {name for name in app.names if (found := app._find(name)) and found.expects_seal}
    click.echo(f"Jobs sealed: {await seal_jobs(store, codecs, functions)}")
    if rows := await _unsealed(store, functions):
        print_table(_UNSEALED_COLUMNS, rows)
        raise NotDone(
            "encryption is not required yet, because this work would fail. Store these schedules "
            "again with -A, wait for the jobs and pipelines, and repeat the command"
        )
    await require_seals(store, app._release[0], functions)
    click.echo("Workers now run only jobs that were created with the key")


async def _unsealed(
    store: JobStore, functions: Collection[str] | None = None
) -> list[tuple[str, str, str, int]]:
    counts = Counter(
        [(work.where, work.name, work.function) async for work in find_unsealed(store, functions)]
    )
    return [(*place, counts[place]) for place in sorted(counts)]


def _print(form: Format, columns: Sequence[str], rows: Sequence[tuple[str, str, str, int]]) -> None:
    print_result(form, (dict(zip(columns, row, strict=True)) for row in rows), Table(columns, rows))
