"""Ends a debounced job that has failed after a newer call, so that its waiters follow that call."""

from msgspec.structs import replace

from coord.recipes.parts.interfaces import only
from coord.workers.jobs.job import JobId
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.operations.debounce import SUPERSEDED
from coord.workers.jobs.operations.ownership import release_from_owners
from coord.workers.jobs.queries.business_keys import key_holder
from coord.workers.jobs.queries.lookup import find
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.worker.held_job import End, HeldJob, RetryLater, cancelled


async def find_successor(job_space: JobSpace, held: HeldJob) -> JobId | None:
    """Return the other job that has a job's key, which from now on runs for the callers of both."""
    prefix = job_space.places.unique(held.job.unique)
    while entry := only(await job_space.client.get(prefix, prefix=True, limit=1)):
        holder_id = key_holder(prefix, entry)
        if holder_id == held.id:
            break
        with if_permitted():  # it may be in a queue of other workers
            holder = await find(job_space, holder_id)
            if holder and not await release_from_owners(job_space, holder, entry):
                continue
        return holder_id
    return None


def supersede(held: HeldJob, retry: RetryLater, successor: JobId) -> End:
    """Return the end of a job whose retry is replaced by `successor`."""
    attempt = retry.attempt
    held.cancel(SUPERSEDED)
    end = cancelled(held, attempt.worker, attempt.ended_unix_ms, attempt.log)
    return End(replace(end.ending, moved_to=str(successor), saved_job=None))
