"""Reads the grid of a schedule: the outcomes of its runs and their stages, day by day."""

from collections.abc import Iterable, Mapping, Sequence
from weakref import WeakKeyDictionary

import msgspec
from attrs import frozen

from coord.recipes.parts.paging import read_keys
from coord.workers.console.console import Console
from coord.workers.console.offers import Offer, build_recompute_offer
from coord.workers.doctor.outdated_runs import REUSE_MS_PER_RUN, RUNS_WITHOUT_REUSE
from coord.workers.jobs.job import JobId
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.jobs.run_info import RunInfo
from coord.workers.pipelines.gating.missing_sources import read_missing
from coord.workers.pipelines.gating.outdated import OutdatedSearch, Staleness
from coord.workers.pipelines.run import (
    RUN_ENDED,
    STAGE_ENDED_WELL,
    Run,
    StageState,
    decode_run,
    is_skipped_as_unchanged,
)
from coord.workers.pipelines.spec import Stage
from coord.workers.schedules.edits.occurrence_status import read_series
from coord.workers.schedules.manual_runs.skipped_intervals import find_skipped_intervals
from coord.workers.schedules.schedule import Schedule
from coord.workers.schedules.scheduler.runs import RunRecord, read_runs
from coord.workers.timetable.days import Day
from coord.workers.timetable.ledger import Fate

DUE_TIMES_CHECKED = 48  # scheduled times per day that are checked for a missing run
RUNS_CHECKED = 400  # recent runs that are checked for outdated or incomplete input
_WORST_FIRST = (
    "failed", "expired", "partly_failed", "stopped", "cancelled", "gate", "clearing", "running",
    "sending", "waiting", "unknown", "done", "skipped",
)  # fmt: skip


class GridCell(msgspec.Struct, omit_defaults=True):
    """The worst outcome of a day, and why its input is outdated or was incomplete."""

    id: str
    state: str
    outdated: str = ""
    incomplete: str = ""


class GridDay(msgspec.Struct):
    """One column of the grid. `has_gaps` means that a scheduled time has no run."""

    day: str
    has_gaps: bool
    has_skips: bool
    runs: int
    longest_ms: int
    run: GridCell | None
    stages: dict[str, GridCell]


class RunGrid(msgspec.Struct):
    """The names of the stages, a column for each day, and the offers to recompute."""

    stages: list[str]
    days: list[GridDay]
    offers: list[Offer]


async def read_grid(console: Console, schedule: Schedule, days: Sequence[Day]) -> RunGrid:
    """Return the grid of a schedule for some days.

    Only the last run for each scheduled time counts. A cell shows the worst outcome of its day.
    """
    now_unix_ms = console.schedules.timer.now_unix_ms()
    series = await read_series(console.jobs.job_space, schedule, all_runs=True)
    skipped = find_skipped_intervals(series, days[0].after_unix_ms, now_unix_ms)
    latest_by_time = {
        fired.firing.due_unix_ms: fired
        for fired in series.fired_runs
        if days[0].after_unix_ms < fired.firing.due_unix_ms <= days[-1].until_unix_ms
    }
    runs = await read_runs(console.jobs.job_space, schedule, list(latest_by_time.values()))
    declared_stages = (
        {stage.name: stage for stage in schedule.pipeline.stages} if schedule.pipeline else {}
    )
    states = {
        pipeline: {name: _stage_state(run, name, declared_stages.get(name)) for name in run.stages}
        for pipeline, run in (await _read_pipelines(console, runs)).items()
    }
    outdated, incomplete = await _find_input_problems(console.jobs.job_space, schedule, runs)
    columns = []
    for day in days:
        day_runs = [run for run in runs if day.after_unix_ms < run.due_unix_ms <= day.until_unix_ms]
        until_unix_ms = min(day.until_unix_ms, now_unix_ms)
        scheduled_times = series.ledger.interval_starts(
            day.after_unix_ms, until_unix_ms, DUE_TIMES_CHECKED
        )
        has_skips = any(day.after_unix_ms < skip.due_unix_ms <= until_unix_ms for skip in skipped)
        fates = {series.ledger.fate_of(due)[0] for due in scheduled_times}
        has_gaps = has_skips or not fates <= {Fate.STARTED, Fate.MERGED}
        durations = (run.ended_unix_ms - run.fired_unix_ms for run in day_runs if run.ended_unix_ms)
        columns.append(
            GridDay(
                day=day.date,
                has_gaps=has_gaps,
                has_skips=has_skips,
                runs=len(day_runs),
                longest_ms=max(durations, default=0),
                run=_pick_worst_cell((run.id, run.state) for run in day_runs) if day_runs else None,
                stages=_build_stage_cells(day_runs, states),
            )
        )
        for run in day_runs:
            reasons = {
                name: stale.reason for name, stale in outdated.get(run.due_unix_ms, {}).items()
            }
            _mark_problem(columns[-1], "outdated", reasons)
            _mark_problem(columns[-1], "incomplete", incomplete.get(run.due_unix_ms, {}))
    names = dict.fromkeys([*declared_stages, *(*stage_states for stage_states in states.values())])
    return RunGrid(list(names), columns, _build_recompute_offers(outdated))


async def _find_input_problems(
    job_space: JobSpace, schedule: Schedule, runs: Sequence[RunRecord]
) -> tuple[dict[int, dict[str, Staleness]], dict[int, dict[str, str]]]:
    """Return the outdated stages, and what the incomplete ones lacked, by scheduled time."""
    if not (runs and schedule.pipeline and any(stage.gate for stage in schedule.pipeline.stages)):
        return {}, {}
    with if_permitted():
        latest = sorted(runs, key=lambda run: run.due_unix_ms)[-RUNS_CHECKED:]
        outdated = await _find_outdated_stages(job_space, schedule.name, latest)
        missing = await read_missing(job_space, schedule.name, min(outdated), max(outdated))
        incomplete = {
            due: {stage: str(record) for stage, record in records.items()}
            for due, records in missing.items()
        }
        return outdated, incomplete
    return {}, {}


@frozen
class _LastSearch:
    runs: Sequence[RunRecord]
    result: dict[int, dict[str, Staleness]]
    reused_unix_ms: range


_last_searches: WeakKeyDictionary[object, _LastSearch] = WeakKeyDictionary()  # by client


async def _find_outdated_stages(
    job_space: JobSpace, schedule: str, runs: Sequence[RunRecord]
) -> dict[int, dict[str, Staleness]]:
    """Return the outdated stages of each run, by scheduled time.

    The page polls, so the result of a long search is cached for a while if the runs are unchanged.
    """
    cached = _last_searches.get(job_space.client)
    if cached and cached.runs == runs and job_space.timer.now_unix_ms() in cached.reused_unix_ms:
        return cached.result
    search = OutdatedSearch(job_space)
    outdated = {
        run.due_unix_ms: await search.stale_stages(schedule, run.due_unix_ms, run.state, run.id)
        for run in runs
    }
    now_unix_ms = job_space.timer.now_unix_ms()
    reuse_ms = (search.checked_count - RUNS_WITHOUT_REUSE) * REUSE_MS_PER_RUN
    if reuse_ms > 0:
        _last_searches[job_space.client] = _LastSearch(
            runs, outdated, range(now_unix_ms, now_unix_ms + reuse_ms)
        )
    return outdated


def _mark_problem(column: GridDay, problem: str, reasons: Mapping[str, str]) -> None:
    """Add the reasons for a problem to the cells of some stages, and to that of the whole run."""
    for stage, reason in reasons.items():
        for cell in (column.run, column.stages.get(stage)):
            if cell and not getattr(cell, problem):
                setattr(cell, problem, reason)


def _build_recompute_offers(outdated: Mapping[int, Mapping[str, Staleness]]) -> list[Offer]:
    """Return one offer for each schedule in which a recomputation has to start."""
    origins = (stale.origin for stages in outdated.values() for stale in stages.values())
    earliest: dict[str, RunInfo] = {}
    for origin in sorted(origins, key=lambda origin: origin.due_unix_ms):
        earliest.setdefault(origin.schedule, origin)
    return [build_recompute_offer(origin) for origin in earliest.values()]


async def _read_pipelines(console: Console, runs: Sequence[RunRecord]) -> dict[str, Run]:
    """Return the pipelines of runs by id, as far as they are still kept."""
    places = console.pipelines.places
    ids = [record.id for record in runs if not isinstance(record.id, JobId)]
    kvs = await read_keys(
        console.jobs.client,
        [make_key(pipeline_id) for pipeline_id in ids for make_key in (places.run, places.end)],
    )
    return {
        pipeline_id: run
        for pipeline_id, live_kv, ended_kv in zip(ids, kvs[::2], kvs[1::2], strict=True)
        if (kv := live_kv or ended_kv) and (run := decode_run(kv.value))
    }


def _stage_state(run: Run, name: str, stage: Stage | None) -> str:
    """Return the state of a stage; "gate" if nothing but its gate keeps it waiting."""
    if is_skipped_as_unchanged(run.stages[name]):
        return "done"  # by an earlier run for the same day
    state = run.stages[name].state
    if state is StageState.WAITING and run.state not in RUN_ENDED and stage and stage.gate:
        dependency_states = (
            run.stages[dependency].state for dependency in stage.needs if dependency in run.stages
        )
        if STAGE_ENDED_WELL.issuperset(dependency_states):
            return "gate"
    return "running" if state is StageState.OPEN else state.value


def _build_stage_cells(
    runs: Sequence[RunRecord], states: dict[str, dict[str, str]]
) -> dict[str, GridCell]:
    """Return the worst state of each stage in one day's runs."""
    stages: dict[str, list[tuple[str, str]]] = {}
    for run in runs:
        for name, state in states.get(run.id, {}).items():
            stages.setdefault(name, []).append((run.id, state))
    return {name: _pick_worst_cell(cells) for name, cells in stages.items()}


def _pick_worst_cell(cells: Iterable[tuple[str, str]]) -> GridCell:
    run_id, state = min(cells, key=lambda cell: _WORST_FIRST.index(cell[1]))
    return GridCell(str(run_id), state)
