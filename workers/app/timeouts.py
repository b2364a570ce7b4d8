"""Says why a job has not ended when a wait for it times out."""

import asyncio

from coord.errors import CoordError
from coord.workers.jobs.job import JobId
from coord.workers.jobs.store import JobStore

EXPLAIN_S = 0.5  # the caller's time is already up


async def explain_timeout(store: JobStore, job_id: JobId) -> str:
    """Return what a job waits for, and which store and space were asked."""
    # Imported here because they are slow to import, and most waits succeed.
    from coord.workers.pipelines.job_explanation import explain_job
    from coord.workers.pipelines.store import PipelineStore

    try:
        async with asyncio.timeout(EXPLAIN_S):
            pipelines = PipelineStore(store.client, store.places, store.site.timer)
            found = await explain_job(pipelines, job_id)
        why = "; ".join(each.words for each in found.reasons)
    except (CoordError, TimeoutError) as error:
        why = f"its state could not be read ({str(error) or 'no answer in time'})"
    location = getattr(store.client, "location", "a store for tests")
    return f"{why}. It is in the space {store.places.space.decode(errors='replace')} of {location}"
