"""Says why a job has not ended when a wait for it times out."""

import asyncio

from coord.errors import CoordError
from coord.workers.codecs.chain import Codecs
from coord.workers.jobs.fields import cause_codes
from coord.workers.jobs.fields.tracebacks import headline
from coord.workers.jobs.job import JobId
from coord.workers.jobs.lifecycle.error_kinds import last_failure
lazy from coord.workers.job_reasons import reasons_of
lazy from coord.workers.jobs.queries.lookup import find_moved
lazy from coord.workers.jobs.store import JobStore

EXPLAIN_S = 0.5  # the caller's time is already up


async def explain_timeout(
    error: TimeoutError, store: JobStore, job_id: JobId, codecs: Codecs | None
) -> TimeoutError:
    """Return an error that also says what a job waits for, where, and how it has last failed."""
    cause = ""
    try:
        async with asyncio.timeout(EXPLAIN_S):
            reasons = reasons_of(store.job_space, await find_moved(store.job_space, job_id))
            explanation = "; ".join([reason.words async for reason in reasons])
            status = await store.find(job_id)
        if (
            status is not None
            and status.job is not None
            and (status.job.history or status.job.failed_step)
        ):
            last_attempt = last_failure(status.job)
            cause = last_attempt.cause.strip("\n")
            cause = cause if codecs is None else codecs.decode_output(status.name, cause)
            outcome = _describe_attempt_outcome(cause, cause_codes.code_of(last_attempt))
            explanation += f"; its last attempt {outcome}"
    except (CoordError, TimeoutError) as read_error:
        explanation = f"its state could not be read ({str(read_error) or 'no answer in time'})"
    location = getattr(store.client, "location", "a store for tests")
    space = store.places.space.decode(errors="replace")
    explained_error = TimeoutError(
        f"{error}: {explanation}. It is in the space {space} of {location}"
    )
    if "\n" in cause:
        explained_error.add_note(cause)
    return explained_error


def _describe_attempt_outcome(cause: str, code: str) -> str:
    if code in cause_codes.LOSSES:
        return "was lost with its worker"
    line = headline(cause)
    return f"ended with {line}" if line else "was interrupted"
