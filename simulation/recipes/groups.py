"""Programs that join a group under contested names, and others that follow its members.

The list of a follower must match the log at its revision. At the end, all followers must have seen
that everybody left.
"""

import asyncio

from coord.errors import CoordError
from coord.recipes.membership import Group
from simulation.cluster.violation import Violation
from simulation.recipes.actor import Actor
from simulation.recipes.cancellations import request_with_cancellations
from simulation.recipes.hold_checks import Observations
from simulation.recipes.journal import Listing
from simulation.recipes.key_history import key_lifetimes

PREFIX = b"group/"
NAMES = ("ann", "bob", "cyd")
_JOINERS = "joiners of the group"


async def join(actor: Actor) -> None:
    """Be a member for a while, under a name that others want too."""
    group = Group(actor.client, PREFIX)
    with actor.at_work(_JOINERS):
        while not actor.is_over():
            try:
                await request_with_cancellations(actor, lambda: _join_once(actor, group))
            except CoordError as error:
                actor.failed(error)
            await actor.think()


async def _join_once(actor: Actor, group: Group) -> None:
    name = actor.rng.choice(NAMES)
    async with group.join(name, actor.name, ttl=actor.ttl_ms / 1000) as presence:
        await actor.think(10.0)
        if actor.rng.random() < 0.5:
            await presence.update(f"{actor.name} again")
        actor.journal.counts["came back after a loss"] += presence.appearances - 1


async def follow(actor: Actor) -> None:
    """Follow the members until everybody has left."""
    while True:
        try:
            async with Group(actor.client, PREFIX) as group:
                await _follow(actor, group)
                return
        except CoordError as error:
            actor.failed(error)
            await actor.think()


async def _follow(actor: Actor, group: Group) -> None:
    run_over = asyncio.ensure_future(actor.until(lambda: _is_over(actor)))
    try:
        while not (run_over.done() and not group.members):
            members = tuple((member.name, member.joined) for member in group.members)
            actor.journal.listings.append(Listing(group.revision, members))
            change = asyncio.ensure_future(group.change())
            await asyncio.wait(
                (change, run_over) if not run_over.done() else (change,),
                return_when=asyncio.FIRST_COMPLETED,
            )
            change.cancel()
            await asyncio.gather(change, return_exceptions=True)
    finally:
        run_over.cancel()


def _is_over(actor: Actor) -> bool:
    return actor.is_over() and not actor.journal.at_work[_JOINERS]


def check_group(told: Observations) -> dict[str, int]:
    """Check the lists that the followers saw."""
    members = key_lifetimes(told.events, PREFIX)
    for listing in told.journal.listings:
        revision = listing.revision
        expected = tuple(
            (lifetime.key.removeprefix(PREFIX).decode(), lifetime.token)
            for lifetime in members
            if lifetime.token <= revision < lifetime.end
        )
        if listing.members != expected:
            raise Violation(f"group: {listing}, but the log has {expected}")
    return {"members joined": len(members), "lists seen": len(told.journal.listings)}
