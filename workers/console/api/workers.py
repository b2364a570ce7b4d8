"""List, drain and stop workers; list members."""

import asyncio
import os
import socket

import msgspec
from starlette.requests import Request

from coord.doctor.members import Member, leader_text, read_member_list
from coord.errors import CoordError, Refused
from coord.workers.actions.plan import Change, Plan
from coord.workers.console.console import console_of
from coord.workers.console.live_feed import LOG_IN
from coord.workers.console.operation import (
    JsonObject,
    Operation,
    operation,
)
from coord.workers.json_form import as_json
from coord.workers.overview.reader import ask_members
from coord.workers.overview.text import member_json
from coord.workers.worker_registry import (
    WorkerCommand,
    read_live_workers,
    read_worker_functions,
    send_command,
)

_OUTCOMES = {
    WorkerCommand.DRAIN: (
        "Stop {} after it finishes its jobs?",
        "stops when its jobs finish",
        "The worker takes no new jobs. No job is interrupted or repeated.",
    ),
    WorkerCommand.STOP: (
        "Stop {} within its grace period?",
        "stopped",
        "Unfinished jobs return to their queues, and another worker runs them again.",
    ),
}
"""For each command: the question, the state afterwards, and the effect."""


class WorkerRow(msgspec.Struct, kw_only=True):
    """A live worker. `functions` is null if it does not publish them."""

    name: str
    host: str
    pid: int
    version: str
    queues: list[str]
    queue_patterns: list[str]
    excluded_queues: list[str]
    slots: int
    tags: list[str]
    started_unix_ms: int
    ending: str
    children: list[int]
    held: int
    jobs: list[JsonObject]
    done: int
    failed: int
    clock_ahead_ms: int
    functions: list[str] | None
    failing: list[str]
    untested: list[str]
    warnings: list[str]
    warning_kinds: list[str]


class MemberList(msgspec.Struct):
    """`members` has the status that each member reports, and `listed` the leader's view."""

    leader: str
    members: list[JsonObject]
    listed: list[JsonObject]


class ToldWorker(msgspec.Struct):
    """The worker has been told to drain or to stop."""

    worker: str
    told_to: str


class EmptyBody(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """An empty request body."""


@operation("GET /workers")
async def list_workers(request: Request) -> list[WorkerRow]:
    """Return the live workers by name, with their running jobs and known functions."""
    jobs = console_of(request).jobs
    registrations = await read_worker_functions(jobs.client, jobs.places)
    rows = [
        {
            **as_json(registration.worker),
            "functions": sorted(registration.known.functions) if registration.known else None,
        }
        for registration in registrations
    ]
    return msgspec.convert(rows, list[WorkerRow])


@operation("GET /members")
async def list_members(request: Request) -> MemberList:
    """Return the members of the cluster, as each reports itself and as the leader lists them."""
    jobs = console_of(request).jobs
    answers, listed_members = await asyncio.gather(ask_members(jobs), read_member_list(jobs.client))
    for answer in answers.values():
        if isinstance(answer, CoordError) and answer.code in LOG_IN:
            raise answer  # a login error does not mean that the member has a problem
    members = [Member.of(address, answer) for address, answer in sorted(answers.items())]
    return MemberList(
        leader_text(members), list(map(member_json, members)), as_json(list(listed_members))
    )


def _define_worker_operation(command: WorkerCommand) -> Operation:
    """Define the route that sends a drain or stop command to a worker."""

    async def plan_end(request: Request, name: str) -> Plan:
        jobs = console_of(request).jobs
        workers = {each.name: each for each in await read_live_workers(jobs.client, jobs.places)}
        if (worker := workers.get(name)) is None:
            raise Refused(f"no live worker named {name!r:.200}")
        question, after, effect = _OUTCOMES[command]
        is_parent = (worker.host, worker.pid) == (socket.gethostname(), os.getppid())
        return Plan(
            question=question.format(name),
            rows=[Change(name, "working", after)],
            effects=[effect],
            warnings=["This console ends too, because `coord dev` runs both."] if is_parent else [],
            notes=[f"Jobs that it holds now: {worker.held:,}."],
            only_stops=True,
        )

    async def end(request: Request, name: str, body: EmptyBody) -> ToldWorker:
        """Tell a worker to end: after its jobs (drain), or within its grace period (stop)."""
        jobs = console_of(request).jobs
        if not await send_command(jobs.client, jobs.places, name, command):
            raise Refused(f"no live worker named {name!r:.200}")
        await jobs.activity.record(command.value, "worker", name)
        return ToldWorker(name, command.value)

    route = f"POST /workers/{{name}}/{command.value}"
    return operation(route, name=f"{command.value}_worker", plan=plan_end)(end)


drain_worker = _define_worker_operation(WorkerCommand.DRAIN)
stop_worker = _define_worker_operation(WorkerCommand.STOP)
