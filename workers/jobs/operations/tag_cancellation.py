"""Cancels the jobs that have a tag, and stops the jobs that they have started."""

from collections.abc import AsyncIterator, Awaitable, Callable, Sequence

from attrs import frozen

from coord.workers.jobs.errors import UnknownJob
from coord.workers.jobs.job import JobId
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.operations.purge import end_each
from coord.workers.jobs.queries.descendants import has_work_to_stop
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.queries.tagged import every_tagged
from coord.workers.jobs.states import ENDED, State


@frozen
class TaggedWork:
    """The jobs with a tag that can be cancelled, oldest first.

    `parents` are cancelled first, or they would react to the end of their children.
    """

    parents: Sequence[JobId]
    others: Sequence[JobId]

    async def cancel(
        self,
        job_space: JobSpace,
        cancel_one: Callable[[JobId], Awaitable[State]],
        cancel_many: Callable[[Sequence[JobId]], AsyncIterator[JobId]],
    ) -> dict[JobId, State]:
        """Cancel each job, and return the results. A job that is no longer stored is omitted.

        `cancel_many` yields the jobs that it has cancelled, and `cancel_one` gets the others.
        """

        async def cancel_if_known(job_id: JobId) -> State | None:
            try:
                return await cancel_one(job_id)
            except UnknownJob:
                return None

        states: dict[JobId, State | None] = dict.fromkeys((*self.parents, *self.others))
        for job_ids in (self.parents, self.others):
            states |= {job_id: State.CANCELLED async for job_id in cancel_many(job_ids)}
            remaining_ids = [job_id for job_id in job_ids if states[job_id] is None]
            results = await end_each(job_space, remaining_ids, cancel_if_known)
            states.update(zip(remaining_ids, results, strict=True))
        return {job_id: state for job_id, state in states.items() if state is not None}


async def find_tagged_work(job_space: JobSpace, tag: str) -> TaggedWork:
    """Find the unfinished jobs with a tag, and the finished ones whose spawned jobs still wait."""
    parents: list[JobId] = []
    others: list[JobId] = []
    async for status in every_tagged(job_space, tag):
        if await can_be_cancelled(job_space, status):
            is_parent = status.state in ENDED or (status.job and status.job.is_durable)
            (parents if is_parent else others).append(status.id)
    return TaggedWork(parents[::-1], others[::-1])


async def can_be_cancelled(job_space: JobSpace, status: JobStatus) -> bool:
    """Tell whether cancelling a job would stop it, or any job that it has started."""
    return status.state not in ENDED or await has_work_to_stop(job_space, status)
