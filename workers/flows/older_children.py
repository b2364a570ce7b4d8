"""Protects the shared child jobs of version 0.7.0, which recorded no owners."""

from coord.recipes.parts.paging import Pages
from coord.workers.jobs.job import JobId
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.lifecycle.durable import (
    FlowKeys,
    decode_awaited,
    job_under,
)
from coord.workers.jobs.operations.old_children import is_undoing
from coord.workers.jobs.operations.ownership import is_recorded_owner

_KEYS_AT_ONCE = 125


async def find_awaited_by_others(
    job_space: JobSpace, parent: JobId, jobs: set[JobId]
) -> set[JobId]:
    """Return the jobs that another function waits for without being one of their owners.

    A function that is being undone does not count.
    """
    prefix = job_space.places.awaited
    needed = set[JobId]()
    async for page in Pages(job_space.client, prefix, limit=_KEYS_AT_ONCE):
        for kv in page.kvs:
            awaited_jobs = {*job_list for job_list in decode_awaited(kv.value)} & jobs
            if awaited_jobs - needed and (waiter := job_under(prefix, kv.key)) and waiter != parent:
                keys = FlowKeys(job_space.places, waiter)
                if not await is_undoing(job_space.client, keys):
                    needed |= {
                        job
                        for job in awaited_jobs
                        if not await is_recorded_owner(job_space, keys, job)
                    }
    return needed
