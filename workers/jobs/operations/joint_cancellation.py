"""Cancels a list of jobs, as far as that is cheaper than cancelling them one by one."""

from collections.abc import AsyncIterator, Collection
from contextlib import suppress
from functools import partial
from itertools import batched

from coord.errors import Refused
from coord.workers.jobs.calls.order import order_limit
from coord.workers.jobs.concurrently import AT_ONCE, with_each
from coord.workers.jobs.families.stops import stop_branches
from coord.workers.jobs.job import JobId
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.operations.bulk_cancel import cancel_waiting
from coord.workers.jobs.operations.cancellation import find_branch_to_stop, try_cancel
from coord.workers.jobs.operations.purge import find_readable, newest_first
from coord.workers.jobs.queries.descendants import find_branch
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.jobs.states import State


async def cancel_together(
    job_space: JobSpace, job_ids: Collection[JobId], reason: str, *, now: bool = False, by: str = ""
) -> AsyncIterator[tuple[JobId, State]]:
    """Cancel the jobs that wait or have started others, and yield what `cancel` would return.

    The caller cancels the remaining jobs one by one, so that each gets its own error.
    """
    remaining_ids = set(job_ids)
    async for job_id in cancel_waiting(job_space, job_ids, reason):
        remaining_ids.remove(job_id)
        yield job_id, State.CANCELLED
    if len(remaining_ids) < 2:
        return
    statuses = [
        status
        async for status in find_readable(job_space, remaining_ids)
        if find_branch(status) and not (status.job and order_limit(status.job))
    ]
    branches = await with_each(statuses, partial(find_branch_to_stop, job_space, now=now))
    parents = {status.id: status for status in statuses}

    async def cancel(status: JobStatus) -> State | None:
        with suppress(Refused):
            return await try_cancel(job_space, status, reason, now=now, by=by)
        return None

    with if_permitted():
        await stop_branches(job_space, filter(None, branches), reason)
        for some_ids in batched(reversed(newest_first(parents)), AT_ONCE, strict=False):
            states = await with_each([parents[job_id] for job_id in some_ids], cancel)
            for job_id, state in zip(some_ids, states, strict=True):
                if state is not None:
                    yield job_id, state
