"""Checks whether a dead job may be retried, given its schedule and the jobs that created it.

A retried job still expires if no worker starts it in time, unless it is a durable function or the
retry was forced. A bulk retry lists the refused jobs and leaves them dead, including jobs of
pipeline stages. Repairing a pipeline only gives a warning, so that a user can pause a schedule
while repairing one of its runs.
"""

from collections.abc import Sequence

from attrs import evolve

from coord.client import ops
from coord.protocol.requests import Compare
from coord.recipes.parts.interfaces import only
from coord.workers.jobs.job import Job, enqueued_revision
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.queries.restarts import why_replaced, why_undone
from coord.workers.jobs.queries.status import JobStatus, is_stopped
from coord.workers.jobs.run_info import run_of
from coord.workers.schedules.checks import decode_schedule
from coord.workers.schedules.edits.history import read_history
from coord.workers.schedules.edits.occurrence_status import is_in_backfill
from coord.workers.schedules.edits.older_occurrences import edits_with_occurrences
from coord.workers.schedules.keys import SchedulePlaces
from coord.workers.schedules.occurrences.identities import Identities
from coord.workers.schedules.pauses.stops import is_paused
from coord.workers.schedules.scheduler.rerun_decision import Facts, Rerun, RerunDecision, decide
from coord.workers.schedules.scheduler.spawned_jobs import find_repetition
from coord.workers.schedules.scheduler.starting import no_new_backfill, read_schedule
from coord.workers.timetable.intervals import (
    NO_PIPELINE,
    Fired,
    decode_fired,
    read_fired,
)
from coord.workers.timetable.times import iso

_RETRY = Rerun(kind="send")


async def _why_unwanted(job_space: JobSpace, job_status: JobStatus) -> str:
    """Return an objection to a retry that does not depend on a schedule; "" if there is none."""
    if is_stopped(job_status):
        return "it was cancelled by tag after it had failed"
    job = job_status.job
    replaced = job and await why_replaced(job_space, job_status.id, job)
    return replaced or await why_undone(job_space, job_status)


async def find_retry_objection(
    job_space: JobSpace, job_status: JobStatus
) -> tuple[str, list[Compare]]:
    """Return why a dead job must not be retried, or "" and the guards for its retry.

    A retry is wrong if the job was cancelled by tag, replaced, undone or has expired, if its
    schedule was removed, paused or corrected, or if its occurrence was moved or has another run.
    """
    job = job_status.job
    places = SchedulePlaces(job_space.places)
    now = job_space.timer.now_unix_ms()
    if why := await _why_unwanted(job_space, job_status):
        return why, []
    run = None if job is None else run_of(job)
    if job is None or run is None or not run.schedule:
        return "", []
    name = run.schedule
    spec = only(await job_space.client.get(places.spec(name)))
    if spec is None or (current := decode_schedule(spec.value)) is None:
        return f"its schedule {name} was removed", []
    note = current.note and f" ({current.note})"
    if is_paused(current, now):
        return f"its schedule {name} is paused{note}", []
    # Compare the schedule with the version from which the run was started.
    fired = only(
        await job_space.client.get(places.fired_run(name, run.number), prefix=True, limit=1)
    )
    start_revision = (
        fired.create_revision if fired else enqueued_revision(job_status.id.item.encode())
    )
    history = (
        await read_history(job_space.client, places, name)
        if spec.mod_revision > start_revision
        else ()
    )
    at_start = next(
        (
            version.edit.schedule
            for version in reversed(history)
            if version.revision <= start_revision
        ),
        None,
    )
    if at_start and not at_start.starts_the_same(current):
        return f"its schedule {name} was corrected{note}, and it has the old arguments", []
    # Check whether the occurrence has moved, or has had another run since.
    own_run = decode_fired(places.fired_runs(name), fired) if fired else None
    replaced_due = own_run.firing.stands_for_unix_ms if own_run else 0
    due = replaced_due or run.due_unix_ms
    current_due = Identities(edits_with_occurrences(history, own_run)).of_run(due).due_unix_ms
    later_runs = await read_fired(job_space.client, job_space.places, name, run.number)
    reruns = await _select_reruns(job_space, job, own_run, later_runs, due)
    facts = Facts(
        "failed",
        elsewhere="" if current_due == due else "moved",
        has_newer_run=bool(reruns) and not reruns[-1].firing.continues,
    )
    decision = decide(_RETRY, facts)
    if decision is RerunDecision.SENDS_TWICE:
        return f"its occurrence of {name} was moved to {iso(current_due, current.rule.zone)}", []
    if decision is RerunDecision.REPLACED:
        last_run_id = reruns[-1].job_id
        how = "marked as done" if last_run_id == NO_PIPELINE else f"run again as {last_run_id}"
        return f"its due time of {name} was {how}", []
    if 0 < job.expires_unix_ms <= now:
        return f"its run of {name} has expired at {iso(job.expires_unix_ms, run.zone)}", []
    next_run_prefix = places.fired_run(
        name, (later_runs[-1].number if later_runs else run.number) + 1
    )
    # The retry must fail if the schedule is edited after these checks, or if another run starts,
    # which might be for the same occurrence.
    guards = [
        ops.modified(spec.key, "==", spec.mod_revision),
        ops.missing(next_run_prefix, prefix=True),
    ]
    # A backfill notices a retry only of the job that had its interval.
    if due != run.due_unix_ms and (snapshot := await read_schedule(job_space.client, places, name)):
        if (
            decide(_RETRY, evolve(facts, is_queued=is_in_backfill(snapshot, due)))
            is RerunDecision.UNDER_WAY
        ):
            return f"a backfill of {name} will run its occurrence", []
        guards.append(no_new_backfill(places, snapshot))
    return "", guards


async def _select_reruns(
    job_space: JobSpace, job: Job, own_run: Fired | None, later_runs: Sequence[Fired], due: int
) -> list[Fired]:
    """Return the later runs that do the work of a job: for its time, or as a correction."""
    run = run_of(job)
    assert run is not None
    reruns = [other for other in later_runs if other.firing.occurrence_unix_ms == due]
    if reruns or own_run is None or not job._spawned_in:
        return reruns
    corrections = [other for other in later_runs if other.firing._corrects]
    return [*filter(None, [await find_repetition(job_space, run.schedule, own_run, corrections)])]
