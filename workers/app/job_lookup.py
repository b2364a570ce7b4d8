"""Finds the job for an ID that a program has kept, which may be the ID of an outbox row."""

import asyncio
from contextlib import suppress

from coord.client.concurrency.tasks import unless
from coord.errors import Unavailable
from coord.workers.app.base import AppBase
from coord.workers.functions.context import refuse_in_body
from coord.workers.jobs.errors import NotRelayed, UnknownJob
from coord.workers.jobs.job import JobId
lazy from coord.workers.jobs.operations import ids

ROW_WAIT_MS = 3_000  # a relay polls each second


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
