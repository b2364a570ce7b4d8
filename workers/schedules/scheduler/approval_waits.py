"""Lets a run that waits only for an approval give up its overlap lock.

Unless a schedule allows overlap, its unfinished run holds a key that keeps other runs from
starting: the *overlap lock*. A person may take days to approve a result, which must not delay
corrections, or any run of a schedule with `recompute`. Nobody is asked to approve a replaced run,
so it gives way too.

While a replaced run waits, `coord doctor` shows a note, or a warning if the newer run was cancelled
or rejected. Once the newer run has ended, its wait for an approval blocks no other run. Nor does
its wait for a signal, if the newer run has succeeded. If it runs jobs after that success, a
schedule with gates reports the day as outdated. If the newer run had other, unencrypted parameters,
only a retry without `--again` is refused.
"""

from coord.client import ops
from coord.recipes.mirror import read_all
from coord.recipes.parts.paging import read_keys
from coord.workers.gates.condition_watches import ConditionWatches, Trigger
from coord.workers.gates.conditions import approval_names_of
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.lifecycle.transitions import PendingTxn
from coord.workers.pipelines.keys import PipelinePlaces
from coord.workers.pipelines.plan import find_stages_at_gates
from coord.workers.pipelines.replacement import read_replacement
from coord.workers.pipelines.run import (
    Run,
    RunState,
    StageState,
    decode_pipeline,
    decode_run,
    stages_in,
)
from coord.workers.schedules.schedule import Overlap, Schedule
from coord.workers.schedules.scheduler.starting import ScheduleSnapshot


def is_idle(run: Run) -> bool:
    """Tell whether an unfinished pipeline has no stage with jobs in progress."""
    working_stages = stages_in(run, StageState.OPEN, StageState.RUNNING, StageState.CLEARING)
    return run.state is RunState.RUNNING and not working_stages


async def plan_lock_releases(
    job_space: JobSpace, snapshot: ScheduleSnapshot, watches: ConditionWatches
) -> list[PendingTxn]:
    """Free the overlap lock of each run that waits only for approval, or that was replaced.

    Also watch the unfinished runs, so that the schedule is checked again when they progress.
    """
    name = snapshot.schedule.name
    releases_approvals = _can_release_lock(snapshot)
    if not (snapshot.active_run and (releases_approvals or _can_strand_runs(snapshot.schedule))):
        watches.follow(name, ())
        return []
    places = PipelinePlaces(job_space.places)
    prefix = job_space.places.schedule_unique(name)
    locks, _ = await read_all(job_space.client, prefix, prefix=True)
    pipelines = {key: key.removeprefix(prefix).decode() for key in locks}
    watches.follow(name, [Trigger((places.run(pipeline),)) for pipeline in pipelines.values()])
    releases = []
    for key, pipeline in pipelines.items():
        progress, spec = await read_keys(
            job_space.client, [places.run(pipeline), places.spec(pipeline)]
        )
        run = decode_run(progress.value) if progress else None
        if not (progress and spec and run and is_idle(run)):
            continue
        waiting_stages = find_stages_at_gates(decode_pipeline(spec.value), run)
        approvals = [approval_names_of(stage.gate) for stage in waiting_stages]
        is_released = releases_approvals and approvals and all(approvals)
        if waiting_stages and not is_released:
            # Unless its replacement has succeeded, a run that needs no approval may still be due.
            state = (await read_replacement(job_space, pipeline, run)).state
            is_released = state == "done" or (bool(state) and any(approvals))
        if is_released:
            # If the approval arrives after the read and a stage opens, the run must keep its
            # overlap lock.
            unchanged = ops.modified(progress.key, "==", progress.mod_revision)
            releases.append(PendingTxn((unchanged,), (ops.delete(key),)))
    return releases


def overtaking_warnings(snapshot: ScheduleSnapshot, corrections: int) -> list[str]:
    """Warn if rerunning `corrections` outdated runs can overtake a run awaiting approval."""
    schedule = snapshot.schedule
    has_approvals = schedule.pipeline is not None and bool(schedule.pipeline.approvals)
    expects_overlap = schedule.recompute_ms or schedule.overlap is Overlap.ALLOW
    has_other_run = snapshot.active_run or snapshot.backfill or corrections > 1
    if not (corrections and has_approvals and has_other_run) or expects_overlap:
        return []
    warning = (
        "outdated runs start even while another run waits for approval; if runs share a staging "
        "area, they can overwrite its results, so approve and rerun one day at a time"
    )
    return [warning]


def _can_strand_runs(schedule: Schedule) -> bool:
    """Tell whether a replaced run might wait forever, for a signal that only its successor got."""
    has_signals = schedule.pipeline is not None and bool(schedule.pipeline.signal_names)
    return has_signals and schedule.overlap is not Overlap.CANCEL_OLD


def _can_release_lock(snapshot: ScheduleSnapshot) -> bool:
    """Tell whether a schedule lets other runs start while a run waits for approval."""
    schedule = snapshot.schedule
    if schedule.pipeline is None or not schedule.pipeline.approvals:
        return False
    if schedule.recompute_ms and schedule.overlap is not Overlap.CANCEL_OLD:
        return True
    return snapshot.backfill is not None and snapshot.backfill.has_corrections
