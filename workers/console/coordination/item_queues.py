"""Reads the queues of the recipes, with their gates and dead items."""

from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from itertools import batched

import msgspec

from coord.client import ops
from coord.protocol.model import KeyValue
from coord.recipes.gates.condition_tree import Combination
from coord.recipes.gates.conditions import (
    Condition,
    ConditionState,
    Opened,
    Present,
    Signal,
    Size,
)
from coord.recipes.gates.records import Explanation
from coord.recipes.id_queue import AnyQueue
from coord.recipes.parts.declarations import Declared, RecipeKind
from coord.recipes.parts.paging import read_each
from coord.recipes.queue import Queue, id_bytes, id_text
from coord.recipes.queue_status import (
    COMMAND_PREFIX,
    GateRecord,
    SignalGateRecord,
    blockers_of,
    gate_names,
    read_dead_items,
    read_gates,
    read_signal_gates,
    signal_gate_keys,
)
from coord.workers.console.coordination.display import error_text, key_text, without_secrets
from coord.workers.console.coordination.key_space import KEYS_SEARCHED, KeySpace, prefix_span
from coord.workers.console.coordination.values import SettingValue, preview_value
from coord.workers.jobs.role_fallback import if_permitted

PREFIX = COMMAND_PREFIX.encode()
_KEYS_PER_STEP = 1_000  # of the search for queues, which skips the rest of a longer queue


class ItemQueueRow(msgspec.Struct):
    """A queue with the number of its items in each state, and of its closed gates."""

    prefix: str
    ready: int
    held: int
    done: int
    dead: int
    closed_gates: int


class ItemCondition(msgspec.Struct):
    """A part of a gate's condition.

    Attributes:
        kind: "size", "present", "signal", "time", "opened", "any" or "all".
        subject: the counted prefix, the item, the key of the signal, or the other gate.
        value, target: counts, or for a time, Unix milliseconds.
        is_met: whether it is met.
        message: that of a signal that was sent.
        may_signal: whether it is a missing signal that the user may send.
        parts: those of "any" or "all".
    """

    kind: str
    subject: str
    value: int
    target: int
    is_met: bool
    message: str = ""
    may_signal: bool = False
    parts: list[ItemCondition] = []


class AwaitedItem(msgspec.Struct):
    """An item that must succeed before the rest of its queue. `place` is its state."""

    name: str
    id: str
    place: str


class ItemGate(msgspec.Struct):
    """A gate of a queue.

    Attributes:
        name: its name.
        is_closed: whether it holds back new items.
        is_for_batches: whether it closes again after each batch.
        since_unix_ms: when it was declared, or when it opened; 0 for a signal gate.
        condition: null if the user may not read the keys that it depends on.
        awaited: the unfinished items that it has waited for.
    """

    name: str
    is_closed: bool
    is_for_batches: bool
    since_unix_ms: int
    condition: ItemCondition | None
    awaited: list[AwaitedItem]


class DeadItemRow(msgspec.Struct):
    """A dead item with the beginning of its body, and the cause of its last failure."""

    id: str
    name: str
    body: SettingValue
    cause: str


async def read_consumers(space: KeySpace, prefix: bytes = b"") -> dict[bytes, list[Declared]]:
    """Return the declarations of consumers by the prefix of their queue, if it is readable."""
    consumers = defaultdict[bytes, list[Declared]](list)
    for declared in await space.read_declarations(RecipeKind.QUEUE, prefix=prefix):
        if space.may_read_all(declared.prefix):
            consumers[declared.prefix].append(declared)
    return dict(consumers)


async def find_command_queues(space: KeySpace, start: bytes, limit: int) -> set[bytes]:
    """Return the first readable queues under `queues/` from `start` on; `limit` or a few more."""
    low, high = prefix_span(PREFIX)
    low = max(low, start)
    found = set[bytes]()
    while len(found) < limit and (kvs := await space.read(low, high, _KEYS_PER_STEP)):
        for kv in kvs:
            name, slash, _ = kv.key.removeprefix(PREFIX).partition(b"/")
            prefix = PREFIX + name + slash
            low = ops.prefix_end(prefix) if slash else ops.key_after(prefix)
            if slash and space.may_read_all(prefix) and not kv.key.startswith(space.places.space):
                found.add(prefix)
    return found


async def read_rows(
    space: KeySpace, prefixes: Sequence[bytes], consumers: Mapping[bytes, list[Declared]]
) -> list[ItemQueueRow]:
    """Count the items and the closed gates of some queues together."""
    queues = [Queue(space.client, prefix) for prefix in prefixes]
    places = [*(queue.ready, queue.held, queue.done, queue.dead) for queue in queues]
    reads = [ops.get(place, prefix=True, count_only=True) for place in places]
    counts = batched(
        (reply.count for reply in await read_each(space.client, reads)), 4, strict=True
    )
    closed = await count_closed_gates(space, prefixes, consumers)
    return [
        ItemQueueRow(key_text(prefix), ready, held, done, dead, closed[prefix])
        for prefix, (ready, held, done, dead) in zip(prefixes, counts, strict=True)
    ]


async def count_closed_gates(
    space: KeySpace, prefixes: Sequence[bytes], consumers: Mapping[bytes, list[Declared]]
) -> dict[bytes, int]:
    """Count the closed gates of each of some queues together."""
    names = {prefix: _readable_gates(space, prefix, consumers) for prefix in prefixes}
    keys = {prefix: _readable_signal_gates(space, prefix, consumers) for prefix in prefixes}
    gates = await read_gates(space.client, [*some for some in names.values()])
    signal_gates = await read_signal_gates(space.client, [*some for some in keys.values()])
    closed_names = {gate.name for gate in gates if gate.is_closed}
    closed_keys = {gate.name for gate in signal_gates if gate.is_closed}
    return {
        prefix: len(closed_names & {*names[prefix]}) + len(closed_keys & {*keys[prefix]})
        for prefix in prefixes
    }


async def read_item_gates(
    space: KeySpace, prefix: bytes, consumers: Mapping[bytes, list[Declared]]
) -> list[ItemGate]:
    """Read the gates of one queue, with what they wait for."""
    records = await read_gates(space.client, _readable_gates(space, prefix, consumers))
    gates = [
        await _describe_gate(space, prefix, record)
        for record in records
        if record.declared or record.opening
    ]
    keys = _readable_signal_gates(space, prefix, consumers)
    signal_gates = await read_signal_gates(space.client, keys)
    return gates + [_describe_signal_gate(space, gate) for gate in signal_gates]


async def count_held(space: KeySpace, prefix: bytes) -> dict[str, int]:
    """Return how many items each consumer holds, among the first `KEYS_SEARCHED` held items."""
    held = Queue(space.client, prefix).held
    kvs = await space.read(*prefix_span(held), KEYS_SEARCHED)
    return Counter(key_text(kv.key.removeprefix(held).rpartition(b"/")[0]) for kv in kvs)


async def describe_dead_items(
    space: KeySpace, prefix: bytes, kvs: Sequence[KeyValue]
) -> list[DeadItemRow]:
    """Read the names and causes for keys under a queue's `dead/`."""
    queue = AnyQueue(space.client, prefix)
    ids = [id_text(kv.key.removeprefix(queue.dead)) for kv in kvs]
    contents = await queue.read_items([(item, kv.value) for item, kv in zip(ids, kvs, strict=True)])
    return [
        DeadItemRow(
            id=key_text(id_bytes(dead.id)),
            name=name,
            body=preview_value(kv.key, body, space.places),
            cause=error_text(dead.cause),
        )
        for kv, dead, (name, body) in zip(
            kvs, await read_dead_items(queue, ids), contents, strict=True
        )
    ]


def _readable_gates(
    space: KeySpace, prefix: bytes, consumers: Mapping[bytes, list[Declared]]
) -> list[str]:
    names = gate_names(prefix, (declared.details for declared in consumers.get(prefix, ())))
    return [name for name in names if space.may_read_all(id_bytes(name) + b"/")]


def _readable_signal_gates(
    space: KeySpace, prefix: bytes, consumers: Mapping[bytes, list[Declared]]
) -> list[str]:
    keys = signal_gate_keys(declared.details for declared in consumers.get(prefix, ()))
    return [key for key in keys if space.may_read(key.encode())]


def _describe_signal_gate(space: KeySpace, gate: SignalGateRecord) -> ItemGate:
    key = gate.name.encode()
    condition = ItemCondition(
        kind="signal",
        subject=gate.name,
        value=int(not gate.is_closed),
        target=1,
        is_met=not gate.is_closed,
        message=preview_value(key, gate.message or b"", space.places).value,
        may_signal=gate.is_closed and space.may_write(key),
    )
    return ItemGate(
        name=key_text(key),
        is_closed=gate.is_closed,
        is_for_batches=False,
        since_unix_ms=0,
        condition=condition,
        awaited=[],
    )


async def _describe_gate(space: KeySpace, prefix: bytes, record: GateRecord) -> ItemGate:
    explanation: Explanation | None = None
    with if_permitted():
        explanation = await record.explain(space.client)
    declared = record.declared
    condition = None
    if declared and explanation:
        condition = _describe_condition(space, declared.condition, explanation.verdict)
    since_unix_ms = declared.since_unix_ms if declared else 0
    blockers = await blockers_of(space.client, record.name, record.opening, prefix)
    return ItemGate(
        name=key_text(id_bytes(record.name)),
        is_closed=record.is_closed,
        is_for_batches=bool(declared and declared.queue),
        since_unix_ms=record.opening.unix_ms if record.opening else since_unix_ms,
        condition=condition,
        awaited=[AwaitedItem(each.item, each.id, each.place) for each in blockers],
    )


def _describe_condition(
    space: KeySpace, condition: Condition, state: ConditionState
) -> ItemCondition:
    met = state.met
    kind = str(condition.__struct_config__.tag)
    row = ItemCondition(kind, "", state.value, state.target, met is not None)
    match condition:
        case Combination():
            parts = zip(condition.of, state.of, strict=True)
            row.parts = [_describe_condition(space, *part) for part in parts]
        case Signal(key):
            row.subject = key
            row.message = without_secrets(met.by) if met else ""
            row.may_signal = met is None and space.may_write(key.encode())
        case Size(name) | Present(_, name) | Opened(name):
            row.subject = name
    return row
