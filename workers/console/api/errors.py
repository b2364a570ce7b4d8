"""`/api/errors`: dead and retrying jobs by their kind of error; retry or discard a kind."""

from collections.abc import Awaitable, Callable
from typing import Any

import msgspec
from starlette.requests import Request
from starlette.routing import Route

from coord.workers.console.api.jobs import ACT_JOBS, Action, change_jobs
from coord.workers.console.console import console_of
from coord.workers.console.responses import get, post, read_body
from coord.workers.flows.suspensions import suspended_groups
from coord.workers.jobs.encoded import described
from coord.workers.jobs.error_groups import checked_groups, counts_between, jobs_of
from coord.workers.jobs.job import JobId
from coord.workers.jobs.lookup import find
from coord.workers.jobs.states import State

BARS = 24
_MINUTE_MS = 60_000


class GroupBody(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Which jobs of a group to change.

    Attributes:
        until_unix_ms: only those that had failed by then; 0 for all.
        after: where to continue; from the previous response.
    """

    until_unix_ms: int = 0
    after: str = ""


async def list_errors(request: Request) -> dict[str, Any]:
    """Return the groups, largest first; each has the number of its jobs between all `times`."""
    jobs, name = console_of(request).jobs, request.query_params.get("name")
    queues = request.query_params.getlist("queue") or await jobs.queues()
    groups = [each for each in await checked_groups(jobs.site, queues) if name in (None, each.name)]
    end = (jobs.site.timer.now_unix_ms() // _MINUTE_MS + 1) * _MINUTE_MS
    first = min((each.first_unix_ms for each in groups if each.first_unix_ms), default=end)
    step_ms = max(1, -((first - end) // (BARS * _MINUTE_MS))) * _MINUTE_MS
    times = range(end - BARS * step_ms, end + 1, step_ms)
    shown = [
        msgspec.structs.asdict(each) | {"counts": await counts_between(jobs.site, each.id, times)}
        for each in groups
    ]
    suspended = [e for e in await suspended_groups(jobs.site, queues) if name in (None, e.name)]
    return {"groups": shown, "times": list(times), "suspended": msgspec.to_builtins(suspended)}


async def show_cause(request: Request) -> dict[str, str]:
    """Return the last error of a job with its traceback; "" if the job is gone."""
    found = await find(console_of(request).jobs.site, JobId.parse(request.path_params["id"]))
    history = found.job.history if found and found.job else ()
    return {"cause": described(history[-1].cause) if history else ""}


def _change(action: Action) -> Callable[[Request], Awaitable[dict[str, Any]]]:
    async def change(request: Request) -> dict[str, Any]:
        console, body = console_of(request), await read_body(request, GroupBody)
        group_id, until_unix_ms = request.path_params["id"], max(body.until_unix_ms, 0)
        state = State.LATER if action == "wake" else State.DEAD
        ids, after = await jobs_of(
            console.jobs.site, group_id, ACT_JOBS, body.after, until_unix_ms, state=state
        )
        return await change_jobs(console, action, ids, only_dead=True) | {"after": after}

    return change


ROUTES: list[Route] = [
    get("/api/errors", list_errors),
    get("/api/jobs/{id}/cause", show_cause),
    post("/api/errors/{id}/retry", _change("retry")),
    post("/api/errors/{id}/discard", _change("delete")),
    post("/api/errors/{id}/wake", _change("wake")),
]
