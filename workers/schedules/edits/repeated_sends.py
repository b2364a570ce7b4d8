"""Warns when a new run would reach the recipients of an earlier run a second time."""

from collections.abc import Iterable

from coord.workers.jobs.families.counts import RunProgress
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.run_info import due_text
from coord.workers.schedules.edits.history import read_last_edits
from coord.workers.schedules.edits.occurrence_status import read_series
from coord.workers.schedules.keys import SchedulePlaces
from coord.workers.schedules.occurrences.identities import EDITS_READ, Identities
from coord.workers.schedules.occurrences.series import Series
from coord.workers.schedules.pauses.gaps import is_skipped
from coord.workers.schedules.schedule import Occurrence, Schedule
from coord.workers.schedules.scheduler.runs import RunRecord, read_runs_of
from coord.workers.schedules.scheduler.spawned_jobs import with_progress
from coord.workers.timetable.intervals import Fired, read_fired


def describe_repeat(run: RunRecord, progress: RunProgress) -> str:
    """Return a warning that a new run repeats what the spawned jobs of a run have done."""
    return (
        f"{progress.done:,} of the {progress.total:,} jobs of the run of {due_text(run.due)} are "
        "already done, and a new run sends to their recipients a second time"
    )


async def find_repeated_runs(
    job_space: JobSpace, series: Series, schedule: Schedule, occurrences: Iterable[Occurrence]
) -> list[tuple[RunRecord, RunProgress]]:
    """Return the partly sent runs of those `occurrences` that `schedule` will run again.

    A pause makes no difference, because people pause a schedule to stop its run, and resume it.
    """
    fired_runs = [
        fired
        for occurrence in occurrences
        if occurrence.status == "scheduled" and occurrence.due_unix_ms > series.now_unix_ms
        if not is_skipped(schedule.rule, occurrence.due_unix_ms)
        for fired in series.runs_of(occurrence.ran_unix_ms)[-1:]
    ]
    runs = await read_runs_of(job_space, schedule.name, series.schedule.rule.zone, fired_runs)
    return [
        (run, run.progress)
        for run in await with_progress(job_space, schedule.name, runs)
        if run.progress and 0 < run.progress.done < run.progress.total
    ]


async def read_repeated_runs(
    job_space: JobSpace, schedule: Schedule
) -> list[tuple[RunRecord, RunProgress]]:
    """Return the partly sent runs whose occurrences an earlier edit has scheduled again."""
    series = await read_series(job_space, schedule)
    return await find_repeated_runs(job_space, series, schedule, series.identities.latest.values())


async def find_rescheduled_run(job_space: JobSpace, name: str, fired: Fired) -> Fired | None:
    """Return a later run of the same occurrence, to which an edit has given a new time; or None."""
    own_unix_ms = fired.firing.occurrence_unix_ms
    later_runs = await read_fired(job_space.client, job_space.places, name, fired.number)
    if not (own_unix_ms and later_runs):
        return None
    places = SchedulePlaces(job_space.places)
    identities = Identities(await read_last_edits(job_space.client, places, name, EDITS_READ))
    for later in later_runs:
        due = later.firing.occurrence_unix_ms
        if due and identities.of_run(due).id == identities.of_run(own_unix_ms).id:
            return later
    return None
