"""Start, list, follow, approve, reject, cancel and retry pipelines."""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Annotated, Any, Literal, Self

import msgspec
from starlette.requests import Request

from coord.errors import Misuse, Refused
from coord.workers.actions import pipelines as plans
from coord.workers.actions.plan import Plan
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
from coord.workers.functions.catalog import Catalog
from coord.workers.gates.conditions import Approval, leaves
from coord.workers.jobs.interfaces import JobClient
from coord.workers.jobs.job import JobId
from coord.workers.jobs.operations.receipts import created_id
from coord.workers.jobs.run_info import local_time
from coord.workers.pipelines import spec as pipeline_spec
from coord.workers.pipelines.building.pipeline_data import pipeline_from
from coord.workers.pipelines.explanation import PipelineExplanation
from coord.workers.pipelines.gating.outdated import read_outdated_reason
from coord.workers.pipelines.review import read_review
from coord.workers.pipelines.run import RUN_ENDED, Run, RunState, StageState
from coord.workers.pipelines.store import PipelineStore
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
    """The reason for an operator's decision."""

    reason: str


class ChangedPipeline(msgspec.Struct):
    """The ID of the pipeline that was changed."""

    id: str


class RetriedPipeline(ChangedPipeline, omit_defaults=True):
    """The result of a repair. After a `dry_run`, `plan` lists what would run or be repeated."""

    plan: tuple[str, ...] = ()


class PipelineSummary(msgspec.Struct, kw_only=True):
    """The progress of a pipeline, without its stages."""

    id: str
    name: str
    title: str
    state: RunState
    cause: str
    cause_code: str
    failed: bool
    is_rejected: bool
    started_unix_ms: int
    ended_unix_ms: int
    overdue_unix_ms: int
    retries: int
    once: str
    keep_ms: int
    user: str
    schedule: str
    tags: list[str]
    info: JsonObject | None
    period: str
    may_overlap: bool
    fail_fast: bool
    declared: dict[str, str]
    is_partial: bool
    has_own_definition: bool
    lacks: list[str]
    unchanged_at: str
    results_in: str


class StageProgress(msgspec.Struct, kw_only=True):
    """The progress of a stage. A running stage that still enqueues jobs has the state `open`."""

    state: StageState
    since_unix_ms: int
    cursor: JsonObject
    listed: int
    released: int
    reviving: bool
    rounds: int
    opened_unix_ms: int
    opened_by: list[str]
    cause: str
    cause_code: str
    checked: bool
    when: str
    last_round: int | None
    hooked: bool
    passes: list[int]
    changes: list[JsonObject]
    given_up: list[str]
    is_announced: bool
    is_outworn: bool
    has_run_before: bool
    is_stale: bool
    gate_override: str
    needs_approval: bool


class PipelineRow(PipelineSummary, kw_only=True):
    """A pipeline in a list, with its stages by name."""

    stages: dict[str, StageProgress]


class PipelinePage(msgspec.Struct):
    """A page of pipelines; `after` is empty on the last."""

    pipelines: list[PipelineRow]
    after: str


class StageDetails(StageProgress, kw_only=True):
    """A stage with its jobs, and what it waits for.

    Only the details of a pipeline have `needs` and `can_open_gate`.
    """

    name: str
    open: int
    done: int
    failed: dict[str, str]
    failures: int
    errors: list[Any]
    earlier_failures: dict[str, str]
    waits_for: JsonObject | None
    signals: list[str]
    approvals: list[str]
    unrun: list[str]
    partitions: list[JsonObject]
    is_at_gate: bool
    missing: str
    version_warning: str
    needs: list[str] | msgspec.UnsetType = msgspec.UNSET
    can_open_gate: bool | msgspec.UnsetType = msgspec.UNSET


class PipelineDetails(PipelineSummary, kw_only=True):
    """A pipeline with its stages. `replaced_by` is the ID of a later run for the same time."""

    stages: list[StageDetails]
    replaced_by: str
    outdated_by: str | msgspec.UnsetType = msgspec.UNSET

    @classmethod
    def of(cls, explanation: PipelineExplanation) -> Self:
        """Return what `coord pipeline show` prints as JSON, without secrets."""
        return msgspec.convert(redacted_pipeline(explanation_json(explanation)), cls)


class ReviewedItem(msgspec.Struct):
    """An item that differs from the earlier runs, with its arguments before and after."""

    item: str
    kind: str
    why: str
    before: JsonObject | None
    after: JsonObject | None


class ReviewedItems(msgspec.Struct):
    """The items that differ; `counts` has the number of all items for each kind."""

    counts: dict[str, int]
    items: list[ReviewedItem]


class ReviewedStage(msgspec.Struct):
    """The items of a stage; `counts` has their number for each kind.

    They are compared with what has run before. `since_rejection` compares them with the items that
    a reviewer has rejected; it is null if there are none.
    """

    name: str
    has_run_before: bool
    counts: dict[str, int]
    items: list[ReviewedItem]
    since_rejection: ReviewedItems | None


class PipelineReview(msgspec.Struct):
    """What a reviewer has to know. `notes` has it as sentences."""

    cause: str
    notes: list[str]
    stages: list[ReviewedStage]


@operation("GET /pipelines")
async def list_pipelines(
    request: Request,
    ended: bool = False,
    text: str = "",
    order: Literal["oldest", "newest"] = "oldest",
    after: After = "",
    limit: Annotated[int, msgspec.Meta(ge=1, le=PAGE_PIPELINES)] = PAGE_PIPELINES,
) -> PipelinePage:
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
    rows = [redacted_pipeline(run_json(*match)) for match in matches]
    return PipelinePage(msgspec.convert(rows, list[PipelineRow]), after)


def _searchable_text(run: Run) -> str:
    period = run.info and run.info.covered
    return f"{run.title} {period or ''} {run.state.value} {'rejected' * run.is_rejected}".casefold()


@operation("GET /pipelines/{id}/review")
async def review_pipeline(request: Request, id: Id, all_items: bool = False) -> PipelineReview:
    """Return why a period runs again, which stages have already run, and which items differ.

    Items are listed with their earlier and their new arguments: up to 100 of each kind, or with
    `all_items` all of them.
    """
    pipelines = console_of(request).pipelines
    run = await pipelines.status(id)
    review = await read_review(
        pipelines.job_space, id, await pipelines.spec(id), run, all_items=all_items
    )
    return msgspec.convert(review_json(review), PipelineReview)


@operation("GET /approvals")
async def list_approvals(request: Request, id: tuple[str, ...] = ()) -> dict[str, list[str]]:
    """Return the approvals and signals that up to 50 pipelines are waiting for, by pipeline ID."""
    if len(id) > PAGE_PIPELINES:
        raise Misuse(f"id is given {len(id)} times; ask for at most {PAGE_PIPELINES} pipelines")
    return await read_awaited_signals(console_of(request).jobs.job_space, id)


@operation("GET /pipelines/{id}/details")
async def show_pipeline(
    request: Request, id: Id, brief: bool = False, outdated: bool = False
) -> PipelineDetails:
    """Return one pipeline: its stages, their dependencies, and what they wait for.

    With `outdated`, the field `outdated_by` says why an unfinished run is outdated, or is empty.
    """
    pipelines = console_of(request).pipelines
    details = PipelineDetails.of(await pipelines.explain(id, brief=brief))
    if outdated:
        details.outdated_by = await read_outdated_reason(pipelines.job_space, id)
    spec = await pipelines.spec(id)
    for stage in details.stages:
        definition = spec.stage(stage.name)
        stage.needs = list(definition.needs)
        has_input = any(not isinstance(leaf, Approval) for leaf in leaves(definition.gate))
        stage.can_open_gate = has_input and not stage.opened_unix_ms
    return details


async def _parse_pipeline(body: NewPipeline, catalog: Catalog) -> pipeline_spec.Pipeline:
    return await run_without_blocking(
        catalog.app_codecs, partial(pipeline_from, body.pipeline, catalog)
    )


async def _plan_start(request: Request, body: NewPipeline) -> Plan:
    return plans.plan_start(await _parse_pipeline(body, await read_request_catalog(request)))


@operation("POST /pipelines", plan=_plan_start)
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
        pipeline = await _parse_pipeline(body, catalog)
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


async def _plan_signal(request: Request, id: str, body: PipelineSignal) -> Plan:
    pipelines = console_of(request).pipelines
    return await plans.plan_signal(pipelines, id, body.name, allow_outdated=body.allow_outdated)


@operation("POST /pipelines/{id}/signals", plan=_plan_signal)
async def signal_pipeline(
    request: Request,
    id: Id,
    body: PipelineSignal,
    idempotency_key: IdempotencyKey = "",
    plan: Plan | None = None,
) -> ChangedPipeline:
    """Send a signal that a gate of the pipeline waits for."""
    console = console_of(request)

    async def send(store: PipelineStore) -> None:
        await store.signal(
            id,
            body.name,
            body.message,
            console.user,
            if_retries=plan.prepared if plan else body.if_retries,
            allow_outdated=body.allow_outdated,
        )

    signal_key = console.pipelines.places.signal(id, body.name)
    await _apply_once(request, body, idempotency_key, signal_key, send, is_decision=True)
    return ChangedPipeline(id)


async def _plan_reject(request: Request, id: str, body: RejectPipeline) -> Plan:
    return await plans.plan_reject(console_of(request).pipelines, id, body.name)


@operation("POST /pipelines/{id}/reject", plan=_plan_reject)
async def reject_pipeline(
    request: Request,
    id: Id,
    body: RejectPipeline,
    idempotency_key: IdempotencyKey = "",
    plan: Plan | None = None,
) -> ChangedPipeline:
    """Reject the results that wait for an approval. The gated stages do not run; cleanup does."""
    console = console_of(request)

    async def reject(store: PipelineStore) -> None:
        if_retries = plan.prepared if plan else body.if_retries
        await store.reject(id, body.name, body.reason, by=console.user, if_retries=if_retries)

    await _apply_once(
        request, body, idempotency_key, console.pipelines.places.live, reject, is_decision=True
    )
    return ChangedPipeline(id)


async def _plan_retry(request: Request, id: str, body: RetryPipeline) -> Plan:
    options = msgspec.structs.asdict(body)
    del options["dry_run"]
    return await plans.plan_retry(console_of(request).pipelines, id, **options)


@operation("POST /pipelines/{id}/retry", name="retry_pipeline", plan=_plan_retry)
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


async def _plan_mark_done(request: Request, id: str, stage: str) -> Plan:
    return await plans.plan_mark_done(console_of(request).pipelines, id, stage)


@operation("POST /pipelines/{id}/stages/{stage}/mark-done", plan=_plan_mark_done)
async def mark_stage_done(request: Request, id: Id, stage: str, body: Decision) -> ChangedPipeline:
    """Mark a failed or waiting stage as done, so that the stages after it run."""
    console = console_of(request)
    await console.pipelines.mark_done(id, stage, body.reason, by=console.user)
    return ChangedPipeline(id)


async def _plan_open_gate(request: Request, id: str, stage: str) -> Plan:
    return await plans.plan_open_gate(console_of(request).pipelines, id, stage)


@operation("POST /pipelines/{id}/stages/{stage}/open-gate", plan=_plan_open_gate)
async def open_stage_gate(request: Request, id: Id, stage: str, body: Decision) -> ChangedPipeline:
    """Run a stage on the input that has arrived, without waiting for the rest of its gate."""
    console = console_of(request)
    await console.pipelines.open_gate(id, stage, body.reason, by=console.user)
    return ChangedPipeline(id)


async def _plan_give_up(request: Request, id: str) -> Plan:
    return await plans.plan_give_up(console_of(request).pipelines, JobId.parse(id))


@operation("POST /jobs/{id}/give-up", plan=_plan_give_up)
async def give_up_job(request: Request, id: str, body: Decision) -> ChangedPipeline:
    """Skip a failed job, so that the pipeline continues with the later stages."""
    console = console_of(request)
    await console.pipelines.give_up(id, body.reason, by=console.user)
    return ChangedPipeline(str(id))


async def _plan_cancel(request: Request, id: str, body: CancelPipeline) -> Plan:
    return await plans.plan_cancel(console_of(request).pipelines, id, hard=body.hard)


@operation("POST /pipelines/{id}/cancel", name="cancel_pipeline", plan=_plan_cancel)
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
    *,
    is_decision: bool = False,
) -> str | None:
    """Call `change` once per idempotency key, and return the ID of what it created.

    The receipt is stored by the transaction that writes under `effect_prefix`. Without an
    idempotency key, `change` is always called. The receipt of a decision is where a reviewer may
    write it.
    """
    job_space = console_of(request).jobs.job_space
    app = request.app.state.application

    def change_with_client(client: JobClient) -> Awaitable[str | None]:
        return change(PipelineStore(job_space.through(client), codecs=app and app.codecs))

    if not idempotency_key:
        return await change_with_client(job_space.client)
    place = (
        console_of(request).pipelines.places.receipts if is_decision else job_space.places.outbox
    )
    receipt = await receipts_of(request, idempotency_key, body, place).once(
        effect_prefix, change_with_client
    )
    assert receipt is not None
    return created_id(receipt)
