"""Ends the default retries of a stage in time for the stages that would follow its failure. No I/O.

A run may have two deadlines: its `timeout`, and the next run of a schedule with `cancel_old`. If a
job were still being retried then, the run would stop, although its definition says how to continue
without that job. That is so for a stage with ``on_failure="continue"``. Under `cancel_old`, it is
also so if any stage handles failures, because a cancel stops such a stage, and a timeout does not.

A durable function may tolerate a failure itself, so every stage also gets the time at which its
jobs are cancelled; see `flows.replay.early_errors`.

Workers read both times from the stage when they claim a job, so they follow a repair of the run.
"""

from msgspec.structs import replace

from coord.workers.jobs.lifecycle.retry_time import end_before_deadline
from coord.workers.pipelines.run import Run, StageRun, StageState, stages_in
from coord.workers.pipelines.spec import Pipeline, Stage


def with_deadlines(spec: Pipeline, run: Run) -> Run:
    """Return the run with the deadlines for the jobs in each stage that is enqueuing them."""
    for name in stages_in(run, StageState.OPEN):
        stage_run = run.stages[name]
        if (updated := _with_stage_deadlines(spec, run, spec.stage(name))) != stage_run:
            run = run.with_stage(name, updated)
    return run


def _with_stage_deadlines(spec: Pipeline, run: Run, stage: Stage) -> StageRun:
    stage_run = run.stages[stage.name]
    opened_unix_ms = stage_run.since_unix_ms

    def find_first(*deadlines_unix_ms: int) -> int:
        return min((time for time in deadlines_unix_ms if time > opened_unix_ms), default=0)

    # A timeout spares the stages that handle failures, and a cancel those that clean up.
    timeout_unix_ms = run.overdue_unix_ms if stage.when == "success" else 0
    next_run_unix_ms = run._cancel_unix_ms if stage.when != "always" else 0
    cancel_unix_ms = find_first(timeout_unix_ms, next_run_unix_ms)
    deadline_unix_ms = 0
    if stage.on_failure == "continue":
        deadline_unix_ms = cancel_unix_ms
    elif next_run_unix_ms and any(each.when in ("failure", "ended") for each in spec.stages):
        deadline_unix_ms = find_first(next_run_unix_ms)
    end_unix_ms = deadline_unix_ms and end_before_deadline(opened_unix_ms, deadline_unix_ms)
    return replace(stage_run, _patience_end_unix_ms=end_unix_ms, _cancel_unix_ms=cancel_unix_ms)
