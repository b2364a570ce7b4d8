"""Stops the unfinished runs of a paused or removed schedule, or warns about them.

Without `stop_runs`, the call warns about unfinished runs and about the backfill. When a person
makes the call, it also searches up to 2,000 unfinished jobs for jobs that the runs spawned. An edit
of the function, arguments or parameters warns about unfinished runs that still have the old values.

Stopping reads all unfinished and dead jobs of the space, and also works after a removal. Failed
pipelines and dead durable functions are kept, because a repair needs their completed work. Resuming
the schedule restarts neither the runs nor the backfill. The jobs that a run has spawned are kept,
so that a person can continue the run; see `scheduler.spawned_jobs`.
"""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial

from coord.errors import CoordError, MaybeDone, Refused
from coord.recipes.errors import Contended
from coord.recipes.parts.interfaces import only
from coord.workers.errors import NoBackfill, UnknownSchedule
from coord.workers.jobs.activity import is_person
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.families.counts import read_progress
from coord.workers.jobs.job import JobId
from coord.workers.jobs.job_space import TRIES_MAX
from coord.workers.jobs.operations.purge import newest_first, read_order_limits
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.schedules.edits.edits import EditAuthor, EditContext
from coord.workers.schedules.manual_runs.backfills import set_backfill_paused
from coord.workers.schedules.manual_runs.lookup import known_schedule
from coord.workers.schedules.manual_runs.single_run import try_replace
from coord.workers.schedules.schedule import Cause
from coord.workers.schedules.scheduler.replaced_runs import NotWaiting
from coord.workers.schedules.scheduler.requested_runs import request_stop
from coord.workers.schedules.scheduler.runs import RunRecord
from coord.workers.schedules.scheduler.spawned_jobs import SpawnedBy
from coord.workers.schedules.scheduler.stored_form import decode_backfill, decode_state
from coord.workers.schedules.scheduler.unfinished_runs import (
    ALL_RUNS,
    StoppedRuns,
    Wanted,
    end_started,
    find_started,
    read_active_runs,
    read_unfinished_runs,
    runs_up_to,
    sample_started,
    stop_one,
)
from coord.workers.timetable.intervals import StartedId, read_fired

IDS_LISTED = 3  # how many run IDs a warning lists


async def stop_runs(context: EditContext, wanted: Wanted, by: str) -> dict[str, StoppedRuns]:
    """Stop the wanted runs, and return the counts for each schedule that had any.

    A schedule's backfill is paused first unless only one run is wanted, so that it starts no
    further runs. The steward stops the runs that this role may not cancel.
    """
    job_space = context.job_space
    author = await context.with_user(EditAuthor("stop", by))
    reason = f"{author.by or author.user} has stopped the runs of its schedule"

    async def pause_backfill(name: str) -> None:
        # Values up to ALL_RUNS select several runs; see `runs_up_to`.
        if wanted[name] <= ALL_RUNS and await _is_backfilling(context, name):
            with suppress(NoBackfill, UnknownSchedule):
                await set_backfill_paused(context, name, paused=True)

    async def stop(run_id: str) -> None:
        if (name := owners[run_id]) not in denied:
            with if_permitted():
                counts = await stop_one(job_space, run_id, reason)
                stopped[name] = stopped.get(name, StoppedRuns()) + counts
                return
            denied.add(name)

    async def ask_steward(name: str) -> None:
        counts = await request_stop(job_space, name, wanted[name], reason)
        stopped[name] = stopped.get(name, StoppedRuns()) + counts

    stopped: dict[str, StoppedRuns] = {}
    denied: set[str] = set()  # schedules whose runs only the steward may stop
    spawning_runs: dict[str, str] = {}
    if wanted:
        await with_each([*wanted], pause_backfill)
        async for ids_by_name in find_started(job_space, wanted):
            # All together, since schedules may share an order key.
            owners = {
                run_id: name
                for name in ids_by_name
                if name not in denied
                for run_id in ids_by_name[name]
            }
            spawning_runs |= {run: owners[run] for run in owners if isinstance(run, SpawnedBy)}
            await end_started(job_space, [*owners], stop)
            denied_owners = {run_id: name for run_id, name in owners.items() if name in denied}
            limits = await read_order_limits(
                job_space, [run_id for run_id in denied_owners if isinstance(run_id, JobId)]
            )
            for names in _order_stop_requests(denied_owners, limits):
                await with_each(names, ask_steward)
    progresses = await read_progress(job_space, [*spawning_runs])
    for name, progress in zip(spawning_runs.values(), progresses, strict=True):
        if progress is not None:
            ending = progress.waiting + progress.interrupted
            counts = StoppedRuns(ending=ending, done=progress.done, stopped=progress.stopped)
            stopped[name] = stopped.get(name, StoppedRuns()) + counts
    return stopped


async def resend(
    context: EditContext, name: str, run_id: str, revision: int | None, by: str
) -> StartedId | None:
    """Replace a schedule's only unfinished run, or else stop it; see `ScheduleStore.resend`."""
    for _attempt in range(TRIES_MAX):
        snapshot = await known_schedule(context, name)
        runs = await read_unfinished_runs(context.job_space, name)
        if [run.id for run in runs] != [run_id]:
            raise Refused(f"run {run_id} is not the only unfinished run; nothing was stopped")
        if revision not in (None, snapshot.revision):
            raise Refused("the schedule has been edited again; nothing was stopped")
        number = runs[0].number
        old, *_ = await read_fired(context.client, context.places.space, name, number - 1)
        try:
            if new_id := await try_replace(context, snapshot, old):
                return new_id
        except NotWaiting:
            await stop_runs(context, {name: number}, by)
            return None
    raise Contended


def _order_stop_requests(
    owners: Mapping[str, str], limits: Mapping[JobId, str]
) -> Iterator[list[str]]:
    """Yield groups of schedules in the order in which their runs should be stopped.

    The steward stops one schedule at a time, and cancelling the first job of an order key would let
    the next job start. A schedule therefore comes after those that wait for its jobs. Schedules
    that wait for each other share a group.
    """
    front_by_limit = {limits[job_id]: owners[job_id] for job_id in newest_first(limits)}
    waits = {(owners[job_id], front_by_limit[limit]) for job_id, limit in limits.items()}
    remaining = {*owners.values()}
    while remaining:
        awaited = {front for name, front in waits if name in remaining and name != front}
        group = remaining - awaited or remaining
        yield sorted(group)
        remaining = remaining - group


async def stop_or_report_runs(
    context: EditContext,
    stopped: Mapping[str, int],
    by: str,
    *,
    stop: bool,
    removed_pushes: Sequence[str] = (),
) -> dict[str, list[str]]:
    """Stop the runs of edited schedules if `stop` is set; return warnings by schedule.

    Without `stop`, the warnings describe the work that continues. `stopped` maps a paused or
    removed schedule to 0, and a corrected schedule to the revision of the correction. Runs that
    started after a correction are not stopped. If a person has removed the single pushes
    `removed_pushes`, their own jobs are cancelled even without `stop`, unless they have started.

    Raises:
        MaybeDone: stopping the runs failed, although the edits were saved.
    """
    names = [*stopped]
    try:
        if stop:
            runs = await with_each(
                names, lambda name: _select_runs_before(context, name, stopped[name])
            )
            counts_by_name = await stop_runs(context, dict(zip(names, runs, strict=True)), by)
            return {
                name: [counts.warning] for name, counts in counts_by_name.items() if counts.warning
            }
        if is_person(by):
            await _cancel_waiting_pushes(context, removed_pushes, by)
        # A program may remove thousands one by one, and should not search the queues for each.
        wanted = dict.fromkeys(names, ALL_RUNS)
        jobs = await sample_started(context.job_space, wanted) if names and is_person(by) else {}
        warnings = await with_each(
            names, lambda name: _describe_unfinished_work(context, name, jobs.get(name, ()))
        )
    except CoordError as error:
        failure = f"the change was saved, but unfinished runs may continue: {error}"
        if stop:
            raise MaybeDone(failure) from error
        warnings = [[failure] for _ in names]
    return {name: texts for name, texts in zip(names, warnings, strict=True) if texts}


async def _cancel_waiting_pushes(context: EditContext, names: Sequence[str], by: str) -> None:
    """Cancel the scheduled runs of some single pushes that no worker has started yet."""
    unfinished = await with_each(names, partial(read_unfinished_runs, context.job_space))
    waiting = {
        name: run.number
        for name, runs in zip(names, unfinished, strict=True)
        for run in runs
        if run.state == "waiting" and run.cause in (Cause.DUE, Cause.BUFFERED)
    }
    if waiting:
        await stop_runs(context, waiting, by)


async def _select_runs_before(context: EditContext, name: str, revision: int) -> int:
    """Return the `Wanted` value for the runs started up to a revision; all runs for 0."""
    if not revision:
        return ALL_RUNS
    kv = only(await context.client.get(context.places.state(name), revision=revision))
    state = decode_state(kv.value, None) if kv else None
    return runs_up_to(state.firings) if state else ALL_RUNS


async def _describe_unfinished_work(
    context: EditContext, name: str, jobs: Sequence[str]
) -> list[str]:
    """Return warnings about a schedule's runs, spawned `jobs` and backfill that continue."""
    warnings = []
    active_runs = await read_active_runs(context.job_space, name)
    runs = [run for run in active_runs if not run.has_ended]
    if retries := [run for run in runs if _is_scheduled_retry(run)]:
        subject = "1 run is" if len(retries) == 1 else f"{len(retries)} runs are"
        warnings.append(
            f"{subject} retrying, but no further attempt starts while the schedule is paused or "
            f"removed: {_list_ids(retries)}"
        )
    if others := [run for run in runs if not _is_scheduled_retry(run)]:
        subject = "1 run has" if len(others) == 1 else f"{len(others)} runs have"
        warnings.append(
            f"{subject} not ended, and will continue unless you stop its runs: {_list_ids(others)}"
        )
    waiting = sum(run.progress.waiting for run in active_runs if run.progress)
    if other_count := max(waiting, len({*jobs} - {run.id for run in runs})):
        warnings.append(
            f"other jobs of its runs continue unless you stop its runs: at least {other_count}"
        )
    if await _is_backfilling(context, name):
        warnings.append("its backfill continues unless you stop its runs")
    return warnings


def _is_scheduled_retry(run: RunRecord) -> bool:
    """Tell whether a pause stops the next attempt of a run; see `claiming.scheduled_retries`."""
    return run.is_retrying and run.cause in (Cause.DUE, Cause.BUFFERED)


def _list_ids(runs: Sequence[RunRecord]) -> str:
    return ", ".join(run.id for run in runs[-IDS_LISTED:])


async def _is_backfilling(context: EditContext, name: str) -> bool:
    kv = only(await context.client.get(context.places.backfill(name)))
    return bool(kv and (backfill := decode_backfill(kv.value)) and not backfill.paused)
