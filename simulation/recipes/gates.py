"""Programs for gates: some add items or send the signal, others wait to pass.

The log must confirm that no program passes before the condition was met, and that all get the same
correct answer.
"""

import msgspec

from coord.client import ops
from coord.errors import CoordError
from coord.protocol.model import EventKind
from coord.recipes.gates.gate import Opening, SizeGate
from coord.recipes.gates.signal_gate import SignalGate
from simulation.cluster.violation import Violation
from simulation.recipes.actor import Actor
from simulation.recipes.cancellations import request_with_cancellations
from simulation.recipes.hold_checks import Observations
from simulation.recipes.journal import Passage
from simulation.recipes.key_history import in_order, key_lifetimes
from simulation.recipes.queue_checks import QueueLog

ITEMS = b"gate/items/"
TARGET = 15
PASSAGES = 3
SIZE = b"gate/size"
SIGNAL = b"gate/signal"
LATCH = SIZE + b"/open"  # the key that records the opening of the size gate
_NEVER = 1 << 62  # a revision after all others


async def fill(actor: Actor) -> None:
    """Add items until there are enough, and delete some in between."""
    number = 0
    while not actor.oracle.keys(LATCH):
        await actor.think(3.0)
        number += 1
        key = ITEMS + f"{actor.name}/{number}".encode()
        try:
            await actor.client.put(key, "item")
            if actor.rng.random() < 0.3 and not actor.is_over():
                await actor.client.delete(key)
        except CoordError as error:
            actor.failed(error)


async def signal(actor: Actor) -> None:
    """Open and close the gate now and then. At the end, it stays open."""
    gate = SignalGate(actor.client, SIGNAL)
    while not (actor.is_over() and actor.oracle.keys(SIGNAL)):
        await actor.think(4.0)
        try:
            if actor.rng.random() < 0.5 or actor.is_over():
                await gate.open(actor.name)
            else:
                await gate.shut()
        except CoordError as error:
            actor.failed(error)


async def pass_size(actor: Actor) -> None:
    """Wait for the size gate."""
    gate = SizeGate(actor.client, SIZE, ITEMS, TARGET)
    passed = 0
    while passed < PASSAGES:  # the waiters open the gate, so none may leave earlier
        await actor.think()
        try:
            if actor.rng.random() < 0.3:
                await gate.declare()
            opening = await request_with_cancellations(actor, gate.wait)
        except CoordError as error:
            actor.failed(error)
            continue
        passed += 1
        encoded_opening = msgspec.json.encode(opening)
        actor.journal.passages.append(
            Passage(SIZE, opening.revision, encoded_opening, actor.now_ms)
        )


async def pass_signal(actor: Actor) -> None:
    """Wait for the signal repeatedly."""
    gate = SignalGate(actor.client, SIGNAL)
    while not actor.is_over():
        await actor.think(2.0)
        try:
            opened = await request_with_cancellations(actor, gate.wait)
            passage = Passage(SIGNAL, opened.mod_revision, opened.value, actor.now_ms)
            actor.journal.passages.append(passage)
            reply = await actor.client.txn([gate.guard()], [ops.put("gate/passed", actor.name)])
            actor.count("signals acted on" if reply.succeeded else "signals gone again")
        except CoordError as error:
            actor.failed(error)


def check_size(told: Observations) -> dict[str, int]:
    """Check the size gate; see `check_opening`."""
    return check_opening(told, SIZE, ITEMS, TARGET)


def check_opening(told: Observations, name: bytes, items: bytes, target: int) -> dict[str, int]:
    """Check that the gate opened once, not too early, and gave everybody the true answer."""
    latches = key_lifetimes(told.events, name + b"/open")
    if len(latches) > 1 or any(latch.end < _NEVER for latch in latches):
        raise Violation(f"gate: opened more than once: {latches}")
    item_count = 0
    counts = dict[int, int]()
    for event in in_order(told.events):
        if event.kv.key.startswith(items):
            item_count += -1 if event.kind is EventKind.DELETE else event.is_create
            counts[event.kv.mod_revision] = item_count
    first_met_revision = min(
        (revision for revision, count in counts.items() if count >= target), default=_NEVER
    )
    passages = [passage for passage in told.journal.passages if passage.gate == name]
    for latch in latches:
        opening = msgspec.json.decode(latch.value, type=Opening)
        if not first_met_revision <= opening.revision <= latch.token:
            raise Violation(
                f"gate: {opening}, but its condition was met at {first_met_revision} ({latch})"
            )
        counted_revision = max(revision for revision in counts if revision <= opening.revision)
        if counts[counted_revision] != opening.value or opening.value < target:
            raise Violation(f"gate: {opening}, but there were {counts[counted_revision]}")
        if any(passage.value != latch.value for passage in passages):
            raise Violation(f"gate: {passages} differ from {latch}")
        if any(passage.at_ms < told.seen_ms[latch.token] for passage in passages):
            raise Violation(f"gate: {passages} came before {latch}")
        return {
            "size gates opened": 1,
            "size gates opened at the very revision": opening.revision == first_met_revision,
            "size gates passed": len(passages),
        }
    if passages:
        raise Violation(f"gate: never opened, but passed: {passages}")
    return {}


def check_batches(told: Observations, latch: bytes, log: QueueLog) -> int:
    """Check that every item was put before an opening, and taken after it.

    Returns:
        The number of openings.
    """
    openings = [event.kv.mod_revision for event in in_order(told.events) if event.kv.key == latch]
    for item, token in log.claims:
        put_revision = log.came_at[item]
        if not any(put_revision < opening < token for opening in openings):
            raise Violation(f"batch: {item} came at {put_revision}, taken at {token}: {openings}")
    return len(openings)


def check_signal(told: Observations) -> dict[str, int]:
    """Check that everybody passed because of a signal that was sent."""
    signals = {
        event.kv.mod_revision: event.kv.value
        for event in in_order(told.events)
        if event.kv.key == SIGNAL and event.kind is EventKind.PUT
    }
    passages = [passage for passage in told.journal.passages if passage.gate == SIGNAL]
    for passage in passages:
        if signals.get(passage.revision) != passage.value:
            raise Violation(f"signal: {passage}, but the signals were {signals}")
        if passage.at_ms < told.seen_ms[passage.revision]:
            raise Violation(f"signal: {passage} came too early")
    return {"signals given": len(signals), "signals heard": len(passages)}
