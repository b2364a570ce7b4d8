"""Finds the job for an ID that a program has kept, which may be the ID of an outbox row."""

import asyncio
from contextlib import suppress
from typing import Any, cast

from coord.aliases import Duration, to_seconds
from coord.client.concurrency.tasks import unless
from coord.errors import Unavailable
from coord.workers.app.base import AppBase
from coord.workers.functions.context import refuse_in_body
from coord.workers.functions.handle import AsyncJobHandle
from coord.workers.jobs.errors import NotRelayed, UnknownJob
from coord.workers.jobs.job import JobId, JobOutcome
from coord.workers.jobs.queries.uncommitted import list_own_jobs, refuse_uncommitted
from coord.workers.jobs.states import State
lazy from coord.workers.jobs.operations import ids
lazy from coord.workers.jobs.operations.ids import ROW_WAIT_MS
lazy from coord.workers.jobs.store import JobStore
lazy from coord.workers.jobs.waiting_rows import OutboxRead, RowFilter


async def resolve_id(app: AppBase, given: JobId | str, *, needs_job: bool) -> JobId:
    """Resolve the ID of a job, an outbox row or a Django task to a `JobId`.

    Args:
        app: the application.
        given: the ID of a job, an outbox row or a Django task.
        needs_job: whether a waiting row is of no use to the caller. The relay then gets a moment to
            enqueue the row, and the table is only read to choose the error.

    Raises:
        NotRelayed: the row is committed, but has no job yet.
        UnknownJob: there is no such row, or the ID is malformed.
        Unavailable: the cluster cannot be read or, without `needs_job`, the table.
    """
    if isinstance(given, JobId) or not ids.is_row_id(given):
        return ids.parse_job_id(given)
    refuse_in_body("the lookup of an outbox row")
    refuse_uncommitted(given)
    job_space = (await app.store()).job_space
    if (kit := app._kit_outboxes) is not None:
        await kit.take()
        return await ids.resolved(job_space, given)
    if needs_job or not app._outboxes:
        deadline = job_space.timer.until(job_space.timer.now_unix_ms() + ROW_WAIT_MS)
        given = await unless(deadline, ids.wait_for_row_job(job_space, given), given)
    with suppress(UnknownJob):
        return await ids.resolved(job_space, given)
    try:
        for outbox in app._outboxes:
            if await asyncio.to_thread(outbox._has_row, given):
                raise NotRelayed(given)
    except Unavailable as error:
        if needs_job:
            raise UnknownJob(given, f"no relay has enqueued it, and {error}") from error
        raise
    # A relay may have moved the row since the last lookup. It stores the receipt before it deletes
    # the row, so a second lookup finds the job.
    return await ids.resolved(job_space, given)


async def read_outboxes(app: AppBase, wanted: RowFilter) -> list[OutboxRead]:
    """Find the selected jobs in the caller's open transactions, and in each outbox."""
    own_jobs = list_own_jobs(app.places.space)
    own_read = OutboxRead(
        "", {row: new for row, new in own_jobs.items() if wanted.matches(row, new)}
    )
    return [own_read, *await _read_tables(app, wanted)]


async def _read_tables(app: AppBase, wanted: RowFilter) -> list[OutboxRead]:
    if (kit := app._kit_outboxes) is not None:
        return cast("list[OutboxRead]", await kit.read_waiting(wanted))
    # A relay may know the database of an outbox that names none.
    declared = [(outbox.table, outbox._database) for outbox in app._outboxes]
    relays = [relay for relay, source in list(app._relays.items()) if source not in declared]
    reads = await asyncio.gather(
        *(asyncio.to_thread(reader._read_waiting, wanted) for reader in (*app._outboxes, *relays))
    )
    unread_tables = app._outbox_tables - {read.name.partition("@")[0] for read in reads}
    failure = "pass `database` to its Outbox"
    return [*reads, *(OutboxRead(table, failure=failure) for table in sorted(unread_tables))]


class RowHandle[R](AsyncJobHandle[R]):
    """The handle of a job that may not exist yet. Its `id` is a row's until the job is found."""

    def __init__(
        self, app: AppBase, row_id: Any, returns: Any = Any, *, is_kept: bool = True
    ) -> None:
        super().__init__(app.store, row_id, returns, is_kept=is_kept, codecs=app.codecs)
        self._app = app

    def adopt(self, job_id: JobId | None) -> None:
        """Use the ID of the job, if it exists."""
        self.id = job_id or self.id

    async def wait(self, timeout: Duration | None = None) -> JobOutcome:
        """Wait for the relay, and then for the job; see `AsyncJobHandle.wait`."""
        timeout_s = to_seconds("timeout", timeout)
        refuse_uncommitted(self.id, is_wait=True)
        limit = asyncio.timeout(timeout_s)
        try:
            async with limit:
                while not _has_job(self):
                    with suppress(NotRelayed):  # each try waits for some seconds
                        await self._get_store()
        except TimeoutError:
            raise TimeoutError(f"job {self.id} still waits in the outbox for a relay") from None
        deadline_s = limit.when()
        now_s = asyncio.get_running_loop().time()
        return await super().wait(None if deadline_s is None else max(deadline_s - now_s, 0))

    async def _cancel(self, reason: str, *, now: bool) -> State:
        return await (await self._app.store()).cancel(self.id, reason, now=now)

    async def _read_name(self) -> str:
        if not _has_job(self):
            for read in await self._app._read_outboxes(RowFilter(row_id=self.id)):
                if self.id in read.jobs:
                    return read.jobs[self.id].job.name
        return await super()._read_name()

    async def _get_store(self) -> JobStore:
        if not _has_job(self):
            self.id = await resolve_id(self._app, self.id, needs_job=True)
        return await super()._get_store()


def _has_job(handle: Any) -> bool:
    return isinstance(handle.id, JobId)
