"""`coord backup restore-queue`: brings the lost jobs of one queue back from a backup."""

import asyncio
from functools import partial
from pathlib import Path
from typing import cast

import click

from coord.backup.queue_jobs import QueueJobs
from coord.cli.backups.backup_source import open_archive, point_options, point_text, restore_point
from coord.cli.jobs.parts.job_store import with_job_store
from coord.cli.jobs.parts.recovery import Preview, Recovery, recovery_options
from coord.workers.jobs.fields.names import check_name
from coord.workers.jobs.job import JobId
from coord.workers.jobs.queries.lookup import find
from coord.workers.jobs.store import JobStore
from coord.workers.recovery import restore as job_recovery
lazy from coord import aio


@click.command(name="restore-queue")
@click.argument("place")
@click.argument("queue")
@click.option(
    "--reason", help='Skip jobs that were cancelled for any other reason; a purge gives "purged".'
)
@point_options
@partial(recovery_options, holds=True)
@with_job_store
async def restore_queue(
    store: JobStore,
    place: str,
    queue: str,
    reason: str | None,
    until: str | None,
    revision: int | None,
    cluster: int | None,
    encryption_key_file: Path | None,
    recovery: Recovery,
) -> None:
    """Bring back the lost jobs of one queue.

    Choose a point just before the mistake. A job that was waiting or dead at that point is brought
    back if it is now cancelled or has no record. Workers can keep running, and no other job is
    changed. The command first shows what it will do. You can safely repeat it.

    A job that has finished since the point and left no record would run again, so the queue
    is paused until you resume it. Try `coord queue uncancel` first, which never repeats a
    finished job.

    \b
    Example:
        coord backup restore-queue backups mail --until 2026-03-01T14:02:59 --dry-run
    """
    if until is None and revision is None:
        raise click.UsageError("choose a point before the mistake with --until or --revision")
    check_name("queue", queue)
    archive = open_archive(place, encryption_key_file)
    listing = archive.listing()
    status = await cast("aio.Client", store.client).status()
    if status.cluster not in listing.ends:
        raise click.UsageError(
            f"{archive.place} is not a backup of this cluster; check the folder and the endpoints"
        )
    point = await asyncio.to_thread(restore_point, archive, until, revision, cluster, listing)
    jobs = QueueJobs(point.store, store.places, queue)
    job_ids = list(jobs.ids())
    click.echo(f"{point_text(point)}: {len(job_ids)} waiting or dead in {queue}", err=True)

    async def describe(job_id: JobId) -> Preview | None:
        saved = jobs.get(job_id)
        if saved is None:
            return None
        status = await find(store.job_space, job_id)
        if status and status.ending and reason not in (None, status.ending.cause):
            return None
        if not await job_recovery.plan_restore(
            store.job_space, saved, status, force=recovery.force
        ):
            return None
        if status and status.ending:
            effect = f"cancelled ({status.ending.cause}): will run"
        elif saved.dead_outcome:
            effect = "no record: will be dead again"
        else:
            effect = "no record: will run, even if it has finished since that point"
        return Preview(f"{saved.job.name}, {effect}", saved.job.limits)

    async def bring_back(job_id: JobId) -> bool:
        saved = jobs.get(job_id)
        assert saved is not None
        return await job_recovery.restore(store.job_space, saved, force=recovery.force)

    await recovery.run(store, queue, job_ids, describe, bring_back)
