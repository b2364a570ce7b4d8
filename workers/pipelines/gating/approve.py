"""Checks and stores a reviewer's decision. Every way of deciding comes here; see `approvals`.

An outdated or replaced run refuses an approval, and a `Signal` that is sent from the console or
with `if_retries`. With `allow_outdated`, the run continues, and its day is still reported as
outdated. Input that arrives after an approval does not withdraw the approval.
"""

from collections.abc import Sequence

from attrs import frozen
from msgspec.structs import replace

from coord.client import ops
from coord.client.reserve import using_reserve
from coord.errors import Misuse, Refused
from coord.protocol.model import KeyValue
from coord.protocol.requests import Compare
from coord.recipes.errors import Contended
from coord.recipes.parts.interfaces import only
from coord.workers.errors import PipelineEnded
from coord.workers.gates.conditions import SignalRecord, decode_given, encode_given
from coord.workers.jobs.job_space import TRIES_MAX, JobSpace
from coord.workers.pipelines import cause_codes
from coord.workers.pipelines.gating.approvals import unfinished_stages
from coord.workers.pipelines.gating.outdated import OutdatedSearch
from coord.workers.pipelines.keys import PipelinePlaces
from coord.workers.pipelines.lookup import read_pipeline
from coord.workers.pipelines.replacement import (
    advise_on_replaced,
    describe_replacement,
    is_replaced,
    overrule_replacement,
    read_later_runs,
    read_replacement,
)
from coord.workers.pipelines.run import (
    RUN_ENDED,
    Run,
    StageState,
    decode_pipeline,
    decode_run,
    encode_run,
)
from coord.workers.pipelines.spec import Pipeline

_OVERRIDE_ADVICE = (
    "To approve the old results anyway, use the pipeline's console page, or pass "
    "--allow-outdated (allow_outdated=True)"
)


@frozen
class _Review:
    """A run whose results are ready for a decision, read at one revision.

    Attributes:
        stage: the stage that waits for the approval; "" for a signal.
        given: the stored approval, if there is one.
        guard: fails after a repair, a rejection or a step of the steward, which rewrite the run.
    """

    run: Run
    stage: str
    given: KeyValue | None
    revision: int
    guard: Compare


def check_is_approval(spec: Pipeline, name: str) -> None:
    """Raise Misuse unless a stage of the pipeline waits for an approval with this name."""
    if name not in spec.approvals:
        names = ", ".join(spec.approvals) or "none"
        detail = f"no stage waits for the approval {name!r}; there are: {names}"
        raise Misuse(detail)


async def approve(
    job_space: JobSpace,
    pipeline: str,
    name: str,
    given: SignalRecord,
    if_retries: int | None = None,
    *,
    allow_outdated: bool = False,
) -> None:
    """Store an approval, or a signal that serves as one, for the current results of a pipeline.

    Raises:
        Refused: the results are not ready, are outdated, or were replaced or rejected, or
            `if_retries` does not match. Nothing was stored.
        PipelineEnded: the pipeline is not running; nothing was stored.
    """
    put = ops.put(PipelinePlaces(job_space.places).signal(pipeline, name), encode_given(given))
    refusal = f"{name} was not approved"
    for _ in range(TRIES_MAX):
        review = await _read_review(job_space, pipeline, name, if_retries, refusal)
        guards = [review.guard]
        writes = [put]
        if not allow_outdated:
            guards += await _check_current(job_space, pipeline, review, refusal)
        elif (run := await overrule_replacement(job_space, pipeline, review.run)) != review.run:
            writes.append(ops.put(PipelinePlaces(job_space.places).run(pipeline), encode_run(run)))
        with using_reserve():
            if (await job_space.client.txn(guards, writes)).succeeded:
                return
    raise Contended


async def reject(
    job_space: JobSpace, pipeline: str, name: str, decision: str, if_retries: int | None
) -> None:
    """End the stage that waits for an approval, with `decision` as its cause.

    The steward then ends the stages that depend on it. See `PipelineStore.reject` for the errors.
    """
    places = PipelinePlaces(job_space.places)
    refusal = f"{name} was not rejected"
    for _ in range(TRIES_MAX):
        review = await _read_review(job_space, pipeline, name, if_retries, refusal)
        run = review.run
        _check_undecided(pipeline, review, refusal)
        rejected = replace(
            run.stages[review.stage],
            state=StageState.CANCELLED,
            since_unix_ms=job_space.timer.now_unix_ms(),
            cause=decision,
            cause_code=cause_codes.REJECTED,
            _was_rejected=True,
        )
        # An approval requires the run to be unchanged, and this requires that there is no approval.
        # Of two concurrent decisions, exactly one is therefore stored.
        guards = [review.guard, ops.missing(places.signal(pipeline, name))]
        put = ops.put(places.run(pipeline), encode_run(run.with_stage(review.stage, rejected)))
        with using_reserve():
            if (await job_space.client.txn(guards, [put])).succeeded:
                return
    raise Contended


async def check_may_decide(job_space: JobSpace, pipeline: str, name: str, decision: str) -> None:
    """Raise unless the results are ready, and nobody has approved or rejected them yet."""
    refusal = f"{name} cannot be {decision}"
    review = await _read_review(job_space, pipeline, name, None, refusal)
    _check_undecided(pipeline, review, refusal)


def _check_undecided(pipeline: str, review: _Review, refusal: str) -> None:
    if review.given:
        approval = f"it was already approved {decode_given(review.given.value)}".rstrip()
        raise Refused(
            f"{refusal}, because {approval}. To stop the run, use `coord pipeline cancel "
            f"{pipeline}`"
        )
    if review.stage and review.run.stages[review.stage].state is not StageState.WAITING:
        raise Refused(f"{refusal}, because {review.run.title} is no longer waiting for it")


async def without_replaced(job_space: JobSpace, pipelines: Sequence[str]) -> list[str]:
    """Return the pipelines that no other run has replaced, or all of them if there is none."""
    current_ids = [
        pipeline
        for pipeline in pipelines
        if (run := await read_pipeline(job_space, pipeline))
        if not await is_replaced(job_space, pipeline, run)
    ]
    return current_ids or list(pipelines)


async def _read_review(
    job_space: JobSpace, pipeline: str, name: str, if_retries: int | None, refusal: str
) -> _Review:
    """Read a run, and check that a person can decide about its results now."""
    places = PipelinePlaces(job_space.places)
    keys = (
        places.run(pipeline),
        places.end(pipeline),
        places.spec(pipeline),
        places.signal(pipeline, name),
    )
    reply = await job_space.client.txn(success=list(map(ops.get, keys)))
    live_kv, ended_kv, spec_kv, given_kv = map(only, reply.replies)
    run_kv = live_kv or ended_kv
    run = decode_run(run_kv.value) if run_kv else None
    if run_kv is None or spec_kv is None or run is None:
        raise PipelineEnded
    spec = decode_pipeline(spec_kv.value)
    stage = spec.approvals.get(name, "")
    has_ended = run.state in RUN_ENDED
    if stage and run.stages[stage].cause_code == cause_codes.REJECTED:
        error = PipelineEnded if has_ended else Refused
        raise error(
            f"{refusal}, because {run.title} was already {run.stages[stage].cause}. To ask for "
            f"the approval again, use `coord pipeline retry {pipeline} --stage {stage}`"
        )
    if has_ended:
        raise PipelineEnded
    if if_retries not in (None, run.retries):
        raise Refused(
            f"{refusal}, because {run.title} has been retried since you looked at it. Check its "
            "current results, and decide again"
        )
    if unfinished := unfinished_stages(spec, run, stage) if stage else []:
        raise Refused(
            f"{refusal}, because the results of {run.title} are not ready. Try again when these "
            f"stages have finished: {', '.join(unfinished)}"
        )
    guard = ops.modified(run_kv.key, "==", run_kv.mod_revision)
    return _Review(run, stage, given_kv, reply.revision, guard)


async def _check_current(
    job_space: JobSpace, pipeline: str, review: _Review, refusal: str
) -> list[Compare]:
    """Refuse a replaced or outdated run, or return the conditions that it is still neither."""
    run = review.run
    replacement = await read_replacement(job_space, pipeline, run)
    if replacement.run_id:
        raise Refused(
            f"{refusal} for {run.title}, because {describe_replacement(replacement.run_id)}. "
            f"{advise_on_replaced(pipeline, run, replacement)}. {_OVERRIDE_ADVICE}"
        )
    search = OutdatedSearch(job_space)
    stale_stages = await search.of_unfinished(pipeline, run)
    if stale_stages:
        staleness = next(iter(stale_stages.values()))
        origin = staleness.origin
        command = f"schedule backfill {origin.schedule} --from {origin.day} --outdated --downstream"
        assert run.info is not None
        if origin.schedule == run.schedule and await read_later_runs(job_space, pipeline, run.info):
            command = f"pipeline retry {pipeline} --allow-outdated"  # a backfill takes the latest
        raise Refused(
            f"{refusal}, because {run.title} is outdated: {staleness.reason}. "
            f"Recompute it with `coord {command}`. {_OVERRIDE_ADVICE}"
        )
    return [*replacement.guards, *search.unchanged_since(review.revision)]
