"""`/api/workers` and `/api/members`: list, drain and stop workers; list members."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

import msgspec
from starlette.requests import Request
from starlette.routing import Route

from coord.diagnostics.members import leader_text, read_member_list
from coord.errors import Refused
from coord.workers.app.json_form import as_json
from coord.workers.console.console import console_of
from coord.workers.console.responses import get, post, read_body
from coord.workers.overview.reader import read_members
from coord.workers.overview.text import member_json
from coord.workers.worker_registry import WorkerCommand, knowing_workers, send_command


class EmptyBody(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A body without fields."""


async def list_workers(request: Request) -> list[dict[str, Any]]:
    """Return the living workers by name, with their running jobs and known functions."""
    jobs = console_of(request).jobs
    found = await knowing_workers(jobs.client, jobs.places)
    return [
        {**as_json(each.worker), "functions": sorted(each.known.functions) if each.known else None}
        for each in found
    ]


async def list_members(request: Request) -> dict[str, Any]:
    """Return the members of the cluster, as each reports itself and as the leader lists them."""
    jobs = console_of(request).jobs
    members, listed = await asyncio.gather(read_members(jobs), read_member_list(jobs.client))
    return {
        "leader": leader_text(members),
        "members": [member_json(member) for member in members],
        "listed": as_json(list(listed)),
    }


def _end_worker(order: WorkerCommand) -> Callable[[Request], Awaitable[dict[str, Any]]]:
    """Return the handler that tells a worker to end after its jobs, or within its grace period."""

    async def end(request: Request) -> dict[str, Any]:
        jobs, name = console_of(request).jobs, request.path_params["name"]
        await read_body(request, EmptyBody)
        if not await send_command(jobs.client, jobs.places, name, order):
            raise Refused(f"no living worker named {name!r:.200}")
        await jobs.activity.record(order.value, "worker", name)
        return {"worker": name, "told_to": order.value}

    return end


ROUTES: list[Route] = [
    get("/api/workers", list_workers),
    post("/api/workers/{name}/drain", _end_worker(WorkerCommand.DRAIN)),
    post("/api/workers/{name}/stop", _end_worker(WorkerCommand.STOP)),
    get("/api/members", list_members),
]
