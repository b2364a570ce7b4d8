"""Finds the recipients that a run has missed, for a later run that corrects it.

That *correction* hashes its `per_run` unique keys as the first run did, so equal keys mean the same
recipient. Its job always spawns a fan-out. From that, the steward enqueues only the jobs that have
the key of a stopped or failed job. It cannot exclude the successes, which leave no record.

The steward first waits until no job of the first run can start, so only one run sends to each
recipient. When the correction has succeeded, the jobs that it has replaced leave the first run.
"""

from collections.abc import AsyncGenerator, Sequence
from contextlib import aclosing

from coord.client import ops
from coord.protocol.model import KeyValue
from coord.protocol.requests import SortOrder
from coord.recipes.parts.interfaces import only
from coord.recipes.parts.paging import Pages, read_keys
from coord.recipes.parts.waits import first_of, until_changed
from coord.workers.jobs.families.index import FamilyKeys, decode_fan_out, job_id_in
from coord.workers.jobs.job import Job, decode_job
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.operations.paged_jobs import iter_paged_jobs
from coord.workers.jobs.operations.purge import find_readable
from coord.workers.jobs.queries.lookup import range_replies
from coord.workers.jobs.run_info import run_of

PAGE_ENTRIES = 256


async def iter_unsent_jobs(job_space: JobSpace, family: str) -> AsyncGenerator[Job]:
    """Yield the jobs of a family that have not succeeded, except the interrupted ones."""
    client = job_space.client
    keys = FamilyKeys(job_space.places)
    # Before the failed entries, which a dead job joins if it is cancelled meanwhile.
    for prefix in (keys.entries(family, "open"), keys.entries(family, "dead")):
        async for page in Pages(client, prefix, limit=PAGE_ENTRIES):
            async for status in find_readable(job_space, map(job_id_in, page.kvs)):
                if status.job is not None:
                    yield status.job
    async for entries in iter_kept_entries(job_space, family):
        for kv in entries:
            if job := decode_job(kv.value):
                yield job
    for kv in (await client.get(keys.fan_outs(family), prefix=True)).kvs:
        fan_out = decode_fan_out(kv.value)
        unsent_keys = UnsentKeys(job_space)  # the pages of a correction have all recipients
        async for job in iter_paged_jobs(job_space, fan_out):
            if await unsent_keys.admits(job):
                yield job


async def find_unsent_job(job_space: JobSpace, family: str) -> Job | None:
    """Return the first of `iter_unsent_jobs`; None if there is none."""
    async with aclosing(iter_unsent_jobs(job_space, family)) as jobs:
        return await anext(jobs, None)


async def iter_kept_entries(job_space: JobSpace, family: str) -> AsyncGenerator[Sequence[KeyValue]]:
    """Yield pages of the "stopped" and "failed" entries, without those of interrupted jobs."""
    client = job_space.client
    keys = FamilyKeys(job_space.places)
    interrupted = keys.entries(family, "interrupted")
    for prefix in (keys.entries(family, "stopped"), keys.entries(family, "failed")):
        async for page in Pages(client, prefix, limit=PAGE_ENTRIES):
            marks = await read_keys(
                client, [interrupted + job_id_in(kv).encode() for kv in page.kvs]
            )
            yield [kv for kv, mark in zip(page.kvs, marks, strict=True) if mark is None]


async def _wait_until_idle(job_space: JobSpace, family: str) -> None:
    """Wait until each job of a family has ended, or is held back by a stop."""
    client = job_space.client
    keys = FamilyKeys(job_space.places)
    reads = [
        ops.get(keys.stop(family), prefix=True),
        ops.get(keys.fan_outs(family), prefix=True),
        ops.get(keys.resumes(family), prefix=True, limit=1),
        # The newest job usually ends last.
        ops.get(keys.entries(family, "open"), prefix=True, limit=1, sort_order=SortOrder.DESCEND),
    ]
    while True:
        reply = await client.txn(success=reads)
        stops, fan_outs, resumes, open_entries = range_replies(reply)
        stops_by_key = {kv.key: kv for kv in stops.kvs}
        active_fan_outs = (
            kv
            for kv in fan_outs.kvs
            if not decode_fan_out(kv.value).find_stop(keys, family, stops_by_key)
        )
        if not (awaited := only(resumes) or next(active_fan_outs, None) or only(open_entries)):
            break
        prefixes = (awaited.key, keys.stop(family))
        await first_of(
            *(until_changed(client, prefix, reply.revision, prefix=True) for prefix in prefixes)
        )
    # A correction may have been stopped while it was waiting here itself.
    for kv in fan_outs.kvs:
        async with aclosing(iter_paged_jobs(job_space, decode_fan_out(kv.value))) as jobs:
            job = await anext(jobs, None)
        if job and (earlier := _corrected_family(job)):
            await _wait_until_idle(job_space, earlier)


class UnsentKeys:
    """Selects the jobs of one fan-out that may be enqueued: all, except in a correction."""

    def __init__(self, job_space: JobSpace) -> None:
        self._job_space = job_space
        self._is_read = False
        self._keys: set[str] | None = None

    @property
    def is_read(self) -> bool:
        """Whether the keys are known."""
        return self._is_read

    async def wait_and_read(self, job: Job) -> None:
        """Wait until the corrected run no longer sends, and read its keys. `job` is any one."""
        if family := _corrected_family(job):
            await _wait_until_idle(self._job_space, family)
        await self._read(job)

    async def admits(self, job: Job) -> bool:
        """Tell whether a job may be enqueued. The first call reads the keys."""
        await self._read(job)
        return self._keys is None or job.unique in self._keys

    async def _read(self, job: Job) -> None:
        if not self._is_read and (family := _corrected_family(job)):
            unsent_jobs = iter_unsent_jobs(self._job_space, family)
            self._keys = {unsent.unique async for unsent in unsent_jobs if unsent.unique}
        self._is_read = True


def _corrected_family(job: Job) -> str:
    run = None if job._lineage.ancestors else run_of(job)
    return run._corrects.family if run is not None and run._corrects else ""
