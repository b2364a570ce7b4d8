"""Continues a run whose spawned jobs were stopped or have failed, without repeating its job.

A job that is counted as `cancelled` cannot be continued, so its run can be `done` without it. A run
also waits at most an hour for a chain in which each job spawns the next.
"""

from collections.abc import Sequence
from typing import Literal, get_args

from coord.errors import Refused
from coord.workers.jobs.families.index import ResumeKind
from coord.workers.jobs.families.stops import count_resumable
from coord.workers.jobs.job import enqueued_revision
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.jobs.run_info import due_text
from coord.workers.schedules.edits.history import last_schedule, read_history
from coord.workers.schedules.edits.repeated_sends import (
    find_rescheduled_run,
    is_planned_for_everybody,
)
from coord.workers.schedules.keys import SchedulePlaces
from coord.workers.schedules.schedule import Schedule
from coord.workers.schedules.scheduler.corrections import find_correction
from coord.workers.schedules.scheduler.requested_runs import request_stop
from coord.workers.schedules.scheduler.runs import RunRecord
from coord.workers.schedules.scheduler.spawned_jobs import (
    find_repetition,
    find_resumable_run,
    resume_spawned_jobs,
    with_progress,
)
from coord.workers.timetable.intervals import Fired, StartedId, read_fired
from coord.workers.timetable.times import iso

Remedy = Literal["stopped", "failed", "interrupted", "corrected"]
"""Enqueueing one kind of a run's jobs again, or sending the corrected text to the rest."""


async def continue_run(
    job_space: JobSpace, name: str, run_id: str, kind: ResumeKind, *, force: bool = False
) -> StartedId:
    """Enqueue one kind of a run's jobs again; see `ScheduleStore.continue_run`."""
    fired, _ = await find_resumable_run(job_space, name, run_id, kind)
    if not force:
        await _check_still_wanted(job_space, name, fired, kind)
    with if_permitted():
        await resume_spawned_jobs(job_space, name, fired, kind)
        return fired.job_id
    # The user lacks a permission for that, so ask the steward. With `resume`, this request
    # resumes the jobs instead of stopping them.
    await request_stop(job_space, name, fired.number, "", resume=kind)
    return fired.job_id


async def find_outdated_version(job_space: JobSpace, name: str, fired: Fired) -> Schedule | None:
    """Return a schedule as it started a run, if its call or parameters have changed since.

    Returns None too if the schedule's history no longer reaches back to the run.
    """
    revision = enqueued_revision(str(fired.job_id).partition(":")[2].encode())
    versions = await read_history(job_space.client, SchedulePlaces(job_space.places), name)
    original = last_schedule([version for version in versions if version.revision <= revision])
    current = last_schedule(versions)
    return original if original and current and not original.starts_the_same(current) else None


async def why_not_correctable(job_space: JobSpace, name: str, run_id: str) -> str:
    """Return why a corrected text cannot be sent only to the rest of a run; "" if it can."""
    try:
        fired, _ = await find_resumable_run(job_space, name, run_id, "stopped", "failed")
        await find_correction(job_space, name, fired)
    except Refused as error:
        return str(error)
    return ""


async def read_remedies(
    job_space: JobSpace, name: str, runs: Sequence[RunRecord]
) -> dict[str, list[Remedy]]:
    """Return how a person can complete each of some runs that have unsent jobs, by their IDs."""
    incomplete = {run.number: kinds for run in runs if (kinds := _list_unsent_kinds(run))}
    if not incomplete:
        return {}
    fired_runs = await read_fired(job_space.client, job_space.places, name, min(incomplete) - 1)
    return {
        str(fired.job_id): await _list_remedies(
            job_space, name, fired, fired_runs, incomplete[fired.number]
        )
        for fired in fired_runs
        if fired.number in incomplete
    }


def _list_unsent_kinds(run: RunRecord) -> list[Remedy]:
    progress = run.progress
    return [kind for kind in get_args(ResumeKind) if progress and count_resumable(progress, kind)]


async def _list_remedies(
    job_space: JobSpace, name: str, fired: Fired, fired_runs: Sequence[Fired], kinds: list[Remedy]
) -> list[Remedy]:
    if await find_repetition(job_space, name, fired, fired_runs):
        return []
    if "stopped" in kinds and await find_rescheduled_run(job_space, name, fired):
        return []
    is_outdated = await find_outdated_version(job_space, name, fired) is not None
    if is_outdated and not await why_not_correctable(job_space, name, fired.job_id):
        return [*kinds, "corrected"]
    return kinds


async def _check_still_wanted(
    job_space: JobSpace, name: str, fired: Fired, kind: ResumeKind
) -> None:
    """Raise Refused if a run may be continued only by force."""
    await _check_not_corrected(job_space, name, fired, kind)
    await _check_not_rescheduled(job_space, name, fired, kind)


async def _check_not_corrected(
    job_space: JobSpace, name: str, fired: Fired, kind: ResumeKind
) -> None:
    """Raise Refused if a run's jobs would send what somebody has corrected since."""
    if await find_outdated_version(job_space, name, fired) is None:
        return
    command = f"coord schedule continue {name} --run {fired.job_id}"
    if await why_not_correctable(job_space, name, fired.job_id):
        again = "" if fired.firing.is_for_now else f" --due {iso(fired.firing.due_unix_ms)} --again"
        remedy = f"To send the new ones to all recipients, use `coord schedule run {name}{again}`"
    else:
        remedy = f"To send the new ones to the rest, use `{command} --corrected`"
    option = "" if kind == "stopped" else f" --{kind}"
    raise Refused(
        f"schedule {name} was corrected after run {fired.job_id} started, and its {kind} jobs "
        f"have the old arguments; nothing was started. {remedy}. To send the old ones, use "
        f"`{command}{option} --force` (force=True)"
    )


async def _check_not_rescheduled(
    job_space: JobSpace, name: str, fired: Fired, kind: ResumeKind
) -> None:
    """Raise Refused if a stopped run was given a new time, at which it goes to everybody.

    Failed jobs can still be retried, because a job that sets its own next `at` also keeps its
    occurrence, although each of its runs does other work.
    """
    if kind != "stopped":
        return
    if later := await find_rescheduled_run(job_space, name, fired):
        repetition = f"was repeated at a new time as {later.job_id}"
    elif await is_planned_for_everybody(job_space, name):
        repetition = "is scheduled again for all recipients"
    else:
        return
    raise Refused(
        f"run {fired.job_id} of {name} {repetition}, so its stopped jobs would repeat that work; "
        "nothing was started. To start them anyway, use "
        f"`coord schedule continue {name} --run {fired.job_id} --force` (force=True)"
    )


async def find_missing_kinds(
    job_space: JobSpace, name: str, run: RunRecord
) -> Sequence[ResumeKind]:
    """Return the kinds of jobs that a repair of a run enqueues: never the interrupted ones.

    Raises:
        Refused: there are none, or they cannot be continued.
    """
    (run,) = await with_progress(job_space, name, [run])
    kinds: list[ResumeKind] = ["stopped", "failed"]
    if kinds := [kind for kind in kinds if run.progress and getattr(run.progress, kind)]:
        fired, _ = await find_resumable_run(job_space, name, run.id, kinds[0])
        await _check_still_wanted(job_space, name, fired, kinds[0])
        return kinds
    raise Refused(
        f"the run of {due_text(run.due)} has no stopped or failed jobs: {run.progress}. To repeat "
        f"its interrupted jobs, use `coord schedule continue {name} --run {run.id} --interrupted`"
    )
