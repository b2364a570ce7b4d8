"""Retries a dead job, after consulting its durable function, its pipeline and its schedule.

These three are built on jobs, so the decision is made here, above all of them.
"""

from coord.client import ops
from coord.protocol.requests import (
    Compare,
)
from coord.recipes.errors import Contended
from coord.workers.flows.suspensions import check_retry
from coord.workers.jobs.errors import NotReplayable
from coord.workers.jobs.fields.headers import RUN
from coord.workers.jobs.job import JobId
from coord.workers.jobs.lifecycle.durable import DEAD, FlowKeys
from coord.workers.jobs.operations.wakeup import act, resuming
from coord.workers.jobs.queries.lookup import JobStatus, find_moved
from coord.workers.jobs.queries.newer_jobs import check_is_newest
from coord.workers.jobs.role_fallback import send
from coord.workers.jobs.site import TRIES_MAX, Site
from coord.workers.jobs.states import State
from coord.workers.pipelines.job_repair import retry_job
from coord.workers.schedules.changes.retries import objection


async def replay(site: Site, job_id: JobId, by: str = "", *, force: bool = False) -> None:
    """Put a dead job back into its queue; see `JobStore.replay`."""
    for _ in range(TRIES_MAX):
        found = await find_moved(site, job_id)
        job_id = found.id
        keys = FlowKeys(site.places, job_id)
        is_later = found.state is State.LATER
        suspensions = (await site.client.get(keys.suspension)).kvs if is_later else ()
        if not (found.state is State.DEAD or suspensions) or found.job is None:
            hint = "; `coord job wake` runs it now" if found.state is State.LATER else ""
            if found.state is State.CANCELLED:
                hint = "; `coord queue uncancel` brings it back"
            raise NotReplayable(
                f"job {job_id} is {found.state.label}; only dead jobs can be replayed{hint}"
            )
        if found.state is State.DEAD:
            await check_is_newest(site.client, site.places, job_id, found.job)
        noted = [keys.noting(act(site, "retry", by))] if found.job.is_durable else []
        if suspensions:  # like a dead function, it forgets the failure at which it has stopped
            check_retry(job_id, suspensions[0].value)
            noted.append(ops.put(keys.prefix + DEAD.encode()))
        is_done = None
        if found.job.is_staged and found.state is State.DEAD:
            is_done = await retry_job(site, found, tuple(noted))
        if is_done is None:
            guards = [] if force or suspensions else await _still_wanted(site, found)
            # A run may wait for a worker again. A durable function must be able to finish.
            keeps_expiry = bool(guards) and not found.job.is_durable
            expires_unix_ms = found.job.expires_unix_ms if keeps_expiry else 0
            move = await resuming(site, found, expires_unix_ms=expires_unix_ms)
            compare = (*move.compare, *guards)
            reply = await send(site.client, site.places, compare, (*move.ops, *noted))
            is_done = reply.succeeded
        if is_done:
            return
    raise Contended


async def _still_wanted(site: Site, found: JobStatus) -> list[Compare]:
    """Return the conditions that the origins and the schedule of a dead job allow its retry."""
    if found.job is None or not (found.job.origins or RUN in found.job.headers):
        return []
    why, guards = await objection(site, found)
    if why:
        raise NotReplayable(f"job {found.id} is not retried, unless you force it: {why}")
    return list(guards)
