"""A queue whose stored gate is closed again and again, and then awaits one item.

The consumers are not given the gate. Some wait for items, and some poll. No claim may pass the
closed gate, and no other item may be claimed before the awaited one has succeeded.
"""

import msgspec

from coord.errors import CoordError
from coord.protocol.model import EventKind
from coord.recipes.gates.conditions import Met, Present, Signal
from coord.recipes.gates.records import Declared
from coord.recipes.queue import Queue
from coord.recipes.queue_status import read_queue_status
from simulation.cluster.violation import Violation
from simulation.recipes.actor import Actor
from simulation.recipes.journal import Order
from simulation.recipes.key_history import Events
from simulation.recipes.queues import QueuePlay

PLAY = QueuePlay(b"stored/", polls=True)
_FORCED = "a person"
_PAUSE = Signal("never written")


async def deploy(actor: Actor) -> None:
    """Close the queue, put an item, and let the others wait for it. Repeat until the end."""
    queue = Queue(actor.client, PLAY.prefix)
    with actor.at_work(f"produce {PLAY.prefix!r}"):
        number = 0
        while not actor.is_over():
            number += 1
            order = Order(PLAY.prefix, f"first/{actor.name}/{number}".encode())
            try:
                await queue.gate.set(_PAUSE)
                actor.journal.orders.append(order)
                order.id = await queue.put(order.body)
                await actor.think()
                await queue.gate.set(Present(PLAY.prefix.decode(), order.id))
                await actor.think(20.0)
                if actor.rng.random() < 0.2:
                    await queue.gate.force(_FORCED)
            except CoordError as error:
                actor.failed(error)
                await actor.think()
    # Only what consumers cannot get past is cleared away, so they must open the last gate.
    while not PLAY.is_over(actor):
        await actor.think(10.0)
        try:
            status = await read_queue_status(actor.client, PLAY.prefix)
            is_paused = any(str(_PAUSE) in str(gate) and not gate.is_open for gate in status.gates)
            if is_paused or any(blocker.dead for blocker in status.blockers):
                await queue.gate.force(_FORCED)
        except CoordError as error:
            actor.failed(error)


def check_claims(events: Events) -> dict[int, str]:
    """Check each claim against the gate before it. Return the claims of awaited items."""
    keys: dict[str, bytes] = {}
    unfinished: set[tuple[str, str]] = set()
    claimed_first: dict[int, str] = {}
    for revision in sorted(events):
        changes = [
            (event.kv.key.removeprefix(PLAY.prefix).decode(), event)
            for event in events[revision]
            if event.kv.key.startswith(PLAY.prefix)
        ]
        claimed = [
            key.rpartition("/")[2]
            for key, event in changes
            if key.startswith("held/") and event.kind is EventKind.PUT
        ]
        if claimed and keys.get("gate/state") == b"shut":
            raise Violation(f"stored gate: {claimed} were taken at {revision}, while it was shut")
        if claimed and (awaited := _awaited_item(keys)):
            is_forced = msgspec.json.decode(keys["gate/open"], type=Met).by == _FORCED
            if claimed == [awaited]:
                claimed_first[revision] = awaited
            elif not is_forced and any(item == awaited for _, item in unfinished):
                raise Violation(f"stored gate: at {revision}, {claimed} overtook {awaited}")
        for key, event in changes:
            place = (key.partition("/")[0], key.rpartition("/")[2])
            if event.kind is EventKind.DELETE:
                del keys[key]
                unfinished.discard(place)
            else:
                keys[key] = event.kv.value
                if place[0] in ("ready", "held", "dead"):
                    unfinished.add(place)
    return claimed_first


def _awaited_item(keys: dict[str, bytes]) -> str:
    if "gate/declared" not in keys:
        return ""
    condition = msgspec.json.decode(keys["gate/declared"], type=Declared).condition
    return condition.item if isinstance(condition, Present) else ""
