"""Reads the jobs of a fan-out that are not enqueued yet; see `fan_outs`."""

import asyncio
from collections.abc import AsyncGenerator

from coord.workers.jobs.families.index import FamilyKeys, FanOut
from coord.workers.jobs.job import Job
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.operations.fan_outs import decode_batch, decode_page


async def iter_paged_jobs(
    job_space: JobSpace, fan_out: FanOut, revision: int = 0, *, containing: bytes = b""
) -> AsyncGenerator[Job]:
    """Yield the remaining jobs at a revision, or now. Only those `containing` bytes are decoded."""
    prefix = FamilyKeys(job_space.places).pages(fan_out.parent, fan_out.token)
    first_batch = fan_out.batch
    first_item = fan_out.item
    for number in range(fan_out.page, fan_out.pages):
        for kv in (await job_space.client.get(prefix + b"%04d" % number, revision=revision)).kvs:
            for batch in decode_page(kv.value)[first_batch:]:
                for paged in decode_batch(batch)[first_item:]:
                    if containing in paged.value:
                        yield paged.decode().job
                first_item = 0
                await asyncio.sleep(0)  # a whole page would delay the renewal of leases
        first_batch = 0
