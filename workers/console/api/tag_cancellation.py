"""Turns a search of the console into a cancellation by tag.

It has the same result as `cancel_tagged`, so it includes the jobs that have arrived or progressed
since the dialog opened. It only spares a durable function that was approved meanwhile.
"""

from functools import partial

from coord.workers.actions.approvals import with_job_approvals
from coord.workers.actions.plan import Plan
from coord.workers.console.match import JobFilter, Match
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.operations.tag_cancellation import TagCancellation
from coord.workers.jobs.operations.tag_selection import TagSelection
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.states import ENDED


def select_by_tag(job_space: JobSpace, wanted: JobFilter, revision: int = 0) -> TagSelection:
    """Select the matches in all states, because finished jobs may have unfinished descendants.

    `revision` is that of the confirmed plan; 0 if there is none.
    """
    match = wanted.match
    spares = partial(_was_approved_since, job_space, revision)
    return TagSelection(
        job_space, match.tag, match.queue, match.states, wanted, wanted.may_match, spares=spares
    )


def prepare_cancellation(
    job_space: JobSpace, wanted: JobFilter, revision: int = 0
) -> TagCancellation:
    """Return the cancellation for a search that `is_whole_tag`; see `select_by_tag`."""
    selection = select_by_tag(job_space, wanted, revision)
    return TagCancellation(selection, is_whole=wanted.match == Match(tag=wanted.match.tag))


async def _was_approved_since(job_space: JobSpace, revision: int, status: JobStatus) -> bool:
    if not 0 < revision < status.kv.mod_revision or status.state in ENDED:
        return False
    if status.job is None or not status.job.is_durable:
        return False
    plan = await with_job_approvals(job_space, Plan(), [status.id])
    return plan.approvals.revision > revision
