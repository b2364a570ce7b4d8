"""Continues a run whose spawned jobs were stopped or have failed, without repeating its job.

A job that is counted as `cancelled` cannot be continued, so its run can be `done` without it. A run
also waits at most an hour for a chain in which each job spawns the next.
"""

from collections.abc import Sequence

from coord.errors import Refused
from coord.workers.jobs.families.counts import RunProgress
from coord.workers.jobs.families.index import ResumeKind
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.jobs.run_info import due_text
from coord.workers.schedules.scheduler.requested_runs import request_stop
from coord.workers.schedules.scheduler.runs import RunRecord
from coord.workers.schedules.scheduler.spawned_jobs import (
    find_resumable_run,
    resume_spawned_jobs,
    with_progress,
)
from coord.workers.timetable.intervals import StartedId


async def continue_run(job_space: JobSpace, name: str, run_id: str, kind: ResumeKind) -> StartedId:
    """Enqueue one kind of a run's jobs again; see `ScheduleStore.continue_run`."""
    fired, _ = await find_resumable_run(job_space, name, run_id, kind)
    with if_permitted():
        await resume_spawned_jobs(job_space, name, fired, kind)
        return fired.job_id
    # The user lacks a permission for that, so ask the steward. With `resume`, this request
    # resumes the jobs instead of stopping them.
    await request_stop(job_space, name, fired.number, "", resume=kind)
    return fired.job_id


async def find_missing_kinds(
    job_space: JobSpace, name: str, run: RunRecord
) -> Sequence[ResumeKind]:
    """Return the kinds of jobs that a repair of a run enqueues: never the interrupted ones.

    Raises:
        Refused: there are none.
    """
    (run,) = await with_progress(job_space, name, [run])
    kinds: list[ResumeKind] = ["stopped", "failed"]
    if kinds := [kind for kind in kinds if run.progress and getattr(run.progress, kind)]:
        return kinds
    raise Refused(
        f"the run of {due_text(run.due)} has no stopped or failed jobs: {run.progress}. To repeat "
        f"its interrupted jobs, use `coord schedule continue {name} --run {run.id} --interrupted`"
    )


def describe_repeat(run: RunRecord, progress: RunProgress) -> str:
    """Return a warning that a new run repeats what the spawned jobs of a run have done."""
    return (
        f"{progress.done:,} of the {progress.total:,} jobs of the run of {due_text(run.due)} are "
        "already done, and a new run sends to their recipients a second time"
    )
