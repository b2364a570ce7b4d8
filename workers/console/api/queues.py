"""`/api/queues` and `/api/limits`: list, pause and resume queues; list, set and remove limits."""

from typing import Any

import msgspec
from starlette.requests import Request
from starlette.routing import Route

from coord.workers.app.json_form import as_json
from coord.workers.console.console import console_of
from coord.workers.console.responses import get, post, read_body
from coord.workers.jobs.queue_patterns import check_queue_or_pattern, queues_with_jobs
from coord.workers.jobs.queues import QueueView
from coord.workers.jobs.states import State
from coord.workers.limits.rule import Limit, check_rule_name
from coord.workers.limits.store import LimitView
from coord.workers.overview.reader import count_startable, read_queues
from coord.workers.overview.values import worst_queues
from coord.workers.worker_registry import WorkerEntry, living_workers


class ReasonBody(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Why a queue is paused; shown with the queue."""

    reason: str = ""


class LimitBody(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The rule of a limit; see `coord limit set`."""

    concurrency: int = 0
    rate: int = 0
    period_ms: int = 1_000
    burst: int = 0
    cost: str = ""


async def list_queues(request: Request) -> dict[str, Any]:
    """Return the 200 queues that most need attention, with their workers, and the number of all.

    With `search`, only queues whose names contain that text count.
    """
    jobs = console_of(request).jobs
    wanted = request.query_params.get("search", "").strip().casefold()
    views = [view for view in (await read_queues(jobs))[0] if wanted in view.name.casefold()]
    workers = await living_workers(jobs.client, jobs.places)
    return {"queues": [_queue(view, workers) for view in worst_queues(views)], "count": len(views)}


async def show_queue(request: Request) -> dict[str, Any]:
    """Return one queue with its workers."""
    jobs = console_of(request).jobs
    view = await jobs.view(request.path_params["name"])
    return _queue(view, await living_workers(jobs.client, jobs.places))


async def pause(request: Request) -> dict[str, Any]:
    """Pause a queue; its running jobs continue."""
    console, name = console_of(request), request.path_params["name"]
    reason = (await read_body(request, ReasonBody)).reason or f"by {console.user}"
    await console.jobs.pause(name, reason)
    return {"queue": name, "shut": (await console.jobs.view(name)).shut}


async def resume(request: Request) -> dict[str, Any]:
    """Resume a queue; `shut` in the response has other reasons why it is still closed."""
    console, name = console_of(request), request.path_params["name"]
    await read_body(request, ReasonBody)
    await console.jobs.resume(name)
    return {"queue": name, "shut": (await console.jobs.view(name)).shut}


async def list_limits(request: Request) -> list[dict[str, Any]]:
    """Return all limits that have a rule or jobs."""
    return [_limit(view) for view in await console_of(request).limits.list()]


async def set_limit(request: Request) -> dict[str, Any]:
    """Set the rule of a limit; it takes effect at once."""
    limits, name = console_of(request).limits, check_rule_name(request.path_params["name"])
    body = await read_body(request, LimitBody)
    await limits.set(
        name, Limit(body.concurrency, body.rate, body.period_ms, body.burst, body.cost)
    )
    return _limit(await limits.show(name))


async def remove_limit(request: Request) -> dict[str, Any]:
    """Remove the rule of a limit."""
    name = check_rule_name(request.path_params["name"])
    return {"name": name, "removed": await console_of(request).limits.remove(name)}


def _queue(view: QueueView, workers: list[WorkerEntry]) -> dict[str, Any]:
    served_by = [each.name for each in workers if each.runs(view.name) and not each.ending]
    counts = {state.value: count for state, count in view.counts.items()}
    return {
        "name": view.name,
        "counts": counts,
        "suspended": view.suspended,
        "shut": view.shut,
        "limit": view.limit,
        "served_by": served_by,
    }


def _limit(view: LimitView) -> dict[str, Any]:
    return {
        "name": view.name,
        "rule": as_json(view.rule),
        "text": str(view.rule or "no rule"),
        "pattern": view.pattern,
        "admitted": view.admitted,
        "waiting": view.waiting_count,
        "full": view.room == 0,
    }


async def demand(request: Request) -> dict[str, Any]:
    """Return how many jobs of some queues need a worker now, for autoscalers."""
    jobs = console_of(request).jobs
    given = [check_queue_or_pattern(each) for each in request.query_params.getlist("queue")]
    names = await queues_with_jobs(jobs.client, jobs.places, given or ["*"])
    views = [await jobs.view(name) for name in names]
    ready = sum([await count_startable(jobs, view) for view in views])
    running = sum(view.counts[State.HELD] for view in views)
    return {"jobs": ready + running, "ready": ready, "running": running}


ROUTES: list[Route] = [
    get("/api/demand", demand),
    get("/api/queues", list_queues),
    get("/api/queues/{name}", show_queue),
    post("/api/queues/{name}/pause", pause),
    post("/api/queues/{name}/resume", resume),
    get("/api/limits", list_limits),
    post("/api/limits/{name}/set", set_limit),
    post("/api/limits/{name}/remove", remove_limit),
]
