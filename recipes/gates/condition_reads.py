"""How the conditions of a gate are read from the store, and watched until they are met.

Conditions count from an epoch: events at or before its revision do not count. With revision 0,
everything counts. A watch starts right after the revision that was read. It therefore misses
nothing, and all who watch find the same revision.
"""

from collections.abc import Awaitable, Callable, Sequence
from functools import partial

from attrs import frozen

from coord.client import ops
from coord.client.concurrency.tasks import first_of
from coord.protocol.model import Event, EventKind, KeyValue
from coord.protocol.requests import RangeReply, Reply, TxnOp
from coord.recipes.gates.conditions import Leaf, Met, Opened, Present, Signal, Size, Time
from coord.recipes.parts.interfaces import KeyStore, next_batch
from coord.recipes.parts.timer import Timer

MESSAGE_CHARS_MAX = 200  # of a signal's message in explanations


@frozen
class Epoch:
    """From when on a gate counts."""

    revision: int
    unix_ms: int


def names_of(leaf: Present) -> bytes:
    """Return the prefix under which an `IdQueue` has the ID of the item with this name."""
    return f"{leaf.queue}name/{leaf.item}/".encode()


def reads(leaf: Leaf, epoch: Epoch) -> tuple[TxnOp, ...]:
    """Return the reads that are needed to judge a condition."""
    match leaf:
        case Size():
            low, high = _span(leaf, epoch)
            return (ops.get(low, range_end=high, count_only=True),)
        case Present(queue, item):
            places = ("ready/", "done/", "dead/")
            keys = [ops.get(queue + place + item) for place in places]
            return (
                *keys,
                ops.get(queue + "held/", prefix=True),
                ops.get(names_of(leaf), prefix=True, limit=1),
            )
        case Signal(key):
            return (ops.get(key),)
        case Opened(gate):
            return (ops.get(gate + "/open"),)
        case Time():
            return ()


def evaluate_leaf(
    leaf: Leaf, epoch: Epoch, replies: Sequence[Reply], revision: int, now_unix_ms: int
) -> tuple[int, Met | None]:
    """Return a condition's value and, if met, when and why, from the replies to its `reads`."""
    ranges = [reply for reply in replies if isinstance(reply, RangeReply)]
    match leaf:
        case Size(_, target):
            count = ranges[0].count
            met = Met(revision, count, unix_ms=now_unix_ms) if count >= target else None
            return count, met
        case Time():
            if now_unix_ms < leaf.due_unix_ms(epoch.unix_ms):
                return now_unix_ms, None
            return now_unix_ms, Met(revision, now_unix_ms, "the clock", now_unix_ms)
        case Present():
            kvs = [kv for range_reply in ranges for kv in range_reply.kvs if _is_item(leaf, kv.key)]
        case Signal() | Opened():
            kvs = list(ranges[0].kvs)
    fresh = [kv for kv in kvs if kv.mod_revision > epoch.revision]
    return (1, _met_by(leaf, fresh[0], now_unix_ms)) if fresh else (0, None)


async def until_met(
    client: KeyStore, timer: Timer, leaf: Leaf, epoch: Epoch, value: int, revision: int
) -> Met:
    """Watch one condition, which had `value` at `revision`, until it is met.

    Raises:
        Refused: COMPACTED; read the condition again.
    """
    match leaf:
        case Size():
            return await _count_on(client, timer, leaf, epoch, value, revision)
        case Time():
            await timer.until(leaf.due_unix_ms(epoch.unix_ms))
            now_unix_ms = timer.now_unix_ms()
            return Met(revision, now_unix_ms, "the clock", now_unix_ms)
        case Present(queue, item):
            by_id = partial(_first_put, client, (queue + "ready/" + item).encode(), revision)
            by_name = partial(_first_put, client, names_of(leaf), revision, prefix=True)
            return _met_by(leaf, await _sooner(by_id, by_name), timer.now_unix_ms())
        case Signal(key):
            pass
        case Opened(gate):
            key = gate + "/open"
    return _met_by(leaf, await _first_put(client, key.encode(), revision), timer.now_unix_ms())


async def _first_put(
    client: KeyStore, key: bytes, revision: int, *, prefix: bool = False
) -> KeyValue:
    async with client.watch(
        key, prefix=prefix, start_revision=revision + 1, no_delete=True
    ) as watch:
        return (await next_batch(watch)).events[0].kv


async def _sooner(*puts: Callable[[], Awaitable[KeyValue]]) -> KeyValue:
    kvs: list[KeyValue] = []

    async def note(put: Callable[[], Awaitable[KeyValue]]) -> None:
        kvs.append(await put())

    await first_of(*map(note, puts))
    return kvs[0]


async def _count_on(
    client: KeyStore, timer: Timer, leaf: Size, epoch: Epoch, value: int, revision: int
) -> Met:
    low, _ = _span(leaf, epoch)
    items = ops.key_bytes(leaf.items)
    async with client.watch(items, prefix=True, start_revision=revision + 1) as watch:
        while True:
            events = (await next_batch(watch)).events
            # By whole revisions: a count that exists only inside a transaction was never there.
            for at, change, last in _net_changes(events, low):
                value += change
                if value >= leaf.target:
                    return Met(at, value, last, timer.now_unix_ms())


def _span(leaf: Size, epoch: Epoch) -> tuple[bytes, bytes]:
    """Return the range of the keys that count: those numbered after the epoch."""
    items = ops.key_bytes(leaf.items)
    after = f"{epoch.revision:016x}".encode() if epoch.revision else b""
    return items + after, ops.prefix_end(items)


def _net_changes(events: tuple[Event, ...], low: bytes) -> list[tuple[int, int, str]]:
    """Return for each revision, in order: the revision, change of the count, last created key."""
    changes: dict[int, tuple[int, str]] = {}
    for event in events:
        if event.kv.key < low:
            continue
        at = event.kv.mod_revision
        change, last = changes.get(at, (0, ""))
        if event.kind is EventKind.DELETE:
            changes[at] = (change - 1, last)
        elif event.is_create:
            changes[at] = (change + 1, event.kv.key.decode(errors="replace"))
    return [(at, change, last) for at, (change, last) in changes.items()]


def _is_item(leaf: Present, key: bytes) -> bool:
    return key.endswith(f"/{leaf.item}".encode()) or key.startswith(names_of(leaf))


def _met_by(leaf: Leaf, kv: KeyValue, now_unix_ms: int) -> Met:
    by = ""
    match leaf:
        case Present(queue):
            by = kv.key.removeprefix(queue.encode()).decode(errors="replace")
        case Signal():
            by = kv.value.decode(errors="replace")[:MESSAGE_CHARS_MAX]
        case Opened(gate):
            by = gate
    return Met(kv.mod_revision, 1, by, now_unix_ms)
