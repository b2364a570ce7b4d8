"""The routes of all operations, and of their description."""

from functools import cache
from http import HTTPMethod
from types import ModuleType

from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Match, Route

from coord.workers.console.api import (
    activity,
    builds,
    bulk_actions,
    calendar,
    celery,
    coordination,
    enqueue,
    errors,
    flows,
    gates,
    item_queues,
    job_results,
    jobs,
    live,
    overview,
    partitions,
    pipelines,
    problems,
    progress,
    queues,
    readiness,
    runs,
    schedule_actions,
    schedules,
    sections,
    services,
    session,
    settings,
    sheets,
    signal_waits,
    spawned_jobs,
    stages,
    statistics,
    workers,
)
from coord.workers.console.openapi import Json, describe
from coord.workers.console.operation import Operation
from coord.workers.console.request_guard import V1
from coord.workers.console.responses import error_response, get

_RESOURCES = (
    enqueue, job_results, jobs, flows, errors, pipelines, stages, schedules, schedule_actions, runs,
    calendar, gates, queues, celery, workers, statistics, overview, activity, live, coordination,
    session, sheets, problems, builds, settings, readiness, signal_waits, bulk_actions,
    services, item_queues, partitions, progress, sections, spawned_jobs,
)  # fmt: skip


def _collect_operations(*resources: ModuleType) -> list[Operation]:
    members = (*vars(module).values() for module in resources)
    return list(dict.fromkeys(member for member in members if isinstance(member, Operation)))


OPERATIONS = _collect_operations(*_RESOURCES)


@cache
def _build_description() -> Json:
    return describe(OPERATIONS)


async def show_description(request: Request) -> Json:
    """Return the OpenAPI description; it needs no login."""
    return _build_description() | {"servers": [{"url": request.scope["root_path"] + V1}]}


async def _respond_to_unknown_route(request: Request) -> Response:
    """Respond with 405 if the path exists for other methods, or else with 404."""
    matching = (route for route in ROUTES if route.matches(request.scope)[0] is Match.PARTIAL)
    allowed = ", ".join(sorted(*(route.methods or ()) for route in matching))
    if not allowed:
        return error_response(f"unknown path; see {V1}/openapi.json", 404)
    response = error_response(f"this path allows only {allowed}", 405)
    response.headers["allow"] = allowed
    return response


ROUTES: list[Route] = [
    get("/openapi.json", show_description),
    get(f"{V1}/openapi.json", show_description),
    *(
        Route(V1 + operation.path, operation.respond, methods=[operation.method])
        for operation in OPERATIONS
    ),
    *(*getattr(part, "ROUTES", ()) for part in _RESOURCES),
]
FALLBACK = Route("/api/{rest:path}", _respond_to_unknown_route, methods=list(HTTPMethod))
"""Answers 404 or 405 where the route of the pages would match."""
