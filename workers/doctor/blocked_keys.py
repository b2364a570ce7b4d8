"""Counts the jobs that wait behind dead jobs for their order keys."""

from collections.abc import Iterable

from attrs import frozen

from coord.client import ops
from coord.recipes.parts.paging import read_each
from coord.workers.jobs.calls.order import dead_heads, order_limit
from coord.workers.jobs.fields.names import ORDER_LIMITS
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.queries.status import JobStatus


@frozen
class BlockedKey:
    """An order key, the dead job that blocks it, and the number of jobs behind that job."""

    key: str
    dead_job: JobStatus
    jobs: int


async def read_blocked_keys(
    job_space: JobSpace, dead_jobs: Iterable[JobStatus]
) -> tuple[BlockedKey, ...]:
    """Return the keys that some dead jobs block, if any other job waits for them."""
    places = job_space.places
    by_id = {status.id: status for status in dead_jobs}
    limits = {order_limit(status.job) for status in by_id.values() if status.job} - {""}
    heads = await dead_heads(job_space.client, places, limits)
    reads = [ops.get(places.line(limit), prefix=True, count_only=True) for limit in heads]
    lines = await read_each(job_space.client, reads)
    return tuple(
        BlockedKey(limit.removeprefix(ORDER_LIMITS), by_id[job_id], line.count - 1)
        for (limit, job_id), line in zip(heads.items(), lines, strict=True)
        if job_id in by_id and line.count > 1
    )
