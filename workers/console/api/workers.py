"""List, drain and stop workers; list members."""

import asyncio
from typing import Any

import msgspec
from starlette.requests import Request

from coord.doctor.members import Member, leader_text, read_member_list
from coord.errors import CoordError, Refused
from coord.workers.console.console import console_of
from coord.workers.console.live_feed import LOG_IN
from coord.workers.console.operation import (
    JsonObject,
    Operation,
    operation,
)
from coord.workers.functions.json_form import as_json
from coord.workers.overview.reader import ask_members
from coord.workers.overview.text import member_json
from coord.workers.worker_registry import WorkerCommand, read_worker_functions, send_command

_WORKER = {
    **{"name": str, "host": str, "pid": int, "queues": list[str], "queue_patterns": list[str]},
    **{"slots": int, "held": int, "done": int, "failed": int, "started_unix_ms": int},
    **{"ending": str, "jobs": list[JsonObject], "functions": list[str] | None},
}


class EmptyBody(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """An empty request body."""


@operation("GET /workers", answer=[_WORKER])
async def list_workers(request: Request) -> list[dict[str, Any]]:
    """Return the live workers by name, with their running jobs and known functions."""
    jobs = console_of(request).jobs
    registrations = await read_worker_functions(jobs.client, jobs.places)
    return [
        {
            **as_json(registration.worker),
            "functions": sorted(registration.known.functions) if registration.known else None,
        }
        for registration in registrations
    ]


@operation(
    "GET /members",
    answer={"leader": str, "members": list[JsonObject], "listed": list[JsonObject]},
)
async def list_members(request: Request) -> dict[str, Any]:
    """Return the members of the cluster, as each reports itself and as the leader lists them."""
    jobs = console_of(request).jobs
    answers, listed_members = await asyncio.gather(ask_members(jobs), read_member_list(jobs.client))
    for answer in answers.values():
        if isinstance(answer, CoordError) and answer.code in LOG_IN:
            raise answer  # a login error does not mean that the member has a problem
    members = [Member.of(address, answer) for address, answer in sorted(answers.items())]
    return {
        "leader": leader_text(members),
        "members": [member_json(member) for member in members],
        "listed": as_json(list(listed_members)),
    }


def _define_worker_operation(command: WorkerCommand) -> Operation:
    """Define the route that sends a drain or stop command to a worker."""

    async def end(request: Request, name: str, body: EmptyBody) -> JsonObject:
        """Tell a worker to end: after its jobs (drain), or within its grace period (stop)."""
        jobs = console_of(request).jobs
        if not await send_command(jobs.client, jobs.places, name, command):
            raise Refused(f"no live worker named {name!r:.200}")
        await jobs.activity.record(command.value, "worker", name)
        return {"worker": name, "told_to": command.value}

    route = f"POST /workers/{{name}}/{command.value}"
    answer = {"worker": str, "told_to": str}
    return operation(route, name=f"{command.value}_worker", answer=answer)(end)


drain_worker = _define_worker_operation(WorkerCommand.DRAIN)
stop_worker = _define_worker_operation(WorkerCommand.STOP)
