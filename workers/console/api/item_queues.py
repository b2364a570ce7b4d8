"""Show the queues of the recipes; signal their gates, and retry or discard their dead items."""

from typing import Annotated

import msgspec
from starlette.requests import Request

from coord.auth.places import SYSTEM
from coord.client import ops
from coord.errors import Refused
from coord.recipes.parts.interfaces import only
from coord.recipes.parts.paging import read_each
from coord.recipes.queue import Queue, id_bytes, id_text
from coord.recipes.queue_status import GateRecord
from coord.workers.actions.plan import Change, Plan
from coord.workers.actions.recipes import find_gate_with_signal
from coord.workers.console.console import console_of
from coord.workers.console.coordination.display import key_text, parse_key
from coord.workers.console.coordination.item_queues import (
    PREFIX,
    DeadItemRow,
    ItemGate,
    ItemQueueRow,
    count_closed_gates,
    count_held,
    describe_dead_items,
    find_command_queues,
    read_consumers,
    read_item_gates,
    read_rows,
)
from coord.workers.console.coordination.key_space import KeySpace, prefix_span
from coord.workers.console.operation import After, Body, Done, operation

PAGE_ROWS = 50
QUEUES_SEARCHED = 1_000


class ItemQueuePage(msgspec.Struct):
    """A page of queues. With `is_partial`, the user may not read all keys under `queues/`."""

    queues: list[ItemQueueRow]
    is_partial: bool
    after: str


class ItemQueueDetails(msgspec.Struct):
    """One queue.

    Attributes:
        queue: its row in the list.
        gates: its stored gate, and the declared gates of its consumers.
        holders: how many items each consumer holds.
        dead: a page of its dead items.
        may_change: whether the user may retry and discard items.
        after: where the next page of dead items starts; empty on the last one.
    """

    queue: ItemQueueRow
    gates: list[ItemGate]
    holders: dict[str, int]
    dead: list[DeadItemRow]
    may_change: bool
    after: str


class ItemSignal(Body, frozen=True):
    """The signal with this `key`, for a gate of the queue at `prefix`."""

    prefix: str
    key: str
    message: Annotated[str, msgspec.Meta(max_length=500)] = ""


class DeadItemName(Body, frozen=True):
    """A dead item of the queue at `prefix`."""

    prefix: str
    id: Annotated[str, msgspec.Meta(pattern="^[^/]+$")]

    @property
    def item(self) -> str:
        """The ID as a queue takes it."""
        return id_text(parse_key(self.id))


@operation("GET /items")
async def list_item_queues(
    request: Request, closed: bool = False, after: After = ""
) -> ItemQueuePage:
    """Return a page of the queues that consumers declare, and of those under `queues/`.

    With `closed`, it examines up to 1,000 queues, and returns those that have a closed gate. An
    empty page can then be followed by another.
    """
    space = await KeySpace.of(console_of(request).jobs)
    start = parse_key(after)
    consumers = await read_consumers(space)
    limit = QUEUES_SEARCHED if closed else PAGE_ROWS
    stored = await find_command_queues(space, start, limit + 1)
    prefixes = sorted(prefix for prefix in {*stored, *consumers} if prefix >= start)
    matches = prefixes[:limit]
    if closed:
        counts = await count_closed_gates(space, matches, consumers)
        matches = [prefix for prefix in matches if counts[prefix]]
    remaining = matches[PAGE_ROWS:] or prefixes[limit:]
    return ItemQueuePage(
        queues=await read_rows(space, matches[:PAGE_ROWS], consumers),
        is_partial=not space.may_read_all(PREFIX),
        after=key_text(remaining[0]) if remaining else "",
    )


@operation("GET /items/details")
async def show_item_queue(request: Request, prefix: str, after: After = "") -> ItemQueueDetails:
    """Return the queue at `prefix`, with what its gates wait for, and a page of its dead items."""
    space = await KeySpace.of(console_of(request).jobs)
    queue = _open_queue(request, prefix)
    consumers = await read_consumers(space, queue.prefix + b"\0")
    (row,) = await read_rows(space, [queue.prefix], consumers)
    low, high = prefix_span(queue.dead)
    kvs = await space.read(max(low, parse_key(after)), high, PAGE_ROWS + 1, keys_only=False)
    return ItemQueueDetails(
        queue=row,
        gates=await read_item_gates(space, queue.prefix, consumers),
        holders=await count_held(space, queue.prefix),
        dead=await describe_dead_items(space, queue.prefix, kvs[:PAGE_ROWS]),
        may_change=space.permissions.may_write(*prefix_span(queue.prefix)),
        after=key_text(kvs[PAGE_ROWS].key) if len(kvs) > PAGE_ROWS else "",
    )


async def _plan_signal(request: Request, body: ItemSignal) -> Plan:
    queue = _open_queue(request, body.prefix)
    gate = await find_gate_with_signal(queue.client, queue.prefix, body.key)
    reads = [ops.get(body.key, keys_only=True)]
    if isinstance(gate, GateRecord):
        reads.append(ops.get(id_bytes(gate.name) + b"/declared", keys_only=True))
    kvs = map(only, await read_each(queue.client, reads))
    revisions = [kv.mod_revision if kv else 0 for kv in kvs]
    return Plan(
        question=f"Send the signal {body.key}?",
        rows=[Change(body.key, "sent before" if revisions[0] else "not sent", "sent")],
        effects=[f"Once the gate's condition is met, consumers take the items of {body.prefix}."],
        refusal="" if gate.is_closed else "The gate is already open.",
        targets=revisions,
        conditions=[
            ops.modified(read.key, "==", revision)
            for read, revision in zip(reads, revisions, strict=True)
        ],
    )


@operation("POST /items/signal", plan=_plan_signal)
async def signal_item_gate(request: Request, body: ItemSignal) -> Done:
    """Send a signal that is part of the condition of a queue's gate."""
    prefix = _open_queue(request, body.prefix).prefix
    await console_of(request).recipes.send_signal(prefix, body.message.encode(), body.key)
    return Done()


async def _plan_for_dead_item(
    request: Request, body: DeadItemName, verb: str, outcome: str, effect: str
) -> Plan:
    space = await KeySpace.of(console_of(request).jobs)
    queue = _open_queue(request, body.prefix)
    kv = only(await space.client.get(queue.dead + id_bytes(body.item)))
    if kv is None:
        raise _not_dead(body)
    (item,) = await describe_dead_items(space, queue.prefix, [kv])
    return Plan(
        question=f"{verb} item {item.name or item.id} of {body.prefix}?",
        rows=[Change("State", "dead", outcome), Change("Body", None, str(item.body))],
        effects=[effect],
        targets=kv.mod_revision,
        conditions=[ops.modified(kv.key, "==", kv.mod_revision)],
    )


async def _plan_retry(request: Request, body: DeadItemName) -> Plan:
    effect = "It returns to its old place in the queue, and its attempts count from 0 again."
    return await _plan_for_dead_item(request, body, "Retry", "ready", effect)


@operation("POST /items/retry", plan=_plan_retry)
async def retry_item(request: Request, body: DeadItemName) -> Done:
    """Return a dead item to its old place in the queue."""
    prefix = _open_queue(request, body.prefix).prefix
    if not await console_of(request).recipes.revive_item(prefix, body.item):
        raise _not_dead(body)
    return Done()


async def _plan_discard(request: Request, body: DeadItemName) -> Plan:
    effect = "This cannot be undone. If a gate waits for it, the other items start without it."
    return await _plan_for_dead_item(request, body, "Discard", "deleted", effect)


@operation("POST /items/discard", plan=_plan_discard)
async def discard_item(request: Request, body: DeadItemName) -> Done:
    """Delete a dead item. If a gate waits for it, the other items then start without it."""
    prefix = _open_queue(request, body.prefix).prefix
    if not await console_of(request).recipes.discard_item(prefix, body.item):
        raise _not_dead(body)
    return Done()


def _open_queue(request: Request, prefix: str) -> Queue:
    """Return the queue at a prefix. Those of jobs have similar keys, but other rules."""
    jobs = console_of(request).jobs
    queue = Queue(jobs.client, parse_key(prefix))
    if queue.prefix.startswith(jobs.places.space) or queue.prefix >= SYSTEM:
        raise Refused(f"{prefix!r:.100} is not an item queue")
    return queue


def _not_dead(body: DeadItemName) -> Refused:
    return Refused(f"{body.prefix} has no dead item {body.id}")
