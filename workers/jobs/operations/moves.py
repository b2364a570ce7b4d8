"""Gives a waiting job another queue or priority.

Both are part of an id, so the job gets a new one. That keeps its number, and so its age. Under the
old id stays an ending that names the new one, which those who wait, look or cancel follow.
"""

from msgspec.structs import replace

from coord.client import ops
from coord.errors import Refused
from coord.protocol.requests import TxnOp
from coord.recipes.errors import Contended
from coord.workers.jobs.calls import order
from coord.workers.jobs.fields.names import check_name
from coord.workers.jobs.job import Job, JobId, JobOutcome, encode_ending, encode_job, rank
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle import attempts
from coord.workers.jobs.lifecycle.durable import FlowKeys
from coord.workers.jobs.lifecycle.error_kinds import error_entry, is_retrying, without_entry
from coord.workers.jobs.lifecycle.transitions import (
    DueKind,
    Move,
    due_delete,
    due_put,
    forget_left,
    into_line,
    limits_of,
    still_unlimited,
)
from coord.workers.jobs.operations.cancellation import WAITING, take
from coord.workers.jobs.operations.debounce import is_debounced
from coord.workers.jobs.queries.lookup import JobStatus, find_moved
from coord.workers.jobs.run_info import run_of
from coord.workers.jobs.site import TRIES_MAX, Site
from coord.workers.jobs.states import State


async def move(site: Site, job_id: JobId, queue: str | None, priority: int | None) -> JobId:
    """Move a job; see `JobStore.move`."""
    queue = None if queue is None else check_name("queue", queue)
    digit = None if priority is None else rank(priority)
    for _ in range(TRIES_MAX):
        found = await find_moved(site, job_id)
        job_id = found.id
        new_id = JobId(queue or job_id.queue, (digit or job_id.item[0]) + job_id.item[1:])
        if new_id == job_id:
            return job_id
        job = await _movable(site, found)
        is_limited = bool((await site.client.get(site.places.queue(new_id.queue).limit)).kvs)
        step = _moving(site.places, found, job, new_id, queue_limited=is_limited)
        if await take(site, Move(step.compare, (*step.ops, *await _pointing(site, found, new_id)))):
            return new_id
    raise Contended


async def _movable(site: Site, found: JobStatus) -> Job:
    """Return a job that waits, and whose id nothing else in the store refers to."""
    job, places = found.job, site.places
    if job is None or found.state not in WAITING:
        why = f"it is {found.state.label}, and only a waiting job can be"
    elif job.group or run_of(job):
        why = "it belongs to a group, a pipeline, a schedule or a durable function"
    elif order.order_limit(job) or is_debounced(job):
        why = "its order key or debounced key decides its turn"
    elif job.is_durable or (await site.client.get(_signals(places, found.id), prefix=True)).kvs:
        why = "it is a durable function that has started, or has signals"
    elif (
        found.state is State.LATER and not (await site.client.get(_due(places, found.id, job))).kvs
    ):
        why = "it was spawned, and waits for its unique key"
    else:
        return job
    raise Refused(f"job {found.id} was not moved: {why}")


def _moving(
    places: Places, found: JobStatus, job: Job, new_id: JobId, *, queue_limited: bool
) -> Move:
    old_id, at, item = found.id, places.queue(new_id.queue), new_id.item.encode()
    steps: list[TxnOp] = [ops.delete(found.kv.key), ops.delete(at.done + item)]  # if it moves back
    steps += forget_left(places, old_id, found.kv, job)
    for limit in job.limits:
        entries = places.waiting(limit), places.admitted(limit)
        steps += [ops.delete(prefix + old_id.encode()) for prefix in entries]
    limits = limits_of(job, old_id.queue, queue_limited=False)
    moved = replace(
        attempts.parked(job, found.kv), limits=limits, metered=False, in_line_revision=0
    )
    times = {DueKind.EXPIRE: job.expires_unix_ms}
    if found.state is State.LATER:
        times[DueKind.RUN] = job.due_unix_ms
        steps.append(ops.put(at.later + item, encode_job(moved)))
        steps += without_entry(places, old_id, job, State.LATER)
        steps += [error_entry(places, new_id, job, State.LATER)] if is_retrying(job) else []
    else:
        steps += into_line(places, new_id, moved, queue_limited=queue_limited)
    for kind, unix_ms in times.items():
        if unix_ms:
            steps.append(due_delete(places, unix_ms, old_id, kind))
            steps.append(due_put(places, unix_ms, new_id, kind))
    steps += [_passing_unique(places, job, old_id, new_id)] if job.unique else []
    compare = (
        ops.modified(found.kv.key, "==", found.kv.mod_revision),
        ops.missing(places.cancel(old_id)),
        ops.missing(_signals(places, old_id), prefix=True),
        *still_unlimited(places, new_id.queue, queue_limited=queue_limited),
    )
    return Move(compare, tuple(steps))


def _passing_unique(places: Places, job: Job, old_id: JobId, new_id: JobId) -> TxnOp:
    """Return the step that gives the new id the unique key, if the old one still has it."""
    old_key = places.unique(job.unique) + old_id.encode()
    steps: list[TxnOp] = [ops.delete(old_key), ops.put(places.unique(job.unique) + new_id.encode())]
    if until_unix_ms := job.unique_until_unix_ms:
        steps.append(due_delete(places, until_unix_ms, old_id, DueKind.FORGET_UNIQUE))
        forgetting = due_put(places, until_unix_ms, new_id, DueKind.FORGET_UNIQUE)
        steps.append(ops.put(forgetting.key, job.unique))
    return ops.txn([ops.exists(old_key)], steps)


async def _pointing(site: Site, found: JobStatus, new_id: JobId) -> list[TxnOp]:
    """Return the operation that stores the ending of the old id, unless the job keeps none."""
    assert found.job is not None
    job, now_unix_ms = found.job, site.timer.now_unix_ms()
    if not job.result_ttl_ms:
        return []
    ending = JobOutcome(
        State.CANCELLED, job.name, cause=f"moved to {new_id}", created_unix_ms=job.created_unix_ms,
        ended_unix_ms=now_unix_ms, moved_to=str(new_id),
    )  # fmt: skip
    lease = await site.leases.lease_for(job.result_ttl_ms + max(0, job.due_unix_ms - now_unix_ms))
    key = site.places.queue(found.id.queue).done + found.id.item.encode()
    return [ops.put(key, encode_ending(ending), lease=lease)]


def _signals(places: Places, job_id: JobId) -> bytes:
    return FlowKeys(places, job_id).signals


def _due(places: Places, job_id: JobId, job: Job) -> bytes:
    return due_put(places, job.due_unix_ms, job_id, DueKind.RUN).key
