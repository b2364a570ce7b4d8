"""Programs that take part in elected builds: one computes, all receive, and some fail or die.

There are several builds, one after the other. Each result must be in the log once, and all who
received one must have received the same. The leader of a build writes with its guard while it
computes.
"""

from functools import partial

from coord.errors import CoordError
from coord.protocol.model import EventKind
from coord.recipes.build import Build, Built, Compute
from coord.recipes.election import Leadership
from coord.recipes.parts.interfaces import KeptLease
from simulation.cluster.violation import Violation
from simulation.recipes.actor import Actor
from simulation.recipes.cancellations import request_with_cancellations
from simulation.recipes.hold_checks import Line, Observations, check_holders
from simulation.recipes.journal import Receipt
from simulation.recipes.key_history import in_order

BUILDS = 12


class ComputationFailed(Exception):
    """Raised on purpose."""


def _prefix(number: int) -> str:
    return f"build/{number}/"


async def take_part(actor: Actor) -> None:
    """Take part in one build after the other."""
    for number in range(1, BUILDS + 1):
        build = Build(actor.client, _prefix(number))

        async def compute(leadership: Leadership, number: int = number) -> str:
            return await _compute(actor, number, leadership)

        async def join(
            session: KeptLease, build: Build = build, compute: Compute = compute
        ) -> Built:
            return await build.take_part(session, compute, actor.name)

        while not actor.is_over():
            try:
                async with actor.client.session(ttl=actor.ttl_ms / 1000) as session:
                    built = await request_with_cancellations(actor, partial(join, session))
                    _record_result(actor, build, built)
                    break
            except CoordError as error:
                actor.failed(error)
                await actor.think()
            except ComputationFailed:
                actor.count("computations failed")


async def _compute(actor: Actor, number: int, leadership: Leadership) -> str:
    tenure = actor.begins(f"build {number}", leadership)
    actor.count("computations begun")
    try:
        for _ in range(actor.rng.randint(1, 4)):
            await actor.think(2.0)
            await actor.write(tenure, leadership.guard())
        if actor.rng.random() < 0.1:
            raise ComputationFailed
    finally:
        actor.ends(tenure)
    return actor.name


async def look_on(actor: Actor) -> None:
    """Wait for results without taking part, while others do."""
    for number in range(1, BUILDS + 1):
        build = Build(actor.client, _prefix(number))
        while not actor.is_over() or _is_published(actor, build):
            try:
                if actor.is_over():
                    _record_result(actor, build, await build.wait())
                    break
                built = await build.result()
                if built is not None:
                    _record_result(actor, build, built)
                    break
            except CoordError as error:
                actor.failed(error)
            await actor.think(3.0)


def _is_published(actor: Actor, build: Build) -> bool:
    # The oracle counts by prefix, and an attempt that fails leaves keys below that of the result.
    return actor.oracle.keys(build.key) != actor.oracle.keys(build.key + b"/")


def _record_result(actor: Actor, build: Build, built: Built) -> None:
    receipt = Receipt(build.key, built.value, built.revision, actor.now_ms)
    actor.journal.receipts.append(receipt)


def check_builds(told: Observations) -> dict[str, int]:
    """Check that each build was published once, and that all programs received that result."""
    results: dict[bytes, tuple[bytes, int]] = {}
    for event in in_order(told.events):
        kv = event.kv
        if kv.key.startswith(b"build/") and kv.key.endswith(b"/result"):
            if kv.key in results or event.kind is not EventKind.PUT:
                raise Violation(f"build: published more than once: {event}")
            results[kv.key] = kv.value, kv.mod_revision
    for receipt in told.journal.receipts:
        if results.get(receipt.key) != (receipt.value, receipt.revision):
            raise Violation(f"build: {receipt}, but published was {results.get(receipt.key)}")
        if receipt.at_ms < told.seen_ms[receipt.revision]:
            raise Violation(f"build: {receipt} came too early")
    counts = {"builds published": len(results), "results received": len(told.journal.receipts)}
    lost_count = 0
    for number in range(1, BUILDS + 1):
        line = Line(f"build {number}", f"build/{number}/line/".encode())
        lost_count += check_holders(told, line).get(f"{line.name}: held and lost", 0)
    return counts | {"builders held and lost": lost_count}
