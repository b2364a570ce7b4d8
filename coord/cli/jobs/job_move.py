"""`coord job move`: give waiting jobs another queue or priority."""

from collections.abc import Sequence

import click

from coord.cli.jobs.parts.job_store import JOB_ID, with_job_store
from coord.cli.output import Format, print_result, write_out
from coord.workers.jobs.job import PRIORITY_MAX, JobId
from coord.workers.jobs.store import JobStore


@click.command(name="move")
@click.argument("job_ids", type=JOB_ID, nargs=-1, required=True, metavar="ID...")
@click.option("--queue", help="The new queue.")
@click.option(
    "--priority",
    type=click.IntRange(0, PRIORITY_MAX),
    help="The new priority. Jobs with a higher priority run sooner.",
)
@write_out()
@with_job_store
async def move(
    store: JobStore, form: Format, job_ids: Sequence[JobId], queue: str | None, priority: int | None
) -> None:
    """Give waiting jobs another queue or priority. Prints their new ids.

    A job ID contains the queue and the priority, so the ID changes. The original ID still works,
    and remains the job's `ctx.id`.

    \b
    Example:
        coord job move mail:5000000000000012a0000 --priority 9
    """
    if queue is None and priority is None:
        raise click.UsageError("give --queue, --priority or both")
    for job_id in job_ids:
        new_id = await store.move(job_id, queue=queue, priority=priority)
        print_result(form, {"id": str(new_id), "old_id": str(job_id)}, new_id)
