"""The command `coord celery`. It needs neither Celery nor a running worker."""

from typing import Any

import click
import msgspec

from coord.celery.overview import celery_queues, celery_spaces, celery_tasks
from coord.cli.output import Format, Table, print_result, warn_cut, write_out
from coord.cli.recipes.connection import with_aio_client
from coord.recipes.parts.interfaces import SessionStore

_space = click.option(
    "--space", help="Show only this space (the path in the broker URL). Default: all."
)


@click.group(name="celery")
def celery() -> None:
    """Show the queues and tasks of Celery applications that use this cluster as their broker.

    \b
    Example:
        coord celery queues
        coord celery tasks celery
    """


@celery.command(name="queues")
@_space
@write_out()
@with_aio_client
async def queues(client: SessionStore, form: Format, space: str | None) -> None:
    """Count the tasks in each Celery queue.

    Shows how many tasks are ready, held by workers, and scheduled for later.

    `idle` is the number of connections that wait for tasks of the queue.

    \b
    Example:
        coord celery queues
        coord celery queues -w json
    """
    spaces = await celery_spaces(client) if space is None else [space]
    _print(form, [*(await celery_queues(client, name)) for name in spaces])


@celery.command(name="tasks")
@click.argument("queue", default="celery")
@click.option("--space", default="", help="The space (the path in the broker URL). Default: none.")
@click.option(
    "--limit",
    type=click.IntRange(1, 10_000),
    default=100,
    show_default=True,
    help="Maximum number of tasks to print.",
)
@write_out()
@with_aio_client
async def tasks(client: SessionStore, form: Format, queue: str, space: str, limit: int) -> None:
    """List the unfinished tasks in QUEUE.

    Includes tasks that are held by workers, ready, and scheduled for later.

    \b
    Example:
        coord celery tasks
        coord celery tasks mail --limit 10
    """
    task_views = await celery_tasks(client, queue, space, limit + 1)
    _print(form, task_views[:limit])
    warn_cut(len(task_views) > limit, limit, "tasks")


def _print(form: Format, views: list[Any]) -> None:

    columns = views[0].__struct_fields__ if views else ()
    table = Table(columns, map(msgspec.structs.astuple, views))
    print_result(form, map(msgspec.structs.asdict, views), table if views else None)
