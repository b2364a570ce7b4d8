"""Reads what keeps the items of a queue from being done, for commands, the doctor and the console.

Nothing here writes, so no gate is opened. The cost does not grow with the number of waiting items.
"""

import shlex
from collections.abc import Iterable, Sequence
from contextlib import suppress

import msgspec

from coord.client import ops
from coord.errors import Misuse
from coord.protocol.requests import SortOrder
from coord.recipes.consumer import ConsumerDetails
from coord.recipes.gates.awaited import Place, find_unfinished
from coord.recipes.gates.conditions import Signal, leaves
from coord.recipes.gates.gate import Opening
from coord.recipes.gates.queue_gate import NAME
from coord.recipes.gates.records import Declared, Explanation, all_of, decoded
from coord.recipes.gates.watch import declared_gate
from coord.recipes.parts.decoding import UNREADABLE
from coord.recipes.parts.interfaces import KeyStore, only
from coord.recipes.parts.paging import read_each, read_keys
from coord.recipes.queue import Counts, Queue, id_bytes, id_text

COMMAND_PREFIX = "queues/"  # where `coord items` has its queues by default
SHOWN_MAX = 10


class DeadItem(msgspec.Struct, frozen=True):
    """A dead item, the cause of its last failure, and the commands that end this state."""

    id: str
    cause: str
    revive_command: str
    discard_command: str


class Blocker(msgspec.Struct, frozen=True):
    """An item that a gate has awaited, and that holds back the rest of its queue.

    Attributes:
        gate: the name of the gate.
        item: the name or ID in the gate's condition.
        id: the ID of the item.
        place: where the item is.
        dead: the details, if the item is dead.
    """

    gate: str
    item: str
    id: str
    place: Place
    dead: DeadItem | None = None

    def __str__(self) -> str:
        waits = f"the other items wait until {self.item} has succeeded; it is {self.place}"
        if self.dead is None or not self.dead.revive_command:
            return waits
        return (
            f"{waits}: {self.dead.cause}\n"
            f"  try it again:        {self.dead.revive_command}\n"
            f"  continue without it: {self.dead.discard_command}"
        )


class QueueStatus(msgspec.Struct, frozen=True):
    """The state of a queue.

    Attributes:
        counts: the number of items in each state.
        dead: the first `SHOWN_MAX` dead items.
        gates: the stored gate and the declared gates of the consumers.
        blockers: the unfinished items that any of its gates has awaited.
    """

    counts: Counts
    dead: list[DeadItem]
    gates: list[Explanation]
    blockers: list[Blocker]


class GateRecord(msgspec.Struct, frozen=True):
    """The stored declaration and opening of a gate. Either can be missing."""

    name: str
    declared: Declared | None
    opening: Opening | None

    @property
    def is_closed(self) -> bool:
        """Whether it holds back new items. A gate for batches does so between its openings."""
        return self.declared is not None and (self.opening is None or bool(self.declared.queue))

    @property
    def signals(self) -> list[str]:
        """The keys of the signals in its condition."""
        parts = leaves(self.declared.condition) if self.declared else ()
        return [part.key for part in parts if isinstance(part, Signal)]

    async def explain(self, client: KeyStore) -> Explanation | None:
        """Evaluate its condition; None if it has no valid declaration."""
        if self.declared is not None:
            with suppress(Misuse):  # no consumer can use an invalid declaration either
                return await declared_gate(client, id_bytes(self.name), self.declared).explain()
        return None


class SignalGateRecord(msgspec.Struct, frozen=True):
    """A consumer's `SignalGate`, by its key. `message` is None while it is closed."""

    name: str
    message: bytes | None

    @property
    def is_closed(self) -> bool:
        """Whether it holds back the consumer."""
        return self.message is None


async def read_queue_status(
    client: KeyStore, prefix: bytes, details: Iterable[bytes] = ()
) -> QueueStatus:
    """Read the state of a queue. `details` are those of its consumers' declarations."""
    queue = Queue(client, prefix)
    first_dead = ops.get(queue.dead, prefix=True, limit=SHOWN_MAX, keys_only=True)
    (found,) = (await client.txn(success=[first_dead])).replies
    dead = await read_dead_items(
        queue, [id_text(kv.key[len(queue.dead) :]) for kv in all_of(found)]
    )
    gates = []
    blockers = []
    for gate in await read_gates(client, gate_names(prefix, details)):
        if (explanation := await gate.explain(client)) is not None:
            gates.append(explanation)
        blockers += await blockers_of(client, gate.name, gate.opening, prefix)
    return QueueStatus(await queue.counts(), dead, gates, blockers)


def gate_names(prefix: bytes, details: Iterable[bytes]) -> list[str]:
    """Return the names of a queue's stored gate, and of the gates in its consumers' `details`."""
    own_gates = {_decode_details(each).gate for each in details} - {""}
    return sorted({id_text(prefix + NAME), *own_gates})


def signal_gate_keys(details: Iterable[bytes]) -> list[str]:
    """Return the keys of the signal gates in the `details` of consumers."""
    return sorted({_decode_details(each).signal for each in details} - {""})


async def read_signal_gates(client: KeyStore, keys: Sequence[str]) -> list[SignalGateRecord]:
    """Read signal gates together."""
    kvs = await read_keys(client, [key.encode() for key in keys])
    return [
        SignalGateRecord(key, kv.value if kv else None) for key, kv in zip(keys, kvs, strict=True)
    ]


async def read_gates(client: KeyStore, names: Sequence[str]) -> list[GateRecord]:
    """Read the records of gates together."""
    keys = [id_bytes(name) + suffix for name in names for suffix in (b"/declared", b"/open")]
    kvs = await read_keys(client, keys)
    return [
        GateRecord(name, decoded(declaration, Declared), decoded(latch, Opening))
        for name, declaration, latch in zip(names, kvs[::2], kvs[1::2], strict=True)
    ]


async def blockers_of(
    client: KeyStore, gate: str, opening: Opening | None, prefix: bytes
) -> list[Blocker]:
    """Return the unfinished items that an opening has awaited in the queue with this prefix."""
    awaited = () if opening is None else opening.awaited
    ours = [item for item in awaited if item.queue.encode() == prefix]
    found = await find_unfinished(client, ours) if ours else None
    blockers = []
    for each in () if found is None else found[0]:
        item = each.item
        dead = None
        if each.place == "dead":
            (dead,) = await read_dead_items(Queue(client, prefix), [item.id])
        blockers.append(Blocker(gate, item.item, item.id, each.place, dead))
    return blockers


def item_command(action: str, prefix: bytes, item: str) -> str:
    """Return the `coord items` command for an item; "" if no command can name this prefix."""
    text = id_text(prefix)
    parent, slash, name = text.removesuffix("/").rpartition("/")
    if not name or not text.endswith("/"):
        return ""
    option = [] if parent + slash == COMMAND_PREFIX else [f"--prefix={parent}{slash}"]
    separator = ["--"] if name.startswith("-") or item.startswith("-") else []
    return shlex.join(["coord", "items", action, *option, *separator, name, item])


async def read_dead_items(queue: Queue, items: Sequence[str]) -> list[DeadItem]:
    """Read the causes of dead items together."""
    reads = [
        ops.get(queue.tries(item), prefix=True, limit=1, sort_order=SortOrder.DESCEND)
        for item in items
    ]
    return [
        DeadItem(
            item,
            "" if last is None else last.value.decode(errors="replace"),
            item_command("revive", queue.prefix, item),
            item_command("discard", queue.prefix, item),
        )
        for item, last in zip(items, map(only, await read_each(queue.client, reads)), strict=True)
    ]


def _decode_details(details: bytes) -> ConsumerDetails:
    try:
        return msgspec.json.decode(details, type=ConsumerDetails)
    except UNREADABLE:
        return ConsumerDetails()
