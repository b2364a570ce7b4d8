"""Explains why a job is not running, or how far a running job is."""

from collections.abc import AsyncIterator

from coord.workers.app.handle import AsyncJobHandle
from coord.workers.jobs.cancellation import WAITING
from coord.workers.jobs.job import Job
from coord.workers.jobs.lookup import JobStatus
from coord.workers.jobs.order import split_order
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore
from coord.workers.pipelines.job_explanation import closed_by, order_reason
from coord.workers.views.job_text import when
from coord.workers.worker_registry import left_as, why_unrun


async def reasons(store: JobStore, found: JobStatus) -> AsyncIterator[str]:
    """Yield a line for each reason why a job waits, or its progress."""
    if found.state is State.HELD or (found.job and found.job.progress):
        progress = await AsyncJobHandle[object](store, found.id).progress()
        if progress is not None:
            of = f" of {progress.total}" if progress.total else ""
            yield f"progress  {progress.done}{of} {progress.message}".rstrip()
    if found.state not in WAITING:
        return
    if found.job is not None:
        async for line in _of_job(store, found, found.job):
            yield line
    view = await store.view(found.id.queue)
    shut = await closed_by(store.site, found, view.shut)
    for why, detail in sorted(shut.items()):
        yield f"waits for its queue to open: {why} {detail}".rstrip()
    if found.state is State.READY and not shut:
        others = view.counts[State.READY] - 1
        yield f"waits for a worker, like {others} other jobs of its queue"


async def _of_job(store: JobStore, found: JobStatus, job: Job) -> AsyncIterator[str]:
    left = None
    if found.state is State.PARKED:
        left = await left_as(store.client, store.places, found.id, job)
    for reason in _own(found.state, job) if left is None else ():
        yield f"waits for {reason}"
    if behind := await order_reason(store.site, found):
        yield f"waits: {behind.words}"
    if found.state is not State.LATER:
        if unrun := await why_unrun(store.client, store.places, found.id.queue, job, left):
            yield f"waits: {unrun}"
        elif left is not None:
            yield "waits for a free slot of a worker that can run it"


def _own(state: State, job: Job) -> list[str]:
    if state is State.LATER and not (job.is_durable and not job.tries):  # its journal tells
        return [f"its start time, {when(job.due_unix_ms)}"]
    limits, _ = split_order(job.limits, skip=job.skip_if_dead)
    if state is State.PARKED and limits:
        return [f"its limits: {' '.join(limits)}"]
    return []
