"""Joins and gives up child jobs that several callers share through a unique key.

A job is cancelled only when its last owner gives it up; see `fields.owners`. Joining and cancelling
both compare the entry of the key, so a caller never joins a job that its parent is cancelling.
"""

from collections.abc import Sequence

from coord.client import ops
from coord.errors import ErrorCode, Refused
from coord.protocol.model import KeyValue
from coord.protocol.requests import Compare, Put, TxnOp
from coord.recipes.errors import Contended
from coord.recipes.parts.interfaces import only
from coord.workers.jobs.families.index import FamilyKeys, spawner_of
from coord.workers.jobs.fields.owners import (
    ANYONE,
    Spawner,
    is_stoppable,
    owner_of,
    owners_in,
    with_joined_owner,
    with_owners,
)
from coord.workers.jobs.job import Job, JobId, encode_job
from coord.workers.jobs.job_space import TRIES_MAX, JobSpace
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle.durable import FlowKeys
from coord.workers.jobs.lifecycle.transitions import PendingTxn
from coord.workers.jobs.operations.cancellation import WAITING, try_cancel
from coord.workers.jobs.operations.debounce import without_parent
from coord.workers.jobs.queries.lookup import find, find_moved
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.states import State


def last_call(entry: KeyValue) -> int:
    """Return the revision of the last call that set the arguments of the holder of a unique key."""
    first_field = entry.value.partition(b" ")[0]
    return int(first_field) if first_field.isdigit() else entry.mod_revision


def _build_owners_put(entry: KeyValue, value: bytes) -> Put:
    """Return the write that changes the owners in an entry, and preserves its `last_call`.

    Otherwise a pending spawn would mistake this write for a later call, and would be dropped.
    """
    if not value.partition(b" ")[0].isdigit():
        value = b"%d %b" % (last_call(entry), value)
    return ops.put(entry.key, value)


async def add_owner(
    job_space: JobSpace, call: Job, entry: KeyValue, holder: JobId, holder_family: str = ""
) -> bool:
    """Record that a call has joined the holder of its key; return False if it must try again.

    Given the family of a spawned holder, a spawned call is recorded as its parent.

    Raises:
        Refused: the caller's role cannot record that, so the holder's parent could drop the call.
    """
    spawner = _find_spawner(call, holder_family)
    value = with_joined_owner(entry.value, call.group, spawner)
    if value == entry.value:
        return True
    may_join_cancelled = call.unique_until_unix_ms and not is_stoppable(entry.value)
    guards = [] if may_join_cancelled else _require_no_cancellation(job_space.places, holder)
    links = _build_links(job_space.places, spawner, holder_family)
    try:
        # Each lost race adds an owner, and the entry stops changing at OWNERS_MAX.
        while value != entry.value:
            unchanged = ops.modified(entry.key, "==", entry.mod_revision)
            reply = await job_space.client.txn(
                [unchanged, *guards],
                [_build_owners_put(entry, value), *links],
                [ops.get(entry.key)],
            )
            if reply.succeeded:
                break
            current = only(reply.replies[0])
            if current is None or current.mod_revision == entry.mod_revision:
                return False
            entry = current
            value = with_joined_owner(entry.value, call.group, spawner)
    except Refused as error:
        if error.code is not ErrorCode.PERMISSION_DENIED:
            raise
        raise Refused(
            f"permission denied: job {call.name} was not enqueued, because the job {holder} "
            f"has its unique key, and this role cannot keep that job from being cancelled. Give "
            f"the role access to queue {holder.queue}, or try again after that job has ended",
            error.code,
        ) from error
    return True


def build_join_txn(
    places: Places, calls: Sequence[Job], entry: KeyValue, holder: JobId, holder_family: str
) -> PendingTxn:
    """Build one transaction that does `add_owner` for several calls with the same key.

    It fails if the entry has changed, or if the holder is being cancelled.
    """
    value = entry.value
    links: list[Put] = []
    for call in calls:
        spawner = _find_spawner(call, holder_family)
        if (joined := with_joined_owner(value, call.group, spawner)) != value:
            value = joined
            links += _build_links(places, spawner, holder_family)
    unchanged = ops.modified(entry.key, "==", entry.mod_revision)
    puts = [*links, _build_owners_put(entry, value)] if value != entry.value else []
    distinct_puts = {put.key: put for put in puts}.values()  # parents can share a family
    return PendingTxn((unchanged, *_require_no_cancellation(places, holder)), (*distinct_puts,))


def _find_spawner(call: Job, holder_family: str) -> Spawner | None:
    """Return the parent that a call adds to the owners of a spawned holder; None if it has none."""
    return spawner_of(call) if holder_family and call._spawned_in and not call.has_parent else None


def _require_no_cancellation(places: Places, holder: JobId) -> list[Compare]:
    return [ops.missing(places.cancel(holder)), ops.missing(FlowKeys(places, holder).undo)]


def _build_links(places: Places, spawner: Spawner | None, holder_family: str) -> list[Put]:
    """Return the write that lets a stop of a parent's family find a job of another family."""
    if spawner is None or spawner.family == holder_family:
        return []
    return [ops.put(FamilyKeys(places).joined(spawner.family) + holder_family.encode())]


async def keep_child(job_space: JobSpace, child: JobStatus) -> bool:
    """Record that a job is needed regardless of its parent; False if it holds no unique key."""
    if child.job is None or not child.job.unique:
        return False
    key = job_space.places.unique(child.job.unique) + child.id.encode()
    for _ in range(TRIES_MAX):
        entry = only(await job_space.client.get(key))
        if entry is None:
            return False
        unchanged = ops.modified(key, "==", entry.mod_revision)
        update = _build_owners_put(entry, with_owners(entry.value, [ANYONE]))
        if (await job_space.client.txn([unchanged], [update])).succeeded:
            return True
    raise Contended


async def release_from_owners(job_space: JobSpace, holder: JobStatus, entry: KeyValue) -> bool:
    """Keep the owners of a debounced job from cancelling it; False if it has changed meanwhile."""
    if not owners_in(entry.value):
        return True
    compare = [ops.modified(entry.key, "==", entry.mod_revision)]
    operations: list[TxnOp] = [_build_owners_put(entry, with_owners(entry.value, [ANYONE]))]
    job = holder.job
    # A later call deletes the entry, and the job's parent would then count as its only owner.
    if job and job.has_parent and holder.state in WAITING and not job.is_durable:
        compare.append(ops.modified(holder.kv.key, "==", holder.kv.mod_revision))
        operations.append(ops.put(holder.kv.key, encode_job(without_parent(job))))
        operations.append(ops.delete(job_space.places.group_open(job.group) + holder.id.encode()))
    return (await job_space.client.txn(compare, operations)).succeeded


async def is_recorded_owner(job_space: JobSpace, parent: FlowKeys, child: JobId) -> bool:
    """Tell whether a function is a recorded owner of an unfinished job."""
    status = await find(job_space, child)
    if status is None or status.job is None:
        return False
    entry = only(
        await job_space.client.get(job_space.places.unique(status.job.unique) + child.encode())
    )
    return entry is not None and owner_of(parent.family("")) in owners_in(entry.value)


async def give_up_child(
    job_space: JobSpace, parent: FlowKeys, child: JobId, reason: str
) -> State | None:
    """Cancel a job that a function has enqueued or joined, unless it has other owners.

    Returns:
        The state as for `JobStore.cancel`; None if the job continues for other callers.

    Raises:
        UnknownJob: the job is no longer known.
    """
    owner = owner_of(parent.family(""))
    for _ in range(TRIES_MAX):
        status = await find_moved(job_space, child)
        if (job := status.job) is None:
            return status.state
        key = job_space.places.unique(job.unique) + status.id.encode()
        entry = only(await job_space.client.get(key)) if job.unique else None
        # If another caller joins after this read, the guard fails and the job is not cancelled.
        guards = [ops.modified(key, "==", entry.mod_revision)] if entry else []
        value = entry.value if entry else b""
        owners = owners_in(value) or [owner_of(job.group)]
        if owner not in owners:
            return None
        other_owners = [other for other in owners if other != owner]
        if entry and other_owners:
            update = _build_owners_put(entry, with_owners(value, other_owners))
            if (await job_space.client.txn(guards, [update])).succeeded:
                return None
        elif state := await try_cancel(job_space, status, reason, guards=guards):
            return state
    raise Contended


async def cancel_unless_shared(job_space: JobSpace, child: JobStatus, reason: str) -> None:
    """Cancel a child if its parent is its only recorded owner, and it has not changed meanwhile."""
    if child.job is None:
        return
    entry = only(
        await job_space.client.get(job_space.places.unique(child.job.unique) + child.id.encode())
    )
    if entry and owners_in(entry.value) == [owner_of(child.job.group)]:
        not_joined = ops.modified(entry.key, "==", entry.mod_revision)
        await try_cancel(job_space, child, reason, guards=[not_joined])
