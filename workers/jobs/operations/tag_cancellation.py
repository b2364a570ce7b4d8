"""Cancels by tag, and previews that, for Python, the command, HTTP and the console.

When the last page has returned, no selected job or descendant starts, unless it was counted as
spared or a person brings it back. The steps, each of which can be repeated:

1. Workers are asked to postpone the tag's jobs. That only delays them, so a crash loses nothing.
2. The tag's rows in outboxes are cancelled, and so are its jobs that wait in fan-outs. Those that a
   relay or the steward enqueues first are stored jobs in step 4.
3. The descendants of the tagged jobs that are no longer stored are stopped.
4. The stored jobs are cancelled, page by page; see `tag_selection`.
5. Step 3 is repeated, because jobs have ended and results have expired meanwhile.
6. The children of durable functions are cancelled, also if their parent has returned without them.
7. The jobs that a continuation could bring back are excluded; see `kept_tags`. The tagged ones are
   also excluded before step 4, in case a continuation is in progress.
8. The dead jobs are marked, and the descendants are counted as they were before step 3.

Steps 1 and 2 are skipped if the selection has further filters.
"""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import NamedTuple

from attrs import frozen

from coord.client import ops
from coord.errors import CoordError
from coord.workers.jobs.errors import UnknownJob
from coord.workers.jobs.families.stops import stop_branches
from coord.workers.jobs.job import JobId
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.operations import cancellation, fan_out_tags, kept_tags
from coord.workers.jobs.operations.cancelled_jobs import CancelledJobs
from coord.workers.jobs.operations.dead_marks import mark_dead, needs_mark
from coord.workers.jobs.operations.joint_cancellation import cancel_together
from coord.workers.jobs.operations.purge import end_each
from coord.workers.jobs.operations.row_cancellation import cancel_tagged_rows, preview_tagged_rows
from coord.workers.jobs.operations.stop_reach import COUNTED_MAX, Descendants, Reach
from coord.workers.jobs.operations.tag_selection import TagSelection, first_cursor, revision_in
from coord.workers.jobs.queries.descendants import find_branch
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.queries.tagged import check_tag
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.jobs.states import State

PAGE_JOBS = 2_000
POSTPONING_MS = 60_000  # after the start of a page, if the caller does not continue
NOT_REACHED = (
    "this user may not read the index of spawned jobs, so some jobs may still run: tagged jobs "
    "that a large spawn has not enqueued yet, stopped jobs that somebody continues, and "
    "descendants of expired jobs; repeat the cancellation as an operator"
)

type CancelEach = Callable[[Sequence[JobId]], Awaitable[Mapping[JobId, State]]]
"""Cancels jobs like `cancel_each`."""


class TagPreview(NamedTuple):
    """What a cancellation would do. With `is_cut`, there are more `jobs`."""

    jobs: list[JobStatus]
    is_cut: bool
    reach: Reach
    warning: str


@frozen
class TagCancellation:
    """One cancellation; `is_whole` means that the selection has no filter but its tag."""

    selection: TagSelection
    is_whole: bool

    @staticmethod
    def of_tag(job_space: JobSpace, tag: str, *, now: bool = False) -> TagCancellation:
        """Select a tag in all queues.

        Raises:
            Misuse: the tag is empty, or not a string.
        """
        check_tag(tag)
        return TagCancellation(TagSelection(job_space, tag, skips_undos=now), is_whole=True)

    @property
    def _job_space(self) -> JobSpace:
        return self.selection.job_space

    async def preview(self, jobs_max: int) -> TagPreview:
        """Return what `cancel_all` would do now, with about `jobs_max` jobs at most."""
        selection = self.selection
        statuses, is_cut = await selection.find_all(lambda _: True, jobs_max)
        statuses += await selection.find_forgotten_parents()
        descendants = Descendants(self._job_space, statuses, by_tag=True)
        reach = await descendants.count(selection.includes, limit=COUNTED_MAX)
        reach.dead = len(await _find_unmarked_dead(statuses, descendants))
        reach.spared += len(selection.spared_ids)
        warning = ""
        if self.is_whole:
            reach.rows, warning = await preview_tagged_rows(self._job_space, selection.tag)
            descendants.add_paged(
                reach, await fan_out_tags.count_tagged(self._job_space, selection.tag)
            )
            _add_kept(reach, await kept_tags.count_kept(self._job_space, selection.tag, statuses))
        warning = "; ".join(filter(None, [warning, await self._check_role()]))
        return TagPreview(await selection.keep_unfinished(statuses), is_cut, reach, warning)

    async def cancel_all(self, reason: str, by: str = "") -> CancelledJobs:
        """Cancel all pages. After an error, the remaining jobs can run again."""
        now = self.selection.skips_undos
        cancel = partial(cancel_each, self._job_space, reason=reason, now=now, by=by)
        result = CancelledJobs()
        try:
            after = await self.cancel_page(result, PAGE_JOBS, "", reason, cancel)
            while after:
                after = await self.cancel_page(result, PAGE_JOBS, after, reason, cancel)
        except CoordError:
            with suppress(CoordError):  # its lease then ends the request
                await self._end_postponing()
            raise
        return result

    async def cancel_page(
        self, result: CancelledJobs, limit: int, after: str, reason: str, cancel: CancelEach
    ) -> str:
        """Cancel the next jobs, add them to `result`, and return the next cursor; "" at the end.

        Only the last page adds the counts.

        Raises:
            Misuse: `after` is not from a call.
        """
        await self._postpone()
        if not after:
            if self.is_whole:
                rows = await cancel_tagged_rows(self._job_space, self.selection.tag, reason)
                result.update(dict.fromkeys(rows.ids, State.CANCELLED))
                result.warnings += filter(None, [rows.warning])
                await fan_out_tags.cancel_tag(self._job_space, self.selection.tag)
                await self._postpone()  # also the jobs that were enqueued meanwhile
            after = first_cursor((await self._job_space.client.txn()).revision)
            await self._stop_forgotten_parents(result, reason)
            await self._exclude_tagged()
        page = await self.selection.find_page(limit, after)
        await self._cancel(page.jobs, reason, cancel, result)
        if not page.after:
            await self._finish(result, revision_in(after), reason, cancel)
            await self._end_postponing()
        return page.after

    async def _cancel(
        self, jobs: Sequence[JobStatus], reason: str, cancel: CancelEach, result: CancelledJobs
    ) -> None:
        # `cancel` may spare the descendants of a function that has not succeeded.
        await self._stop_descendants([job for job in jobs if job.state is not State.DONE], reason)
        result.update(await cancel([status.id for status in jobs]))

    async def _stop_descendants(self, jobs: Sequence[JobStatus], reason: str) -> None:
        with if_permitted():
            await stop_branches(self._job_space, filter(None, map(find_branch, jobs)), reason)

    async def _stop_forgotten_parents(self, result: CancelledJobs, reason: str) -> list[JobStatus]:
        """Stop the descendants of the selected jobs that are no longer stored; return those."""
        parents = await self.selection.find_forgotten_parents()
        working = await self.selection.keep_unfinished(parents)
        await self._stop_descendants(working, reason)
        result.update({status.id: status.state for status in working if status.id not in result})
        return parents

    async def _finish(
        self, result: CancelledJobs, start_revision: int, reason: str, cancel: CancelEach
    ) -> None:
        selection = self.selection
        # In this order, a job whose result expires meanwhile is found twice, and not never.
        statuses, _ = await selection.find_all(
            lambda job: (
                bool(find_branch(job)) or needs_mark(job) or kept_tags.is_running_member(job)
            )
        )
        statuses += await self._stop_forgotten_parents(result, reason)
        descendants = Descendants(self._job_space, statuses, by_tag=True)
        children = await descendants.find_children_to_cancel()
        unswept = await kept_tags.find_unswept(self._job_space, statuses)
        await cancel([job.id for job in (*children, *unswept) if not selection.includes(job)])
        await kept_tags.exclude_selected(self._job_space, statuses)
        await self._exclude_tagged()
        dead = await _find_unmarked_dead(statuses, descendants)
        result.dead = await mark_dead(self._job_space, dead)
        reach = await descendants.count(selection.includes, start_revision)
        if self.is_whole:
            paged = await fan_out_tags.count_tagged(self._job_space, selection.tag, start_revision)
            descendants.add_paged(reach, paged)
            kept_count = await kept_tags.count_kept(
                self._job_space, selection.tag, statuses, start_revision
            )
            _add_kept(reach, kept_count)
        result.descendants = reach.descendants
        result.spared = reach.spared + len(selection.spared_ids) + len(dead) - result.dead
        if unmarked_count := len(dead) - result.dead:
            result.warnings.append(
                f"a bulk retry can still run {unmarked_count:,} of the dead jobs; to exclude them, "
                "repeat the cancellation as an operator, once all workers run coord 0.14.0"
            )
        result.warnings += filter(None, [await self._check_role()])

    async def _exclude_tagged(self) -> None:
        if self.is_whole:
            await kept_tags.exclude_tagged(self._job_space, self.selection.tag)

    async def _check_role(self) -> str:
        """Return a warning if the steps that need the index of families are skipped; else ""."""
        with if_permitted():
            prefix = self._job_space.places.spawned
            await self._job_space.client.get(prefix, prefix=True, limit=1)
            return ""
        return NOT_REACHED

    async def _postpone(self) -> None:
        job_space = self._job_space

        async def put() -> None:
            lease = await job_space.leases.lease_for(POSTPONING_MS)
            await job_space.client.txn(success=[ops.put(self._postponing_key, lease=lease)])

        if self.is_whole:
            with if_permitted():
                await job_space.leases.retrying(put)

    async def _end_postponing(self) -> None:
        if self.is_whole:
            with if_permitted():
                await self._job_space.client.txn(success=[ops.delete(self._postponing_key)])

    @property
    def _postponing_key(self) -> bytes:
        return self._job_space.places.postponed_tag(self.selection.tag)


async def cancel_each(
    job_space: JobSpace, job_ids: Sequence[JobId], *, reason: str, now: bool, by: str
) -> dict[JobId, State]:
    """Cancel jobs in a safe order; return what `cancel` returns for those that still exist."""
    results = cancel_together(job_space, job_ids, reason, now=now, by=by)
    states = {job_id: state async for job_id, state in results}

    async def cancel_if_known(job_id: JobId) -> None:
        with suppress(UnknownJob):
            states[job_id] = await cancellation.cancel(job_space, job_id, reason, now, by)

    await end_each(job_space, [each for each in job_ids if each not in states], cancel_if_known)
    return states


def _add_kept(reach: Reach, count: int) -> None:
    reach.descendants += count
    reach.permanent += count
    reach.paged += count


async def _find_unmarked_dead(
    statuses: Sequence[JobStatus], descendants: Descendants
) -> list[JobStatus]:
    dead = filter(needs_mark, (*statuses, *await descendants.find_dead()))
    return [*{status.id: status for status in dead}.values()]
