"""Gives a period to the jobs of a run that was started before its schedule had `covers`.

The steward adds it to the jobs that it enqueues, and a worker to those that already existed. The
stored run does not change, so its gates keep waiting for the same input.
"""

import msgspec

from coord.recipes.parts.interfaces import KeyStore
from coord.workers.gates.run_reads import RuleVersions, read_schedule_as
from coord.workers.jobs.keys import Places
from coord.workers.jobs.run_info import RunInfo, with_added_period
from coord.workers.timetable.coverage import CoverageHistory


class _Schedule(msgspec.Struct, frozen=True):
    covers: str = ""


async def add_missing_period(
    client: KeyStore, places: Places, run: RunInfo, started_revision: int = 0
) -> RunInfo:
    """Return a run with the period that a rerun would get, if its schedule has `covers` by now.

    With the run's `started_revision`, an unedited schedule is not transferred.
    """
    if run.covered or not run.schedule:
        return run
    schedule = await read_schedule_as(
        client, places, run.schedule, _Schedule, after_revision=started_revision
    )
    if not (schedule and schedule.covers):
        return run
    versions = await RuleVersions(client, places).of(run.schedule)
    if not any(version.covers for version in versions):  # it was deleted between the reads
        return run
    return with_added_period(run, CoverageHistory(versions).period_of(run.due_unix_ms))
