"""Ends the default retries of a stage in time for the stages that would follow its failure. No I/O.

A run may have two deadlines: its `timeout`, and the next run of a schedule with `cancel_old`. If a
job were still being retried then, the run would stop, although its definition says how to continue
without that job. That is so for a stage with ``on_failure="continue"``. Under `cancel_old`, it is
also so if any stage handles failures, because a cancel stops such a stage, and a timeout does not.

Workers read the end from the stage when they claim a job, so it follows a repair of the run.
"""

from msgspec.structs import replace

from coord.workers.jobs.lifecycle.retry_time import end_before_deadline
from coord.workers.pipelines.run import Run, StageState, stages_in
from coord.workers.pipelines.spec import Pipeline


def with_retry_ends(spec: Pipeline, run: Run) -> Run:
    """Return the run with the end of the default retries in each stage that enqueues jobs."""
    for name in stages_in(run, StageState.OPEN):
        stage_run = run.stages[name]
        opened_unix_ms = stage_run.since_unix_ms
        deadlines = [time for time in _list_deadlines(spec, run, name) if time > opened_unix_ms]
        end_unix_ms = end_before_deadline(opened_unix_ms, min(deadlines)) if deadlines else 0
        if end_unix_ms != stage_run._patience_end_unix_ms:
            run = run.with_stage(name, replace(stage_run, _patience_end_unix_ms=end_unix_ms))
    return run


def _list_deadlines(spec: Pipeline, run: Run, stage: str) -> tuple[int, ...]:
    """Return the times, or 0, at which a stop would skip what follows the failure of a stage."""
    if spec.stage(stage).on_failure == "continue":
        return run.overdue_unix_ms, run._next_run_unix_ms
    if run._next_run_unix_ms and any(each.when in ("failure", "ended") for each in spec.stages):
        return (run._next_run_unix_ms,)
    return ()
