"""Programs that divide a set of items among themselves, while items and members change.

Each member works on its items and writes with their guards. After the faults and changes have
ended, every item must be held by exactly one member, and no member may hold more than its share.
"""

import asyncio

from coord.client.concurrency.tasks import first_of
from coord.errors import CoordError
from coord.recipes.partitioner import Partitioner, Share
from simulation.cluster.violation import Violation
from simulation.recipes.actor import Actor
from simulation.recipes.hold_checks import Line, Observations, check_holders
from simulation.recipes.key_history import FOREVER, key_lifetimes

PREFIX = b"parts/"
ITEMS = PREFIX + b"items/"
CLAIMS = PREFIX + b"claims/"
NAMES = [f"i{number}" for number in range(8)]
LINE = Line("parts", CLAIMS, blocks=lambda earlier, later: earlier.key == later.key,
            is_exclusive=False)  # fmt: skip
_MEMBERS = "members of the division"
_STILL_S = 1.0  # how long nothing must change until the division counts as final
_LOOK_S = 0.05


async def change(actor: Actor) -> None:
    """Add and remove items until the end."""
    partitioner = Partitioner(actor.client, PREFIX, actor.name, ttl=actor.ttl_ms / 1000)
    with actor.at_work("changes of the division"):
        while not actor.is_over():
            try:
                item = actor.rng.choice(NAMES)
                if actor.rng.random() < 0.7:
                    await partitioner.add(item, actor.name)
                else:
                    await partitioner.remove(item)
            except CoordError as error:
                actor.failed(error)
            await actor.think(8.0)


async def belong(actor: Actor) -> None:
    """Be a member. Now and then leave and return, until the division is final."""
    with actor.at_work(_MEMBERS):
        # A process that restarts after the end joins too, because it may be the only one left.
        while True:
            await _membership(actor, f"{actor.name}-{actor.rng.randrange(1 << 30)}")
            if actor.is_over():
                return


async def _membership(actor: Actor, name: str) -> None:
    partitioner = Partitioner(actor.client, PREFIX, name, ttl=actor.ttl_ms / 1000)
    await first_of(partitioner.run(lambda share: _work(actor, share)), _leave(actor, partitioner))


async def _leave(actor: Actor, partitioner: Partitioner) -> None:
    """Return when it is time to leave: after a while, or when the division is final."""
    if actor.rng.random() < 0.5:
        await actor.think(40.0)
        if not actor.is_over():
            actor.count("members that left")
            return
    await actor.until(actor.is_over)
    still_s = 0.0
    while still_s < _STILL_S:
        await asyncio.sleep(_LOOK_S)
        still_s = still_s + _LOOK_S if _is_at_rest(actor) else 0.0
    journal = actor.journal
    journal.shares[actor.name] = tuple(partitioner.held)
    await actor.until(lambda: len(journal.shares) >= journal.at_work[_MEMBERS])


def _is_at_rest(actor: Actor) -> bool:
    oracle = actor.oracle
    at_work = actor.journal.at_work
    return (
        not at_work["changes of the division"]
        and oracle.keys(CLAIMS) == oracle.keys(ITEMS)
        and oracle.keys(PREFIX + b"members/") == at_work[_MEMBERS]
    )


async def _work(actor: Actor, share: Share) -> None:
    tenure = actor.begins(LINE.name, share)
    actor.count("items begun")
    try:
        while True:
            await actor.think(4.0)
            try:
                await actor.write(tenure, share.guard())
            except CoordError as error:
                actor.failed(error)
    finally:
        if actor.rng.random() < 0.3:
            await asyncio.sleep(0.002)  # cleaning up takes time
        actor.ends(tenure)


def check_division(told: Observations) -> dict[str, int]:
    """Check who worked on what, and the final division."""
    counts = check_holders(told, LINE)
    items = {life.key.removeprefix(ITEMS).decode() for life in key_lifetimes(told.events, ITEMS)
             if life.end == FOREVER}  # fmt: skip
    shares = told.journal.shares
    held = [*share for share in shares.values()]
    if sorted(held) != sorted(items):
        raise Violation(f"division: {sorted(items)} are held as {shares}")
    even = -(-len(items) // max(1, len(shares)))
    if any(len(share) > even for share in shares.values()):
        raise Violation(f"division: a share has more than {even} items: {shares}")
    return {**counts, "divisions complete": bool(held)}
