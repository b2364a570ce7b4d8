"""What a worker does while it cannot tell whether its lease, and so its claims, still stand.

Leases do not age while the cluster is down, but they do if only this worker is cut off. So jobs go
on, and nothing new starts. A job under a limit or an order key could meet its successor on another
worker; its process is paused until the cluster answers.
"""

import asyncio
import math

import structlog

from coord.client.session import Session
from coord.recipes.errors import SessionLost
from coord.recipes.parts.interfaces import KeptLease
from coord.workers.worker.child_pool import ChildPool

TICK_S = 0.001  # a shorter sleep may not advance the clock
CHECK_S = 0.1  # interval of checks whether the cluster has answered
CLOCK_CHECK_S = 1.0  # timers of the event loop stand still while the machine is suspended

log = structlog.get_logger("workers")


def sure_for_s(session: KeptLease) -> float:
    """Return for how long a session surely stands; one that ends by its clock is never in doubt."""
    if isinstance(session, Session) and session.patient:
        return session.sure_for_ms / 1000
    return math.inf


async def outlast(session: KeptLease, pool: ChildPool, worker: str) -> None:
    """Wait until a session is in doubt, and then until the cluster has confirmed it.

    Raises:
        SessionLost: a job that must not meet its successor cannot be paused.
    """
    if sure_for_s(session) == math.inf:
        await asyncio.Future()
    while (left_s := sure_for_s(session)) > 0:  # noqa: ASYNC110 - renewals move the deadline
        await asyncio.sleep(min(max(left_s, TICK_S), CLOCK_CHECK_S))
    if not pool.pause(lambda held: bool(held.job.limits)):
        raise SessionLost
    log.warning(
        "lease in doubt; no job starts, and those under a limit or an order key are paused",
        worker=worker,
    )
    while sure_for_s(session) <= 0:  # noqa: ASYNC110 - the client renews without telling
        await asyncio.sleep(CHECK_S)
    pool.resume()
    log.info("lease confirmed; all claims still stand", worker=worker)
