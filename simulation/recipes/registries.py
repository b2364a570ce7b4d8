"""Programs that register a service at contested addresses, and others that call it.

A list must match the log at its revision. A lookup must return the state at some moment between its
request and its answer. A balancer must choose listed instances, each as often as its policy
requires. A drained instance is not listed, and a drain always leaves another instance.
"""

import asyncio
from collections import Counter
from collections.abc import Mapping
from contextlib import ExitStack

import msgspec

from coord.errors import CoordError, Refused, Unavailable
from coord.protocol.model import EventKind, KeyValue
from coord.recipes.balancer import Balancer, Policy
from coord.recipes.parts.timer import WallTimer
from coord.recipes.registry import Instance, Instances, Registry
from coord.recipes.services.drains import Drains
from simulation.cluster.violation import Violation
from simulation.recipes.actor import Actor
from simulation.recipes.cancellations import request_with_cancellations
from simulation.recipes.hold_checks import Observations
from simulation.recipes.journal import Lookup, Spread
from simulation.recipes.key_history import in_order, state_at, states

SERVICE = "shop"
PREFIX = b"services/shop/"
_DRAINS = b"coord.recipes/services/shop/drains/"
_ADDRESSES = ("a:80", "b:80", "c:80", "d:80")
_WEIGHTS = (1, 1, 2, 100)
_SERVERS = "servers of the shop"
_CHOSEN_MAX = 60
_OFF_MAX = 2.0  # largest deviation of a weighted share, in turns, in any sequence of choices


async def serve(actor: Actor) -> None:
    """Register for a while, at an address that others want too."""
    registry = Registry(actor.client)
    with actor.at_work(_SERVERS):
        while not actor.is_over():
            try:
                await request_with_cancellations(actor, lambda: _serve(actor, registry))
            except CoordError as error:
                actor.failed(error)
            await actor.think()


async def _serve(actor: Actor, registry: Registry) -> None:
    rng = actor.rng
    instance = Instance(rng.choice(_ADDRESSES), rng.choice(_WEIGHTS), {"by": actor.name})
    async with registry.register(SERVICE, instance, ttl=actor.ttl_ms / 1000):
        await actor.think(10.0)


async def call(actor: Actor) -> None:
    """Distribute calls over the listed instances, and look them up, until none is left."""
    ended = False
    while not ended:
        try:
            ended = await request_with_cancellations(actor, lambda: _call(actor))
        except CoordError as error:
            actor.failed(error)
            await actor.think()


async def _call(actor: Actor) -> bool:
    registry = Registry(actor.client)
    async with registry.follow(SERVICE) as instances:
        rng = actor.rng
        policy = rng.choice(tuple(Policy))
        balancer = Balancer(
            instances,
            policy,
            pause=rng.choice((0.01, 0.1, 1.0)),
            now_s=asyncio.get_running_loop().time,
        )
        while not _is_over(actor):
            await actor.think()
            _spread(actor, instances, balancer, policy)
            if rng.random() < 0.2:
                began_ms = actor.now_ms
                listed_instances = await registry.lookup(SERVICE)
                actor.journal.lookups.append(Lookup(began_ms, actor.now_ms, listed_instances))
            if rng.random() < 0.1:
                await _drain_or_undrain(actor)
        await instances.until(lambda: not instances.living)
        return True


class _LoopTimer(WallTimer):
    def now_unix_ms(self) -> int:
        return int(1000 * asyncio.get_running_loop().time())


async def _drain_or_undrain(actor: Actor) -> None:
    drains = Drains(actor.client, SERVICE, PREFIX, _LoopTimer())
    address = actor.rng.choice(_ADDRESSES)
    if actor.rng.random() < 0.3:
        await drains.remove(address)
        return
    try:
        await drains.add(address, actor.ttl_ms, by=actor.name, reason="", force=False)
    except Refused:  # it is not registered or the last one, or the drain's lease has expired
        actor.count("drains refused")


def _is_over(actor: Actor) -> bool:
    return actor.is_over() and not actor.journal.at_work[_SERVERS]


def _spread(actor: Actor, instances: Instances, balancer: Balancer, policy: Policy) -> None:
    """Make several calls at once. One of them may fail."""
    listed = instances.living
    paused = balancer.paused
    able = tuple(instance for instance in listed if instance.address not in paused) or listed
    chosen = []
    with ExitStack() as calls:
        for _ in range(actor.rng.randint(1, _CHOSEN_MAX)):
            busy = {instance.address: balancer.busy(instance) for instance in able}
            try:
                instance = calls.enter_context(balancer.calling())
            except Unavailable:
                if listed:
                    raise Violation(f"balancer: chose none of {listed}") from None
                break
            chosen.append((instance.address, busy))
    if chosen and actor.rng.random() < 0.1:
        balancer.failed(instance)
    actor.journal.spreads.append(Spread(policy, instances.revision, listed, able, tuple(chosen)))


def check_service(told: Observations) -> dict[str, int]:
    """Check the lists, lookups and choices."""
    truth = states(told.events, PREFIX)
    for spread in told.journal.spreads:
        there = _instances(state_at(truth, spread.revision))
        if spread.listed != there:
            raise Violation(f"registry: {spread.listed} at {spread.revision}; there were {there}")
        _check_spread(spread)
    seen_ms = [told.seen_ms.get(revision, 0.0) for revision, _ in truth] + [float("inf")]
    for lookup in told.journal.lookups:
        during = (
            _instances(keys)
            for (_, keys), since_ms, until_ms in zip(truth, seen_ms, seen_ms[1:], strict=False)
            if since_ms <= lookup.ended_ms and until_ms >= lookup.began_ms
        )
        if lookup.found not in during:
            raise Violation(f"registry: {lookup}, but that was true at no moment")
    drains = [
        event.kv
        for event in in_order(told.events)
        if event.kind is EventKind.PUT and event.kv.key.startswith(_DRAINS)
    ]
    for drain in drains:
        before = _instances(state_at(truth, drain.mod_revision - 1))
        after = _instances(state_at(truth, drain.mod_revision))
        address = drain.key.removeprefix(_DRAINS).decode()
        if (before and not after) or any(instance.address == address for instance in after):
            raise Violation(f"registry: draining {address} of {before} has left {after}")
    return {
        "instances drained": len(drains),
        "changes of the service": len(truth) - 1,
        "services looked up": len(told.journal.lookups),
        "calls spread": sum(len(spread.chosen) for spread in told.journal.spreads),
        "calls spread beside failures": sum(
            spread.able != spread.listed for spread in told.journal.spreads
        ),
    }


def _instances(keys: Mapping[bytes, KeyValue]) -> tuple[Instance, ...]:
    values = (msgspec.json.decode(kv.value) for _, kv in sorted(keys.items()))
    return tuple(msgspec.convert(value, Instance) for value in values if "drain" not in value)


def _check_spread(spread: Spread) -> None:
    """Check that only available instances got calls, and each its share."""
    weights = {instance.address: instance.weight for instance in spread.able}
    counts = Counter({address: 0 for address in weights})
    counts.update(address for address, _ in spread.chosen)
    if counts.keys() != weights.keys():
        raise Violation(f"balancer: chose {counts} from {weights}")
    if spread.policy is Policy.LEAST_BUSY:
        for address, busy in spread.chosen:
            loads = {address: busy[address] / weights[address] for address in weights}
            if loads[address] > min(loads.values()):
                raise Violation(f"balancer: chose {address}, with calls {busy}, weights {weights}")
    elif spread.policy is Policy.ROUND_ROBIN:
        if weights and max(counts.values()) - min(counts.values()) > 1:
            raise Violation(f"balancer: uneven turns: {counts}")
    else:
        total = sum(weights.values())
        for address, weight in weights.items():
            due = len(spread.chosen) * weight / total
            if abs(counts[address] - due) > _OFF_MAX:
                raise Violation(f"balancer: {counts} for the weights {weights}")
