"""Selects the jobs for a cancellation by tag, for Python, the command and the console.

A parent is a durable function, or a finished job that has spawned others. Parents are cancelled
first and oldest first, or they would react to the end of their children. The other jobs follow,
newest first, so that cancelling one does not start the next job of its order key.

Searches only go from new to old. The pages of parents are therefore found first, and then read
again in reverse. A cursor has one of two forms, in which each part is a cursor of a search:

    FLOOR-START-...   the parents below FLOOR are done; the other parts begin the remaining pages
    START+AFTER       the parents that existed at START are done; AFTER continues the other jobs
"""

import re
from collections.abc import AsyncIterator, Callable, Sequence, Set
from contextlib import suppress
from itertools import compress

from attrs import frozen

from coord.errors import ErrorCode, error_from
from coord.protocol.model import KeyValue
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.errors import UnknownJob
from coord.workers.jobs.fields.lineage import cleanup_of
from coord.workers.jobs.job import JobId, enqueued_revision
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.lifecycle.durable import FlowKeys
from coord.workers.jobs.operations.old_children import is_undoing
from coord.workers.jobs.queries.descendants import find_branch, select_with_work_to_stop
from coord.workers.jobs.queries.listing import Page
from coord.workers.jobs.queries.lookup import find_moved
from coord.workers.jobs.queries.newest import cursor_after, search_newest, sequence_of
from coord.workers.jobs.queries.queues import queues as list_queues
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.queries.tagged import check_tag
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.jobs.states import ENDED, State

PAGE_JOBS = 2_000
_PART = "[0-9a-f]{20}"
_CURSOR = re.compile(f"({_PART})?((-{_PART})+|(?<=.)[+]({_PART})?)")


@frozen
class TagCancellation:
    """The pages of one cancellation.

    Attributes:
        job_space: the space.
        tag: the tag.
        queues, states, wanted, may_match: further filters; see `search_newest`.
        skips_undos: also select the jobs with which a tagged function handles its cancellation.
    """

    job_space: JobSpace
    tag: str
    queues: Sequence[str]
    states: Set[State] = frozenset(State)
    wanted: Callable[[JobStatus], bool] = lambda _: True
    may_match: Callable[[KeyValue], bool] = lambda _: True
    skips_undos: bool = False

    async def find_page(self, limit: int, after: str) -> Page:
        """Return at most `limit` jobs to cancel next. A page can be empty before the last one.

        Raises:
            Misuse: `after` is not from a call.
        """
        after = after or f"-{cursor_after((await self.job_space.client.txn()).revision)}"
        if not _CURSOR.fullmatch(after):
            detail = f"after {after!r:.200}: must be the `after` value of the previous page"
            raise error_from(ErrorCode.INVALID_OPTION, detail)
        if "-" in after:
            page = await self._find_parents(limit, *after.split("-"))
            if page.jobs or "-" in page.after:
                return page
            after = page.after
        return await self._find_others(limit, *after.split("+"))

    async def find_newest(self, limit: int, after: str) -> Page:
        """Return the next jobs that a cancellation would affect, newest first."""
        page = await self._search(limit, after)
        return Page(await self._keep_cancellable(page.jobs), page.after)

    async def _find_parents(self, limit: int, floor: str, *starts: str) -> Page:
        page = await self._search(limit, starts[-1], only_parents=True)
        if page.after > floor:  # older parents may come first
            return Page((), "-".join((floor, *starts, page.after)))
        parents = [status for status in reversed(page.jobs) if sequence_of(status.id) >= floor]
        *remaining_starts, floor = starts
        after = "-".join((floor, *remaining_starts)) if remaining_starts else f"{floor}+"
        return Page(await self._keep_cancellable(parents), after)

    async def _find_others(self, limit: int, start: str, after: str) -> Page:
        page = await self._search(limit, after)
        revision = enqueued_revision(b"0" + start.encode())
        jobs = [status for status in page.jobs if not await self._was_handled(status, revision)]
        return Page(await self._keep_cancellable(jobs), page.after and f"{start}+{page.after}")

    async def _was_handled(self, status: JobStatus, revision: int) -> bool:
        """Tell whether the pages of parents have covered a job. It may have become one since."""
        if find_branch(status) is None:
            return False
        if status.kv.mod_revision < revision or status.state is State.CANCELLED:
            return True
        with if_permitted():
            keys = FlowKeys(self.job_space.places, status.id)
            return status.state not in ENDED and await is_undoing(self.job_space.client, keys)
        return False

    async def _search(self, limit: int, after: str, *, only_parents: bool = False) -> Page:
        def is_wanted(status: JobStatus) -> bool:
            return not (only_parents and find_branch(status) is None) and self.wanted(status)

        page = await search_newest(
            self.job_space, self.queues, self.states, is_wanted, limit, after, self.may_match,
            self.tag,
        )  # fmt: skip
        return Page(page.jobs, page.after)

    async def _keep_cancellable(self, statuses: Sequence[JobStatus]) -> tuple[JobStatus, ...]:
        """Return the jobs that have anything to stop, unless they clean up after a cancellation."""
        functions = [] if self.skips_undos else sorted({*map(_cleanup_of, statuses)} - {""})
        spared = {*compress(functions, await with_each(functions, self._has_tag))}
        statuses = [status for status in statuses if _cleanup_of(status) not in spared]
        ended = [status for status in statuses if status.state in ENDED]
        working_ids = await select_with_work_to_stop(self.job_space, ended)
        return tuple(job for job in statuses if job.state not in ENDED or job.id in working_ids)

    async def _has_tag(self, job_id: str) -> bool:
        with suppress(UnknownJob), if_permitted():
            return self.tag in (await find_moved(self.job_space, JobId.parse(job_id))).tags
        return False


async def iter_tagged_pages(
    job_space: JobSpace, tag: str, *, skips_undos: bool
) -> AsyncIterator[list[JobId]]:
    """Yield the jobs to cancel for a tag in all queues, in pages that must be cancelled in order.

    Raises:
        Misuse: the tag is empty, or not a string.
    """
    check_tag(tag)
    pages = TagCancellation(job_space, tag, await list_queues(job_space), skips_undos=skips_undos)
    after = ""
    while True:
        page = await pages.find_page(PAGE_JOBS, after)
        yield [status.id for status in page.jobs]
        if not (after := page.after):
            return


def _cleanup_of(status: JobStatus) -> str:
    position = status.job._lineage if status.job else find_branch(status)
    return cleanup_of(position.ancestors) if position else ""
