"""Decides whether a call may be deduplicated against the job that holds its unique key.

It may not if the holder is being cancelled, or if different values have filled the key's template
to the same text. The key's entry reveals the latter (see `fillings`). The holder itself is read
only if a release before format level 3 was involved.

While the holder is being cancelled (`keep`, no window), `enqueue` raises `DuplicateJob`, and a
spawned job waits. For different values, even encrypted ones, `enqueue` raises `BadArguments`, and a
spawned job fails permanently. An outbox row waits in both cases.

A `keep` call does not give way to a holder that has failed five times under default retries. With
other arguments, it replaces the holder, because it may be the correction. With equal arguments, or
if that would lose something, the holder is retried early.

A scheduled job only borrows its function's key, and a job that it enqueues takes the key over.

A `keep` call cannot replace a failing holder if the arguments are encrypted, if the holder belongs
to a group, stage or parent, or if a request with its `ctx.key` may have taken effect.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from itertools import batched
from typing import NamedTuple

from msgspec.structs import replace

from coord.client import ops
from coord.errors import CoordError
from coord.protocol.limits import TXN_OPS_MAX
from coord.protocol.model import KeyValue
from coord.protocol.requests import Range
from coord.workers.jobs.calls.new_job import NewJob, WhenTaken
from coord.workers.jobs.errors import BeingCancelled, KeyClash
from coord.workers.jobs.fields.encoded import is_marked
from coord.workers.jobs.fields.fillings import clashes, digest_in
from coord.workers.jobs.fields.headers import LENT_KEY, SCHEDULED_CALLER
from coord.workers.jobs.fields.owners import owners_in
from coord.workers.jobs.job import Job, JobId, enqueued_revision
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.lifecycle import attempts
from coord.workers.jobs.lifecycle.durable import FlowKeys
from coord.workers.jobs.lifecycle.lone_failures import plan_early_retry
from coord.workers.jobs.lifecycle.retry_time import is_beyond_plain_attempts
from coord.workers.jobs.lifecycle.unanswered import needs_person
from coord.workers.jobs.operations.early_retries import build_early_retry_txn
from coord.workers.jobs.operations.ownership import add_owner, last_call
from coord.workers.jobs.queries.business_keys import has_other_values, key_holder
from coord.workers.jobs.queries.lookup import find_all, range_replies, status_from_key
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.jobs.states import State

_READ_AT_ONCE = TXN_OPS_MAX // 8
_WAITING_STATES = (State.LATER, State.READY, State.PARKED)


class Collision(NamedTuple):
    """A call whose unique key is taken, the key's entry as read, and the job that holds it."""

    new: NewJob
    entry: KeyValue
    holder: JobId

    @property
    def digest(self) -> str:
        """The digest of the holder's values; "" if the entry has none."""
        return digest_in(self.entry.value.decode(errors="replace"))

    @property
    def is_with_caller(self) -> bool:
        """Whether the call was made by the holder, a scheduled job that has borrowed the key."""
        return self.new.job.headers.get(SCHEDULED_CALLER) == self.holder


class Holder(NamedTuple):
    """A job that holds a unique key.

    Attributes:
        is_cancelling: whether it was asked to stop.
        failing: its status if it waits for a default retry after its fifth failure.
    """

    is_cancelling: bool = False
    failing: JobStatus | None = None


type Resolution = CoordError | JobStatus | None
"""The error that refuses a call, the failing holder that it replaces, or None if it gives way."""


def collision(job_space: JobSpace, new_job: NewJob, entry: KeyValue) -> Collision:
    """Return the collision of a call with the job that an entry of its unique key names."""
    return Collision(new_job, entry, key_holder(job_space.places.unique(new_job.job.unique), entry))


async def check_collisions(
    job_space: JobSpace, collisions: Sequence[Collision]
) -> dict[str, Resolution]:
    """Return, by unique key, what prevents deduplicating the call, or None.

    A key is omitted if its holder has lost it meanwhile. The caller must then retry that call.
    """
    without_digest = [
        conflict for conflict in collisions if conflict.new.job.key_filling and not conflict.digest
    ]
    holders: dict[JobId, JobStatus | None] = {}
    for batch in _batch_by_queue(without_digest):
        with if_permitted():
            ids = [conflict.holder for conflict in batch]
            holders.update(zip(ids, await find_all(job_space, ids), strict=True))
    # This read comes second, so that it also shows whether a holder that was not found above has
    # finished in between, or still has its key.
    to_check = [
        conflict
        for conflict in collisions
        if conflict.holder in holders or _is_lost_if_holder_cancels(conflict.new)
    ]
    unchecked_holders = {conflict.holder for conflict in collisions} - {
        conflict.holder for conflict in to_check
    }
    states = dict.fromkeys(unchecked_holders, Holder()) | await read_holders(job_space, to_check)
    errors: dict[str, Resolution] = {}
    for conflict in collisions:
        new_job, _, holder = conflict
        if clashes(new_job.job.key_filling, conflict.digest):
            errors[new_job.job.unique] = KeyClash(new_job.job, holder)
        elif (clash := find_key_clash(new_job, holders.get(holder))) is not None:
            errors[new_job.job.unique] = clash
        elif holder in states:
            errors[new_job.job.unique] = await _resolve(job_space, conflict, states[holder])
    return errors


async def _resolve(job_space: JobSpace, conflict: Collision, holder: Holder) -> Resolution:
    """Decide about a call that is a true duplicate, and retry a failing holder that stays."""
    if not _is_lost_if_holder_cancels(conflict.new):
        return None
    if holder.is_cancelling:
        return BeingCancelled(conflict.holder)
    failing = holder.failing
    if failing is None or failing.job is None or conflict.new.when_taken is not WhenTaken.KEEP:
        return None
    if _may_replace(conflict, failing.job):
        return failing
    now_unix_ms = job_space.timer.now_unix_ms()

    def plan(job: Job, _: KeyValue) -> Job | None:
        return plan_early_retry(job, now_unix_ms + 1, now_unix_ms)

    is_delayed = failing.state is State.LATER
    if is_delayed and (
        txn := build_early_retry_txn(job_space.places, failing.id, failing.kv, plan)
    ):
        with if_permitted():
            await job_space.client.txn(txn.compare, txn.ops)
    return None


def _may_replace(conflict: Collision, holder: Job) -> bool:
    """Tell whether a call may be the correction of a failing holder, which nothing else needs."""
    job = conflict.new.job
    origin = conflict.new.origin
    is_newer = origin is None or origin.revision > last_call(conflict.entry)
    # Equal arguments look different when they are encrypted.
    is_different = job.args != holder.args and not (is_marked(job.args) or is_marked(holder.args))
    is_needed = holder.group or holder.unique_until_unix_ms or owners_in(conflict.entry.value)
    # A new job has a new `ctx.key`, with which it would repeat a request that took effect.
    is_in_doubt = holder._unanswered_unix_ms or (holder._failing and holder._failing.has_used_key)
    return is_newer and is_different and job.name == holder.name and not (is_needed or is_in_doubt)


async def join_holders(
    job_space: JobSpace, collisions: Sequence[Collision]
) -> dict[str, Resolution]:
    """Like `check_collisions`, but also add KEEP callers as owners of the holders.

    A key is omitted from the result if its call must be retried, as after freeing a borrowed key.
    """
    await _return_lent_keys(job_space, collisions)
    if borrowed_keys := [conflict.entry.key for conflict in collisions if conflict.is_with_caller]:
        await job_space.client.txn(success=map(ops.delete, borrowed_keys))
        collisions = [conflict for conflict in collisions if not conflict.is_with_caller]
    errors = await check_collisions(job_space, collisions)
    for new_job, entry, holder in collisions:
        is_accepted = new_job.job.unique in errors and errors[new_job.job.unique] is None
        joins = is_accepted and new_job.when_taken is WhenTaken.KEEP
        if joins and not await add_owner(job_space, new_job.job, entry, holder):
            del errors[new_job.job.unique]
    return errors


async def _return_lent_keys(job_space: JobSpace, collisions: Sequence[Collision]) -> None:
    """Free the keys that callers have borrowed from the holders, so that they can wait for them."""
    deletions = [
        ops.delete(job_space.places.unique(conflict.new.job.unique) + caller.encode())
        for conflict in collisions
        if (caller := conflict.new.job.headers.get(SCHEDULED_CALLER)) and caller != conflict.holder
    ]
    if deletions:
        with if_permitted():
            await job_space.client.txn(success=deletions)


def with_lent_key(job: Job) -> Job:
    """Return a job that starts only when no other job has its key; see `scheduled_keys`."""
    return replace(job, headers=job.headers | {LENT_KEY: "1"})


def find_key_clash(new_job: NewJob, holder: JobStatus | None) -> KeyClash | None:
    """Return a `KeyClash` if the holder got the same key from other values; else None."""
    if holder is None or not has_other_values(holder, new_job.job.key_filling, new_job.job.args):
        return None
    return KeyClash(new_job.job, holder.id)


async def read_holders(job_space: JobSpace, collisions: Sequence[Collision]) -> dict[JobId, Holder]:
    """Return the holders that still have their keys."""
    holders = dict.fromkeys((conflict.holder for conflict in collisions), Holder())
    for batch in _batch_by_queue(collisions):
        reads = [*_build_holder_reads(job_space, conflict) for conflict in batch]
        with if_permitted():  # a role for some queues can share a key with a job that it cannot see
            replies = range_replies(await job_space.client.txn(success=reads))
            grouped_replies = batched(replies, len(reads) // len(batch), strict=True)
            for (_, _, job_id), (entry, cancel, undo, *places) in zip(
                batch, grouped_replies, strict=True
            ):
                found = zip(_WAITING_STATES, places, strict=True)
                statuses = (
                    status_from_key(job_id, at, kv) for at, read in found for kv in read.kvs
                )
                failing = next(filter(_is_failing, statuses), None)
                holders[job_id] = Holder(bool(cancel.kvs or undo.kvs), failing)
                if not entry.kvs:
                    del holders[job_id]
    return holders


def _build_holder_reads(job_space: JobSpace, conflict: Collision) -> list[Range]:
    places = job_space.places
    job_id = conflict.holder
    item = job_id.item.encode()
    queue_keys = places.queue(job_id.queue)
    keys = (conflict.entry.key, places.cancel(job_id), FlowKeys(places, job_id).undo)
    # The store omits a job that has not changed since it was enqueued, as most holders have not.
    changed_revision = enqueued_revision(item) + 1
    return [
        *(ops.get(key, keys_only=True) for key in keys),
        *(
            ops.get(place + item, min_mod_revision=changed_revision)
            for place in (queue_keys.later, queue_keys.ready, queue_keys.parked)
        ),
    ]


def _is_failing(status: JobStatus) -> bool:
    job = status.job
    if job is None or job.is_durable or status.kv.claims:  # a lost attempt may have had its effect
        return False
    return is_beyond_plain_attempts(job, attempts.finished(job)) and not needs_person(job)


def _is_lost_if_holder_cancels(new_job: NewJob) -> bool:
    """Tell whether a call would be lost silently if the key's holder were cancelled.

    False for a key with a window, which is meant to drop calls even after the holder has ended.
    """
    is_dropped = new_job.when_taken is WhenTaken.KEEP or (
        new_job.when_taken is WhenTaken.REJECT and new_job.origin is not None
    )
    return is_dropped and not new_job.job.unique_until_unix_ms


def _batch_by_queue(collisions: Iterable[Collision]) -> Iterator[list[Collision]]:
    """Yield transaction-sized batches per holder's queue, since permissions are per queue."""
    by_queue = defaultdict[str, list[Collision]](list)
    for conflict in collisions:
        by_queue[conflict.holder.queue].append(conflict)
    for queue_collisions in by_queue.values():
        for start in range(0, len(queue_collisions), _READ_AT_ONCE):
            yield queue_collisions[start : start + _READ_AT_ONCE]
