"""Prepares a run that goes only to the recipients whom an earlier run has missed.

The steward selects those recipients; see `jobs.operations.unsent_jobs`.
"""

from collections.abc import Sequence
from contextlib import aclosing

from attrs import evolve, frozen
from msgspec.structs import replace

from coord.errors import Refused
from coord.workers.functions.catalog import read_catalog
from coord.workers.jobs.calls.options import ARGS
from coord.workers.jobs.families.counts import RunProgress, count_family, read_progress
from coord.workers.jobs.families.index import FamilyKeys
from coord.workers.jobs.job import Job
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.operations.unsent_jobs import find_unsent_job, iter_unsent_jobs
from coord.workers.jobs.run_info import Correction, has_per_run_key, key_header_of
from coord.workers.schedules.schedule import ScheduleState
from coord.workers.schedules.scheduler.spawned_jobs import family_of, has_reached_nobody
from coord.workers.timetable.intervals import Fired, Interval, read_fired

SAMPLED_JOBS = 1_000


@frozen
class LastPush:
    """The last run of a schedule that may have reached somebody, with its spawned jobs."""

    fired: Fired
    progress: RunProgress | None
    is_stopped: bool


async def read_last_push(job_space: JobSpace, name: str) -> LastPush | None:
    """Return the last run of a schedule that may have reached somebody; None if there is none."""
    for fired in reversed(await read_fired(job_space.client, job_space.places, name)):
        if not await has_reached_nobody(job_space, name, fired):
            run = family_of(name, fired)
            (progress,) = await read_progress(job_space, [run])
            if progress is None or progress.done + progress.cancelled == progress.total:
                return LastPush(fired, progress, is_stopped=False)
            stop = await job_space.client.get(FamilyKeys(job_space.places).stop(run))
            return LastPush(fired, progress, is_stopped=bool(stop.kvs or progress.stopped))
    return None


async def count_reached(job_space: JobSpace, name: str, fired: Fired) -> int:
    """Count the recipients that a run, and the runs that it corrects, have or may have reached."""
    return await _count_reached(job_space, await _read_chain(job_space, name, fired.number))


async def with_corrected_runs(
    job_space: JobSpace, name: str, number: int, progress: RunProgress
) -> RunProgress:
    """Add to the progress of a run the recipients that the runs which it corrects have reached."""
    earlier = await _count_reached(job_space, (await _read_chain(job_space, name, number))[1:])
    return evolve(progress, done=progress.done + earlier, total=progress.total + earlier)


async def _read_chain(job_space: JobSpace, name: str, number: int) -> list[str]:
    """Return the families of a run and of the runs that it corrects, newest first."""
    fired_runs = await read_fired(job_space.client, job_space.places, name)
    corrections = {family_of(name, each): each.firing._corrects for each in fired_runs}
    runs = [family_of(name, each) for each in fired_runs if each.number == number]
    while runs and (correction := corrections.get(runs[-1])):
        runs.append(correction.family)
    return runs


async def _count_reached(job_space: JobSpace, runs: Sequence[str]) -> int:
    progresses = filter(None, await read_progress(job_space, runs)) if runs else ()
    return sum(progress.done + progress.interrupted for progress in progresses)


async def with_recipients(
    job_space: JobSpace, name: str, state: ScheduleState, interval: Interval
) -> Interval:
    """Return a run that is about to start as a correction, if an edit has asked for that."""
    next_send = state._next_send_for(interval.occurrence_unix_ms)
    if next_send is None or next_send.to == "everybody" or interval._is_again or interval._corrects:
        return interval
    push = await read_last_push(job_space, name)
    if push is None or not (push.is_stopped or next_send.to == "rest"):
        return interval
    return replace(interval, _corrects=await build_correction(job_space, name, push.fired))


async def build_correction(job_space: JobSpace, name: str, fired: Fired) -> Correction:
    """Return how a new run reaches only the recipients that a run has missed, if there are any."""
    run = family_of(name, fired)
    if fired.firing._corrects:
        return Correction(run, fired.firing._corrects.key_header)
    job = await find_unsent_job(job_space, run)
    return Correction(run, key_header_of(job) if job else "")


async def find_correction(job_space: JobSpace, name: str, fired: Fired) -> Correction:
    """Like `build_correction`, for a run that has ended.

    Raises:
        Refused: its jobs do not identify their recipients, or some still wait.
    """
    counts = await count_family(job_space, family_of(name, fired))
    if counts is None or counts.waiting:
        raise Refused(f"run {fired.job_id} of {name} is not stopped as a whole; stop it first")
    if why := await why_recipients_unknown(job_space, name, fired):
        raise Refused(why)
    return await build_correction(job_space, name, fired)


async def why_recipients_unknown(job_space: JobSpace, name: str, fired: Fired) -> str:
    """Return why the unsent jobs of a run do not identify their recipients; "" if they do."""
    catalog = await read_catalog(job_space.client, job_space.places)
    samples: dict[str, Job] = {}
    async with aclosing(iter_unsent_jobs(job_space, family_of(name, fired))) as jobs:
        # The rest is only sampled. A job without a key is never replaced, and never sent twice.
        for _ in range(SAMPLED_JOBS):
            if (job := await anext(jobs, None)) is None:
                break
            samples[job.name] = job
    for job in samples.values():
        unique = options.unique if (options := catalog.options(job.name)) else None
        if job._lineage.ancestors:
            return f"its {job.name} jobs were not spawned by the scheduled job itself"
        if not has_per_run_key(job) or job.unique_until_unix_ms or (unique and unique.key == ARGS):
            return (
                f"its {job.name} jobs do not say who their recipient is, so nobody can tell who "
                'has the message. They need a key such as Unique(key="{device}", per_run=True), '
                "without a window"
            )
    return ""
