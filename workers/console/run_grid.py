"""Reads the grid of a schedule: what came of its runs and their stages, day by day."""

from collections.abc import Iterable, Sequence
from typing import Any

from coord.recipes.parts.paging import read_keys
from coord.workers.console.console import Console
from coord.workers.jobs.job import JobId
from coord.workers.pipelines.run import (
    RUN_ENDED,
    STAGE_ENDED_WELL,
    Run,
    StageState,
    decode_run,
)
from coord.workers.pipelines.spec import Stage
from coord.workers.schedules.changes.manual_runs import timeline_of
from coord.workers.schedules.changes.skipped_intervals import find_skipped_intervals
from coord.workers.schedules.schedule import Schedule
from coord.workers.schedules.starting.runs import RunRecord, read_firings, read_runs
from coord.workers.timetable.days import Day

DUES_CHECKED = 48  # the first of each day, for whether they had a run
_WORST_FIRST = (
    "failed", "expired", "cancelled", "gate", "clearing", "running", "waiting", "unknown", "done",
    "skipped",
)  # fmt: skip


async def read_grid(console: Console, schedule: Schedule, days: Sequence[Day]) -> dict[str, Any]:
    """Return the names of the stages, and a column for each day.

    Only the last run of a due time counts. Of several due times in a day, a cell has the worst.
    """
    store, now_unix_ms = console.schedules, console.schedules.timer.now_unix_ms()
    firings = await read_firings(store.client, store.places, schedule.name)
    history = await store.history(schedule.name)
    timeline = timeline_of(schedule, history, firings)
    skipped = find_skipped_intervals(schedule, history, firings, days[0].after_unix_ms, now_unix_ms)
    last = {
        each.firing.due_unix_ms: each
        for each in firings
        if days[0].after_unix_ms < each.firing.due_unix_ms <= days[-1].until_unix_ms
    }
    runs = await read_runs(console.jobs.site, schedule, list(last.values()))
    declared = {each.name: each for each in schedule.pipeline.stages} if schedule.pipeline else {}
    states = {
        pipeline: {name: _stage_state(run, name, declared.get(name)) for name in run.stages}
        for pipeline, run in (await _pipelines(console, runs)).items()
    }
    columns = []
    for day in days:
        own = [each for each in runs if day.after_unix_ms < each.due_unix_ms <= day.until_unix_ms]
        until_unix_ms = min(day.until_unix_ms, now_unix_ms)
        due = timeline.interval_starts(day.after_unix_ms, until_unix_ms, DUES_CHECKED)
        has_skips = any(day.after_unix_ms < skip.due_unix_ms <= until_unix_ms for skip in skipped)
        has_gaps = has_skips or not due.keys() <= last.keys()
        columns.append({"day": day.date, "has_gaps": has_gaps, "has_skips": has_skips})
        columns[-1] |= _cells(own, states)
    names = dict.fromkeys([*declared, *(name for each in states.values() for name in each)])
    return {"stages": list(names), "days": columns}


async def _pipelines(console: Console, runs: Sequence[RunRecord]) -> dict[str, Run]:
    """Return the pipelines of runs by id, as far as they are still kept."""
    at, ids = console.pipelines.places, [each.id for each in runs if not isinstance(each.id, JobId)]
    kvs = await read_keys(
        console.jobs.client, [key(each) for each in ids for key in (at.run, at.end)]
    )
    return {
        each: run
        for each, live, ended in zip(ids, kvs[::2], kvs[1::2], strict=True)
        if (kv := live or ended) and (run := decode_run(kv.value))
    }


def _stage_state(run: Run, name: str, stage: Stage | None) -> str:
    """Return the state of a stage; "gate" if nothing but its gate keeps it waiting."""
    state = run.stages[name].state
    if state is StageState.WAITING and run.state not in RUN_ENDED and stage and stage.gate:
        before = (run.stages[each].state for each in stage.needs if each in run.stages)
        if STAGE_ENDED_WELL.issuperset(before):
            return "gate"
    return "running" if state is StageState.OPEN else state.value


def _cells(runs: Sequence[RunRecord], states: dict[str, dict[str, str]]) -> dict[str, Any]:
    stages: dict[str, list[tuple[str, str]]] = {}
    for run in runs:
        for name, state in states.get(run.id, {}).items():
            stages.setdefault(name, []).append((run.id, state))
    durations = (each.ended_unix_ms - each.fired_unix_ms for each in runs if each.ended_unix_ms)
    return {
        "runs": len(runs),
        "longest_ms": max(durations, default=0),
        "run": _worst((each.id, each.state) for each in runs) if runs else None,
        "stages": {name: _worst(cells) for name, cells in stages.items()},
    }


def _worst(cells: Iterable[tuple[str, str]]) -> dict[str, str]:
    started, state = min(cells, key=lambda each: _WORST_FIRST.index(each[1]))
    return {"id": str(started), "state": state}
