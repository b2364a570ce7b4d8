"""Formats pipelines: as a line, a table row or JSON."""

from typing import Any

from coord.workers.formatting.job_text import when
from coord.workers.functions.json_form import as_json
from coord.workers.pipelines.data_versions import find_unchanged_stage
from coord.workers.pipelines.explanation import PipelineExplanation
from coord.workers.pipelines.run import STAGE_ENDED_WELL, Run, StageState

COLUMNS = ("id", "name", "due", "state", "stages", "now", "started", "ended")


def run_row(pipeline: str, run: Run, waits_for: str = "") -> tuple[object, ...]:
    """Return a table row for a pipeline, with what it waits for if no stage is running."""
    done_count = sum(stage.state in STAGE_ENDED_WELL for stage in run.stages.values())
    return (
        pipeline,
        run.name,
        str(run.info or ""),
        state_text(run.state.value, find_unchanged_stage(run), is_rejected=run.is_rejected),
        f"{done_count}/{len(run.stages)}",
        " ".join(at_work(run)) or waits_for or run.cause,
        when(run.started_unix_ms),
        when(run.ended_unix_ms),
    )


def state_text(state: str, unchanged_at: str, *, is_rejected: bool) -> str:
    """Return the state of a run for a table, with a note if it was unchanged or rejected."""
    if is_rejected:
        return f"{state} (rejected)"
    return f"{state} (unchanged)" if unchanged_at and state == "done" else state


def run_json(pipeline: str, run: Run) -> dict[str, Any]:
    """Return the progress of a pipeline for JSON."""
    return {
        "id": pipeline,
        **as_json(run),
        "title": run.title,
        "lacks": run.lacks,
        "is_rejected": run.is_rejected,
        "unchanged_at": find_unchanged_stage(run),
        "results_in": run._versions.results_in,
    }


def explanation_json(found: PipelineExplanation) -> dict[str, Any]:
    """Return all details of a pipeline for JSON."""
    stages = [
        _flatten_stage(as_json(stage)) | {"version_warning": stage.run._version_warning}
        for stage in found.stages
    ]
    return {**run_json(found.id, found.run), "replaced_by": found.replaced_by, "stages": stages}


def _flatten_stage(stage: dict[str, Any]) -> dict[str, Any]:
    return {"name": stage.pop("name"), **stage.pop("run"), **stage}


def at_work(run: Run) -> list[str]:
    """Return the stages whose jobs can run now."""
    states = (StageState.OPEN, StageState.RUNNING)
    return [name for name, stage in run.stages.items() if stage.state in states]
