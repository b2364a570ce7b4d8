"""Selects the jobs for a cancellation by tag, which has to stop work that is in progress."""

from collections.abc import Awaitable, Callable, Iterable

from attrs import frozen

from coord.workers.actions.approvals import with_job_approvals
from coord.workers.actions.plan import Plan
from coord.workers.jobs.job import enqueued_revision
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.lifecycle.durable import FlowKeys
from coord.workers.jobs.operations.old_children import is_undoing
from coord.workers.jobs.operations.tag_cancellation import can_be_cancelled
from coord.workers.jobs.queries.descendants import find_branch
from coord.workers.jobs.queries.listing import Page
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.states import ENDED

SCAN_JOBS = 2_000  # per search for parents
_AFTER_PARENTS = "parents"  # the cursor of the second page


@frozen
class TagCancellation:
    """The pages of one cancellation. `search` takes a limit and a cursor, and is newest first."""

    job_space: JobSpace
    search: Callable[[int, str], Awaitable[Page]]

    async def find_page(self, limit: int, after: str) -> Page:
        """Return the next jobs to cancel.

        The first page has all parents, oldest first, or they would react to the end of their
        children. It can therefore exceed `limit`.
        """
        if not after and (parents := await self._find_parents()):
            return Page(tuple(reversed(parents)), _AFTER_PARENTS)
        return await self.find_newest(limit, "" if after == _AFTER_PARENTS else after)

    async def find_newest(self, limit: int, after: str) -> Page:
        """Return the next jobs that a cancellation would affect, newest first."""
        page = await self.search(limit, after)
        return Page(await self._keep_cancellable(page.jobs), page.after)

    async def _find_parents(self) -> list[JobStatus]:
        parents: list[JobStatus] = []
        after = ""
        while True:
            page = await self.search(SCAN_JOBS, after)
            parents += await self._keep_cancellable(filter(find_branch, page.jobs))
            if not (after := page.after):
                return parents

    async def _keep_cancellable(self, statuses: Iterable[JobStatus]) -> tuple[JobStatus, ...]:
        return tuple([status for status in statuses if await self._is_cancellable(status)])

    async def _is_cancellable(self, status: JobStatus) -> bool:
        if not _is_durable(status) or status.state in ENDED:
            return await can_be_cancelled(self.job_space, status)
        # A second cancellation would stop the children with which a function handles the first.
        keys = FlowKeys(self.job_space.places, status.id)
        return not await is_undoing(self.job_space.client, keys)


async def was_counted(job_space: JobSpace, status: JobStatus, revision: int) -> bool:
    """Tell whether a job existed at the revision of a plan, and has not been approved since."""
    if status.kv.mod_revision <= revision:
        return True
    if enqueued_revision(status.id.item.encode()) > revision:
        return False
    if not _is_durable(status):
        return True
    plan = await with_job_approvals(job_space, Plan(), [status.id])
    return plan.approvals.revision <= revision


def _is_durable(status: JobStatus) -> bool:
    return status.job is not None and status.job.is_durable
