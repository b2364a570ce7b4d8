"""The commands of `coord worker` that list, inspect, reload, drain and stop running workers."""

import asyncio
from collections.abc import Sequence
from typing import Any

import click
import msgspec

from coord.cli.arguments import SECONDS
from coord.cli.jobs.parts.job_store import with_job_store
from coord.cli.output import Format, Table, print_result, write_out
from coord.errors import CoordError, ErrorCode, MaybeDone, NotDone, Unavailable
from coord.recipes.parts.interfaces import KeyStore, next_batch, only
from coord.recipes.parts.waits import until_gone
from coord.workers.formatting.job_text import when
from coord.workers.jobs.fields.private_fields import without_private
from coord.workers.jobs.keys import Places
from coord.workers.jobs.store import JobStore
from coord.workers.worker.settings import SLOTS_MAX
from coord.workers.worker_registry import (
    WorkerCommand,
    WorkerEntry,
    WorkerFunctions,
    read_entry,
    read_worker_functions,
    send_command,
    send_slots,
)
lazy from coord.workers.service.new_release import report_result


@click.command(name="list")
@write_out(Format.TABLE)
@with_job_store
async def list_(store: JobStore, form: Format) -> None:
    """List live workers by name.

    \b
    Example:
        coord worker list -w json
    """
    workers = await read_worker_functions(store.client, store.places)
    columns = (
        "worker",
        "host",
        "pid",
        "queues",
        "slots",
        "running",
        "done",
        "failed",
        "ending",
    )
    print_result(
        form,
        map(_json, workers),
        (worker_info.worker.name for worker_info in workers),
        Table((*columns, "functions"), map(_row, workers)),
    )


@click.command(name="show")
@click.argument("name")
@click.option(
    "--stacks", is_flag=True, help="Print the current stack traces of its child processes."
)
@write_out()
@with_job_store
async def show(store: JobStore, form: Format, name: str, stacks: bool) -> None:
    """Show the state of a worker.

    \b
    Example:
        coord worker show box-4711 --stacks
    """
    [entry] = await _find(store.client, store.places, name)
    key = store.places.stacks(name)
    answer = await _ask(store, name, WorkerCommand.STACKS, key) if stacks else b""
    dump = answer.decode(errors="replace")

    def print_text() -> None:
        for line in _lines(entry):
            click.echo(line)
        if stacks:
            click.echo(dump)

    print_result(form, lambda: {**_json(entry), **({"stacks": dump} if stacks else {})}, print_text)


def _make_order_command(order: WorkerCommand) -> Any:
    """Create the command that sends an order to workers."""

    @click.argument("names", nargs=-1, required=True)
    @click.option(
        "--wait",
        "wait_ms",
        type=SECONDS,
        help="Wait up to this many seconds for the workers to exit.",
    )
    @with_job_store
    async def tell(store: JobStore, names: Sequence[str], wait_ms: int | None) -> None:
        for name in names:
            await _order(store, name, order)
        if wait_ms is not None:
            await _wait_for_end(store, names, wait_ms)

    return tell


drain = click.command(
    name="drain",
    help="""Let workers finish their jobs and exit.

    The workers accept no new jobs.

    \b
    Example:
        coord worker drain box-4711 --wait 600
    """,
)(_make_order_command(WorkerCommand.DRAIN))

stop = click.command(
    name="stop",
    help="""Stop workers, as SIGTERM does.

    Jobs that are unfinished after the grace period return to the queue. By default, the workers
    wait for jobs that cannot run again.

    \b
    Example:
        coord worker stop box-4711
    """,
)(_make_order_command(WorkerCommand.STOP))


@click.command(name="reload")
@click.argument("names", nargs=-1, required=True)
@click.option(
    "--wait",
    "wait_ms",
    type=SECONDS,
    default="120",
    show_default=True,
    help="Wait up to this many seconds for each worker's result.",
)
@with_job_store
async def reload(store: JobStore, names: Sequence[str], wait_ms: int) -> None:
    """Switch workers to the code on their disks.

    The workers reload one after the other, as after SIGHUP. Running jobs finish with the old code.
    If the new code does not start, that worker keeps its release, and the command fails.
    The command prints the folder from which each worker has imported the application.

    \b
    Example:
        coord worker reload box-4711
    """
    for name in names:
        key = store.places.reload_result(name)
        try:
            async with asyncio.timeout(wait_ms / 1000):
                answer = await _ask(store, name, WorkerCommand.RELOAD, key)
        except TimeoutError:
            detail = f"worker {name} has not answered within {wait_ms / 1000:g} s; see its log"
            raise MaybeDone(detail, ErrorCode.TIMED_OUT) from None
        await store.activity.record("reload", "worker", name)
        if outcome := report_result(answer, f"worker {name}"):
            click.echo(f"{name}: {outcome}")


@click.command(name="resize")
@click.argument("names", nargs=-1, required=True)
@click.option(
    "-c",
    "--slots",
    type=click.IntRange(1, SLOTS_MAX),
    required=True,
    help="Number of jobs to run at the same time.",
)
@with_job_store
async def resize(store: JobStore, names: Sequence[str], slots: int) -> None:
    """Change the number of slots of running workers.

    The change lasts until the worker exits. Running jobs continue. If you reduce the slots, no new
    job starts until enough jobs have finished.

    \b
    Example:
        coord worker resize box-4711 -c 8
    """
    for name in names:
        if not await send_slots(store.client, store.places, name, slots):
            raise _unknown(name)
        await store.activity.record("resize", "worker", name)
        click.echo(f"{name}: asked to use {slots} slot{'s' if slots > 1 else ''}")


async def _order(store: JobStore, name: str, order: WorkerCommand) -> None:
    if not await send_command(store.client, store.places, name, order):
        raise _unknown(name)
    await store.activity.record(order.value, "worker", name)
    click.echo(f"{name}: asked to {order.value}")


async def _wait_for_end(store: JobStore, names: Sequence[str], wait_ms: int) -> None:
    try:
        async with asyncio.timeout(wait_ms / 1000):
            for name in names:
                key = store.places.workers + name.encode()
                reply = await store.client.get(key)
                kv = only(reply)
                if kv is not None:
                    await until_gone(store.client, key, kv.create_revision, reply.revision)
    except TimeoutError:
        detail = f"still running after {wait_ms / 1000:g} s"
        raise Unavailable(detail, ErrorCode.TIMED_OUT) from None


async def _find(client: KeyStore, places: Places, name: str) -> list[WorkerFunctions]:
    kv = only(await client.get(places.workers + name.encode()))
    entry = read_entry(kv.value) if kv is not None else None
    if entry is None:
        raise _unknown(name)
    return await read_worker_functions(client, places, [entry])


async def _ask(store: JobStore, name: str, command: WorkerCommand, key: bytes) -> bytes:
    """Send a command to a worker, and wait until it writes its answer to `key`."""
    revision = await send_command(store.client, store.places, name, command)
    if not revision:
        raise _unknown(name)
    async with store.client.watch(key, start_revision=revision + 1, no_delete=True) as watch:
        batch = await next_batch(watch)
    return batch.events[-1].kv.value


def _unknown(name: str) -> CoordError:
    return NotDone(f"no live worker named {name!r}")


def _json(worker_info: WorkerFunctions) -> dict[str, Any]:
    """Return the state of a worker for JSON; functions are None if unknown."""
    functions = sorted(worker_info.known.functions) if worker_info.known is not None else None
    return {**without_private(msgspec.to_builtins(worker_info.worker)), "functions": functions}


def _queues(entry: WorkerEntry) -> str:
    excluded = f" except {', '.join(entry.excluded_queues)}" if entry.excluded_queues else ""
    return ", ".join(entry.given_queues) + excluded


def _row(worker_info: WorkerFunctions) -> tuple[object, ...]:
    entry = worker_info.worker
    known = worker_info.known
    return (
        entry.name,
        entry.host,
        entry.pid,
        _queues(entry),
        entry.slots,
        entry.held,
        entry.done,
        entry.failed,
        entry.ending,
        "?" if known is None else len(known.functions),
    )


def _lines(worker_info: WorkerFunctions) -> list[str]:
    entry = worker_info.worker
    known = worker_info.known
    functions = "unknown" if known is None else ", ".join(sorted(known.functions)) or "none"
    lines = [
        f"{entry.name} on {entry.host}, process {entry.pid}, version {entry.version},"
        f" since {when(entry.started_unix_ms)}",
        f"queues: {_queues(entry)}; slots: {entry.slots}; tags: "
        + (", ".join(entry.tags) or "none"),
        f"functions: {functions}",
        f"done: {entry.done}; failed attempts: {entry.failed}; holds: {entry.held}"
        + (f"; asked to {entry.ending}" if entry.ending else ""),
    ]
    if entry.queue_patterns:
        lines.insert(2, f"serves now: {', '.join(entry.queues) or 'none'}")
    lines += [f"warning: {text}" for text in entry.warnings]
    for job in entry.jobs:
        since = f"since {when(job.started_unix_ms)}" if job.started_unix_ms else "waits"
        lines.append(f"  {job.id} {job.name} attempt {job.attempt} {since}")
    return lines
