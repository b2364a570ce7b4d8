"""`coord items put`, `take`, `list`, `revive` and `discard`."""

import asyncio
import functools
import sys
from collections.abc import Callable, Sequence
from typing import Any

import click

from coord.cli.arguments import BYTES, SECONDS
from coord.cli.output import (
    Format,
    Table,
    bytes_json,
    print_bytes,
    print_result,
    readable,
    warn_cut,
    write_out,
)
from coord.cli.recipes.command_runner import Stage
from coord.cli.recipes.connection import cluster_options, connecting, with_aio_client
from coord.cli.recipes.queue_consumer import ItemConsumer, Wanted
from coord.cli.recipes.recording import recorded_actions
from coord.client import ops
from coord.process.text_files import read_input_lines
from coord.recipes.consumer import Consumer
from coord.recipes.id_queue import AnyQueue
from coord.recipes.parts.interfaces import KeyStore, SessionStore
from coord.recipes.queue import Claimed, Queue, QueueSettings
from coord.recipes.queue_status import COMMAND_PREFIX

REST = "--exec"
_META = "coord.cli.recipes.queue_items"

PLACES = ("ready", "held", "done", "dead")


class RestCommand(click.Command):
    """A command whose option `--exec` takes all following arguments."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Split off the arguments after `--exec`, then parse those before it."""
        own = args.index("--") if "--" in args else len(args)
        if REST in args[:own]:
            at = args.index(REST)
            rest = args[at + 1 :]
            if rest[:1] == ["--"]:
                rest = rest[1:]
            if not rest:
                raise click.UsageError(f"{REST} needs a command after it", ctx)
            ctx.meta[_META] = tuple(rest)
            args = args[:at]
        return super().parse_args(ctx, args)


def rest_option(words: str) -> Callable[[Callable[..., Any]], Callable[..., Any]]:
    """Add `--exec COMMAND...`, passed as the tuple `command`, which is empty by default."""

    def rest(ctx: click.Context, parameter: click.Parameter, value: object) -> tuple[str, ...]:
        arguments: tuple[str, ...] = ctx.meta.get(_META, ())
        return arguments

    return click.option(REST, "command", metavar="COMMAND...", callback=rest, help=words)


def prefixed(command: Any) -> Any:
    """Add `--prefix`."""
    return click.option(
        "--prefix", default=COMMAND_PREFIX, show_default=True, help="Key prefix of queues."
    )(command)


def folder(prefix: str, name: str) -> str:
    """Return the key prefix of a queue.

    Raises:
        click.BadParameter: the name is empty or contains a slash.
    """
    if not name or "/" in name:
        raise click.BadParameter(
            f"{name!r}: must not be empty or contain a slash", param_hint="NAME"
        )
    return f"{prefix}{name}/"


@click.command(name="put")
@click.argument("name")
@click.argument("bodies", metavar="[BODY]...", type=BYTES, nargs=-1)
@click.option(
    "--first", is_flag=True, help="Put it before all items that were put without --first."
)
@click.option("--lines", is_flag=True, help="Put each line of stdin as an item.")
@prefixed
@write_out()
@with_aio_client
async def put(
    client: SessionStore,
    form: Format,
    name: str,
    bodies: Sequence[bytes],
    first: bool,
    lines: bool,
    prefix: str,
) -> None:
    """Add items to the queue NAME.

    Prints the IDs of the items, which sort in order of arrival.

    Without BODY, the item is read from stdin. If you add several items, either all are added or
    none is.

    \b
    Example:
        coord items put mail 'to: ann' 'to: bob'
        coord items put mail --first 'to: the whole staff'
        ls | coord items put files --lines
    """
    if lines and bodies:
        raise click.UsageError("--lines and BODY are mutually exclusive")
    if not bodies:
        read = read_input_lines if lines else lambda: [sys.stdin.buffer.read()]
        bodies = await asyncio.to_thread(read)
    if not bodies:
        raise click.UsageError("no lines on stdin: nothing to put")
    queue = Queue(client, folder(prefix, name))
    reply = await client.txn(success=[queue.putting(body, first=first) for body in bodies])
    ids = [readable(getattr(put, "key", b"").removeprefix(queue.ready)) for put in reply.replies]
    print_result(
        form,
        {"revision": reply.revision, "ids": ids},
        "\n".join(ids),
        Table(("id", "body"), zip(ids, bodies, strict=True)),
    )


@click.command(name="take", cls=RestCommand)
@click.argument("name")
@click.option(
    "--count", type=click.IntRange(0), default=1, show_default=True,
    help="Number of items to take. 0 continues until interrupted.",
)  # fmt: skip
@click.option(
    "--try", "only_try", is_flag=True, help="Do not wait: exit with 4 if there is no item."
)
@click.option(
    "--wait", "wait_ms", type=SECONDS, help="Maximum time to wait for an item, in seconds."
)
@click.option(
    "--ttl", "ttl_ms", type=SECONDS, default="10", show_default=True,
    help="Lease time in seconds. If this process dies, its items return to the queue after this "
"time.",
)  # fmt: skip
@click.option(
    "--attempts", type=click.IntRange(1, 1000), default=5, show_default=True,
    help="Attempts per item before it is marked as dead.",
)  # fmt: skip
@rest_option("Run COMMAND for each item, with the item on its stdin. Must come last.")
@prefixed
@write_out()
@cluster_options
def take(
    name: str,
    count: int,
    only_try: bool,
    wait_ms: int | None,
    ttl_ms: int,
    attempts: int,
    command: tuple[str, ...],
    prefix: str,
    form: Format,
    endpoints: str | None,
    timeout_ms: int,
) -> int:
    """Take the first item of the queue NAME, print it, and complete it.

    With --exec, a command is run for the item instead. It gets the item on stdin, and
    COORD_ITEM_ID, COORD_ITEM_ATTEMPT and COORD_ITEM_TOKEN in its environment. If it exits with 0,
    the item is completed. Otherwise the item returns to the queue, or is dead after its last
    attempt, and this command exits with the same code. SIGTERM is passed on to the command, and
    unfinished items return to the queue.

    \b
    Example:
        coord items take mail
        coord items take mail --count 0 --exec sendmail -t
    """
    if only_try and wait_ms is not None:
        raise click.UsageError("--try and --wait are mutually exclusive")
    start = folder(prefix, name)
    wanted = Wanted(count, 0 if only_try else wait_ms, command)
    stage = Stage(ttl_ms)
    connection = connecting(endpoints, timeout_ms)

    async def work() -> int:
        async with connection as client, client.session(ttl=ttl_ms / 1000) as session:
            queue = AnyQueue(client, start, QueueSettings(attempts))
            consumer = Consumer(queue, session, f"command-{session.lease:x}", queue.gate)

            report = functools.partial(_print_item, form)
            return await ItemConsumer(queue, session, consumer, stage, report).run(wanted)

    return asyncio.run(stage.run(work()))


@click.command(name="items")
@click.argument("name", required=False)
@click.option(
    "--place", "places", type=click.Choice(PLACES), multiple=True,
    help="Only items in this state; may be repeated. Default: ready and held.",
)  # fmt: skip
@click.option(
    "--limit", type=click.IntRange(1, 10_000), default=1000, show_default=True,
    help="Maximum number of items per state.",
)  # fmt: skip
@prefixed
@write_out()
@with_aio_client
async def items(
    client: SessionStore,
    form: Format,
    name: str | None,
    places: Sequence[str],
    limit: int,
    prefix: str,
) -> None:
    """List the items of the queue NAME.

    Prints each item's state, ID, consumer (- if it has none) and body. Without NAME, counts the
    items of all queues.

    \b
    Example:
        coord items list
        coord items list mail --place dead
    """
    if name is None:
        await _print_counts(client, prefix, form)
        return
    queue = AnyQueue(client, folder(prefix, name))
    item_rows = []
    is_cut = False
    for place in places or ("ready", "held"):
        start = queue.prefix + f"{place}/".encode()
        reply = await client.get(start, prefix=True, limit=limit)
        is_cut |= reply.more
        values = [(readable(kv.key.rpartition(b"/")[2]), kv.value) for kv in reply.kvs]
        bodies = [body for _, body in await queue.read_items(values)]
        for kv, body in zip(reply.kvs, bodies, strict=True):
            holder, _, item = kv.key.removeprefix(start).rpartition(b"/")
            item_rows.append((place, readable(item), readable(holder), kv.claims, body))

    def to_json() -> object:
        fields = ("place", "id", "by", "attempts")
        return [
            dict(zip(fields, row[:4], strict=True)) | {"body": bytes_json(row[4])}
            for row in item_rows
        ]

    print_result(
        form,
        to_json,
        lambda: print_bytes(
            *(f"{row[0]} {row[1]} {row[2] or '-'} ".encode() + row[4] for row in item_rows)
        ),
        Table(("place", "id", "by", "attempts", "body"), item_rows),
    )
    warn_cut(is_cut, limit, "items per state")


@click.command(name="revive")
@click.argument("name")
@click.argument("item", metavar="ID")
@prefixed
@write_out()
@with_aio_client
async def revive(client: SessionStore, form: Format, name: str, item: str, prefix: str) -> None:
    """Return a dead item to its old place in the queue NAME.

    Its attempts count from 0 again.

    \b
    Example:
        coord items revive mail 000000000000002a0000
    """
    async with recorded_actions(client) as actions:
        was_dead = await actions.revive_item(ops.key_bytes(folder(prefix, name)), item)
    _print_dead_item(form, name, item, "revived", was_dead=was_dead)


@click.command(name="discard")
@click.argument("name")
@click.argument("item", metavar="ID")
@prefixed
@write_out()
@with_aio_client
async def discard(client: SessionStore, form: Format, name: str, item: str, prefix: str) -> None:
    """Delete a dead item of the queue NAME.

    If a gate waits for the item, the other items then start without it.

    \b
    Example:
        coord items discard mail 000000000000002a0000
    """
    async with recorded_actions(client) as actions:
        was_dead = await actions.discard_item(ops.key_bytes(folder(prefix, name)), item)
    _print_dead_item(form, name, item, "discarded", was_dead=was_dead)


def _print_dead_item(form: Format, name: str, item: str, outcome: str, *, was_dead: bool) -> None:
    if not was_dead:
        raise click.ClickException(
            f"{name} has no dead item {item}; list them with `coord items list {name} --place dead`"
        )
    print_result(form, {"queue": name, "id": item, "outcome": outcome}, f"{outcome} {item}")


async def _print_counts(client: KeyStore, prefix: str, form: Format) -> None:
    rows = []
    for name in await queue_names(client, prefix):
        counts = await Queue(client, folder(prefix, name)).counts()
        rows.append((name, counts.ready, counts.held, counts.done, counts.dead))
    print_result(
        form,
        {row[0]: dict(zip(PLACES, row[1:], strict=True)) for row in rows},
        (
            f"{name} ready {ready} held {held} done {done} dead {dead}"
            for name, ready, held, done, dead in rows
        ),
        Table(("queue", *PLACES), rows),
    )


async def queue_names(client: KeyStore, prefix: str) -> list[str]:
    """Return the names of all queues under a prefix, with one small read per queue."""
    names = []
    start = prefix.encode()
    _, end = ops.key_range(prefix, None, True, False)
    while (reply := await client.get(start, range_end=end, limit=1)).kvs:
        name = reply.kvs[0].key.removeprefix(prefix.encode()).partition(b"/")[0]
        names.append(readable(name))
        start = prefix.encode() + name + b"0"  # the first key after all keys of NAME/
    return sorted(names)


def _print_item(form: Format, item: Claimed, outcome: str) -> None:
    def to_json() -> object:
        fields = {"id": item.id, "attempt": item.attempt, "body": bytes_json(item.body)}
        return {**fields, "outcome": outcome}

    def print_text() -> None:
        if outcome == "taken":
            print_bytes(item.body)

    print_result(
        form,
        to_json,
        print_text,
        f"{item.id}  {item.attempt:>3}  {outcome:9}  {readable(item.body)}",
    )
    sys.stdout.flush()
