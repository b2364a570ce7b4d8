"""Handles a `keep` call whose key's holder is failing; see `lifecycle.standbys`."""

from msgspec.structs import replace

from coord.workers.jobs.calls.new_job import NewJob, WhenTaken
from coord.workers.jobs.fields import cause_codes
from coord.workers.jobs.fields.fillings import clashes
from coord.workers.jobs.job import Job, JobId
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.lifecycle import attempts
from coord.workers.jobs.lifecycle.indexes import TAGS, indexes_of
from coord.workers.jobs.lifecycle.standbys import is_failing_holder, is_standby
from coord.workers.jobs.lifecycle.transitions import PendingTxn, end_waiting
from coord.workers.jobs.lifecycle.wakeups import build_wakeup_txn
from coord.workers.jobs.operations.cancellation import build_outcome
from coord.workers.jobs.operations.collisions import Collision
from coord.workers.jobs.queries.lookup import find
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.jobs.states import State

LEVEL = 10  # an older steward would never give a standby its key


def may_wait(conflict: Collision) -> bool:
    """Tell, without a request, whether a call may find a failing holder."""
    new_job = conflict.new
    return (
        conflict.entry.version > 1
        and new_job.when_taken is WhenTaken.KEEP
        and not (new_job.is_rejected_silently or new_job.job.unique_until_unix_ms)
        and not clashes(new_job.job.key_filling, conflict.digest)
    )


async def find_failing_holder(job_space: JobSpace, conflict: Collision) -> JobStatus | None:
    """Return the holder of a `keep` call's key if it has failed five times."""
    status = await find(job_space, conflict.holder) if may_wait(conflict) else None
    job = status.job if status else None
    return status if job and is_failing_holder(job, attempts.finished(job)) else None


async def wake_holder(job_space: JobSpace, holder: JobStatus) -> None:
    """Retry a failing holder early, unless it was woken before; see `wakeups`."""
    now_unix_ms = job_space.timer.now_unix_ms()
    if holder.state is State.LATER and (
        txn := build_wakeup_txn(
            job_space.places, holder.id, holder.kv, now_unix_ms + 1, now_unix_ms
        )
    ):
        with if_permitted():
            await job_space.client.txn(txn.compare, txn.ops)


async def must_wait(job_space: JobSpace, call: Job, holder: JobStatus) -> bool:
    """Tell whether a call becomes the standby of a failing holder."""
    assert holder.job is not None
    return not _is_same_call(holder.job, call) and await job_space.levels.is_reached(LEVEL)


def supersedes(new_job: NewJob, standby: Job) -> bool:
    """Tell whether a new standby takes the place of the present one, instead of joining it."""
    # A spawned job or the row of an outbox can arrive after a later call.
    may_be_late = new_job.origin is not None or bool(new_job.receipts)
    is_older = may_be_late and new_job.job.created_unix_ms < standby.created_unix_ms
    return is_standby(standby) and not (is_older or _is_same_call(standby, new_job.job))


def _is_same_call(first: Job, second: Job) -> bool:
    """Tell whether two calls are known to be equal; encrypted arguments never are."""
    return (first.name, first.args) == (second.name, second.args)


async def build_duplicate_txn(job_space: JobSpace, standby: JobStatus, holder: JobId) -> PendingTxn:
    """Build the transaction that ends a standby, whose ID then leads to `holder`.

    Like any dropped duplicate, it counts for no group, parent, run or partition.
    """
    job = standby.job
    assert job is not None
    places = job_space.places
    withdrawals = [
        *index.withdraw(places, standby.id, job) for index in indexes_of(job) if index is not TAGS
    ]
    job = replace(job, group="", partition="", _spawned_in="")
    reason = f"duplicate of job {holder}"
    now_unix_ms = job_space.timer.now_unix_ms()
    outcome = build_outcome(
        standby.kv, job, 0, reason, now_unix_ms, code=cause_codes.REPLACED, is_requested=False
    )
    lease = await job_space.leases.lease_for(job.kept_ms) if job.kept_ms else 0
    outcome = replace(outcome, moved_to=str(holder))
    txn = end_waiting(places, standby.id, standby.kv, job, outcome, lease)
    return PendingTxn(txn.compare, (*txn.ops, *withdrawals))
