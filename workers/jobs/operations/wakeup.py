"""Resumes a delayed or dead job immediately."""

from attrs import evolve

from coord.client import ops
from coord.process.user import this_person
from coord.recipes.errors import Contended
from coord.workers.jobs.job import Job, JobId, encode_job
from coord.workers.jobs.job_space import TRIES_MAX, JobSpace
from coord.workers.jobs.lifecycle import transitions, unanswered
from coord.workers.jobs.lifecycle.durable import FlowKeys, UserAction
from coord.workers.jobs.lifecycle.error_kinds import is_retrying
from coord.workers.jobs.lifecycle.standbys import is_standby
from coord.workers.jobs.lifecycle.transitions import PendingTxn
from coord.workers.jobs.queries.business_keys import build_replay_txn
from coord.workers.jobs.queries.lookup import find_moved
from coord.workers.jobs.queries.restarts import build_retry_note_ops
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.role_fallback import send
from coord.workers.jobs.states import State


def author(job_space: JobSpace, by: str) -> str:
    """Return the name to record for an action: `by`, the cluster user, or the OS user."""
    return (by or str(getattr(job_space.client, "user", "")) or this_person())[:200]


def make_user_action(job_space: JobSpace, what: str, by: str) -> UserAction:
    """Create the record of a user's action, with its author and the current time."""
    return UserAction(what, author(job_space, by), job_space.timer.now_unix_ms())


async def build_resume_txn(
    job_space: JobSpace, status: JobStatus, *, with_key: bool = True, expires_unix_ms: int = 0
) -> PendingTxn:
    """Build the transaction that returns a delayed or dead job to its queue.

    For a job in any other state, the transaction only checks that the job is unchanged. With
    `with_key`, a dead job takes its unique key back.

    Raises:
        NotReplayable: the job needs its unique key, which another job has taken.
    """
    if status.job is None or status.state not in (State.LATER, State.DEAD):
        return PendingTxn((ops.modified(status.kv.key, "==", status.kv.mod_revision),), ())
    if status.state is State.DEAD and with_key:
        txn = await build_replay_txn(
            client=job_space.client,
            places=job_space.places,
            job_id=status.id,
            kv=status.kv,
            job=status.job,
            expires_unix_ms=expires_unix_ms,
        )
        restart_ops = await build_retry_note_ops(
            job_space, status.id, status.job, status.kv.mod_revision
        )
        return PendingTxn(txn.compare, (*txn.ops, *restart_ops))
    limit = await job_space.client.get(job_space.places.queue(status.id.queue).limit)
    build_txn = transitions.wake if status.state is State.LATER else transitions.replay
    return build_txn(
        job_space.places, status.id, status.kv, status.job, queue_limited=bool(limit.kvs)
    )


async def build_update_txn(job_space: JobSpace, status: JobStatus, job: Job) -> PendingTxn:
    """Build the transaction that stores a waiting job as `job`, and ends its retry delay."""
    if status.state is State.LATER and is_retrying(job):
        return await build_resume_txn(job_space, evolve(status, job=job))
    is_unchanged = ops.modified(status.kv.key, "==", status.kv.mod_revision)
    return PendingTxn((is_unchanged,), (ops.put(status.kv.key, encode_job(job)),))


async def wake(job_space: JobSpace, job_id: JobId, by: str) -> State:
    """Make a delayed job ready, or end a running job's next snooze; see `JobStore.wake`."""
    for _ in range(TRIES_MAX):
        status = await find_moved(job_space, job_id)
        if status.job is None or status.state not in (State.LATER, State.RUNNING):
            return status.state
        if is_standby(status.job):  # it would run concurrently with the holder of its key
            return status.state
        is_held = status.state is State.RUNNING
        job = unanswered.cleared(status.job) if unanswered.needs_person(status.job) else status.job
        txn = (
            transitions.nudge(status.kv)
            if is_held
            else await build_resume_txn(job_space, evolve(status, job=job))
        )
        keys = FlowKeys(job_space.places, status.id)
        journal_ops = (
            [keys.build_record_action_op(make_user_action(job_space, "wake", by))]
            if status.job.is_durable
            else []
        )
        if (
            await send(job_space.client, job_space.places, txn.compare, (*txn.ops, *journal_ops))
        ).succeeded:
            return State.RUNNING if is_held else State.READY
    raise Contended
