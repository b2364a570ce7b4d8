"""Formats pipelines: as a line, a table row or JSON."""

import json
from collections.abc import Iterator
from typing import Any

from coord.workers.formatting.job_text import when
from coord.workers.formatting.redaction import redacted
from coord.workers.jobs.fields.encoded import describe_encoded_args
from coord.workers.jobs.job import plain_value
from coord.workers.json_form import as_json
from coord.workers.pipelines.data_versions import find_unchanged_stage
from coord.workers.pipelines.explanation import PipelineExplanation
from coord.workers.pipelines.items.comparison import ItemChange, ItemChanges
from coord.workers.pipelines.review import Review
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
    """Return the state of a run for a table: "rejected", or with a note if it was unchanged."""
    if is_rejected:
        return "rejected"
    return f"{state} (unchanged)" if unchanged_at and state == "done" else state.replace("_", " ")


def run_json(pipeline: str, run: Run) -> dict[str, Any]:
    """Return the progress of a pipeline for JSON."""
    return {
        "id": pipeline,
        **as_json(run),
        "title": run.title,
        "period": str(run.info.covered or "") if run.info else "",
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


def review_json(review: Review) -> dict[str, Any]:
    """Return what a reviewer has to know for JSON, without secrets. `notes` has it as sentences."""
    stages = [
        {
            "name": stage.name,
            "has_run_before": stage.has_run_before,
            **_changes_json(stage.items or ItemChanges({}, ())),
            "since_rejection": stage.since_rejection and _changes_json(stage.since_rejection),
        }
        for stage in review.stages
    ]
    return {"cause": review.cause, "notes": list(review.lines()), "stages": stages}


def review_lines(review: Review) -> Iterator[str]:
    """Yield what a reviewer has to know as text."""
    yield from review.lines()
    for stage in review.stages:
        if stage.since_rejection:
            title = f"items of stage {stage.name} since the rejection"
            yield from _iter_change_lines(title, stage.since_rejection)
        if stage.items:
            yield from _iter_change_lines(f"items of stage {stage.name}", stage.items)


def _iter_change_lines(title: str, changes: ItemChanges) -> Iterator[str]:
    yield f"{title}: {', '.join(f'{count} {kind}' for kind, count in changes.counts.items())}"
    for change in map(_change_json, changes.listed):
        before, after = (
            json.dumps(change[side], ensure_ascii=False) for side in ("before", "after")
        )
        values = {"new": after, "vanished": before}.get(change["kind"], f"{before} -> {after}")
        why = change["why"] and f", because {change['why']}"
        yield f"  {change['kind']} {change['item']!r}: {values}{why}"
    differing = sum(changes.counts.values()) - changes.counts.get("unchanged", 0)
    if omitted := differing - len(changes.listed):
        yield f"  and {omitted} more; --all-items lists them"


def _changes_json(changes: ItemChanges) -> dict[str, Any]:
    return {"counts": changes.counts, "items": list(map(_change_json, changes.listed))}


def _change_json(change: ItemChange) -> dict[str, Any]:
    values = {
        side: args and redacted(plain_value(describe_encoded_args(args)))
        for side, args in (("before", change.before), ("after", change.after))
    }
    return {"item": change.item, "kind": change.kind, "why": change.why, **values}


def _flatten_stage(stage: dict[str, Any]) -> dict[str, Any]:
    return {"name": stage.pop("name"), **stage.pop("run"), **stage}


def at_work(run: Run) -> list[str]:
    """Return the stages whose jobs can run now."""
    states = (StageState.OPEN, StageState.RUNNING)
    return [name for name, stage in run.stages.items() if stage.state in states]
