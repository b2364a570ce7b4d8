"""`/api/pipelines`: the stages of pipelines and what they wait for; approve, cancel, retry."""

from typing import Any

import msgspec
from starlette.requests import Request
from starlette.routing import Route

from coord.workers.console.api import stages
from coord.workers.console.console import console_of
from coord.workers.console.responses import get, int_parameter, post, read_body
from coord.workers.views.pipeline_text import explanation_json, run_json
from coord.workers.views.redaction import redacted_pipeline

PAGE_PIPELINES = 50
SEARCHED_PIPELINES = 1_000  # by one request with a filter


class SignalBody(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A signal to send to the gates of a pipeline."""

    signal: str
    message: str = ""


class CancelBody(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Why and how a pipeline is cancelled; see `PipelineStore.cancel`."""

    reason: str = ""
    hard: bool = False


class RetryBody(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """What to run again; see `PipelineStore.retry`."""

    stage: str = ""
    again: bool = False
    overlap: bool = False
    removed: tuple[str, ...] | None = None


async def list_pipelines(request: Request) -> dict[str, Any]:
    """Return a page of the running pipelines, or with `ended` of those that have ended.

    With `text`, only those that have each of its words in their title or state.
    """
    limit = int_parameter(request, "limit", PAGE_PIPELINES, PAGE_PIPELINES)
    query = request.query_params
    words = query.get("text", "").casefold().split()
    searched = SEARCHED_PIPELINES if words else limit
    read = await console_of(request).pipelines.list(
        ended="ended" in query,
        limit=searched,
        after=query.get("after", ""),
        newest_first=query.get("order") == "newest",
    )
    found = [
        (pipeline_id, run)
        for pipeline_id, run in read
        if all(word in f"{run.title} {run.state.value}".casefold() for word in words)
    ][:limit]
    after = found[-1][0] if len(found) == limit else read[-1][0] if len(read) == searched else ""
    return {"pipelines": [redacted_pipeline(run_json(*each)) for each in found], "after": after}


async def show_pipeline(request: Request) -> dict[str, Any]:
    """Return one pipeline: its stages, their dependencies, and what they wait for."""
    pipelines, pipeline_id = console_of(request).pipelines, request.path_params["id"]
    brief = "brief" in request.query_params
    shown = explanation_json(await pipelines.explain(pipeline_id, brief=brief))
    spec = await pipelines.spec(pipeline_id)
    needs = {stage.name: list(stage.needs) for stage in spec.stages}
    for stage in shown["stages"]:
        stage["needs"] = needs[stage["name"]]
    return redacted_pipeline(shown)


async def signal(request: Request) -> dict[str, Any]:
    """Send a signal to the gates of a pipeline."""
    console, pipeline_id = console_of(request), request.path_params["id"]
    body = await read_body(request, SignalBody)
    await console.pipelines.signal(pipeline_id, body.signal, body.message, console.user)
    return {"id": pipeline_id}


async def cancel(request: Request) -> dict[str, Any]:
    """Cancel a pipeline; it ends when its running jobs and its clean-up have ended."""
    console, pipeline_id = console_of(request), request.path_params["id"]
    body = await read_body(request, CancelBody)
    await console.pipelines.cancel(pipeline_id, body.reason or f"by {console.user}", hard=body.hard)
    return {"id": pipeline_id}


async def retry(request: Request) -> dict[str, Any]:
    """Run a pipeline again; successful stages before the first one are not repeated."""
    console, pipeline_id = console_of(request), request.path_params["id"]
    body = await read_body(request, RetryBody)
    await console.pipelines.retry(
        pipeline_id, body.stage, again=body.again, overlap=body.overlap, removed=body.removed
    )
    return {"id": pipeline_id}


ROUTES: list[Route] = [
    get("/api/pipelines", list_pipelines),
    get("/api/pipelines/{id}", show_pipeline),
    post("/api/pipelines/{id}/signal", signal),
    post("/api/pipelines/{id}/cancel", cancel),
    post("/api/pipelines/{id}/retry", retry),
    *stages.ROUTES,
]
