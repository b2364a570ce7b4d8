"""Finds the schedules that have outdated runs, for the doctor, the console and the metrics."""

from collections.abc import Sequence
from weakref import WeakKeyDictionary

from attrs import frozen

from coord.workers.jobs.run_info import RunInfo
from coord.workers.jobs.site import Site
from coord.workers.pipelines.gating.outdated import OutdatedSearch
from coord.workers.schedules.starting.runs import read_runs
from coord.workers.schedules.store import Listed
from coord.workers.timetable.intervals import last_runs, read_fired

RUNS_CHECKED = 100  # the most recently started runs of each schedule
# The console and the metrics ask every few seconds, so the result of a long search is reused.
RUNS_WITHOUT_REUSE = 100
REUSE_MS_PER_RUN = 100


@frozen
class OutdatedRuns:
    """The outdated runs of one schedule.

    Attributes:
        first: the earliest of them.
        reason: why that one is outdated.
        origin: the run, possibly of an upstream schedule, at which its repair starts.
        count: how many runs are outdated.
        last_number: the highest run number among them.
    """

    first: RunInfo
    reason: str
    origin: RunInfo
    count: int
    last_number: int


_last_results: WeakKeyDictionary[object, dict[bytes, tuple[range, tuple[OutdatedRuns, ...]]]] = (
    WeakKeyDictionary()
)
"""By client and space, the last result and the Unix milliseconds during which it is reused."""


async def read_outdated(site: Site, schedules: Sequence[Listed]) -> tuple[OutdatedRuns, ...]:
    """Return one entry for each schedule in which a recent run is outdated."""
    by_space = _last_results.setdefault(site.client, {})
    valid_unix_ms, result = by_space.get(site.places.space, (range(0), ()))
    if site.timer.now_unix_ms() in valid_unix_ms:
        return result
    search = OutdatedSearch(site)
    found = [await _of_schedule(site, search, listed) for listed in schedules]
    result = tuple(filter(None, found))
    now_unix_ms = site.timer.now_unix_ms()
    reuse_ms = (search.checked_count - RUNS_WITHOUT_REUSE) * REUSE_MS_PER_RUN
    by_space[site.places.space] = range(now_unix_ms, now_unix_ms + reuse_ms), result
    return result


async def _of_schedule(site: Site, search: OutdatedSearch, listed: Listed) -> OutdatedRuns | None:
    schedule = listed.schedule
    if schedule.pipeline is None or not any(stage.gate for stage in schedule.pipeline.stages):
        return None
    after = listed.state.firings - RUNS_CHECKED
    recent = last_runs(await read_fired(site.client, site.places, schedule.name, after))
    outdated = {}
    for run in await read_runs(site, schedule, list(recent.values())):
        stages = await search.stale_stages(schedule.name, run.due_unix_ms, run.state, run.id)
        if stages:
            outdated[run.due_unix_ms] = next(iter(stages.values()))
    if not outdated:
        return None
    due_unix_ms = min(outdated)
    return OutdatedRuns(
        RunInfo(due_unix_ms, due_unix_ms, schedule.rule.zone, schedule=schedule.name),
        outdated[due_unix_ms].reason,
        outdated[due_unix_ms].origin,
        len(outdated),
        max(recent[due].number for due in outdated),
    )
