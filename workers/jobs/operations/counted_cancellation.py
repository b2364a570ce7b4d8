"""Cancels jobs by their IDs, and counts their descendants for the answer."""

from collections.abc import Awaitable, Callable, Collection, Sequence

from coord.protocol.model import KeyValue
from coord.workers.jobs.families.membership import job_family
from coord.workers.jobs.fields.lineage import Branch
from coord.workers.jobs.job import JobId, JobOutcome
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.operations.purge import find_readable
from coord.workers.jobs.operations.stop_reach import COUNTED_MAX, Descendants, Reach
from coord.workers.jobs.queries.descendants import find_branch
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.states import State

_NO_KEY = KeyValue(b"", b"", 0, 0, 0)


async def find_to_cancel(job_space: JobSpace, job_ids: Collection[JobId]) -> list[JobStatus]:
    """Return jobs for `cancel_and_count`. A job that is not stored may have left a family."""
    statuses = {status.id: status async for status in find_readable(job_space, job_ids)}
    for job_id in job_ids:
        if job_id not in statuses:
            outcome = JobOutcome(State.DONE, "", _branch=Branch(job_family(job_id)))
            statuses[job_id] = JobStatus(job_id, State.DONE, _NO_KEY, ending=outcome)
    return [*statuses.values()]


async def cancel_and_count[T](
    job_space: JobSpace,
    jobs: Sequence[JobStatus],
    cancel: Callable[[], Awaitable[T]],
    *,
    now: bool = False,
) -> tuple[T, Reach]:
    """Call `cancel` for some jobs. Count their descendants afterwards, so as not to delay it."""
    parents = [*filter(find_branch, jobs)]
    revision = (await job_space.client.txn()).revision if parents else 0
    result = await cancel()
    job_ids = {status.id for status in jobs}
    descendants = Descendants(job_space, parents, now=now)
    return result, await descendants.count(lambda job: job.id in job_ids, revision, COUNTED_MAX)
