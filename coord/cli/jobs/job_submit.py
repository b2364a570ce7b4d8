"""`coord job submit`: enqueue one job."""

from collections.abc import Sequence
from typing import Any

import click
import msgspec

from coord.cli.jobs.job_flows import IDEMPOTENCY_KEY, PLAINTEXT, checked_value
from coord.cli.jobs.parts.application import check_option, using_catalog
from coord.cli.jobs.parts.job_flags import job_flags
from coord.cli.jobs.parts.job_options import option_changes, typed_call
from coord.cli.jobs.parts.job_store import with_job_store
from coord.cli.jobs.parts.known_names import warn_if_unrunnable
from coord.cli.option_help import CommonFirstCommand
from coord.cli.output import Format, Table, print_result, write_out
from coord.workers.jobs.calls.options import OPTIONS
from coord.workers.jobs.store import JobStore


@click.command(
    name="submit",
    cls=CommonFirstCommand,
    common=("queue", "priority", "delay_ms", "at", "attempts_max", "app"),
)
@click.argument("name")
@click.argument("arguments", nargs=-1, metavar="[NAME=VALUE]...")
@click.option(
    "--json",
    "given",
    metavar="OBJECT",
    help="Arguments as a JSON object or @FILE, instead of NAME=VALUE.",
)
@click.option(
    "--signal",
    metavar="NAME[=VALUE]",
    help="Send this signal to the durable job that holds the unique key. Start the job "
    "only if none exists.",
)
@IDEMPOTENCY_KEY
@PLAINTEXT
@check_option
@job_flags(OPTIONS)
@write_out()
@with_job_store
async def submit(
    store: JobStore,
    form: Format,
    name: str,
    arguments: Sequence[str],
    given: str | None,
    app: str | None,
    checks: bool,
    signal: str | None,
    idempotency_key: str | None,
    plaintext: bool,
    **job_options: Any,
) -> None:
    """Enqueue the job NAME and print its id.

    The command validates the arguments and uses the function's declared options as defaults. It
    finds the declaration in the application in -A, or else in what workers have published. If the
    function is unknown, values are parsed as JSON if possible, and are otherwise strings.

    \b
    Example:
        coord job submit send to=ann@example.org -A shop.jobs:app
        coord job submit resize --json '{"path": "a.png", "widths": [100, 200]}' --queue images
        coord job wait "$(coord job submit send to=ann --delay 60)"
    """
    if idempotency_key is not None and signal is None:
        raise click.UsageError("--idempotency-key is for --signal; for a job, use --unique")
    async with using_catalog(store.client, store.places, checks=checks) as catalog:
        call = typed_call(name, app, arguments, given, option_changes(job_options), catalog)
    new = call.new_job(store.job_space.timer.now_unix_ms())
    await warn_if_unrunnable(store.client, store.places, new.queue, new.job)
    job = msgspec.structs.replace(new.job, needs_hooks=True)
    if signal is None:
        job_id = await store.enqueue(
            new.queue,
            job,
            new.priority,
            new.when_taken,
            max_wait=new.wait_max_ms / 1000,
            quota_wait=new.quota_wait_ms / 1000,
        )
        await store.activity.record("start", "job", job_id, name)
    else:
        signal_name, has_value, text = signal.partition("=")
        job_id = await store.signal_or_start(
            msgspec.structs.replace(new, job=job),
            signal_name,
            await checked_value(store, name, text if has_value else None, plaintext),
            idempotency_key=idempotency_key,
        )
    print_result(
        form,
        {"id": str(job_id), "queue": job_id.queue, "name": name},
        str(job_id),
        Table(("id", "queue", "name"), [(str(job_id), job_id.queue, name)]),
    )
