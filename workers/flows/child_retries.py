"""Ends the default retries of child jobs, so that their parent can react before its deadline.

This happens only while the parent waits for them. A deadline that was set at the enqueue would also
end the retries of children that the parent never awaits, and that are meant to outlive it.
A durable child passes the end on to the children that it awaits, even if it has retry options.
"""

import asyncio
from collections.abc import Sequence
from itertools import batched, groupby
from operator import attrgetter

from attrs import evolve
from msgspec.structs import replace

from coord.errors import Misuse
from coord.workers.jobs.job import Job, JobId
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.lifecycle.durable import FlowKeys
from coord.workers.jobs.operations.wakeup import build_resume_txn, build_update_txn
from coord.workers.jobs.queries.lookup import FIND_JOBS, find_all
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.role_fallback import send
from coord.workers.jobs.states import State

_WAITING = (State.LATER, State.PARKED, State.READY)


async def end_default_retries(job_space: JobSpace, jobs: Sequence[JobId], end_unix_ms: int) -> None:
    """End the default retries of jobs at a time that has passed, and retry the failing ones now.

    A job that is running, or changes meanwhile, is skipped. The parent therefore asks again.
    """
    for _, of_queue in groupby(sorted(jobs), attrgetter("queue")):
        for batch in batched(of_queue, FIND_JOBS, strict=False):
            statuses = filter(None, await find_all(job_space, batch))
            await asyncio.gather(*(_end(job_space, status, end_unix_ms) for status in statuses))


async def _end(job_space: JobSpace, status: JobStatus, end_unix_ms: int) -> None:
    job = status.job
    if job is None or status.state not in _WAITING or not job.has_parent:
        return
    if 0 < job._patience_end_unix_ms <= end_unix_ms:
        return
    job = replace(job, _patience_end_unix_ms=end_unix_ms)
    if job.backoff.patient:  # the time is 0 before the first failure
        job = replace(job, retry_until_unix_ms=min(job.retry_until_unix_ms, end_unix_ms))
    try:
        if await _awaits_jobs(job_space, status, job):
            txn = await build_resume_txn(job_space, evolve(status, job=job))
        elif job.backoff.patient:
            txn = await build_update_txn(job_space, status, job)
        else:
            return
    except Misuse:
        return  # a job of the maximum size has no room for the end, and keeps its retries
    await send(job_space.client, job_space.places, txn.compare, txn.ops)


async def _awaits_jobs(job_space: JobSpace, status: JobStatus, job: Job) -> bool:
    """Tell whether a child waits for jobs itself, so that a replay must pass the end on."""
    if not (job.is_durable and status.state is State.LATER):
        return False
    return bool((await job_space.client.get(FlowKeys(job_space.places, status.id).awaited)).kvs)
