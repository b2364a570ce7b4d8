"""Finding a job by its unique key, such as the number of an order.

A job frees its unique key when it ends. A durable function then leaves an entry under ``holder/``,
so that it can be found for as long as its outcome is kept. A retried job takes its key back.
"""

from msgspec.structs import replace

from coord.client import ops
from coord.protocol.model import KeyValue
from coord.protocol.requests import SortOrder
from coord.recipes.parts.interfaces import only
from coord.workers.jobs.errors import NotReplayable
from coord.workers.jobs.fields.fillings import clashes, digest_in, template_in
from coord.workers.jobs.fields.headers import SCHEDULE_RULE
from coord.workers.jobs.fields.owners import new_entry
from coord.workers.jobs.fields.templates import args_clash
from coord.workers.jobs.interfaces import JobClient
from coord.workers.jobs.job import Job, JobId
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle import transitions
from coord.workers.jobs.lifecycle.durable import FlowKeys
from coord.workers.jobs.lifecycle.transitions import PendingTxn
from coord.workers.jobs.queries.lookup import find, range_replies
from coord.workers.jobs.queries.status import JobStatus

HOLDERS_MAX = 16  # entries that are tried; those of deleted jobs stay until their lease ends


def key_holder(unique: bytes, kv: KeyValue) -> JobId:
    """Return the id of the job that has a unique key, from the entry `kv` under its prefix."""
    return JobId.parse(kv.key.removeprefix(unique).decode())


def has_other_values(holder: JobStatus, filling: str, args: dict[str, object]) -> bool:
    """Tell whether a job is known to have the unique key of a call for other values."""
    if holder.job is not None and holder.job.key_filling:
        return clashes(filling, holder.job.key_filling)
    return args_clash(template_in(filling), args, holder.args or {})


async def find_by_key(job_space: JobSpace, unique: str) -> JobStatus | None:
    """Return the job that has a unique key, else the newest durable one that had it.

    Args:
        job_space: the space.
        unique: the hash of the key.
    """
    current_prefix = job_space.places.unique(unique)
    former_prefix = job_space.places.holders(unique)
    reads = (
        ops.get(current_prefix, prefix=True, limit=1),
        ops.get(former_prefix, prefix=True, limit=HOLDERS_MAX, sort_order=SortOrder.DESCEND),
    )
    current_holders, former_holders = range_replies(await job_space.client.txn(success=reads))
    ids = [key_holder(current_prefix, kv) for kv in current_holders.kvs]
    ids += [JobId.parse(kv.value.decode()) for kv in former_holders.kvs]
    for job_id in ids:
        if status := await find(job_space, job_id):
            return status
    return None


async def build_replay_txn(
    client: JobClient,
    places: Places,
    job_id: JobId,
    kv: KeyValue,
    job: Job,
    expires_unix_ms: int = 0,
) -> PendingTxn:
    """Build the transaction that replays a job, which takes its unique key back.

    Raises:
        NotReplayable: another job has the key now.
    """
    key_txn = PendingTxn((), ())
    if job.unique and await _needs_key_again(client, places, job_id, job):
        unique_prefix = places.unique(job.unique)
        unique_entry = only(await client.get(unique_prefix, prefix=True, limit=1))
        if unique_entry is None:  # also its window, if it had one, is over
            job = replace(job, unique_until_unix_ms=0)
            value = new_entry(digest_in(job.key_filling), job.group, is_spawned=job._has_owners)
            entry = ops.put(unique_prefix + job_id.encode(), value)
            # A new job may take the key between the read above and the commit.
            key_txn = PendingTxn((ops.missing(unique_prefix, prefix=True),), (entry,))
        elif (holder := key_holder(unique_prefix, unique_entry)) == job_id:
            key_txn = PendingTxn((ops.exists(unique_entry.key),), ())
        elif job.is_durable or not clashes(  # a holder with other values is no duplicate
            job.key_filling, digest_in(unique_entry.value.decode(errors="replace"))
        ):
            raise NotReplayable(f"the unique key of job {job_id} is now taken by job {holder}")
    if job._declared_key:  # if another job has that key, this one waits for it at its claim
        retake = FlowKeys(places, job_id).build_retake_key_op(job._declared_key)
        key_txn = PendingTxn(key_txn.compare, (*key_txn.ops, retake))
    limit = await client.get(places.queue(job_id.queue).limit)
    replay_txn = transitions.replay(
        places, job_id, kv, job, queue_limited=bool(limit.kvs), expires_unix_ms=expires_unix_ms
    )
    return PendingTxn((*replay_txn.compare, *key_txn.compare), (*replay_txn.ops, *key_txn.ops))


async def _needs_key_again(client: JobClient, places: Places, job_id: JobId, job: Job) -> bool:
    """Tell whether the retry of a job with a unique key must have that key."""
    if job.is_durable:
        # Anyone who may write to a queue can name any unique key in a job, and a durable function
        # could keep it for years. Only the holder entry proves that it really held the key.
        return bool((await client.get(FlowKeys(places, job_id).holder(job.unique))).kvs)
    # A stage or a parent needs its own job. The key of a run belongs to the overlap policy.
    return not (job.is_staged or job.has_parent or SCHEDULE_RULE in job.headers)
