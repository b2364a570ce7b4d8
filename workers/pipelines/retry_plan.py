"""Decides what a retry of an ended pipeline runs. No I/O and no clock.

The rule: no stage keeps a result that was made from something that the retry changes, and no stage
runs without something that a clean-up has removed. Where that cannot be told, or would repeat the
recorded steps of a durable function, the retry is refused.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Literal

import msgspec
from attrs import evolve, field, frozen
from msgspec.structs import replace

from coord.errors import ErrorCode, Refused, error_from
from coord.workers.errors import NothingToRetry
from coord.workers.gates.conditions import Ended, leaves
from coord.workers.jobs.durable import WITH_NEW_KEYS
from coord.workers.pipelines.run import STAGE_ENDED_WELL, Cursor, Run, StageRun, StageState
from coord.workers.pipelines.spec import Pipeline, Stage
from coord.workers.pipelines.start import first_run


class StageRetry(msgspec.Struct, frozen=True):
    """What a retry does with one stage, and why.

    `action` is "keep" (its results stay), "continue" (its failed and stopped jobs run again),
    "start" (it has not run yet) or "redo" (its results are deleted, and all its jobs run anew).
    """

    stage: str
    action: Literal["keep", "continue", "start", "redo"]
    why: str = ""

    def __str__(self) -> str:
        return f"{self.action:8} {self.stage}" + (f": {self.why}" if self.why else "")


@frozen
class RetryRequest:
    """What was asked for; see `PipelineStore.retry`.

    Attributes:
        corrected: the stages whose jobs differ in the definition that the retry uses.
    """

    stage: str = ""
    again: bool = False
    removed: Collection[str] | None = None
    corrected: Collection[str] = ()


@frozen
class Leftovers:
    """What the jobs of a run have left.

    Attributes:
        done, failures: by stage, the numbers of jobs that have succeeded, and that have not.
        durable: the stages in which durable functions have recorded steps.
        lost: by stage, the ids of stopped durable jobs whose journals are gone.
    """

    done: Mapping[str, int] = field(factory=dict)
    failures: Mapping[str, int] = field(factory=dict)
    durable: Collection[str] = ()
    lost: Mapping[str, Sequence[str]] = field(factory=dict)


def plan_retry(
    spec: Pipeline, run: Run, request: RetryRequest, left: Leftovers
) -> tuple[StageRetry, ...]:
    """Return what a retry does with each stage of `spec`, which may have more than the run.

    Raises:
        Misuse: there is no such stage.
        NothingToRetry: no job would run.
        Refused: the result could be wrong; the message names the stage and the way out.
    """
    stages = {each.name: run.stages.get(each.name, StageRun()) for each in spec.stages}
    may_restart = bool(left.lost) and request.again and not request.stage
    if may_restart:
        request = evolve(request, again=False)
    _check_request(spec, run, request)
    going_on = {name for name, at in stages.items() if at.state not in STAGE_ENDED_WELL}
    going_on |= {request.stage} if left.failures.get(request.stage) else set()
    asked = later_than(spec, request.stage) if request.again else set()
    changed = dict.fromkeys(asked, "it was asked for")
    changed |= dict.fromkeys(request.corrected, "its definition has changed")
    if not going_on and not changed:
        if not request.stage:
            raise NothingToRetry
        raise NothingToRetry(
            f"nothing to retry: no job of stage {request.stage} has failed; --again "
            "(again=True) runs it anew, with all stages that follow from it"
        )

    def with_outdated(request: RetryRequest) -> dict[str, str]:
        stale = dict(changed)
        while found := next(_outdated(spec, stages, request, left, going_on, stale), None):
            stale[found[0]] = found[1]
        return stale

    anew = with_outdated(request)
    opened = {name for name, at in stages.items() if at.opened_unix_ms}
    _check_feeds(spec, opened, anew)
    for name in sorted(opened.intersection(anew, left.durable) - asked):
        if spec.stage(name).when == "success":
            is_avoidable = name not in with_outdated(evolve(request, removed=()))
            raise _repeats_steps(spec, name, anew, is_avoidable=is_avoidable)
    _check_journals(() if may_restart else going_on.difference(anew), left)

    def decided(name: str) -> StageRetry:
        if name in anew and name in opened:
            return StageRetry(name, "redo", anew[name])
        if name not in anew and name not in going_on:
            return _kept(name, left)
        return _continued(name, left) if name in opened else StageRetry(name, "start")

    return tuple(map(decided, stages))


def retried(spec: Pipeline, run: Run, plan: Collection[StageRetry], now_unix_ms: int) -> Run:
    """Return the run with which a pipeline continues by a plan."""
    fresh = first_run(spec, now_unix_ms)
    stages = {}
    for each in plan:
        new = fresh.stages[each.stage]
        at = run.stages.get(each.stage, new)
        if each.action == "continue":
            at = replace(at, state=StageState.OPEN, reviving=True)
        elif each.action != "keep":
            state = StageState.CLEARING if each.action == "redo" else StageState.WAITING
            at = replace(at, state=state, cursor=Cursor(), released=0, reviving=False)
            at = replace(at, opened_unix_ms=0, opened_by=())
        if each.action != "keep":
            at = replace(at, since_unix_ms=now_unix_ms, rounds=0, cause="")
        stages[each.stage] = replace(at, when=new.when, last_round=new.last_round)
    return replace(
        run,
        stages=stages,
        state=fresh.state,
        cause="",
        failed=False,
        ended_unix_ms=0,
        retries=run.retries + 1,
        keep_ms=fresh.keep_ms,
        fail_fast=fresh.fail_fast,
        overdue_unix_ms=fresh.overdue_unix_ms,
    )


def taken_up(spec: Pipeline, run: Run, stage: str, now_unix_ms: int, *, again: bool = False) -> Run:
    """Return the new run for an ended pipeline, if the named stage has failed jobs."""
    plan = plan_retry(spec, run, RetryRequest(stage, again), Leftovers(failures={stage: 1}))
    return retried(spec, run, plan, now_unix_ms)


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


def _kept(name: str, left: Leftovers) -> StageRetry:
    count = left.failures.get(name)
    why = f"{count} of its jobs have failed and stay so; --stage {name} retries them"
    return StageRetry(name, "keep", why if count else "")


def _continued(name: str, left: Leftovers) -> StageRetry:
    count = len(left.lost.get(name, ()))
    why = f"{count} of its jobs have lost their journals and begin anew, {WITH_NEW_KEYS}"
    return StageRetry(name, "continue", why if count else "")


def _repeats_steps(
    spec: Pipeline, name: str, anew: Mapping[str, str], *, is_avoidable: bool
) -> Refused:
    """Return the refusal to redo a durable stage, perhaps only for what a clean-up has removed."""
    before = [each for each in anew if name in later_than(spec, each)]
    first = max(before, key=lambda each: len(later_than(spec, each)))
    root = "" if first == name else f" ({first}: {anew[first]})"
    # The way that repeats nothing comes first.
    safe = (
        " If the stages that are left need nothing of what was removed, give --nothing-removed "
        "(removed=[])."
    )
    return Refused(
        f"stage {name} would have to run anew, because {anew[name]}{root}, and its durable "
        f"functions would repeat their recorded steps, {WITH_NEW_KEYS}."
        f"{safe if is_avoidable else ''} If repeating them is safe, ask for it with "
        f"--stage {first} --again (again=True)"
    )


def _check_journals(continued: Collection[str], left: Leftovers) -> None:
    """Refuse to continue durable jobs that would in fact begin anew."""
    name = min((each for each in left.lost if each in continued), default=None)
    if name is None:
        return
    jobs = left.lost[name]
    more = f" and {len(jobs) - 3} more" if len(jobs) > 3 else ""
    raise Refused(
        f"an older version has deleted the journals of stopped jobs of stage {name}, so they would "
        f"repeat their steps, {WITH_NEW_KEYS}: {', '.join(jobs[:3])}{more}. If that is safe, give "
        "--again without --stage (again=True); all other jobs keep their results and journals"
    )


def _check_request(spec: Pipeline, run: Run, request: RetryRequest) -> None:
    names = [each.name for each in spec.stages]
    if request.again and not request.stage:
        detail = f"--again needs --stage; there are {', '.join(names)}"
        raise error_from(ErrorCode.INVALID_OPTION, detail)
    for name in (*([request.stage] if request.stage else ()), *(request.removed or ())):
        if name not in names:
            detail = f"stage {name!r}; there are {', '.join(names)}"
            raise error_from(ErrorCode.INVALID_OPTION, detail)
    if request.stage and run.fail_fast:
        for name in sorted((run.causes.keys() & names) - later_than(spec, request.stage)):
            detail = f"stage {name} failed, and it does not come after {request.stage}: retry that"
            raise Refused(detail)


def _outdated(
    spec: Pipeline,
    stages: Mapping[str, StageRun],
    request: RetryRequest,
    left: Leftovers,
    going_on: Collection[str],
    anew: Collection[str],
) -> Iterator[tuple[str, str]]:
    """Yield further stages that have to run anew, each with the reason.

    Raises:
        Refused: there is no other, and a clean-up does not say what it has removed.
    """
    changing = {*going_on, *anew}
    for stage in (each for each in spec.stages if each.name not in anew):
        # A stage that opens by a `Size` runs beside the other one, and has not used its results.
        sources = [*stage.awaits, *(it.stage for it in leaves(stage.gate) if isinstance(it, Ended))]
        for name in (name for name in sources if name in changing):
            yield stage.name, f"it follows from {name}"
    unknown: dict[str, list[str]] = {}
    cleaners = [each for each in spec.stages if stages[each.name].released]
    # Beside a clean-up without `removes`, an empty `removed` may be meant for that one alone.
    is_asked = any(each.when == "always" and each.removes is None for each in cleaners)
    if request.removed is not None and not request.removed and not is_asked:
        return
    for cleaner in cleaners:
        removed = set(cleaner.removes or ())
        if cleaner.when == "always" or cleaner.removes is not None:
            removed.update(request.removed or ())
        for name in _needed_before(spec, cleaner, changing):
            if name in anew or not left.done.get(name):
                continue
            if name in removed:
                yield name, f"{cleaner.name} has removed what it made"
            elif cleaner.when == "always" and cleaner.removes is None and request.removed is None:
                unknown.setdefault(cleaner.name, []).append(name)
    for name, made in unknown.items():
        raise Refused(
            f"stage {name} has run, and may have removed what {', '.join(made)} made. Name the "
            f"stages to make again with --removed {made[0]} (removed=[{made[0]!r}]), or none with "
            f"--nothing-removed (removed=[]); `removes` of stage {name} says it for all runs"
        )


def _needed_before(spec: Pipeline, cleaner: Stage, changing: set[str]) -> Iterator[str]:
    """Yield the stages before a clean-up whose output a stage that runs again may need."""
    # What follows the clean-up does without that output on a good night too.
    users = changing - later_than(spec, cleaner.name)
    users = {name for name in users if spec.stage(name).when == "success"}
    for stage in spec.stages:
        later = later_than(spec, stage.name)
        if stage is not cleaner and cleaner.name in later and later & users:
            yield stage.name


def _check_feeds(spec: Pipeline, opened: Collection[str], anew: Collection[str]) -> None:
    """Refuse to clear added jobs that would not come back; they do not say who added them."""
    feeding = [each for each in spec.stages if each.name in opened]
    cleared = {fed for each in feeding if each.name in anew for fed in each.feeds}
    for each in feeding:
        if each.name not in anew and (shared := cleared.intersection(each.feeds)):
            raise Refused(
                f"stage {min(shared)} would lose the jobs that {each.name} added to it: run again "
                "from a stage before all that feed it, or start the pipeline anew"
            )
