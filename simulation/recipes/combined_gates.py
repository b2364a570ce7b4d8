"""Programs for a gate with two conditions, each of which is met only briefly.

Any watcher of the gate records which conditions were met, even while no program waits. The gate
must not open before both were met, and must open eventually.
"""

import asyncio
import contextlib

import msgspec

from coord.client.concurrency.tasks import first_of
from coord.errors import CoordError
from coord.protocol.model import EventKind
from coord.recipes.gates.conditions import AllOf, Signal, Size
from coord.recipes.gates.gate import Gate, Opening
from coord.recipes.gates.watch import GateWatch
from simulation.cluster.violation import Violation
from simulation.recipes.actor import Actor
from simulation.recipes.cancellations import request_with_cancellations
from simulation.recipes.hold_checks import Observations
from simulation.recipes.journal import Passage
from simulation.recipes.key_history import FOREVER, in_order, key_lifetimes

PREFIX = b"both/"
NAME = b"both/gate"
ITEMS = b"parts of both/items/"
SIGNAL = b"parts of both/signal"
TARGET = 4
LATCH = NAME + b"/open"


def _gate(actor: Actor) -> Gate:
    condition = AllOf((Size(ITEMS.decode(), TARGET), Signal(SIGNAL.decode())))
    return Gate(actor.client, NAME, condition)


async def fill(actor: Actor) -> None:
    """Add and delete items. At the end, they stay."""
    number = 0
    while not actor.oracle.keys(LATCH):
        await actor.think(2.0)
        number = number % TARGET + 1
        key = ITEMS + f"{actor.name}/{number}".encode()
        try:
            await actor.client.put(key, "item")
            if actor.rng.random() < 0.4 and not actor.is_over():
                await actor.client.delete(key)
        except CoordError as error:
            actor.failed(error)


async def signal(actor: Actor) -> None:
    """Send the signal and delete it. At the end, it stays."""
    while not actor.oracle.keys(LATCH):
        await actor.think(6.0)
        try:
            await actor.client.put(SIGNAL, actor.name)
            if not actor.is_over():
                await actor.think(0.5)
                await actor.client.delete(SIGNAL)
        except CoordError as error:
            actor.failed(error)


async def keep(actor: Actor) -> None:
    """Declare the gate and watch it, so that it opens even without a waiter."""
    declared = False
    while not declared:
        try:
            await _gate(actor).declare()
            declared = True
        except CoordError as error:
            actor.failed(error)
            await actor.think()
    while not actor.oracle.keys(LATCH):
        opened = actor.until(lambda: bool(actor.oracle.keys(LATCH)))
        try:
            await first_of(GateWatch(actor.client, PREFIX).run(), opened)
        except CoordError as error:
            actor.failed(error)
            await actor.think()


async def pass_gate(actor: Actor) -> None:
    """Wait for the gate, with interruptions."""
    passed = False
    while not passed:
        await actor.think(2.0)
        try:
            timeout_s = None if actor.is_over() else actor.rng.uniform(0.01, 1.0)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(timeout_s):
                    opening = await request_with_cancellations(actor, _gate(actor).wait)
                passed = True
        except CoordError as error:
            actor.failed(error)
    encoded_opening = msgspec.json.encode(opening)
    actor.journal.passages.append(Passage(NAME, opening.revision, encoded_opening, actor.now_ms))


def check_gate(told: Observations) -> dict[str, int]:
    """Check that it opened once, after both parts were met, with one result for all."""
    latches = key_lifetimes(told.events, LATCH)
    if len(latches) != 1 or latches[0].end != FOREVER:
        raise Violation(f"both: opened more than once: {latches}")
    (latch,) = latches
    opening = msgspec.json.decode(latch.value, type=Opening)
    item_count = 0
    size_revision = FOREVER
    signal_revision = FOREVER
    for event in in_order(told.events):
        kv = event.kv
        if kv.key.startswith(ITEMS):
            item_count += -1 if event.kind is EventKind.DELETE else event.is_create
            size_revision = min(size_revision, kv.mod_revision if item_count >= TARGET else FOREVER)
        elif kv.key == SIGNAL and event.kind is EventKind.PUT:
            signal_revision = min(signal_revision, kv.mod_revision)
    if not max(size_revision, signal_revision) <= opening.revision <= latch.token:
        raise Violation(
            f"both: {opening}, but its parts were met at {size_revision} and {signal_revision} "
            f"({latch})"
        )
    for passage in told.journal.passages:
        if passage.gate == NAME and passage.value != latch.value:
            raise Violation(f"both: {passage} differs from {latch}")
        if passage.gate == NAME and passage.at_ms < told.seen_ms[latch.token]:
            raise Violation(f"both: {passage} came too early")
    return {
        "both: opened": 1,
        "both: opened at the first moment": opening.revision == max(size_revision, signal_revision),
        "both: parts met apart": size_revision != signal_revision,
    }
