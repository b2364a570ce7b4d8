"""Spawns jobs with a unique key in the transaction that completes their parent. No I/O.

If the key is free, the job is enqueued normally. Otherwise its policy may have to change another
job, and the parent's completion must not depend on that. The job then becomes a *pending spawn*: it
waits under ``later/``, with an entry under ``spawn/``. It counts for its group and order key, but
its unique key, limits and times do not apply yet. `coord.workers.steward.spawns` then enqueues it
under its policy and with the same ID, or deletes it.

- Several spawns with the same key are treated like enqueue calls in the same order. A pending spawn
  never overwrites a later call.
- Only the steward drops a duplicate of a job that has owners, because it must record the parent.
- A group or stage waits for the spawned job, but not for a job outside the group that already holds
  the key. A stage's job that `replace` replaces does not count as failed.
- With `stage=`, the key is unique among the jobs added to that stage, and is not held in the queue.
  `reject` and `keep` run the first call; `replace` and `debounce` run the last, at the position of
  the first. If different values give the same key, each call gets its own job, or `BadArguments` is
  raised if both come from the same parent.
"""

from collections.abc import Container, Sequence

import msgspec
from msgspec.structs import replace

from coord.client import ops
from coord.errors import Misuse
from coord.protocol.model import KeyValue
from coord.protocol.requests import Compare, DeleteRange, TxnOp
from coord.recipes.parts.decoding import UNREADABLE
from coord.recipes.parts.interfaces import KeyStore
from coord.workers.jobs.calls import order
from coord.workers.jobs.calls.new_job import NewJob, Origin, WhenTaken
from coord.workers.jobs.families.index import spawner_of
from coord.workers.jobs.fields.fillings import clashes, digest_in
from coord.workers.jobs.fields.names import FLOW_GROUPS
from coord.workers.jobs.fields.owners import new_entry
from coord.workers.jobs.job import Job, JobId, encode_job, enqueued_revision, rank
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle import tag_index
from coord.workers.jobs.lifecycle.indexes import indexes_of
from coord.workers.jobs.lifecycle.standbys import require_no_failing_holder
from coord.workers.jobs.operations.debounce import can_stand_for
from coord.workers.jobs.operations.enqueue import build_enqueue_txn, limited

# A request contains each spawned job twice, once in each branch of a transaction. Sizes are
# therefore counted per copy, and this is one copy's share of a unique key's conditions and entries.
KEYS_BYTES = 400
OWNERS_LEVEL = 10  # an older worker would drop a duplicate without recording its parent


class Policy(msgspec.Struct, frozen=True):
    """What a pending spawn does if its key is taken; stored under ``spawn/``. See `NewJob`."""

    when_taken: WhenTaken
    wait_max_ms: int = 0


def with_recorded_owners(new_job: NewJob) -> NewJob:
    """Return a spawned job or a child that stops with its last owner, if its policy allows that.

    The space must have OWNERS_LEVEL.
    """
    job = new_job.job
    if not (job.unique and job._spawned_in) or new_job.when_taken.prefers_later:
        return new_job
    return replace(new_job, job=replace(job, _has_owners=True))


def require_joined(places: Places, job_id: JobId, job: Job) -> list[Compare]:
    """Return the conditions that another caller has joined an unfinished job with owners."""
    key = places.unique(job.unique) + job_id.encode()
    value = new_entry(digest_in(job.key_filling), job.group, is_spawned=True)
    # A pending spawn and a job that has failed also have the revision of their own call.
    own_call = b"%d " % enqueued_revision(job_id.item.encode())
    return [ops.value(key, "!=", value), ops.value(key, "!=", own_call + value)]


def build_spawn_ops(
    places: Places, new_jobs: Sequence[NewJob], contested: Container[str], now_unix_ms: int
) -> list[TxnOp]:
    """Build operations that enqueue jobs whatever the state of their queues and unique keys.

    `contested` has the unique keys that other operations of the transaction may take or free.
    """
    steps: list[TxnOp] = []
    used_keys: set[str] = set()
    for new_job in merge_duplicate_spawns(new_jobs).values():
        if unique := new_job.job.unique:
            is_contested = unique in used_keys or unique in contested
            steps.append(spawning(places, new_job, now_unix_ms, is_contested=is_contested))
            used_keys.add(unique)
        else:
            behind_limit = build_enqueue_txn(places, limited(new_job), now_unix_ms).nested()
            steps.append(build_enqueue_txn(places, new_job, now_unix_ms).nested(behind_limit))
    return steps


def spawning(places: Places, new: NewJob, now_unix_ms: int, *, is_contested: bool) -> TxnOp:
    """Return the operation that spawns a job with a unique key.

    Args:
        places: the keys of the space.
        new: the job.
        now_unix_ms: the current time.
        is_contested: whether an earlier operation of the same transaction may take or free the
            key. Conditions cannot see that, so the job then always becomes a pending spawn.
    """
    pending_ops = _build_pending_ops(places, new)
    if is_contested:
        return ops.txn((), pending_ops)
    # With `key_filling`, other arguments may have given the same key. Only the steward can check.
    if not (new.when_taken.prefers_later or new.job.key_filling):
        pending_ops = [ops.txn(_build_duplicate_conditions(places, new), (), pending_ops)]
    # These conditions also fail if the queue has a limit. The job then becomes a pending spawn too,
    # because a branch for that case would put a third copy of it into the request.
    enqueue = build_enqueue_txn(places, new, now_unix_ms)
    # An earlier pending spawn with this key must not be overtaken.
    none_pending = ops.missing(places.spawns_of(new.job.unique), prefix=True)
    return ops.txn((*enqueue.compare, none_pending), enqueue.ops, pending_ops)


def _build_pending_ops(places: Places, new: NewJob) -> list[TxnOp]:
    """Return the operations that store a job as a pending spawn."""
    job = new.job
    priority_digit = rank(new.priority)
    # The store completes the job's ID by appending the same sequence number to each of these keys.
    id_prefix = f"{new.queue}:{priority_digit}".encode()
    job_prefix = places.queue(new.queue).later + priority_digit.encode()
    policy = msgspec.json.encode(Policy(new.when_taken, new.wait_max_ms))
    operations: list[TxnOp] = [
        ops.put(job_prefix, encode_job(job), sequence=True),
        ops.put(places.spawns_of(job.unique) + id_prefix, policy, same_sequence=True),
        *order.build_enter_line_ops(places, job, id_prefix),
    ]
    for index in indexes_of(job):
        operations += index.enqueue(places, new.queue, priority_digit, job)
    return operations


def _build_duplicate_conditions(places: Places, new: NewJob) -> list[Compare]:
    """Return the conditions under which a spawn is certainly a duplicate, and can be dropped."""
    key = places.unique(new.job.unique)
    is_taken = replace(ops.exists(key), range_end=ops.prefix_end(key))
    # The job that holds the key is not known here, and any cancellation might be about to free it.
    conditions = [is_taken, ops.missing(places.cancels, prefix=True)]
    conditions.append(
        replace(ops.value(key, "==", b""), range_end=ops.prefix_end(key))
    )  # no owners
    if new.when_taken is WhenTaken.KEEP:
        # If the holder is the child of a durable function, the steward must record its new owner.
        conditions.append(ops.missing(places.groups + FLOW_GROUPS.encode(), prefix=True))
        conditions.append(require_no_failing_holder(places, new.job.unique))
    return conditions


def spawn_bytes(job: Job, value: bytes) -> int:
    """Return the size of one copy of a spawned job in a request; `value` is the encoded job."""
    # `key_filling` is coord's own bookkeeping, so it does not count against the user's limit.
    if job.key_filling:
        value = encode_job(replace(job, key_filling=""))
    index_bytes = len(job.partition.encode()) + 3 * len(job._spawned_in)
    index_bytes += tag_index.ENTRY_BYTES * len(tag_index.buckets_of(job.tags))
    return len(value) + index_bytes + (KEYS_BYTES if job.unique else 0)


def merge_duplicate_spawns(new_jobs: Sequence[NewJob]) -> dict[int, NewJob]:
    """Deduplicate spawned calls, and return the remaining ones by their original positions.

    Of consecutive calls with the same unique key and policy, only the first or the last remains, as
    the policy decides.
    """
    kept_calls: dict[int, NewJob] = {}
    last_index_by_key: dict[str, int] = {}
    for index, new_job in enumerate(new_jobs):
        kept_calls[index] = new_job
        previous_index = last_index_by_key.get(new_job.job.unique)
        if previous_index is not None and _can_merge(kept_calls[previous_index], new_job):
            if not new_job.when_taken.prefers_later:
                del kept_calls[index]
                continue
            earlier_job = kept_calls.pop(previous_index).job
            if new_job.when_taken is WhenTaken.DEBOUNCE:
                # The maximum wait counts from the first call.
                job = replace(new_job.job, created_unix_ms=earlier_job.created_unix_ms)
                kept_calls[index] = replace(new_job, job=job)
        if new_job.job.unique:
            last_index_by_key[new_job.job.unique] = index
    return kept_calls


def _can_merge(first: NewJob, second: NewJob) -> bool:
    """Return whether two calls with the same unique key can be merged into one."""
    must_run_separately = first.when_taken is WhenTaken.DEBOUNCE and not can_stand_for(
        second.job, first.job
    )
    # Different arguments can fill a key's template to the same text, and are then no duplicates.
    is_other_call = clashes(first.job.key_filling, second.job.key_filling)
    has_other_owner = first.job._has_owners and spawner_of(first.job) != spawner_of(second.job)
    return first.when_taken is second.when_taken and not (
        must_run_separately or is_other_call or has_other_owner
    )


def read_entry(places: Places, kv: KeyValue) -> tuple[JobId, Policy]:
    """Return the job and the policy of a pending spawn's entry.

    Raises:
        ValueError: it is not a valid entry.
    """
    try:
        job_id = JobId.parse(kv.key.removeprefix(places.spawns).decode().partition("/")[2])
        return job_id, msgspec.json.decode(kv.value, type=Policy)
    except (*UNREADABLE, Misuse) as error:
        raise ValueError(str(error)) from None


async def is_pending(client: KeyStore, places: Places, job_id: JobId, job: Job) -> bool:
    """Return whether a job under ``later/`` is a pending spawn."""
    entry = places.spawns_of(job.unique) + job_id.encode()
    return bool(job.unique and (await client.get(entry)).kvs)


def origin_of(places: Places, job_id: JobId, entry: KeyValue, job: Job) -> Origin:
    """Build the `Origin` that deletes a pending spawn.

    Its condition fails if the spawn was enqueued, cancelled or woken meanwhile.
    """
    key = places.queue(job_id.queue).later + job_id.item.encode()
    operations: list[DeleteRange] = [
        ops.delete(key),
        ops.delete(entry.key),
        *order.build_leave_line_ops(places, job_id, job),
    ]
    for index in indexes_of(job):
        operations += index.withdraw(places, job_id, job)
    revision = entry.create_revision
    return Origin(job_id, (ops.modified(key, "==", revision),), tuple(operations), revision)
