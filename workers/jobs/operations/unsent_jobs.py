"""Finds the recipients that a stopped run has missed, for the run that `correct_run` starts.

That *resending run* hashes its `per_run` unique keys as the stopped run did, so equal keys mean the
same recipient. Its job always spawns a fan-out. From that, the steward enqueues only the jobs that
have the key of a stopped or failed job. It cannot exclude the successes, which leave no record.
"""

import asyncio
from collections.abc import AsyncGenerator

from coord.recipes.parts.paging import Pages, read_keys
from coord.workers.jobs.families.index import FamilyKeys, FanOut, decode_fan_out, job_id_in
from coord.workers.jobs.job import Job, decode_job
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.operations.fan_outs import decode_batch, decode_page
from coord.workers.jobs.run_info import run_of

PAGE_ENTRIES = 256


async def iter_unsent_jobs(job_space: JobSpace, family: str) -> AsyncGenerator[Job]:
    """Yield the stopped and failed jobs of a stopped family, except the interrupted ones."""
    client = job_space.client
    keys = FamilyKeys(job_space.places)
    if not (await client.get(keys.stop(family))).kvs:
        return
    for prefix in (keys.entries(family, "stopped"), keys.entries(family, "failed")):
        async for page in Pages(client, prefix, limit=PAGE_ENTRIES):
            interrupted = keys.entries(family, "interrupted")
            marks = await read_keys(
                client, [interrupted + job_id_in(kv).encode() for kv in page.kvs]
            )
            for kv, mark in zip(page.kvs, marks, strict=True):
                if mark is None and (job := decode_job(kv.value)):
                    yield job
    for kv in (await client.get(keys.fan_outs(family), prefix=True)).kvs:
        fan_out = decode_fan_out(kv.value)
        unsent_keys = UnsentKeys(job_space)  # the pages of a resending run have all recipients
        async for job in _iter_paged_jobs(job_space, fan_out):
            if await unsent_keys.admits(job):
                yield job


async def _iter_paged_jobs(job_space: JobSpace, fan_out: FanOut) -> AsyncGenerator[Job]:
    """Yield the jobs of a fan-out that are not enqueued yet."""
    prefix = FamilyKeys(job_space.places).pages(fan_out.parent, fan_out.token)
    first_batch = fan_out.batch
    first_item = fan_out.item
    for number in range(fan_out.page, fan_out.pages):
        for kv in (await job_space.client.get(prefix + b"%04d" % number)).kvs:
            for batch in decode_page(kv.value)[first_batch:]:
                for paged in decode_batch(batch)[first_item:]:
                    yield paged.decode().job
                first_item = 0
                await asyncio.sleep(0)  # a whole page would delay the renewal of leases
        first_batch = 0


class UnsentKeys:
    """Selects the jobs of one fan-out that may be enqueued: all, except in a resending run."""

    def __init__(self, job_space: JobSpace) -> None:
        self._job_space = job_space
        self._is_read = False
        self._keys: set[str] | None = None

    async def admits(self, job: Job) -> bool:
        """Tell whether a job may be enqueued. The first call reads the keys."""
        if not self._is_read:
            run = None if job._lineage.ancestors else run_of(job)
            if run is not None and run._corrects:
                unsent_jobs = iter_unsent_jobs(self._job_space, run._corrects.family)
                self._keys = {unsent.unique async for unsent in unsent_jobs if unsent.unique}
            self._is_read = True
        return self._keys is None or job.unique in self._keys
