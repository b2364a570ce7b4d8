"""`coord subscription`: list and remove the subscriptions of event handlers."""

import click

from coord.cli.jobs.parts.job_store import with_job_store
from coord.cli.output import Format, Table, print_result, write_out
from coord.workers.events.subscription import read_subscriptions, unsubscribe
from coord.workers.jobs.store import JobStore


@click.group(name="subscription")
def subscription() -> None:
    """Show which handlers get the events of jobs, pipelines and deadlines.

    Applications declare handlers with @app.on_event and app.webhook, and their workers subscribe.

    \b
    Example:
        coord subscription list
        coord subscription remove page_on_call
    """


@subscription.command(name="list")
@write_out(Format.TABLE)
@with_job_store
async def list_(store: JobStore, form: Format) -> None:
    """List all event handlers.

    Shows each handler's event types and the queue for its jobs.

    \b
    Example:
        coord subscription list -w json
    """
    subscriptions = sorted((await read_subscriptions(store.client, store.places)).items())
    rows = [
        (name, ",".join(subscription.types), ",".join(subscription.names), subscription.queue)
        for name, subscription in subscriptions
    ]
    print_result(
        form,
        (
            {
                "handler": name,
                "types": subscription.types,
                "only": subscription.names,
                "queue": subscription.queue,
            }
            for name, subscription in subscriptions
        ),
        (" ".join(row) for row in rows),
        Table(("handler", "types", "only", "queue"), rows),
    )


@subscription.command(name="remove")
@click.argument("handler")
@with_job_store
async def remove(store: JobStore, handler: str) -> None:
    """Remove the subscription of HANDLER.

    Use this after you delete the handler from the application.

    The handler's waiting jobs are not removed. A worker that still declares the handler subscribes
    again. The exit code is 1 if the subscription does not exist.

    \b
    Example:
        coord subscription remove page_on_call
    """
    if not await unsubscribe(store.client, store.places, handler.strip()):
        raise click.ClickException(f"{handler} has no subscription; see `coord subscription list`")
    await store.activity.record("remove", "subscription", handler.strip())
    click.echo(f"removed the subscription of {handler}")
