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
    calendar,
    celery,
    coordination,
    enqueue,
    errors,
    flows,
    gates,
    job_results,
    jobs,
    live,
    overview,
    pipelines,
    problems,
    queues,
    runs,
    schedule_actions,
    schedules,
    session,
    settings,
    sheets,
    stages,
    statistics,
    workers,
)
from coord.workers.console.openapi import Json, describe
from coord.workers.console.operation import Operation
from coord.workers.console.request_guard import V1
from coord.workers.console.responses import error_response, get, post

_RESOURCES = (
    enqueue, job_results, jobs, flows, errors, pipelines, stages, schedules, schedule_actions, runs,
    calendar, gates, queues, celery, workers, statistics, overview, activity, live, coordination,
    session, sheets, problems, builds, settings,
)  # fmt: skip


def _operations(*resources: ModuleType) -> list[Operation]:
    found = (each for part in resources for each in vars(part).values())
    return list(dict.fromkeys(each for each in found if isinstance(each, Operation)))


def released_routes(*resources: ModuleType) -> list[Route]:
    """Return the routes under `/api` of the operations in these modules."""
    released = (each for each in _operations(*resources) if each.released)
    return [
        (get if each.method == "GET" else post)(f"/api{each.released}", each)
        for each in sorted(released, key=lambda each: each.released.count("{"))  # /count is no id
    ]


OPERATIONS = [each for each in _operations(*_RESOURCES) if each.path]


@cache
def _description() -> Json:
    return describe(OPERATIONS)


async def show_description(request: Request) -> Json:
    """Return the OpenAPI description; it needs no log-in."""
    return _description() | {"servers": [{"url": request.scope["root_path"] + V1}]}


async def _refuse(request: Request) -> Response:
    matching = (each for each in ROUTES if each.matches(request.scope)[0] is Match.PARTIAL)
    allowed = ", ".join(sorted(method for each in matching for method in each.methods or ()))
    if not allowed:
        return error_response(f"unknown path; see {V1}/openapi.json", 404)
    response = error_response(f"this path allows only {allowed}", 405)
    response.headers["allow"] = allowed
    return response


ROUTES: list[Route] = [
    get("/openapi.json", show_description),
    get(f"{V1}/openapi.json", show_description),
    *(Route(V1 + each.path, each.respond, methods=[each.method]) for each in OPERATIONS),
    *released_routes(*_RESOURCES),
    *(route for part in _RESOURCES for route in getattr(part, "ROUTES", ())),
]
FALLBACK = Route(V1 + "/{rest:path}", _refuse, methods=list(HTTPMethod))
"""Answers 404 or 405 where the route of the pages would match."""
