"""Finds and removes what an earlier run leaves behind: its job and its child jobs."""

from collections.abc import Sequence

from coord.client import ops
from coord.errors import CoordError, Refused
from coord.process.event_log import EventLog
from coord.protocol.requests import Compare, Txn, TxnOp
from coord.recipes.parts.interfaces import only
from coord.workers.errors import NothingToRetry, PipelineStillRunning
from coord.workers.jobs.job import JobId
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.lifecycle.transitions import PendingTxn, purge_dead
from coord.workers.jobs.operations.cancellation import WAITING, cancelled
from coord.workers.jobs.operations.old_children import (
    OldChild,
    blocking_children,
    cancel_replaced,
    check_none_continues,
    read_all_unfinished_children,
    read_unfinished_children,
)
from coord.workers.jobs.queries.lookup import find
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.jobs.run_info import run_of
from coord.workers.jobs.states import ENDED, State
from coord.workers.pipelines.journals import find_kept_journals
from coord.workers.pipelines.keys import PipelinePlaces
from coord.workers.pipelines.results import endings
from coord.workers.pipelines.run import RunState, decode_run
from coord.workers.pipelines.run_steps import detect_recorded_steps, read_step_notes
from coord.workers.schedules.scheduler.intervals import FAILED
from coord.workers.schedules.scheduler.runs import read_outcomes
from coord.workers.timetable.intervals import (
    Cause,
    Interval,
    read_fired_for,
    started_id,
)
from coord.workers.timetable.times import iso

log = EventLog("schedules")


class NotWaiting(Refused):
    """A run cannot be replaced in one transaction, because that could not end its job."""


async def with_cancellation(
    job_space: JobSpace, schedule: str, start: PendingTxn, run_id: str
) -> PendingTxn:
    """Return the transaction that starts a run, extended to cancel the waiting job of another.

    Raises:
        NotWaiting: `run_id` is no waiting job of this schedule, or it may have undos to run.
    """
    job_id = started_id(run_id)
    status = await find(job_space, job_id) if isinstance(job_id, JobId) else None
    job = status.job if status and status.state in WAITING else None
    run = run_of(job) if job and not job.is_durable else None
    if not (status and job and run and run.schedule == schedule):
        raise NotWaiting(f"run {run_id} is not a waiting job of schedule {schedule}")
    cancel = await cancelled(job_space, status, "it was sent again with the current settings")
    # The old job releases the schedule's unique key in this transaction.
    released = job_space.places.unique(job.unique) if job.unique else None
    compare = (condition for condition in start.compare if condition.key != released)
    return PendingTxn((*compare, *cancel.compare), (*start.ops, *cancel.ops))


async def build_supersede_ops(
    job_space: JobSpace, schedule: str, interval: Interval
) -> list[TxnOp]:
    """Return the extra operations for a new run that replaces a failed run.

    They delete a dead job, because retrying that job later would run its scheduled time twice.

    Raises:
        PipelineStillRunning, NothingToRetry: the failed run was retried in the meantime.
        Refused: the failed run is a pipeline that has recorded steps by now. 0.6.0 replaced
            pipelines that had none.
    """
    failed_id = interval.replaces
    if isinstance(run_id := started_id(failed_id), JobId):
        job_status = await find(job_space, run_id)
        if job_status is not None and job_status.state is State.DEAD:
            move = purge_dead(job_space.places, job_status.id, job_status.kv, job_status.job)
            return [ops.txn(move.compare, move.ops)]
        is_unfinished = job_status is not None and job_status.state not in ENDED
        if is_unfinished or await _has_succeeded(job_space, schedule, interval):
            raise NothingToRetry(f"job {failed_id} was retried meanwhile")
        return []
    if (
        await job_space.client.get(PipelinePlaces(job_space.places).run(failed_id), count_only=True)
    ).count:
        raise PipelineStillRunning
    if await detect_recorded_steps(job_space, failed_id):
        raise Refused(
            f"no new run was started: pipeline {failed_id} was retried in the meantime, and "
            "recorded steps that a new run would repeat; check it with `coord pipeline show "
            f"{failed_id}`"
        )
    return []


def conditions_of(purge: Sequence[TxnOp]) -> list[Compare]:
    """Return the conditions that the dead job which `purge` deletes has not been retried."""
    return [*step.compare for step in purge if isinstance(step, Txn)]


async def _has_succeeded(job_space: JobSpace, schedule: str, interval: Interval) -> bool:
    """Tell whether the run to be replaced has succeeded.

    Raises:
        Refused: the history has dropped the run, and its job does not show a failure. The job of a
            stopped run may be done too, and that of a successful run may have been deleted.
    """
    runs = await read_fired_for(job_space.client, job_space.places, schedule, interval.due_unix_ms)
    number = next((run.number for run in runs if run.job_id == interval.replaces), 0)
    (outcome,) = await read_outcomes(job_space, [(schedule, number, interval.replaces)])
    if not number and outcome.state not in FAILED:
        raise Refused(
            f"the history no longer shows whether job {interval.replaces} was retried "
            "successfully. To run its due time anyway, use `coord schedule run` with --due and "
            "--again"
        )
    return outcome.state == "done"


async def read_children_by_due(job_space: JobSpace, schedule: str) -> dict[int, list[JobStatus]]:
    """Return the unfinished child jobs of a schedule's runs, by scheduled time."""
    children: dict[int, list[JobStatus]] = {}
    for child in await read_all_unfinished_children(job_space):
        run = run_of(child.job) if child.job else None
        if run is not None and run.schedule == schedule:
            children.setdefault(run.due_unix_ms, []).append(child)
    return children


async def replaced_children(job_space: JobSpace, schedule: str, due_unix_ms: int) -> list[OldChild]:
    """Return the child jobs that a new run replaces; raise Refused if any would continue."""
    children = (await read_children_by_due(job_space, schedule)).get(due_unix_ms, [])
    return await check_none_continues(job_space, children, iso(due_unix_ms))


async def find_children_blocking_backfill(
    job_space: JobSpace, schedule: str, intervals: Sequence[Interval]
) -> list[JobId]:
    """Return the children of earlier runs that must end before a backfill starts these runs.

    The request was checked too, but an earlier run may have enqueued children since then.
    """
    repeated_times: list[int] = []
    for interval in intervals:
        if interval.cause is Cause.BACKFILL and not (interval.continues or interval.stage):
            earlier_runs = await read_fired_for(
                job_space.client, job_space.places, schedule, interval.due_unix_ms
            )
            if any((await read_step_notes(job_space, schedule, earlier_runs)).values()):
                repeated_times.append(interval.due_unix_ms)
    if repeated_times:
        with if_permitted():
            by_due = await read_children_by_due(job_space, schedule)
            children = [*by_due.get(due, ()) for due in repeated_times]
            return await blocking_children(job_space, children)
    return []


async def find_leftover_children(
    job_space: JobSpace, schedule: str, interval: Interval
) -> list[JobId]:
    """Return the children of failed or stopped functions that a new run will enqueue again.

    Call this before starting the run, because the start deletes the dead parent job. Cancel the
    children only if the run does start.
    """
    children: list[JobId] = []
    if interval.is_for_the_past and not (interval.continues or interval.stage):
        with if_permitted():
            runs = await read_fired_for(
                job_space.client, job_space.places, schedule, interval.due_unix_ms
            )
            for run_id in dict.fromkeys(run.job_id for run in runs if run.firing.is_decisive):
                jobs = (
                    [run_id]
                    if isinstance(run_id, JobId)
                    else await _read_unsuccessful_jobs(job_space, run_id)
                )
                for parent in await find_kept_journals(job_space.client, job_space.places, jobs):
                    children += await read_unfinished_children(job_space, parent.id)
    return children


async def _read_unsuccessful_jobs(job_space: JobSpace, pipeline: str) -> list[JobId]:
    """Return the jobs of an ended pipeline that did not succeed."""
    kv = only(await job_space.client.get(PipelinePlaces(job_space.places).end(pipeline)))
    run = decode_run(kv.value) if kv else None
    return [
        JobId.parse(job)
        for stage in (run.stages if run and run.state is not RunState.DONE else ())
        for state in (State.DEAD, State.CANCELLED, State.EXPIRED)
        async for job, _ in endings(
            job_space.client, job_space.places, pipeline, stage, state=state
        )
    ]


async def cancel_leftover_children(job_space: JobSpace, children: Sequence[JobId]) -> None:
    """Cancel the leftover children of a replaced run. An error is logged, not raised."""
    try:
        await cancel_replaced(job_space, children)
    except CoordError as error:
        log.warning("children of the old run may continue", first=children[0], error=str(error))
