"""Says why a job has not ended when a wait for it times out."""

import asyncio
from typing import TYPE_CHECKING

from coord.errors import CoordError
from coord.workers.codecs.chain import Codecs
from coord.workers.jobs.fields import cause_codes
from coord.workers.jobs.fields.tracebacks import headline
from coord.workers.jobs.job import JobId

if TYPE_CHECKING:
    from coord.workers.jobs.store import JobStore

EXPLAIN_S = 0.5  # the caller's time is already up


async def explained(
    error: TimeoutError, store: "JobStore", job_id: JobId, codecs: Codecs | None
) -> TimeoutError:
    """Return an error that also says what a job waits for, where, and how it has last failed."""
    # Imported here because they are slow to import, and most waits succeed.
    from coord.workers.pipelines.job_explanation import explain_job
    from coord.workers.pipelines.store import PipelineStore

    cause = ""
    try:
        async with asyncio.timeout(EXPLAIN_S):
            pipelines = PipelineStore(store.client, store.places, store.site.timer)
            why = "; ".join(each.words for each in (await explain_job(pipelines, job_id)).reasons)
            found = await store.find(job_id)
        if found is not None and found.job is not None and found.job.history:
            last = found.job.history[-1]
            cause = last.cause.strip("\n")
            cause = cause if codecs is None else codecs.decode_output(found.name, cause)
            why += f"; its last attempt {_ending(cause, cause_codes.code_of(last))}"
    except (CoordError, TimeoutError) as fault:
        why = f"its state could not be read ({str(fault) or 'no answer in time'})"
    location = getattr(store.client, "location", "a store for tests")
    space = store.places.space.decode(errors="replace")
    late = TimeoutError(f"{error}: {why}. It is in the space {space} of {location}")
    if "\n" in cause:
        late.add_note(cause)
    return late


def _ending(cause: str, code: str) -> str:
    if code in cause_codes.LOSSES:
        return "was lost with its worker"
    return f"ended with {line}" if (line := headline(cause)) else "was interrupted"
