"""Retries a dead job, after consulting its durable function, its pipeline and its schedule.

These three are built on jobs, so the decision is made here, above all of them.

The released method `JobStore.replay` delegates to this module, which is the only upward import in
the job framework. An import contract keeps this module from depending on `JobStore` in turn.
"""

from contextlib import suppress

from attrs import evolve
from msgspec.structs import replace

from coord.client import ops
from coord.protocol.requests import (
    Compare,
)
from coord.recipes.errors import Contended
from coord.workers.flows.dead_children import find_dead_children
from coord.workers.flows.suspensions import check_retry
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.errors import NotReplayable, UnknownJob
from coord.workers.jobs.fields.headers import RUN
from coord.workers.jobs.job import JobId
from coord.workers.jobs.job_space import TRIES_MAX, JobSpace
from coord.workers.jobs.lifecycle.durable import DEAD, FlowKeys
from coord.workers.jobs.lifecycle.error_kinds import is_retrying
from coord.workers.jobs.operations.wakeup import build_resume_txn, make_user_action, wake
from coord.workers.jobs.queries.lookup import find_moved
from coord.workers.jobs.queries.newer_jobs import check_is_newest
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.role_fallback import if_permitted, send
from coord.workers.jobs.states import State
from coord.workers.pipelines.job_repair import retry_job
from coord.workers.schedules.edits.retries import find_retry_objection


async def replay(
    job_space: JobSpace,
    job_id: JobId,
    by: str = "",
    *,
    force: bool = False,
    resumed_revision: int = 0,
) -> None:
    """Put a dead, suspended or retrying job back into its queue; see `JobStore.replay`.

    The job passes the stops of its family up to `resumed_revision`; by default, all present ones.
    """
    has_retried_children = False
    for _ in range(TRIES_MAX):
        job_status = await find_moved(job_space, job_id)
        job_id = job_status.id
        keys = FlowKeys(job_space.places, job_id)
        is_later = job_status.state is State.LATER
        suspensions = (await job_space.client.get(keys.suspension)).kvs if is_later else ()
        if is_later and not suspensions and job_status.job and is_retrying(job_status.job):
            await wake(job_space, job_id, by)
            return
        if not (job_status.state is State.DEAD or suspensions) or job_status.job is None:
            if has_retried_children:
                return  # their success has already woken it
            hint = "; `coord job wake` runs it now" if job_status.state is State.LATER else ""
            if job_status.state is State.CANCELLED:
                hint = "; `coord queue uncancel` brings it back"
            raise NotReplayable(
                f"job {job_id} is {job_status.state.label}; only dead jobs can be replayed{hint}"
            )
        if job_status.state is State.DEAD:
            await check_is_newest(job_space.client, job_space.places, job_id, job_status.job)
        journal_ops = (
            [keys.build_record_action_op(make_user_action(job_space, "retry", by))]
            if job_status.job.is_durable
            else []
        )
        if suspensions:  # like a dead function, it forgets the failure at which it has stopped
            check_retry(job_id, suspensions[0].value)
            has_retried_children = has_retried_children or await _retry_dead_children(
                job_space, job_id, by
            )
            journal_ops.append(ops.put(keys.prefix + DEAD.encode()))
        is_committed = None
        if job_status.job.is_staged and job_status.state is State.DEAD:
            is_committed = await retry_job(job_space, job_status, tuple(journal_ops))
        if is_committed is None:
            guards = [] if force or suspensions else await _read_retry_guards(job_space, job_status)
            # A run may wait for a worker again. A durable function must be able to finish.
            keeps_expiry = bool(guards) and not job_status.job.is_durable
            expires_unix_ms = job_status.job.expires_unix_ms if keeps_expiry else 0
            if job_status.job._spawned_in:
                revision = resumed_revision or (await job_space.client.txn()).revision
                job_status = evolve(
                    job_status, job=replace(job_status.job, _resumed_revision=revision)
                )
            txn = await build_resume_txn(job_space, job_status, expires_unix_ms=expires_unix_ms)
            compare = (*txn.compare, *guards)
            reply = await send(
                job_space.client, job_space.places, compare, (*txn.ops, *journal_ops)
            )
            is_committed = reply.succeeded
        if is_committed:
            return
    raise Contended


async def _retry_dead_children(job_space: JobSpace, parent: JobId, by: str) -> bool:
    """If dead children have stopped a function, retry them, descendants first, and return True.

    A child that is gone or refused stops the function again, whose message then names it.
    """
    children: list[JobId] = []
    with if_permitted():
        dead = await find_dead_children(job_space.client, FlowKeys(job_space.places, parent))
        children += dead.outcome_keys if dead.has_stopped_parent else ()

    async def retry(child: JobId) -> None:
        with suppress(NotReplayable, UnknownJob):
            await _retry_dead_children(job_space, child, by)
            await replay(job_space, child, by)

    await with_each(children, retry)
    return bool(children)


async def _read_retry_guards(job_space: JobSpace, job_status: JobStatus) -> list[Compare]:
    """Return the conditions under which a dead job's origins and schedule allow a retry.

    Raises:
        NotReplayable: they do not allow it now.
    """
    job = job_status.job
    if job is None or not (job._is_stopped or job.origins or RUN in job.headers):
        return []
    reason, guards = await find_retry_objection(job_space, job_status)
    if reason:
        raise NotReplayable(f"job {job_status.id} is not retried, unless you force it: {reason}")
    return list(guards)
