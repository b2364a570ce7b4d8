"""Deduplicates calls against jobs whose unique key an earlier release made differently."""

from collections.abc import Iterable

from msgspec.structs import replace

from coord.client import ops
from coord.workers.jobs.calls.new_job import NewJob
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.queries.lookup import range_replies
from coord.workers.jobs.role_fallback import if_permitted

_READS_MAX = 256  # in one transaction


async def with_held_legacy_keys(job_space: JobSpace, new_jobs: Iterable[NewJob]) -> list[NewJob]:
    """Return the jobs, each with its legacy key if another job still holds that key."""
    jobs = list(new_jobs)
    legacy_keys = [
        (index, new_job.legacy_unique)
        for index, new_job in enumerate(jobs)
        if new_job.legacy_unique
    ]
    for start in range(0, len(legacy_keys), _READS_MAX):
        chunk = legacy_keys[start : start + _READS_MAX]
        reads = [
            ops.get(job_space.places.unique(key), prefix=True, limit=1) for _, (key, _) in chunk
        ]
        with if_permitted():  # otherwise the enqueue is denied too, with a better explanation
            replies = range_replies(await job_space.client.txn(success=reads))
            for (index, (key, filling)), reply in zip(chunk, replies, strict=True):
                new_job = jobs[index]
                job = (
                    replace(new_job.job, unique=key, key_filling=filling)
                    if reply.kvs
                    else new_job.job
                )
                jobs[index] = replace(new_job, job=job, legacy_unique=None)
    return jobs
