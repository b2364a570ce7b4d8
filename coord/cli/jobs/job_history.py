"""`coord job find`, `history`, `state` and `stream`: reading durable functions."""

import json
from contextlib import aclosing
from typing import Any, get_args

import click
import msgspec

from coord.cli.arguments import SECONDS, typed_value
from coord.cli.jobs.job_flows import flows_of
from coord.cli.jobs.parts.application import named_app, named_codecs
from coord.cli.jobs.parts.job_store import JOB_ID, with_job_store
from coord.cli.output import Format, print_result, write_out
from coord.errors import Refused
from coord.workers.formatting.flow_text import journal_json, journal_lines, published_state
from coord.workers.functions.call import unique_hash
from coord.workers.functions.handle import AsyncJobHandle
from coord.workers.jobs.calls.options import JobOptions, Scope, Unique
from coord.workers.jobs.fields.names import DEFAULT_STREAM
from coord.workers.jobs.job import JobId, plain_value
from coord.workers.jobs.queries.business_keys import find_by_key
from coord.workers.jobs.store import JobStore


@click.command(name="find")
@click.argument("name")
@click.argument("key")
@click.option(
    "--scope",
    type=click.Choice(get_args(Scope)),
    help="Scope of the key. Default: as declared in -A, else job.",
)
@click.option("--queue", help="The queue, if the scope is queue. Default: as declared in -A.")
@write_out()
@with_job_store
async def find(
    store: JobStore, form: Format, name: str, key: str, scope: Scope | None, queue: str | None
) -> None:
    """Find a job by its unique key.

    Prints the ID of the NAME job whose unique key is KEY.

    KEY is the filled-in template, such as 17 for "{order}". If no job holds the key now, prints the
    newest durable job that held it. If the application uses encryption or per-queue keys, name the
    application with -A.

    \b
    Example:
        coord job signal "$(coord job find fulfil 17)" packed true
    """
    loaded = named_app()
    declared = loaded.app.job_type(name).default_options if loaded else JobOptions()
    like = declared.unique or Unique()
    unique = Unique(key=lambda: key, scope=scope or like.scope, per_queue=like.per_queue)
    hashed = unique_hash(name, queue or declared.queue, unique, {}, named_codecs())
    if (status := await find_by_key(store.job_space, hashed)) is None:
        raise Refused(
            f"no job {name} has the unique key {key!r}; if the application uses encryption or a "
            "key scope, name the application with -A"
        )
    print_result(form, {"id": str(status.id), "state": status.state.value}, status.id)


@click.command(name="history")
@click.argument("job_id", type=JOB_ID, metavar="ID")
@write_out()
@with_job_store
async def history(store: JobStore, form: Format, job_id: JobId) -> None:
    """Show the calls that a durable function made.

    Prints each call's arguments, full result and duration.

    The history is kept as long as the result. With -A, the application's codecs decode it.

    \b
    Example:
        coord job history orders:5000000000000012a0000 -w json
    """
    view = await flows_of(store).view(job_id)
    print_result(
        form,
        lambda: (journal_json(view, full=True) or {}).get("rows", []),
        lambda: "\n".join(journal_lines(view, full=True)) or f"{job_id} has recorded no calls",
    )


@click.command(name="state")
@click.argument("job_id", type=JOB_ID, metavar="ID")
@click.argument("name", required=False)
@click.option("--wait", is_flag=True, help="Wait until NAME is set.")
@click.option("--until", metavar="VALUE", help="Wait until NAME has this value: JSON, or text.")
@click.option(
    "--max-wait", "wait_ms", type=SECONDS, help="Maximum time to wait. Default: no limit."
)
@write_out()
@with_job_store
async def state(
    store: JobStore,
    form: Format,
    job_id: JobId,
    name: str | None,
    wait: bool,
    until: str | None,
    wait_ms: int | None,
) -> None:
    """Print a durable function's published state.

    Shows one or all of the values set with `flow.set_state`.

    \b
    Example:
        coord job state orders:5000000000000012a0000
        coord job state orders:5000000000000012a0000 stage --until shipped --max-wait 5m
    """

    def is_wanted(value: object) -> bool:
        return until is None or value in (until, typed_value(until))

    if wait or until is not None or wait_ms is not None:
        if name is None:
            raise click.UsageError("give the NAME of the state to wait for")
        timeout = None if wait_ms is None else wait_ms / 1000
        try:
            value = await _handle(store, job_id).wait_for_state(
                name, until=is_wanted, timeout=timeout
            )
        except TimeoutError as error:
            raise click.ClickException(str(error)) from None
    else:
        states = published_state(await flows_of(store).view(job_id))
        if name is not None and name not in states:
            known = ", ".join(states) or "none"
            raise Refused(f"job {job_id} has no state {name!r}; available states: {known}")
        value = states if name is None else states[name]
    click.echo(value if isinstance(value, str) and form is not Format.JSON else _json(value))


@click.command(name="stream")
@click.argument("job_id", type=JOB_ID, metavar="ID")
@click.argument("name", default=DEFAULT_STREAM)
@click.option(
    "--offset",
    type=click.IntRange(0),
    default=0,
    show_default=True,
    help="Offset of the first item to print.",
)
@write_out()
@with_job_store
async def stream(store: JobStore, form: Format, job_id: JobId, name: str, offset: int) -> None:
    """Follow a durable function's output.

    Prints what its steps emit until the function ends.

    Strings are printed unchanged, with no separator. Other items are printed as one line of JSON
    each. With -w json, each item is one line that includes its offset. The command fails if the job
    does not succeed.

    \b
    Example:
        coord job stream agents:5000000000000012a0000
    """
    steps: set[str] = set()
    async with aclosing(_handle(store, job_id).stream(name, offset=offset)) as items:
        async for item in items:
            if item.index == 0 and item.step in steps:
                click.echo(
                    "\ncoord: the step is being retried, and will emit its items again", err=True
                )
            steps.add(item.step)
            if form is Format.JSON:
                click.echo(_json(msgspec.structs.asdict(item)))
            elif isinstance(item.value, str):
                click.echo(item.value, nl=False)
            else:
                click.echo(_json(item.value))


def _handle(store: JobStore, job_id: JobId) -> AsyncJobHandle[Any]:
    return AsyncJobHandle(store, job_id, codecs=named_codecs())


def _json(value: object) -> str:
    return json.dumps(plain_value(value), ensure_ascii=False)
