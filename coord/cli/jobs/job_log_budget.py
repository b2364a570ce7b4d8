"""`coord job log-budget`: show or set how much space the logs of jobs may use."""

import click

from coord.cli.arguments import fill_help
from coord.cli.jobs.parts.job_store import with_job_store
from coord.cli.output import Format, print_result, print_table, readable, write_out
from coord.client import ops
from coord.client.reserve import using_reserve
from coord.workers.jobs.log_pages import BUDGET_BYTES_DEFAULT, LogKeys, read_budget, read_usage
from coord.workers.jobs.quota import parse_size, size_text
from coord.workers.jobs.store import JobStore
from coord.workers.steward.log_retention import allowed_bytes, read_statuses


@click.command(name="log-budget")
@click.argument("size", required=False)
@write_out()
@with_job_store
@fill_help(budget=size_text(BUDGET_BYTES_DEFAULT))
async def log_budget(store: JobStore, form: Format, size: str | None) -> None:
    """Show or set the space for long job logs.

    Prints the budget, and how much of it each job function uses. The default is {budget}.

    When the logs exceed the budget, the oldest are deleted. A lower SIZE therefore deletes logs
    within seconds. The end of each log stays in the job's record.

    \b
    Example:
        coord job log-budget
        coord job log-budget 5GiB
    """
    client = store.client
    keys = LogKeys(store.places)
    if size is not None:
        with using_reserve():
            await client.txn(success=[ops.put(keys.budget, str(parse_size(size)))])
        await store.activity.record("set", "setting", readable(keys.budget), size)
    budget_bytes = await read_budget(client, store.places)
    limit_bytes = allowed_bytes(budget_bytes, await read_statuses(client))
    is_paused = bool((await client.get(keys.paused)).kvs)
    usage = await read_usage(client, store.places)

    def print_text() -> None:
        click.echo(f"logs use {size_text(usage.total())} of {size_text(budget_bytes)}")
        if limit_bytes < budget_bytes:
            click.echo(f"the disk space or memory of a member allows only {size_text(limit_bytes)}")
        if is_paused:
            click.echo("only the ends of new logs are stored at the moment")
        if usage:
            rows = [(function, size_text(used)) for function, used in usage.most_common()]
            print_table(("function", "logs"), rows)

    print_result(
        form,
        lambda: {
            "budget_bytes": budget_bytes,
            "allowed_bytes": limit_bytes,
            "used_bytes": usage.total(),
            "paused": is_paused,
            "functions": dict(usage.most_common()),
        },
        print_text,
    )
