"""Finds the schedules that have outdated runs, for the doctor, the console and the metrics.

The console and the alerts check the runs gradually. Each refresh checks the 100 newest runs of each
schedule, the next 100 older runs, and the runs that those depend on. If that makes more than 100
runs in total, they refresh less often: about every 90 seconds for 1,000 runs.

A renamed schedule starts without runs. If a correction arrives for a day that only the removed
schedule has processed, `coord doctor` reports it, with the command that runs that day. This needs
`recompute`, a gate for the same queue or upstream schedule, and the removed schedule's history. If
you rename a whole chain, also run the day in its downstream schedules.
"""

from collections.abc import Collection, Mapping, Sequence
from itertools import chain
from weakref import WeakKeyDictionary

from attrs import define, field, frozen

from coord.workers.doctor.earlier_work import OutdatedWork, find_outdated_work
from coord.workers.doctor.stopped_runs import StoppedRun
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.run_info import RunInfo
from coord.workers.pipelines.gating.outdated import OutdatedSearch
from coord.workers.schedules.schedule import Schedule
from coord.workers.schedules.scheduler.recomputation.pending import read_pending
from coord.workers.schedules.scheduler.runs import read_runs
from coord.workers.schedules.store import Listed
from coord.workers.timetable.intervals import Fired, last_runs, read_fired

RUNS_PER_SLICE = 100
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


type RunProblem = OutdatedRuns | StoppedRun | OutdatedWork


@define
class SearchProgress:
    """How far repeated checks have worked through the older runs of one schedule."""

    next_index: int = 0
    outdated_due_times: Collection[int] = ()

    def next_due_times(self, runs: Mapping[int, Fired]) -> list[int]:
        """Select the newest runs, those known to be outdated, and the next slice of the others."""
        due_times = sorted(runs, key=lambda due: runs[due].number, reverse=True)
        start = (
            self.next_index if RUNS_PER_SLICE < self.next_index < len(due_times) else RUNS_PER_SLICE
        )
        self.next_index = start + RUNS_PER_SLICE
        selected = {
            *due_times[:RUNS_PER_SLICE],
            *due_times[start : self.next_index],
            *self.outdated_due_times,
        }
        return sorted(selected.intersection(runs))


@frozen
class _LastCheck:
    """The result of the previous search, and the period in which it may be reused."""

    result: tuple[RunProblem, ...] = ()
    reused_unix_ms: range = range(0)
    progress: Mapping[str, SearchProgress] = field(factory=dict)


_last_checks: WeakKeyDictionary[object, dict[bytes, _LastCheck]] = WeakKeyDictionary()
"""By client and space."""


async def read_outdated(
    job_space: JobSpace, schedules: Sequence[Listed], *, all_runs: bool = False
) -> tuple[RunProblem, ...]:
    """Return one entry for each schedule with outdated runs, and one for each other problem.

    Without `all_runs`, a long history is spread over several calls. This is for callers that poll.
    """
    by_space = _last_checks.setdefault(job_space.client, {})
    last_check = by_space.get(job_space.places.space, _LastCheck())
    if not all_runs and job_space.timer.now_unix_ms() in last_check.reused_unix_ms:
        return last_check.result
    search = OutdatedSearch(job_space)
    gated = [listed.schedule for listed in schedules if _has_gate(listed.schedule)]
    progress = {
        schedule.name: last_check.progress.get(schedule.name, SearchProgress())
        for schedule in gated
    }
    summaries = [
        await _find_outdated_runs(
            job_space, search, schedule, progress[schedule.name], all_runs=all_runs
        )
        for schedule in gated
    ]
    result = tuple(chain.from_iterable(summaries))
    now_unix_ms = job_space.timer.now_unix_ms()
    reuse_ms = 0 if all_runs else (search.checked_count - RUNS_WITHOUT_REUSE) * REUSE_MS_PER_RUN
    reused_unix_ms = range(now_unix_ms, now_unix_ms + reuse_ms)
    by_space[job_space.places.space] = _LastCheck(result, reused_unix_ms, progress)
    return result


def _has_gate(schedule: Schedule) -> bool:
    return schedule.pipeline is not None and any(stage.gate for stage in schedule.pipeline.stages)


async def _find_outdated_runs(
    job_space: JobSpace,
    search: OutdatedSearch,
    schedule: Schedule,
    progress: SearchProgress,
    *,
    all_runs: bool,
) -> list[RunProblem]:
    """Summarize the outdated runs of one schedule that have no rerun pending; add the rest.

    Without `all_runs`, only the runs that `progress` selects are checked. `progress` is updated.
    """
    fired_runs = await read_fired(job_space.client, job_space.places, schedule.name)
    runs = last_runs(fired_runs)
    due_times = list(runs) if all_runs else progress.next_due_times(runs)
    outdated = {}
    stopped = {}
    for run in await read_runs(job_space, schedule, [runs[due] for due in due_times]):
        stages = await search.stale_stages(schedule.name, run.due_unix_ms, run.state, run.id)
        if stages:
            outdated[run.due_unix_ms] = next(iter(stages.values()))
        elif run.is_rejected:
            stopped[run.due_unix_ms] = StoppedRun(schedule.name, run)
        elif run.state == "cancelled" and (
            correction := await search.unprocessed_correction(schedule.name, run.due_unix_ms)
        ):
            stopped[run.due_unix_ms] = StoppedRun(schedule.name, run, correction)
    earlier = await find_outdated_work(job_space, search, schedule, fired_runs, due_times)
    progress.outdated_due_times = {*outdated, *stopped, *(work.run.due_unix_ms for work in earlier)}
    for due in await read_pending(job_space, schedule) if outdated else ():
        outdated.pop(due, None)  # its rerun is already pending
    if not outdated:
        return [*stopped.values(), *earlier]
    due_unix_ms = min(outdated)
    summary = OutdatedRuns(
        RunInfo(due_unix_ms, due_unix_ms, schedule.rule.zone, schedule=schedule.name),
        outdated[due_unix_ms].reason,
        outdated[due_unix_ms].origin,
        len(outdated),
        max(runs[due].number for due in outdated),
    )
    return [summary, *stopped.values(), *earlier]
