"""Programs that enter and leave a double barrier together, though not all get in.

There are more programs than places, and waits to enter are cancelled at any moment. After they are
told to stop, programs enter once more, so that each has to notice that the others are there.
"""

from coord.client.concurrency.tasks import unless
from coord.errors import CoordError
from coord.recipes.barrier import DoubleBarrier, Inside
from coord.recipes.errors import BarrierFull, StillHeld
from coord.recipes.parts.interfaces import KeptLease
from coord.recipes.parts.line import lease_name
from simulation.cluster.violation import Violation
from simulation.recipes.actor import Actor
from simulation.recipes.cancellations import request_with_cancellations
from simulation.recipes.hold_checks import Observations
from simulation.recipes.journal import Visit
from simulation.recipes.key_history import key_lifetimes

NAME = "meeting"
PARTICIPANTS = 2
_INSIDE = b"meeting/inside/"
_TOGETHER = b"meeting/together"


async def meet(actor: Actor) -> None:
    """Enter and leave repeatedly. When the run is over, do so once more, unless alone."""
    with actor.at_work(NAME):
        is_last = False
        while not is_last:
            is_last = actor.is_over() and _is_alone(actor)
            try:
                async with actor.client.session(ttl=actor.ttl_ms / 1000) as session:
                    for _ in range(actor.rng.randint(1, 3)):
                        was_over = actor.is_over()
                        if not await _meet(actor, session):
                            break
                        is_last |= was_over
            except BarrierFull:
                actor.count("refused at a full barrier")
                await actor.think()
            except CoordError as error:
                actor.failed(error)
                await actor.think()


def _is_alone(actor: Actor) -> bool:
    return actor.journal.at_work[NAME] == 1


async def _meet(actor: Actor, session: KeptLease) -> bool:
    """Enter and leave. Return False if it did not enter, or must leave by ending its session."""
    await actor.think()
    inside = await _enter(actor, session)
    if inside is None:
        return False
    visit = Visit(session.lease, inside.together_since)
    actor.journal.visits.append(visit)
    await actor.think()
    if actor.rng.random() < 0.1 and not actor.is_over():
        return False
    await inside.leave()
    visit.left_ms = actor.now_ms
    return True


async def _enter(actor: Actor, session: KeptLease) -> Inside | None:
    """Wait to enter. Return None if the wait was given up."""
    barrier = DoubleBarrier(actor.client, NAME, PARTICIPANTS)
    timeout = actor.rng.choice((0.005, 0.05, 0.5)) if actor.rng.random() < 0.3 else None
    entering = request_with_cancellations(actor, lambda: barrier.enter(session, timeout=timeout))
    alone = actor.until(lambda: actor.is_over() and _is_alone(actor))
    try:
        return await unless(alone, entering, None)
    except StillHeld:
        actor.count("waits given up")
        return None


def check_meetings(told: Observations) -> dict[str, int]:
    """Check that all who entered were together, in the right number, and left together."""
    entries = key_lifetimes(told.events, _INSIDE)
    # A token is the revision that created a key. It identifies both entries and meetings.
    last_entry_by_meeting = {
        lifetime.token: int(lifetime.value) for lifetime in key_lifetimes(told.events, _TOGETHER)
    }
    leases_by_meeting: dict[int, set[int]] = {}
    for visit in told.journal.visits:
        since = visit.together_since
        together = [
            lifetime
            for lifetime in entries
            if lifetime.token <= last_entry_by_meeting.get(since, 0) and since < lifetime.end
        ]
        if len(together) != PARTICIPANTS:
            raise Violation(f"{NAME}: {visit}, but inside were {together}")
        if lease_name(visit.lease) not in {
            lifetime.key.removeprefix(_INSIDE) for lifetime in together
        }:
            raise Violation(f"{NAME}: {visit} is not one of {together}")
        leases_by_meeting.setdefault(since, set()).add(visit.lease)
        gone_ms = max(told.seen_ms.get(lifetime.end, float("inf")) for lifetime in together)
        if visit.left_ms is not None and visit.left_ms < gone_ms:
            raise Violation(f"{NAME}: {visit} left before all of {together}")
    return {
        "meetings": len(leases_by_meeting),
        "meetings left": sum(visit.left_ms is not None for visit in told.journal.visits),
    }
