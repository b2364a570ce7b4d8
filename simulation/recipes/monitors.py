"""Programs that appear, change, leave and vanish, and others that monitor them.

Every change must be reported once, in order and with its true kind. A monitor that had to read
everything again may have missed keys that came and went in the meantime, but nothing else.
"""

import asyncio

from coord.errors import CoordError
from coord.protocol.model import Cause, Event, EventKind
from coord.recipes.monitor import ChangeKind, KeyChange, Monitor
from coord.recipes.presence import Presence
from simulation.cluster.violation import Violation
from simulation.recipes.actor import Actor
from simulation.recipes.cancellations import request_with_cancellations
from simulation.recipes.hold_checks import Observations
from simulation.recipes.journal import Watched
from simulation.recipes.key_history import in_order, state_at, states
from simulation.recipes.read_counter import CountingReads

PREFIX = b"machines/"
_NAMES = ("ann", "bob", "cyd")
_MACHINES = "machines"


async def be_there(actor: Actor) -> None:
    """Repeatedly register a leased key for a while, under a name that others use too."""
    with actor.at_work(_MACHINES):
        while not actor.is_over():
            try:
                await request_with_cancellations(actor, lambda: _register_once(actor))
            except CoordError as error:
                actor.failed(error)
            await actor.think()


async def _register_once(actor: Actor) -> None:
    key = PREFIX + actor.rng.choice(_NAMES).encode()
    async with Presence(actor.client, key, actor.name, ttl=actor.ttl_ms / 1000) as presence:
        await actor.think(10.0)
        if actor.rng.random() < 0.5:
            await presence.update(f"{actor.name} again")
            await actor.think(2.0)


async def notice(actor: Actor) -> None:
    """Monitor the others until all have left. Now and then, start with a new monitor."""
    ended = False
    while not ended:
        try:
            ended = await request_with_cancellations(actor, lambda: _run_monitor(actor))
        except CoordError as error:
            actor.failed(error)
            await actor.think()


async def _run_monitor(actor: Actor) -> bool:
    client = CountingReads(actor.client)
    async with Monitor(client, PREFIX) as monitor:
        watched = Watched(monitor.revision, monitor.present)
        actor.journal.watched.append(watched)
        monitor.on(watched.sightings.append)
        try:
            if actor.rng.random() < 0.3 and not actor.is_over():
                await actor.think(40.0)
                return False
            await actor.until(lambda: actor.is_over() and not actor.journal.at_work[_MACHINES])
            await monitor.until(lambda: not monitor.present)
            await asyncio.sleep(0)  # handlers are called in the next iteration of the event loop
            watched.ended = True
            return True
        finally:
            watched.overtaken = client.reads > 1


def check_sightings(told: Observations) -> dict[str, int]:
    """Check the changes that the monitors reported against the log."""
    true_states = states(told.events, PREFIX)
    logged_changes = _logged_changes(told)
    for watched in told.journal.watched:
        existing_names = {_name(key) for key in state_at(true_states, watched.began)}
        if existing_names != set(watched.present):
            raise Violation(f"monitor: {watched.present} at {watched.began}, not {existing_names}")
        if watched.overtaken:
            _check_after_reread(watched)
            continue
        expected = [change for change in logged_changes if change.revision > watched.began]
        if not watched.ended:
            expected = expected[: len(watched.sightings)]
        if watched.sightings != expected:
            raise Violation(f"monitor: got {watched.sightings}, expected {expected}")
    reported = [*watched.sightings for watched in told.journal.watched]
    return {
        **{
            f"monitor: {kind.value}": sum(
                reported_change.what is kind for reported_change in reported
            )
            for kind in ChangeKind
        },
        "monitors that read anew": sum(monitor.overtaken for monitor in told.journal.watched),
    }


def _logged_changes(observations: Observations) -> list[KeyChange]:
    values: dict[bytes, bytes] = {}
    events = [event for event in in_order(observations.events) if event.kv.key.startswith(PREFIX)]
    return [_change_of(event, values) for event in events]


def _change_of(event: Event, values: dict[bytes, bytes]) -> KeyChange:
    kv = event.kv
    if event.kind is EventKind.DELETE:
        kind = ChangeKind.VANISHED if event.cause is Cause.EXPIRED else ChangeKind.LEFT
        return KeyChange(_name(kv.key), kind, values.pop(kv.key), kv.mod_revision)
    kind = ChangeKind.CHANGED if kv.key in values else ChangeKind.CAME
    values[kv.key] = kv.value
    return KeyChange(_name(kv.key), kind, kv.value, kv.mod_revision)


def _name(key: bytes) -> str:
    return key.removeprefix(PREFIX).decode()


def _check_after_reread(watched: Watched) -> None:
    """Check that no key appears twice or leaves twice, and that all are gone at the end."""
    present = set(watched.present)
    for reported_change in watched.sightings:
        if (reported_change.what is ChangeKind.CAME) is (reported_change.name in present):
            raise Violation(f"monitor: {reported_change}, but there were {present}")
        if reported_change.what is ChangeKind.CAME:
            present.add(reported_change.name)
        elif reported_change.what is not ChangeKind.CHANGED:
            present.remove(reported_change.name)
    if watched.ended and present:
        raise Violation(f"monitor: {present} were never reported as gone")
