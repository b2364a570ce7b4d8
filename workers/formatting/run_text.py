"""Formats the runs and backfills of schedules: as text, table rows or JSON."""

from collections.abc import Sequence
from datetime import datetime
from typing import Any

from coord.durations import span_text
from coord.workers.formatting.pipeline_text import state_text
from coord.workers.jobs.families.counts import RunProgress
from coord.workers.jobs.run_info import due_text
from coord.workers.json_form import as_json
from coord.workers.schedules.schedule import Backfill
from coord.workers.schedules.scheduler.intervals import IntervalRecord
from coord.workers.schedules.scheduler.runs import RunRecord

INTERVAL_COLUMNS = ("from", "due", "state", "params", "id", "error")
COLUMNS = ("due", "state", "cause", "took", "id", "error")
DUE_TIMES_LISTED = 14
BAR_CHARS = 20


def record_row(run: RunRecord, state: str = "") -> tuple[str, ...]:
    """Return a table row for a run. `state` replaces its own, to say what it waits for."""
    duration = span_text(run.ended_unix_ms - run.fired_unix_ms) if run.ended_unix_ms else ""
    state = state or state_text(run.state, run.unchanged_at, is_rejected=run.is_rejected)
    return due_text(run.due), state, run.cause.value, duration, str(run.id), run.error


def progress_text(progress: RunProgress) -> str:
    """Return a bar, the counts and the last error of a run's spawned jobs."""
    filled = BAR_CHARS * progress.done // progress.total
    error = f"; error: {progress.error}" if progress.error else ""
    return f"[{'#' * filled:.<{BAR_CHARS}}] {progress}{error}"


def record_json(run: RunRecord) -> dict[str, Any]:
    """Return a run for JSON."""
    due = {"due": run.due.isoformat(), "due_text": due_text(run.due)}
    return {**as_json(run), "id": str(run.id), **due}


def runs_text(count: int) -> str:
    """Return a number of runs as text."""
    return "1 run" if count == 1 else f"{count} runs"


def due_lines(due_times: Sequence[datetime]) -> list[str]:
    """Format scheduled times, one per line, omitting the middle of a long list."""
    lines = [due_text(due) for due in due_times]
    half = DUE_TIMES_LISTED // 2
    if len(lines) > DUE_TIMES_LISTED + 1:
        lines[half:-half] = [f"({len(lines) - DUE_TIMES_LISTED} more)"]
    return lines


def backfill_text(backfill: Backfill) -> str:
    """Return the progress of a backfill in one line."""
    state = "is paused" if backfill.paused else "is in progress"
    pace = f"{backfill.max_running} at a time" if backfill.max_running else "all at once"
    return f"a backfill {state}: {backfill.started} of {runs_text(backfill.total)} started, {pace}"


def interval_row(record: IntervalRecord) -> tuple[str, ...]:
    """Return an interval for a table with `INTERVAL_COLUMNS`."""
    params = " ".join(f"{name}={value}" for name, value in (record.params or {}).items())
    times = due_text(record.start), due_text(record.due)
    return (*times, record.state, params, str(record.id or ""), record.outdated_by or record.error)


def interval_json(record: IntervalRecord) -> dict[str, Any]:
    """Return an interval for JSON."""
    return {
        "start": record.start.isoformat(),
        "due": record.due.isoformat(),
        "state": record.state,
        "params": record.params,
        "id": record.id and str(record.id),
        "error": record.error,
        "outdated_by": record.outdated_by,
        "is_rejected": record.is_rejected,
    }
