"""Lets a run that waits only for an approval give up its turn.

Unless a schedule allows overlap, its unfinished run holds a key that keeps other runs from
starting. A person may take days to approve a result, which must not delay corrections, or any run
of a schedule with `recompute`.
"""

from coord.client import ops
from coord.recipes.mirror import read_all
from coord.recipes.parts.paging import read_keys
from coord.workers.gates.condition_watches import ConditionWatches, Trigger
from coord.workers.gates.conditions import approval_names_of
from coord.workers.jobs.lifecycle.transitions import Move
from coord.workers.jobs.site import Site
from coord.workers.pipelines.keys import PipelinePlaces
from coord.workers.pipelines.plan import at_their_gates
from coord.workers.pipelines.run import (
    Run,
    RunState,
    StageState,
    decode_pipeline,
    decode_run,
    stages_in,
)
from coord.workers.schedules.schedule import Overlap
from coord.workers.schedules.starting.firing import ScheduleSnapshot


def is_idle(run: Run) -> bool:
    """Tell whether an unfinished pipeline has no stage with jobs in progress."""
    working = stages_in(run, StageState.OPEN, StageState.RUNNING, StageState.CLEARING)
    return run.state is RunState.RUNNING and not working


async def plan_turn_releases(
    site: Site, known: ScheduleSnapshot, watches: ConditionWatches
) -> list[Move]:
    """Return a move for each run that can give up its turn, and watch those that may later."""
    name = known.schedule.name
    if not (known.standing and _gives_up_turns(known)):
        watches.follow(name, ())
        return []
    places = PipelinePlaces(site.places)
    prefix = site.places.standing(name)
    turns, _ = await read_all(site.client, prefix, prefix=True)
    pipelines = {key: key.removeprefix(prefix).decode() for key in turns}
    watches.follow(name, [Trigger((places.run(pipeline),)) for pipeline in pipelines.values()])
    moves = []
    for key, pipeline in pipelines.items():
        progress, spec = await read_keys(site.client, [places.run(pipeline), places.spec(pipeline)])
        run = decode_run(progress.value) if progress else None
        if not (progress and spec and run and is_idle(run)):
            continue
        waiting = at_their_gates(decode_pipeline(spec.value), run)
        approvals = [approval_names_of(stage.gate) for stage in waiting]
        if approvals and all(approvals):
            unchanged = ops.modified(progress.key, "==", progress.mod_revision)
            moves.append(Move((unchanged,), (ops.delete(key),)))
    return moves


def overtaking_warnings(known: ScheduleSnapshot, corrections: int) -> list[str]:
    """Warn if a backfill of that many outdated runs can pass a run that waits for approval."""
    schedule = known.schedule
    has_approvals = schedule.pipeline is not None and bool(schedule.pipeline.approvals)
    expects_overlap = schedule.recompute_ms or schedule.overlap is Overlap.ALLOW
    has_other_run = known.standing or known.backfill or corrections > 1
    if not (corrections and has_approvals and has_other_run) or expects_overlap:
        return []
    warning = (
        "outdated runs start even while another run waits for approval; if runs share a staging "
        "area, they can overwrite its results, so approve and rerun one day at a time"
    )
    return [warning]


def _gives_up_turns(known: ScheduleSnapshot) -> bool:
    schedule = known.schedule
    if schedule.pipeline is None or not schedule.pipeline.approvals:
        return False
    if schedule.recompute_ms and schedule.overlap is not Overlap.CANCEL_OLD:
        return True
    return known.backfill is not None and known.backfill.has_corrections
