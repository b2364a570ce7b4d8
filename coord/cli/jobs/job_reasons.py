"""Explains why a job is not running, or how far a running job is."""

from collections.abc import AsyncIterator

from coord.workers.app.handle import AsyncJobHandle
from coord.workers.jobs.cancellation import WAITING
from coord.workers.jobs.lookup import JobStatus
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore
from coord.workers.pipelines.job_explanation import reasons_of
from coord.workers.pipelines.store import PipelineStore


async def reasons(store: JobStore, found: JobStatus) -> AsyncIterator[str]:
    """Yield a line for each reason why a job waits, or its progress."""
    if found.state is State.HELD or (found.job and found.job.progress):
        progress = await AsyncJobHandle[object](store, found.id).progress()
        if progress is not None:
            of = f" of {progress.total}" if progress.total else ""
            yield f"progress  {progress.done}{of} {progress.message}".rstrip()
    if found.state not in WAITING:
        return
    async for reason in reasons_of(
        PipelineStore(store.client, store.places, store.site.timer), found
    ):
        if reason.what == "fix":
            continue  # the lines of its journal have it, with the commands that help
        words = reason.words
        yield words.removeprefix("it ") if words.startswith("it waits") else f"waits: {words}"
        for line in reason.details:
            yield f"  {line}"
