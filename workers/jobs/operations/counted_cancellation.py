"""Cancels jobs by their IDs, and counts their descendants for the answer."""

import logging
from collections.abc import Awaitable, Callable, Collection, Sequence

from coord.errors import CoordError
from coord.workers.jobs.job import JobId
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.operations.purge import find_readable
from coord.workers.jobs.operations.stop_reach import COUNTED_MAX, Descendants, Reach
from coord.workers.jobs.queries.descendants import as_forgotten_root, find_branch
from coord.workers.jobs.queries.status import JobStatus

EXAMINED_MAX = 2_000  # descendants, for a caller that has not asked for counts

log = logging.getLogger("coord.workers")


async def find_to_cancel(job_space: JobSpace, job_ids: Collection[JobId]) -> list[JobStatus]:
    """Return jobs for `cancel_and_count`. A job that is not stored may have left a family."""
    statuses = {status.id: status async for status in find_readable(job_space, job_ids)}
    statuses |= {each: as_forgotten_root(each) for each in job_ids if each not in statuses}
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


async def warn_of_spared(job_space: JobSpace, job: JobStatus, *, now: bool) -> None:
    """Log how many descendants of a cancelled job can still run, if any can."""
    try:
        reach = await Descendants(job_space, [job], now=now).count(lambda _: False, 0, EXAMINED_MAX)
    except CoordError as error:  # the cancellation has succeeded, so the caller must not get this
        log.warning("job %s is cancelled, but its spared jobs are unknown: %s", job.id, error)
        return
    if reach.spared:
        log.warning(
            "cancelling job %s has spared %s%d of its descendants, which can still run, because "
            "other callers or a durable function may need them; cancel those by their IDs",
            job.id,
            "at least " if reach.is_partial else "",
            reach.spared,
        )
