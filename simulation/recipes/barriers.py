"""Programs for a plain barrier: some close and open it, others wait to pass.

Nobody may pass if it was closed during the whole wait, and every waiter must notice that it is
open.
"""

from coord.errors import CoordError
from coord.recipes.barrier import Barrier
from simulation.cluster.violation import Violation
from simulation.recipes.actor import Actor
from simulation.recipes.cancellations import request_with_cancellations
from simulation.recipes.hold_checks import Observations
from simulation.recipes.journal import Crossing
from simulation.recipes.key_history import key_lifetimes

KEY = b"barrier"
_WAITERS = "waiters at the barrier"


async def keep(actor: Actor) -> None:
    """Close and open the barrier, or let a session's end open it. At the end, leave it open."""
    barrier = Barrier(actor.client, KEY)
    while not actor.is_over() or actor.journal.at_work[_WAITERS]:
        await actor.think()
        choice = actor.rng.random()
        try:
            if actor.is_over() or choice < 0.4:
                await barrier.open()
            elif choice < 0.7:
                await barrier.shut()
                await actor.think(4.0)
            else:
                async with actor.client.session(ttl=actor.ttl_ms / 1000) as session:
                    await barrier.shut(session)
                    await actor.think(4.0)
        except CoordError as error:
            actor.failed(error)


async def pass_by(actor: Actor) -> None:
    """Wait until the barrier is open, repeatedly."""
    barrier = Barrier(actor.client, KEY)
    with actor.at_work(_WAITERS):
        while not actor.is_over():
            await actor.think(2.0)
            began_ms = actor.now_ms
            try:
                await request_with_cancellations(actor, barrier.wait)
            except CoordError as error:
                actor.failed(error)
            else:
                actor.journal.crossings.append(Crossing(began_ms, actor.now_ms))


def check_barrier(told: Observations) -> dict[str, int]:
    """Check that everybody who passed found it open at some moment of the wait."""
    # The barrier is closed while its key exists: (from, until, the key's lifetime).
    closed_periods = [
        (told.seen_ms[lifetime.token], told.seen_ms.get(lifetime.end, float("inf")), lifetime)
        for lifetime in key_lifetimes(told.events, KEY)
    ]
    waited = 0
    for crossing in told.journal.crossings:
        closed_at_start = [
            period for period in closed_periods if period[0] < crossing.began_ms < period[1]
        ]
        waited += bool(closed_at_start)
        for _, until_ms, lifetime in closed_at_start:
            if crossing.passed_ms < until_ms:
                raise Violation(f"barrier: {crossing} while it was closed ({lifetime})")
    return {
        "barrier: shut": len(closed_periods),
        "barrier: passed": len(told.journal.crossings),
        "barrier: passed after waiting": waited,
    }
