"""Selects the jobs for a cancellation by tag, in the order in which they are cancelled.

A parent is a durable function, or a finished job that has spawned others. Parents are cancelled
first and oldest first, or they would react to the end of their children. The other jobs follow,
newest first, so that cancelling one does not start the next job of its order key.

Searches only go from new to old. The pages of parents are therefore found first, and then read
again in reverse. A cursor has one of two forms, in which each part is a cursor of a search:

    FLOOR-START-...   the parents below FLOOR are done; the other parts begin the remaining pages
    START+AFTER       the parents that existed at START are done; AFTER continues the other jobs
"""

import re
import sys
from collections.abc import Awaitable, Callable, Sequence, Set
from contextlib import suppress
from itertools import compress

from attrs import Factory, frozen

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
from coord.workers.jobs.queries.tagged import read_forgotten_parents
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.jobs.states import ENDED, State

PAGE_JOBS = 2_000
_PART = "[0-9a-f]{20}"
_CURSOR = re.compile(f"({_PART})?((-{_PART})+|(?<=.)[+]({_PART})?)")


async def _spare_none(_: JobStatus) -> bool:
    return False


@frozen
class TagSelection:
    """The jobs that one cancellation names.

    Attributes:
        job_space: the space.
        tag: the tag.
        queues: its queues; none for all that exist when a page is read.
        states, wanted, may_match: further filters; see `search_newest`.
        skips_undos: also select the jobs with which a tagged function handles its cancellation.
        spares: tells whether a job is to continue although it passes the filters.
        spared_ids: the unfinished jobs that the searches so far have found, but not returned.
    """

    job_space: JobSpace
    tag: str
    queues: Sequence[str] = ()
    states: Set[State] = frozenset(State)
    wanted: Callable[[JobStatus], bool] = lambda _: True
    may_match: Callable[[KeyValue], bool] = lambda _: True
    skips_undos: bool = False
    spares: Callable[[JobStatus], Awaitable[bool]] = _spare_none
    spared_ids: set[JobId] = Factory(set)

    async def find_page(self, limit: int, after: str) -> Page:
        """Return at most `limit` jobs to cancel next. A page can be empty before the last one.

        Raises:
            Misuse: `after` is not from a call.
        """
        after = after or first_cursor((await self.job_space.client.txn()).revision)
        if not is_cursor(after):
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

    async def find_all(
        self, is_needed: Callable[[JobStatus], bool], limit: int = sys.maxsize
    ) -> tuple[list[JobStatus], bool]:
        """Return selected jobs in any state, newest first, and whether `limit` has cut them off."""
        statuses: list[JobStatus] = []
        after = ""
        while True:
            page = await self._search(PAGE_JOBS, after)
            statuses += filter(is_needed, await self._drop_spared(page.jobs))
            if not (after := page.after) or len(statuses) >= limit:
                return statuses, bool(after)

    async def find_forgotten_parents(self) -> list[JobStatus]:
        """Return the selected jobs that may have descendants, but are no longer stored."""
        parents = await read_forgotten_parents(self.job_space, self.tag)
        return await self._drop_spared([*filter(self.includes, parents)])

    def includes(self, status: JobStatus) -> bool:
        """Tell whether a job has the tag, and passes all filters."""
        is_in_queues = not self.queues or status.id.queue in self.queues
        is_tagged = self.tag in status.tags
        return is_tagged and is_in_queues and status.state in self.states and self.wanted(status)

    async def keep_unfinished(self, statuses: Sequence[JobStatus]) -> list[JobStatus]:
        """Return the jobs that are unfinished, or whose family has unfinished members."""
        ended = [status for status in statuses if status.state in ENDED]
        working_ids = await select_with_work_to_stop(self.job_space, ended, with_children=True)
        return [job for job in statuses if job.state not in ENDED or job.id in working_ids]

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

        queues = self.queues or await list_queues(self.job_space)
        page = await search_newest(
            self.job_space, queues, self.states, is_wanted, limit, after, self.may_match, self.tag
        )
        return Page(page.jobs, page.after)

    async def _keep_cancellable(self, statuses: Sequence[JobStatus]) -> tuple[JobStatus, ...]:
        return tuple(await self.keep_unfinished(await self._drop_spared(statuses)))

    async def _drop_spared(self, statuses: Sequence[JobStatus]) -> list[JobStatus]:
        """Remove the jobs that clean up after a cancellation, and those that `spares` selects."""
        functions = [] if self.skips_undos else sorted({*map(_cleanup_of, statuses)} - {""})
        cleaning = {*compress(functions, await with_each(functions, self._has_tag))}
        kept = []
        for status in statuses:
            if _cleanup_of(status) not in cleaning and not await self.spares(status):
                kept.append(status)
            elif status.state not in ENDED:
                self.spared_ids.add(status.id)
        return kept

    async def _has_tag(self, job_id: str) -> bool:
        with suppress(UnknownJob), if_permitted():
            return self.tag in (await find_moved(self.job_space, JobId.parse(job_id))).tags
        return False


def first_cursor(revision: int) -> str:
    """Return the cursor of the first page of a cancellation that begins at a revision."""
    return f"-{cursor_after(revision)}"


def revision_in(cursor: str) -> int:
    """Return the revision that was passed to `first_cursor`, given any later cursor."""
    start = cursor.split("-")[1] if "-" in cursor else cursor.partition("+")[0]
    return enqueued_revision(b"0" + start.encode()) - 1


def is_cursor(text: str) -> bool:
    """Tell whether a text has the form of these cursors."""
    return bool(_CURSOR.fullmatch(text))


def _cleanup_of(status: JobStatus) -> str:
    position = status.job._lineage if status.job else find_branch(status)
    return cleanup_of(position.ancestors) if position else ""
