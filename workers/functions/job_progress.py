"""The part of a job's status that a web application can show to the job's owner."""

from typing import Any, Literal, NotRequired, TypedDict, cast

from coord.workers.functions.handle import AsyncJobHandle
from coord.workers.jobs.states import ENDED, State
lazy from coord.recipes.progress import Progress
lazy from coord.workers.jobs.families.counts import RunProgress
lazy from coord.workers.jobs.queries.descendants import as_report, count_if_permitted
lazy from coord.workers.jobs.queries.status import JobStatus

ProgressState = Literal["waiting", "running", "done", "dead", "cancelled", "expired"]


class DescendantCounts(TypedDict):
    """The fields of `RunProgress`, without the error."""

    total: int
    waiting: int
    running: int
    retrying: int
    done: int
    failed: int
    interrupted: int
    stopped: int
    cancelled: int
    left_ms: int | None


class JobProgress(TypedDict):
    """The dict that `app.progress` returns. It has no arguments, results, errors or logs.

    Attributes:
        state: "waiting", "running", "done", "dead" (failed permanently), "cancelled" or "expired".
            A job may be waiting for a relay, a worker, a limit, its start time or a retry. A
            durable function is also running while one of its descendants is. A job is "done" when
            it has succeeded itself, even if its spawned jobs still wait.
        done: the first number of the unfinished job's last `ctx.progress` call. Without one, the
            number of its descendants that have succeeded.
        total: the second number, or the number of descendants. Both are 0 if there is neither.
        descendants: the counts of the jobs that it has spawned or has as children, at any depth,
            as in `RunProgress`. The key is missing if there are none.
    """

    state: ProgressState
    done: int
    total: int
    descendants: NotRequired[DescendantCounts]


async def read_progress(handle: AsyncJobHandle[Any]) -> JobProgress:
    """Return the state and progress of a job; raise UnknownJob if it does not exist."""
    status = await handle.status()
    report, counts = await read_shown_progress(handle, status)
    if report is None and status.state is State.RUNNING:
        status = await handle.status()  # it may have ended meanwhile, which deletes its report
        if status.state in ENDED:
            report, counts = await read_shown_progress(handle, status)
    state: ProgressState = "running" if is_working(status, counts) else "waiting"
    progress = JobProgress(
        state=cast("ProgressState", status.state.label) if status.state in ENDED else state,
        done=report.done if report else 0,
        total=report.total if report else 0,
    )
    if counts is not None:
        progress["descendants"] = describe_counts(counts)
    return progress


def is_working(status: JobStatus, counts: RunProgress | None) -> bool:
    """Tell whether a job runs, or is unfinished while one of its descendants runs."""
    has_running_descendant = counts is not None and counts.running > 0
    return status.state is State.RUNNING or (status.state not in ENDED and has_running_descendant)


def describe_counts(counts: RunProgress) -> DescendantCounts:
    """Return the counts as a dict that can be shown to the job's owner."""
    names = DescendantCounts.__annotations__
    return cast("DescendantCounts", {name: getattr(counts, name) for name in names})


async def read_shown_progress(
    handle: AsyncJobHandle[Any], status: JobStatus
) -> tuple[Progress | None, RunProgress | None]:
    """Return the job's own report or else that of its descendants, and their counts."""
    report = None if status.state in ENDED else await handle._read_report()
    counts = await count_if_permitted((await handle._get_store()).job_space, status)
    return report or as_report(counts), counts
