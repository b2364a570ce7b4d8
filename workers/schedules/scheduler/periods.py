"""Gives a run that is about to start the period that it covers.

Each run records its period, and a rerun keeps it. A moved occurrence keeps the period of its
original time. A new value of `covers` therefore applies only to scheduled times that have no
recorded period.

Runs from before you added `covers` are treated as if they had it. Corrections that coord could not
match before then appear as outdated runs.

The remaining jobs of an unfinished run get the period too, and keep their `Unique(per_run=True)`
keys. Its gates still wait for the same input.
"""

from msgspec.structs import replace

from coord.workers.gates.run_reads import RuleVersions
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.run_info import Period
from coord.workers.schedules.schedule import Overlap, Schedule
from coord.workers.timetable.coverage import CoverageHistory
from coord.workers.timetable.intervals import Interval, read_fired_for
from coord.workers.timetable.rule_versions import RuleVersion


async def with_period(job_space: JobSpace, schedule: Schedule, run: Interval) -> Interval:
    """Return a run with its period. A rerun keeps the period of the earlier run.

    There are three kinds of runs:

    - The scheduler's own run for a scheduled time.
    - A requested run for a past scheduled time (`is_for_the_past`), which may have run before.
    - A requested run that names no time (`is_for_now`). It is an additional run, unless it replaces
      the failed or missed run of the time `stands_for_unix_ms`.
    """
    if run.is_for_the_past and schedule.overlap is Overlap.MERGE:
        run = await _with_merged_times(job_space, schedule, run)
    if not schedule.covers or run.covered:
        return run
    is_replacement = run.is_for_now and bool(run.stands_for_unix_ms)
    due = run.stands_for_unix_ms if is_replacement else run.due_unix_ms
    may_be_rerun = run.is_for_the_past or is_replacement
    recorded = await _read_recorded_period(job_space, schedule, due) if may_be_rerun else None
    return replace(run, covered=recorded or await _compute_period(job_space, schedule, due))


async def _read_recorded_period(job_space: JobSpace, schedule: Schedule, due: int) -> Period | None:
    """Return the latest period that a run for a scheduled time has recorded, if any."""
    runs = await read_fired_for(job_space.client, job_space.places, schedule.name, due)
    return next((run.firing.covered for run in reversed(runs) if run.firing.covered), None)


async def _compute_period(job_space: JobSpace, schedule: Schedule, due: int) -> Period | None:
    """Return the period of a scheduled time. A time before the last edit needs the older rules."""
    # Only the rule and `covers` of a version determine its periods.
    versions = [RuleVersion(schedule.rule, covers=schedule.covers)]
    if due <= schedule.edited_unix_ms:
        versions[:0] = await RuleVersions(job_space.client, job_space.places).of(schedule.name)
    return CoverageHistory(versions).period_of(due)


async def _with_merged_times(job_space: JobSpace, schedule: Schedule, rerun: Interval) -> Interval:
    """Return a rerun with the whole interval of the merged run that it repeats, if it does."""
    earlier_runs = await read_fired_for(
        job_space.client, job_space.places, schedule.name, rerun.due_unix_ms
    )
    for earlier in (run.firing for run in earlier_runs if run.firing.merged_from_unix_ms):
        return replace(
            rerun,
            previous_unix_ms=earlier.previous_unix_ms,
            merged_from_unix_ms=earlier.merged_from_unix_ms,
        )
    return rerun
