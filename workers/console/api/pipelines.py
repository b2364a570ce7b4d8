"""Start, list, follow, approve, reject, cancel and retry pipelines."""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Annotated, Any, Literal

import msgspec
from starlette.requests import Request

from coord.errors import Misuse, Refused
from coord.workers.codecs.chain import run_without_blocking
from coord.workers.console.api.job_results import decoding_codecs, explaining_codecs, json_value
from coord.workers.console.console import console_of
from coord.workers.console.idempotency import IdempotencyKey, receipts_of
from coord.workers.console.operation import (
    After,
    Body,
    JsonObject,
    Wait,
    operation,
)
from coord.workers.console.responses import read_request_catalog
from coord.workers.doctor.approvals import read_awaited_signals
from coord.workers.formatting.pipeline_text import explanation_json, review_json, run_json
from coord.workers.formatting.redaction import redacted_pipeline
from coord.workers.functions.pipeline_data import pipeline_from
from coord.workers.gates.conditions import Approval, leaves
from coord.workers.jobs.interfaces import JobClient
from coord.workers.jobs.job import JobId
from coord.workers.jobs.operations.receipts import created_id
from coord.workers.jobs.run_info import local_time
from coord.workers.pipelines.gating.outdated import read_outdated_reason
from coord.workers.pipelines.job_repair import plan_give_up
from coord.workers.pipelines.repair import collect_retry_warnings
from coord.workers.pipelines.review import read_review
from coord.workers.pipelines.run import RUN_ENDED, Run, RunState, StageState
from coord.workers.pipelines.store import PipelineStore, plan_mark_done, plan_open_gate
from coord.workers.timetable.times import parse_time
from coord.workers.timetable.zones import find_zone

PAGE_PIPELINES = 50
SEARCHED_PIPELINES = 1_000  # how many pipelines one request with a filter examines
RESULTS_BYTES_MAX = 32_000_000
Id = Annotated[str, msgspec.Meta(description="The id of a pipeline.")]
_EXAMPLE = {"name": "report", "stages": [{"name": "sum", "jobs": [{"name": "total"}]}]}


class NewPipeline(Body, frozen=True):
    """A pipeline in the JSON file format, with the scheduled time and parameters for `ctx.run`."""

    pipeline: Annotated[JsonObject, msgspec.Meta(examples=[_EXAMPLE])]
    due: str | None = None
    zone: str = "UTC"
    params: JsonObject | None = None


class StartedPipeline(msgspec.Struct):
    """The id of the pipeline. `warnings` are messages to display, such as an unknown function."""

    id: str
    warnings: list[str]


class Stage(msgspec.Struct):
    """A stage; `error` describes its failure, and is otherwise empty."""

    name: str
    state: StageState
    error: str


class Pipeline(msgspec.Struct):
    """A pipeline; `error` describes its failure, and is otherwise empty."""

    id: str
    name: str
    state: RunState
    ended: bool
    error: str
    stages: list[Stage]


class StageResults(msgspec.Struct):
    """The results of a stage's successful jobs."""

    results: list[Any]


class PipelineSignal(Body, frozen=True):
    """A signal for the gates of a pipeline, with a human-readable message.

    `if_retries` is the `retries` of the pipeline's details from before you read its results. If a
    repair has changed that number since, the signal is rejected. An approval, or a signal with
    `if_retries`, is also rejected if the run is outdated or was replaced, unless `allow_outdated`
    is true.
    """

    name: str
    message: str = ""
    if_retries: int | None = None
    allow_outdated: bool = False


class RejectPipeline(Body, frozen=True):
    """The name of an approval, and why it is rejected. `if_retries` works as for a signal."""

    name: str
    reason: str
    if_retries: int | None = None


class CancelPipeline(Body, frozen=True):
    """Why a pipeline is cancelled; `hard` also stops the stages that always run."""

    reason: str = ""
    hard: bool = False


class RetryPipeline(Body, frozen=True):
    """The first stage to retry. `again` repeats successful jobs; `overlap` ignores other runs.

    `dry_run` returns the plan and changes nothing. `allow_outdated` retries a replaced run.
    """

    stage: str = ""
    again: bool = False
    overlap: bool = False
    removed: tuple[str, ...] | None = None
    dry_run: bool = False
    allow_outdated: bool = False


class Decision(Body, frozen=True):
    """The reason for an operator's decision. `dry_run` returns the plan and changes nothing."""

    reason: str
    dry_run: bool = False


class ChangedPipeline(msgspec.Struct):
    """The ID of the pipeline that was changed."""

    id: str


class RetriedPipeline(ChangedPipeline, omit_defaults=True):
    """The result of a repair. After a `dry_run`, `plan` lists what would run or be repeated."""

    plan: tuple[str, ...] = ()


PIPELINE_ROW = {
    **{"id": str, "name": str, "title": str, "state": str, "cause": str, "schedule": str},
    **{"user": str, "started_unix_ms": int, "ended_unix_ms": int, "info": JsonObject | None},
    **{"unchanged_at?": str, "results_in?": str, "is_rejected?": bool, "period?": str},
}
_STAGE = {
    **{"name": str, "state": str, "needs": list[str], "when": str, "signals": list[str]},
    "partitions": list[JsonObject],
    "approvals?": list[str],
}
_ITEM = {
    "item": str,
    "kind": str,
    "why": str,
    "before": JsonObject | None,
    "after": JsonObject | None,
}
_REVIEW = {
    **{"cause": str, "notes": list[str]},
    "stages": [{"name": str, "has_run_before": bool, "counts": dict[str, int], "items": [_ITEM]}],
}


@operation("GET /pipelines", answer={"pipelines": [PIPELINE_ROW], "after": str})
async def list_pipelines(
    request: Request,
    ended: bool = False,
    text: str = "",
    order: Literal["oldest", "newest"] = "oldest",
    after: After = "",
    limit: Annotated[int, msgspec.Meta(ge=1, le=PAGE_PIPELINES)] = PAGE_PIPELINES,
) -> dict[str, Any]:
    """Return a page of the running pipelines, or of the finished ones if `ended` is true.

    `text` selects the pipelines whose title, period or state contains all of its words.
    """
    words = text.casefold().split()
    read_limit = SEARCHED_PIPELINES if words else limit
    candidates = await console_of(request).pipelines.list(
        ended=ended, limit=read_limit, after=after, newest_first=order == "newest"
    )
    matches = [
        (pipeline_id, run)
        for pipeline_id, run in candidates
        if all(word in _searchable_text(run) for word in words)
    ][:limit]
    if len(matches) == limit:
        after = matches[-1][0]
    elif len(candidates) == read_limit:
        after = candidates[-1][0]
    else:
        after = ""
    return {"pipelines": [redacted_pipeline(run_json(*match)) for match in matches], "after": after}


def _searchable_text(run: Run) -> str:
    period = run.info and run.info.covered
    return f"{run.title} {period or ''} {run.state.value} {'rejected' * run.is_rejected}".casefold()


@operation("GET /pipelines/{id}/review", answer=_REVIEW)
async def review_pipeline(request: Request, id: Id) -> dict[str, Any]:
    """Return why a period runs again, which stages have already run, and which items differ.

    Up to 100 items of each kind are listed, with their earlier and their new arguments.
    """
    pipelines = console_of(request).pipelines
    run = await pipelines.status(id)
    return review_json(await read_review(pipelines.job_space, id, await pipelines.spec(id), run))


@operation("GET /approvals")
async def list_approvals(request: Request, id: tuple[str, ...] = ()) -> dict[str, list[str]]:
    """Return the approvals and signals that up to 50 pipelines are waiting for, by pipeline ID."""
    if len(id) > PAGE_PIPELINES:
        raise Misuse(f"id is given {len(id)} times; ask for at most {PAGE_PIPELINES} pipelines")
    return await read_awaited_signals(console_of(request).jobs.job_space, id)


@operation(
    "GET /pipelines/{id}/details",
    answer=PIPELINE_ROW
    | {"retries": int, "outdated_by?": str, "replaced_by?": str, "stages": [_STAGE]},
)
async def show_pipeline(
    request: Request, id: Id, brief: bool = False, outdated: bool = False
) -> dict[str, Any]:
    """Return one pipeline: its stages, their dependencies, and what they wait for.

    With `outdated`, the field `outdated_by` says why an unfinished run is outdated, or is empty.
    """
    pipelines = console_of(request).pipelines
    details = explanation_json(await pipelines.explain(id, brief=brief))
    if outdated:
        details["outdated_by"] = await read_outdated_reason(pipelines.job_space, id)
    spec = await pipelines.spec(id)
    needs = {stage.name: list(stage.needs) for stage in spec.stages}
    for stage in details["stages"]:
        stage["needs"] = needs[stage["name"]]
        conditions = leaves(spec.stage(stage["name"]).gate)
        has_input = any(not isinstance(leaf, Approval) for leaf in conditions)
        stage["can_open_gate"] = has_input and not stage["opened_unix_ms"]
    return redacted_pipeline(details)


@operation("POST /pipelines")
async def start_pipeline(
    request: Request, body: NewPipeline, idempotency_key: IdempotencyKey = ""
) -> StartedPipeline:
    """Start a pipeline. Its jobs are checked, and get their declared options."""
    console = console_of(request)
    catalog = await read_request_catalog(request)
    catalog.check_params(body.params or {})
    zone = find_zone(body.zone).key
    due = None if body.due is None else local_time(parse_time(body.due, zone), zone)

    async def start(store: PipelineStore) -> str:
        pipeline = await run_without_blocking(
            catalog.app_codecs, partial(pipeline_from, body.pipeline, catalog)
        )
        return await store.start(pipeline, due=due, params=body.params)

    pipeline_id = await _apply_once(
        request, body, idempotency_key, console.pipelines.places.live, start
    )
    return StartedPipeline(str(pipeline_id), sorted(catalog.warnings))


@operation("GET /pipelines/{id}", verbatim=True)
async def get_pipeline(request: Request, id: Id, wait: Wait = 0) -> Pipeline:
    """Return a pipeline with the states of its stages.

    With `wait`, the response comes as soon as the pipeline ends. If `ended` is false, poll again.
    """
    store = console_of(request).pipelines
    run = None
    if wait:
        with suppress(TimeoutError):
            run = await store.wait(id, timeout=wait)
    run = run or await store.status(id)
    stages = [Stage(name, stage.state, stage.cause) for name, stage in run.stages.items()]
    return Pipeline(
        id=id,
        name=run.name,
        state=run.state,
        ended=run.state in RUN_ENDED,
        error=run.cause,
        stages=stages,
    )


@operation("GET /pipelines/{id}/results/{stage}", verbatim=True)
async def get_stage_results(request: Request, id: Id, stage: str) -> StageResults:
    """Return the results of a stage, up to a total size of 32 MB."""
    job_space = console_of(request).jobs.job_space
    store = PipelineStore(job_space, codecs=decoding_codecs(request))
    stages = (await store.status(id)).stages
    if stage not in stages:
        raise Misuse(f"no stage {stage!r:.100}; available stages: {', '.join(stages)}")
    results = []
    size_bytes = 0
    with explaining_codecs():
        async for job_result in store.results(id, stage):
            encoded = msgspec.json.encode(json_value(job_result))
            results.append(msgspec.Raw(encoded))
            size_bytes += len(encoded)
            if size_bytes > RESULTS_BYTES_MAX:
                raise Refused("the results are larger than 32 MB; add a stage that reduces them")
    return StageResults(results)


@operation("POST /pipelines/{id}/signals")
async def signal_pipeline(
    request: Request, id: Id, body: PipelineSignal, idempotency_key: IdempotencyKey = ""
) -> ChangedPipeline:
    """Send a signal that a gate of the pipeline waits for."""
    console = console_of(request)

    async def send(store: PipelineStore) -> None:
        await store.signal(
            id,
            body.name,
            body.message,
            console.user,
            if_retries=body.if_retries,
            allow_outdated=body.allow_outdated,
        )

    signal_key = console.pipelines.places.signal(id, body.name)
    await _apply_once(request, body, idempotency_key, signal_key, send)
    return ChangedPipeline(id)


@operation("POST /pipelines/{id}/reject")
async def reject_pipeline(
    request: Request, id: Id, body: RejectPipeline, idempotency_key: IdempotencyKey = ""
) -> ChangedPipeline:
    """Reject the results that wait for an approval. The gated stages do not run; cleanup does."""
    console = console_of(request)

    async def reject(store: PipelineStore) -> None:
        await store.reject(id, body.name, body.reason, by=console.user, if_retries=body.if_retries)

    await _apply_once(request, body, idempotency_key, console.pipelines.places.live, reject)
    return ChangedPipeline(id)


@operation("POST /pipelines/{id}/retry", name="retry_pipeline")
async def retry(
    request: Request, id: Id, body: RetryPipeline, idempotency_key: IdempotencyKey = ""
) -> RetriedPipeline:
    """Retry the failed jobs of a pipeline, and rerun the work that used their data."""
    options = msgspec.structs.asdict(body)
    pipelines = console_of(request).pipelines
    if options.pop("dry_run"):
        steps = [
            step
            for step in await pipelines.plan_retry(id, **options)
            if step.action != "keep" or step.why
        ]
        return RetriedPipeline(
            id, tuple(step.effect + (step.why and f": {step.why}") for step in steps)
        )
    await _apply_once(
        request,
        body,
        idempotency_key,
        pipelines.places.live,
        lambda store: store.retry(id, **options),
    )
    return RetriedPipeline(id)


@operation("POST /pipelines/{id}/stages/{stage}/mark-done")
async def mark_stage_done(request: Request, id: Id, stage: str, body: Decision) -> RetriedPipeline:
    """Mark a failed or waiting stage as done, so that the stages after it run."""
    console = console_of(request)
    if body.dry_run:
        repair = await plan_mark_done(console.pipelines, id, stage)
        return RetriedPipeline(
            id, (*repair.lines, *await collect_retry_warnings(console.pipelines.job_space, repair))
        )
    await console.pipelines.mark_done(id, stage, body.reason, by=console.user)
    return RetriedPipeline(id)


@operation("POST /pipelines/{id}/stages/{stage}/open-gate")
async def open_stage_gate(request: Request, id: Id, stage: str, body: Decision) -> RetriedPipeline:
    """Run a stage on the input that has arrived, without waiting for the rest of its gate."""
    console = console_of(request)
    if body.dry_run:
        repair = await plan_open_gate(console.pipelines, id, stage)
        warnings = await collect_retry_warnings(console.pipelines.job_space, repair)
        return RetriedPipeline(id, (*repair.lines, *warnings))
    await console.pipelines.open_gate(id, stage, body.reason, by=console.user)
    return RetriedPipeline(id)


@operation("POST /jobs/{id}/give-up")
async def give_up_job(request: Request, id: str, body: Decision) -> RetriedPipeline:
    """Skip a failed job, so that the pipeline continues with the later stages."""
    console = console_of(request)
    if body.dry_run:
        job_space = console.pipelines.job_space
        plan = await plan_give_up(job_space, JobId.parse(id), body.reason)
        return RetriedPipeline(str(id), (*plan.lines, *await plan.warnings(job_space)))
    await console.pipelines.give_up(id, body.reason, by=console.user)
    return RetriedPipeline(str(id))


@operation("POST /pipelines/{id}/cancel", name="cancel_pipeline")
async def cancel(request: Request, id: Id, body: CancelPipeline) -> ChangedPipeline:
    """Cancel a pipeline. It ends once its running jobs and its cleanup have finished."""
    console = console_of(request)
    await console.pipelines.cancel(id, body.reason or f"by {console.user}", hard=body.hard)
    return ChangedPipeline(id)


async def _apply_once(
    request: Request,
    body: Body,
    idempotency_key: str,
    effect_prefix: bytes,
    change: Callable[[PipelineStore], Awaitable[str | None]],
) -> str | None:
    """Call `change` once per idempotency key, and return the ID of what it created.

    The receipt is stored by the transaction that writes under `effect_prefix`. Without an
    idempotency key, `change` is always called.
    """
    job_space = console_of(request).jobs.job_space
    app = request.app.state.application

    def change_with_client(client: JobClient) -> Awaitable[str | None]:
        return change(PipelineStore(job_space.through(client), codecs=app and app.codecs))

    if not idempotency_key:
        return await change_with_client(job_space.client)
    receipt = await receipts_of(request, idempotency_key, body, job_space.places.outbox).once(
        effect_prefix, change_with_client
    )
    assert receipt is not None
    return created_id(receipt)
