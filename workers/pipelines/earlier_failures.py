"""Keeps the errors and logs of the dead jobs of a stage that a repair restarts.

Such a job must not stay dead, because its retry would join the new jobs of the stage. It becomes a
cancelled job instead, and its pipeline lists it under `PipelinePlaces.earlier_failures`.

The errors and logs are kept for seven days.
"""

from collections.abc import Sequence

from msgspec.structs import replace

from coord.client import ops
from coord.protocol.limits import VALUE_BYTES_MAX
from coord.protocol.requests import Compare, SortOrder, TxnOp
from coord.recipes.parts.paging import ask, read_keys
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.fields import cause_codes
from coord.workers.jobs.fields.tracebacks import short_headline
from coord.workers.jobs.job import JobId, encode_record
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.lifecycle.transitions import purge_dead
from coord.workers.jobs.queries.lookup import find
from coord.workers.jobs.role_fallback import send
from coord.workers.jobs.run_info import ERROR_CHARS_MAX
from coord.workers.jobs.states import State
from coord.workers.pipelines.keys import PipelinePlaces
from coord.workers.pipelines.spec import KEEP_MS_DEFAULT

LISTED_MAX = 10


async def keep_failures(
    job_space: JobSpace, pipeline: str, stage: str, jobs: Sequence[JobId], guards: Sequence[Compare]
) -> None:
    """Turn the dead jobs among `jobs` into cancelled ones, keeping their errors and logs.

    A job stays dead if one of `guards` fails, or if its record would be too large.
    """
    places = job_space.places
    prefix = PipelinePlaces(places).earlier_failures(pipeline, stage)

    async def keep(job_id: JobId) -> None:
        status = await find(job_space, job_id)
        if not (status and status.state is State.DEAD and status.job and status.ending):
            return
        outcome = replace(status.ending, state=State.CANCELLED, cause_code=cause_codes.REPLACED)
        record = encode_record(outcome, status.job)
        if len(record) > VALUE_BYTES_MAX:
            return
        key = places.queue(job_id.queue).done + job_id.item.encode()
        lease = await job_space.leases.lease_for(KEEP_MS_DEFAULT, keys=2)
        purge = purge_dead(places, job_id, status.kv, status.job)
        error = short_headline(outcome.cause, ERROR_CHARS_MAX)
        txn_ops: list[TxnOp] = [op for op in purge.ops if op != ops.delete(key)]
        txn_ops.append(ops.put(key, record, lease=lease))
        txn_ops.append(ops.put(prefix + job_id.encode(), error, lease=lease))
        # The purge's conditions fail if the job was replayed or deleted after it was read.
        await send(job_space.client, places, [*guards, *purge.compare], txn_ops)

    keys = [places.queue(job.queue).dead + job.item.encode() for job in jobs]
    kvs = await read_keys(job_space.client, keys)
    dead_jobs = [job for job, kv in zip(jobs, kvs, strict=True) if kv]
    await with_each(dead_jobs, lambda job_id: job_space.leases.retrying(lambda: keep(job_id)))


async def read_earlier_failures(job_space: JobSpace, pipeline: str, stage: str) -> dict[str, str]:
    """Return the errors of the last few jobs that `keep_failures` has kept, by job ID."""
    prefix = PipelinePlaces(job_space.places).earlier_failures(pipeline, stage)
    read = replace(ops.get(prefix, prefix=True, limit=LISTED_MAX), sort_order=SortOrder.DESCEND)
    reply = await ask(job_space.client, read)
    return {kv.key.removeprefix(prefix).decode(): kv.value.decode() for kv in reply.kvs}
