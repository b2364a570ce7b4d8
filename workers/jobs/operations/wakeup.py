"""Letting a job go on before its time."""

from coord.client import ops
from coord.process.user import this_person
from coord.recipes.errors import Contended
from coord.workers.jobs.job import JobId
from coord.workers.jobs.lifecycle import transitions
from coord.workers.jobs.lifecycle.durable import FlowKeys, UserAction
from coord.workers.jobs.lifecycle.transitions import Move
from coord.workers.jobs.queries.business_keys import replaying
from coord.workers.jobs.queries.lookup import JobStatus, find_moved
from coord.workers.jobs.queries.restarts import noting_retry
from coord.workers.jobs.role_fallback import send
from coord.workers.jobs.site import TRIES_MAX, Site
from coord.workers.jobs.states import State


def author(site: Site, by: str) -> str:
    """Return who acts: `by`, else the user of the cluster, else that of this process."""
    return (by or str(getattr(site.client, "user", "")) or this_person())[:200]


def act(site: Site, what: str, by: str) -> UserAction:
    """Return what somebody does now."""
    return UserAction(what, author(site, by), site.timer.now_unix_ms())


async def resuming(
    site: Site, found: JobStatus, *, with_key: bool = True, expires_unix_ms: int = 0
) -> Move:
    """Return the step that puts a sleeping or dead job into its queue; any other stays as it is.

    Raises:
        NotReplayable: it is a dead durable function that needs its unique key, which is taken.
    """
    if found.job is None or found.state not in (State.LATER, State.DEAD):
        return Move((ops.modified(found.kv.key, "==", found.kv.mod_revision),), ())
    if found.state is State.DEAD and with_key:
        move = await replaying(
            site.client, site.places, found.id, found.kv, found.job, expires_unix_ms
        )
        notes = await noting_retry(site, found.id, found.job, found.kv.mod_revision)
        return Move(move.compare, (*move.ops, *notes))
    limit = await site.client.get(site.places.queue(found.id.queue).limit)
    step = transitions.wake if found.state is State.LATER else transitions.replay
    return step(site.places, found.id, found.kv, found.job, queue_limited=bool(limit.kvs))


async def wake(site: Site, job_id: JobId, by: str) -> State:
    """Wake a job; see `JobStore.wake`."""
    for _ in range(TRIES_MAX):
        found = await find_moved(site, job_id)
        if found.job is None or found.state not in (State.LATER, State.HELD):
            return found.state
        is_held = found.state is State.HELD
        move = transitions.nudge(found.kv) if is_held else await resuming(site, found)
        keys = FlowKeys(site.places, found.id)
        noted = [keys.noting(act(site, "wake", by))] if found.job.is_durable else []
        if (await send(site.client, site.places, move.compare, (*move.ops, *noted))).succeeded:
            return State.HELD if is_held else State.READY
    raise Contended
