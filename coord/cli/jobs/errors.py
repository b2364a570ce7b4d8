"""`coord errors`: dead and retrying jobs by their kind of error."""

import click
import msgspec

from coord.cli.jobs.confirmation import YES, confirm
from coord.cli.jobs.job_store import with_job_store
from coord.cli.output import Format, print_json, print_table, write_out
from coord.errors import NotDone
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.error_groups import checked_groups, dead_of
from coord.workers.jobs.job import JobId
from coord.workers.jobs.store import JobStore
from coord.workers.views.job_text import when

PAGE_JOBS = 1_000
COLUMNS = ("id", "dead", "retrying", "function", "error", "first", "last", "sample")


@click.command(name="errors")
@click.argument("queue", required=False)
@click.option("--retry", metavar="ID", help="Run the dead jobs of this kind again.")
@click.option("--discard", metavar="ID", help="Delete the dead jobs of this kind.")
@YES
@write_out(Format.TABLE)
@with_job_store
async def errors(
    store: JobStore, form: Format, queue: str | None, retry: str, discard: str, yes: bool
) -> None:
    """Count the dead and retrying jobs of QUEUE or of all queues by their kind of error.

    A kind is a function and the line of its exception, with # in place of numbers and ids.
    `coord job show` prints the traceback of its sample.

    \b
    Example:
        coord errors
        coord errors --retry mail:3f2a9c0d5e7b1a44 --yes
    """
    if retry and discard:
        raise click.UsageError("--retry and --discard are mutually exclusive")
    chosen = retry or discard
    queue = chosen.partition(":")[0] if chosen else queue
    groups = await checked_groups(store.site, [queue] if queue else await store.queues())
    if not chosen:
        rows = [
            (each.id, each.dead, each.retrying, each.name, each.text,
             when(each.first_unix_ms), when(each.last_unix_ms), each.sample)
            for each in groups
        ]  # fmt: skip
        if form is Format.JSON:
            print_json(msgspec.to_builtins(groups))
        else:
            print_table(COLUMNS, rows)
        return
    group = next((each for each in groups if each.id == chosen and each.dead), None)
    if group is None:
        raise NotDone(f"no job is dead with the error {chosen}; `coord errors` lists the ids")
    confirm(f"{'retry' if retry else 'delete'} {group.dead} dead jobs of {group.name}", yes)

    async def change(job_id: JobId) -> None:
        await (store.replay(job_id) if retry else store.delete(job_id, only_dead=True))

    count, after = 0, ""
    while after or not count:
        ids, after = await dead_of(store.site, chosen, PAGE_JOBS, after, group.last_unix_ms)
        if not ids:
            break
        await with_each(ids, change)
        count += len(ids)
    click.echo(f"{'retried' if retry else 'deleted'} {count} jobs")
