"""The part of a job's status that a web application can show to the job's owner."""

from typing import Any, Literal, TypedDict, cast

from coord.workers.functions.handle import AsyncJobHandle
from coord.workers.jobs.states import ENDED, State
lazy from coord.recipes.progress import Progress
lazy from coord.workers.jobs.queries.child_progress import read_child_progress
lazy from coord.workers.jobs.queries.status import JobStatus

ProgressState = Literal["waiting", "running", "done", "dead", "cancelled", "expired"]


class JobProgress(TypedDict):
    """The dict that `app.progress` returns. It has no arguments, results, errors or logs.

    Attributes:
        state: "waiting", "running", "done", "dead" (failed permanently), "cancelled" or "expired".
            A job may be waiting for a relay, a worker, a limit, its start time, a retry or its
            children.
        done: the first number of the job's last `ctx.progress` call. For a durable function that
            has made none, the number of children that have ended.
        total: the second number, or the number of children. Both are 0 if there is neither a report
            nor a child, and after the job has ended.
    """

    state: ProgressState
    done: int
    total: int


async def read_progress(handle: AsyncJobHandle[Any]) -> JobProgress:
    """Return the state and progress of a job; raise UnknownJob if it does not exist."""
    status = await handle.status()
    report = await read_shown_progress(handle, status)
    if report is None and status.state is State.RUNNING:
        status = await handle.status()  # it may have ended meanwhile, which deletes its report
    state = status.state
    if state in ENDED:
        return JobProgress(state=cast("ProgressState", state.label), done=0, total=0)
    return JobProgress(
        state="running" if state is State.RUNNING else "waiting",
        done=report.done if report else 0,
        total=report.total if report else 0,
    )


async def read_shown_progress(handle: AsyncJobHandle[Any], status: JobStatus) -> Progress | None:
    """Return the job's own report, or else the progress of its children."""
    if status.state in ENDED:
        return None
    job_space = (await handle._get_store()).job_space
    return await handle.progress() or await read_child_progress(job_space, status)
