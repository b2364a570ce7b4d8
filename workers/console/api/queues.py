"""List, pause and resume queues; list, set and remove limits."""

from typing import Any

import msgspec
from starlette.requests import Request

from coord.workers.actions.plan import Plan
from coord.workers.actions.queues import plan_pause, plan_resume
from coord.workers.console.console import console_of
from coord.workers.console.operation import JsonObject, operation
from coord.workers.functions.json_form import as_json
from coord.workers.jobs.queries.queues import QueueView
from coord.workers.limits.rule import Limit, check_rule_name
from coord.workers.limits.store import LimitView
from coord.workers.overview.demand import read_demand
from coord.workers.overview.reader import read_queues
from coord.workers.overview.values import worst_queues
from coord.workers.worker_registry import WorkerEntry, read_live_workers

_QUEUE = {
    **{"name": str, "counts": dict[str, int], "suspended": int, "shut": dict[str, str]},
    **{"limit": str, "served_by": list[str]},
}
_CLOSED_REASONS = {"queue": str, "shut": dict[str, str]}
_LIMIT = {
    **{"name": str, "rule": JsonObject | None, "text": str, "pattern": str},
    **{"admitted": int, "waiting": int, "full": bool},
}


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


@operation("GET /queues", answer={"queues": [_QUEUE], "count": int})
async def list_queues(request: Request, search: str = "") -> dict[str, Any]:
    """Return the 200 queues that most need attention, with their workers, and the total count.

    With `search`, only queues whose names contain that text are included.
    """
    jobs = console_of(request).jobs
    search_text = search.strip().casefold()
    views = [view for view in (await read_queues(jobs))[0] if search_text in view.name.casefold()]
    workers = await read_live_workers(jobs.client, jobs.places)
    return {
        "queues": [_queue_to_json(view, workers) for view in worst_queues(views)],
        "count": len(views),
    }


@operation("GET /queues/{name}", answer=_QUEUE)
async def show_queue(request: Request, name: str) -> dict[str, Any]:
    """Return one queue with its workers."""
    jobs = console_of(request).jobs
    view = await jobs.view(name)
    return _queue_to_json(view, await read_live_workers(jobs.client, jobs.places))


async def _plan_pause(request: Request, name: str) -> Plan:
    return await plan_pause(console_of(request).jobs, name)


@operation(
    "POST /queues/{name}/pause", name="pause_queue", plan=_plan_pause, answer=_CLOSED_REASONS
)
async def pause(request: Request, name: str, body: ReasonBody) -> dict[str, Any]:
    """Pause a queue; its running jobs continue."""
    console = console_of(request)
    await console.jobs.pause(name, body.reason or f"by {console.user}")
    return {"queue": name, "shut": (await console.jobs.view(name)).shut}


async def _plan_resume(request: Request, name: str) -> Plan:
    return await plan_resume(console_of(request).jobs, name)


@operation(
    "POST /queues/{name}/resume", name="resume_queue", plan=_plan_resume, answer=_CLOSED_REASONS
)
async def resume(request: Request, name: str, body: ReasonBody) -> dict[str, Any]:
    """Resume a queue. If it is still closed, `shut` in the response lists the reasons."""
    console = console_of(request)
    await console.jobs.resume(name)
    return {"queue": name, "shut": (await console.jobs.view(name)).shut}


@operation("GET /limits", answer=[_LIMIT])
async def list_limits(request: Request) -> list[dict[str, Any]]:
    """Return all limits that have a rule or jobs."""
    return [_limit_to_json(view) for view in await console_of(request).limits.list()]


@operation("POST /limits/{name}/set", answer=_LIMIT)
async def set_limit(request: Request, name: str, body: LimitBody) -> dict[str, Any]:
    """Set the rule of a limit; it takes effect immediately."""
    limits = console_of(request).limits
    name = check_rule_name(name)
    await limits.set(
        name,
        Limit(
            body.concurrency, body.rate, period_ms=body.period_ms, burst=body.burst, cost=body.cost
        ),
    )
    return _limit_to_json(await limits.show(name))


@operation("POST /limits/{name}/remove", answer={"name": str, "removed": bool})
async def remove_limit(request: Request, name: str) -> dict[str, Any]:
    """Remove the rule of a limit."""
    check_rule_name(name)
    return {"name": name, "removed": await console_of(request).limits.remove(name)}


def _queue_to_json(view: QueueView, workers: list[WorkerEntry]) -> dict[str, Any]:
    served_by = [worker.name for worker in workers if worker.runs(view.name) and not worker.ending]
    counts = {state.value: count for state, count in view.counts.items()}
    return {
        "name": view.name,
        "counts": counts,
        "suspended": view.suspended,
        "shut": view.shut,
        "limit": view.limit,
        "served_by": served_by,
    }


def _limit_to_json(view: LimitView) -> dict[str, Any]:
    return {
        "name": view.name,
        "rule": as_json(view.rule),
        "text": str(view.rule or "no rule"),
        "pattern": view.pattern,
        "admitted": view.admitted,
        **({} if view.units is None else {"units": view.units}),
        "waiting": view.waiting_count,
        "full": view.room == 0,
    }


@operation(
    "GET /demand",
    name="show_demand",
    answer={"jobs": int, "ready": int, "running": int},
)
async def demand(request: Request, queue: tuple[str, ...] = ()) -> dict[str, Any]:
    """Return how many jobs in the given queues need a worker now, for autoscalers."""
    return await read_demand(console_of(request).jobs, queue)
