"""Computes the run with which an ended pipeline continues. Pure functions.

Jobs that are dead, cancelled or expired return to their queues unchanged, and stages that never
opened wait again. A stage that runs anew is cleared first, and then gets new jobs.
"""

import msgspec

from coord.errors import ErrorCode, Refused, error_from
from coord.workers.errors import NothingToRetry
from coord.workers.pipelines.run import (
    STAGE_ENDED_WELL,
    Cursor,
    Run,
    RunState,
    StageRun,
    StageState,
)
from coord.workers.pipelines.spec import Pipeline, Stage


def taken_up(spec: Pipeline, run: Run, stage: str, now_unix_ms: int, *, again: bool = False) -> Run:
    """Return the new run for a pipeline that has ended.

    Args:
        spec: the definition of the pipeline.
        run: the ended run.
        stage: the first stage to retry; "" for all stages that did not succeed.
        now_unix_ms: the current time.
        again: whether `stage` and all that follows from it run anew.

    Raises:
        Misuse: there is no such stage.
        NothingToRetry: all stages have succeeded, and none was named.
        Refused: a stage would not be retried, or would lose jobs; the message names it.
    """
    if (stage or again) and stage not in run.stages:
        detail = f"stage {stage!r}; there are {', '.join(run.stages)}"
        raise error_from(ErrorCode.INVALID_OPTION, detail)
    asked = later_than(spec, stage) if stage else set(run.stages)
    for name, at in run.stages.items():
        if at.state is StageState.FAILED and name not in asked:
            raise Refused(f"stage {name} failed, and it does not come after {stage}: retry that")
    unfinished = {name for name, at in run.stages.items() if at.state not in STAGE_ENDED_WELL}
    if not unfinished and not stage:
        raise NothingToRetry
    anew = set(asked) if again else set()
    for each in spec.stages:
        if each.when != "success" and unfinished.intersection(each.awaits):
            anew |= later_than(spec, each.name)  # it has answered a failure that is being undone
    _check_feeds(spec, run, anew)
    stages = dict(run.stages)
    for each in spec.stages:
        if each.name in {stage, *unfinished, *anew}:
            stages[each.name] = _again(each, stages[each.name], now_unix_ms, anew=each.name in anew)
    return msgspec.structs.replace(
        run,
        stages=stages,
        state=RunState.RUNNING,
        cause="",
        failed=False,
        ended_unix_ms=0,
        retries=run.retries + 1,
    )


def later_than(spec: Pipeline, stage: str) -> set[str]:
    """Return a stage and all stages that wait for it, directly or indirectly."""
    found = {stage}
    grown = True
    while grown:
        grown = False
        for other in spec.stages:
            if other.name not in found and found & set(other.needs):
                found.add(other.name)
                grown = True
    return found


def _check_feeds(spec: Pipeline, run: Run, anew: set[str]) -> None:
    """Refuse to clear added jobs that would not come back; they do not say who added them."""
    opened = [each for each in spec.stages if run.stages[each.name].opened_unix_ms]
    cleared = {fed for each in opened if each.name in anew for fed in each.feeds}
    for each in opened:
        if each.name not in anew and (shared := cleared.intersection(each.feeds)):
            raise Refused(
                f"stage {min(shared)} would lose the jobs that {each.name} added to it: run again "
                "from a stage before all that feed it, or start the pipeline anew"
            )


def _again(stage: Stage, at: StageRun, now_unix_ms: int, *, anew: bool) -> StageRun:
    at = msgspec.structs.replace(
        at,
        since_unix_ms=now_unix_ms,
        rounds=0,
        cause="",
        when=stage.when,
        last_round=stage.last_round,
    )
    if at.opened_unix_ms and not anew:
        return msgspec.structs.replace(at, state=StageState.OPEN, reviving=True)
    state = StageState.CLEARING if at.opened_unix_ms else StageState.WAITING
    return msgspec.structs.replace(
        at, state=state, cursor=Cursor(), released=0, reviving=False, opened_unix_ms=0, opened_by=()
    )
