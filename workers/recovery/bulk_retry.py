"""Retries a dead job that was selected in bulk, which needs stricter checks."""

from coord.workers.jobs.errors import NotReplayable
from coord.workers.jobs.job import JobId
from coord.workers.jobs.queries.lookup import find_moved
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore
from coord.workers.schedules.edits.retries import find_retry_objection


async def replay_unseen(
    store: JobStore, job_id: JobId, *, by: str = "", force: bool = False
) -> None:
    """Retry a dead job that was selected in bulk, with stricter checks than `JobStore.replay`.

    A job of a stage needs `force` to override an objection of its schedule. A user who names that
    job alone means to repair its pipeline, and only gets a warning.
    """
    if not force:
        job_status = await find_moved(store.job_space, job_id)
        dead_job = job_status.job if job_status.state is State.DEAD else None
        if dead_job and dead_job.is_staged:
            why, _ = await find_retry_objection(store.job_space, job_status)
            if why:
                raise NotReplayable(
                    f"job {job_status.id} is not retried, unless you force it or retry its "
                    f"pipeline: {why}"
                )
    await store.replay(job_id, by=by, force=force)
