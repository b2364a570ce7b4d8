"""Decides which jobs a confirmed cancellation by tag includes.

It has to stop work that is in progress. So it includes jobs that have progressed since the dialog
opened, unless it has other filters than the queue or the function. It skips a durable function that
was approved meanwhile.
"""

from coord.workers.actions.approvals import with_job_approvals
from coord.workers.actions.plan import Plan
from coord.workers.jobs.job import enqueued_revision
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.queries.status import JobStatus


async def was_counted(job_space: JobSpace, status: JobStatus, revision: int) -> bool:
    """Tell whether a job existed at the revision of a plan, and has not been approved since."""
    if status.kv.mod_revision <= revision:
        return True
    if enqueued_revision(status.id.item.encode()) > revision:
        return False
    if status.job is None or not status.job.is_durable:
        return True
    plan = await with_job_approvals(job_space, Plan(), [status.id])
    return plan.approvals.revision <= revision
