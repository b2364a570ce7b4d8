"""`/api/schedules/NAME`: list its runs; start, pause, resume and cancel a backfill."""

from datetime import timedelta
from typing import Any

import msgspec
from starlette.requests import Request
from starlette.routing import Route

from coord.errors import Refused
from coord.workers.console.console import console_of, schedules_with_app
from coord.workers.console.days import date_of, days_from
from coord.workers.console.responses import get, int_parameter, post, read_body, rounding_warnings
from coord.workers.console.run_grid import read_grid
from coord.workers.views.redaction import redacted
from coord.workers.views.run_text import backfill_text, due_lines, record_json

PAGE_RUNS = 30
RUNS_MAX = 1_000
GRID_DAYS = 21
GRID_DAYS_MAX = 92


class BackfillBody(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A backfill as for `ScheduleStore.start_backfill`; with `dry_run`, it is only planned."""

    first: str
    last: str | None = None
    failed: bool = False
    missing: bool = False
    max_running: int | None = None
    params: dict[str, object] = {}
    dry_run: bool = False
    revision: int | None = None
    again: bool = False


class ShownBackfill(msgspec.Struct, frozen=True):
    """The `after_unix_ms` and `until_unix_ms` of the backfill that the person saw; None for any."""

    period: tuple[int, int] | None = None


async def list_runs(request: Request) -> dict[str, Any]:
    """Return the last runs of a schedule, oldest first, and its backfill."""
    store, name = console_of(request).schedules, request.path_params["name"]
    runs = await store.runs(name, int_parameter(request, "limit", PAGE_RUNS, RUNS_MAX))
    backfill = await store.get_backfill(name)
    shown = backfill and redacted(backfill, full=True) | {"text": backfill_text(backfill)}
    return {"runs": list(map(record_json, runs)), "backfill": shown}


async def show_grid(request: Request) -> dict[str, Any]:
    """Return the outcomes of runs and stages for some `days` up to `last`, by default today."""
    console, count = console_of(request), int_parameter(request, "days", GRID_DAYS, GRID_DAYS_MAX)
    schedule = (await console.schedules.find(request.path_params["name"])).schedule
    zone, now_unix_ms = schedule.rule.zone, console.schedules.timer.now_unix_ms()
    last = date_of(request.query_params.get("last", ""), zone, now_unix_ms)
    return await read_grid(console, schedule, days_from(last - timedelta(count - 1), count, zone))


async def start_backfill(request: Request) -> dict[str, Any]:
    """Start or plan a backfill; return its due times."""
    console, name = console_of(request), request.path_params["name"]
    body, store = await read_body(request, BackfillBody), schedules_with_app(request)
    period = (name, body.first, body.last)
    if body.dry_run:
        dues = await store.plan_backfill(
            *period, failed=body.failed, missing=body.missing, params=body.params, again=body.again
        )
    else:
        dues = await store.start_backfill(
            *period,
            failed=body.failed,
            missing=body.missing,
            max_running=body.max_running,
            params=body.params,
            by=console.user,
            revision=body.revision,
            again=body.again,
        )
    text = ", ".join(due_lines(dues))
    return {
        "name": name,
        "dues": [due.isoformat() for due in dues],
        "text": text,
        "warnings": rounding_warnings(request),
    }


async def pause_backfill(request: Request) -> dict[str, Any]:
    """Let a backfill start no further run."""
    name = request.path_params["name"]
    await console_of(request).schedules.pause_backfill(name)
    return {"name": name}


async def resume_backfill(request: Request) -> dict[str, Any]:
    """Continue a paused backfill."""
    name = await _name_if_as_shown(request)
    await console_of(request).schedules.resume_backfill(name)
    return {"name": name}


async def cancel_backfill(request: Request) -> dict[str, Any]:
    """Cancel a backfill; return the number of its runs that had not ended."""
    name = await _name_if_as_shown(request)
    return {"name": name, "cancelled": await console_of(request).schedules.cancel_backfill(name)}


async def _name_if_as_shown(request: Request) -> str:
    name: str = request.path_params["name"]
    period = (await read_body(request, ShownBackfill)).period
    found = await console_of(request).schedules.get_backfill(name) if period else None
    if found and period != (found.after_unix_ms, found.until_unix_ms):
        raise Refused(f"schedule {name!r} has begun another backfill meanwhile")
    return name


ROUTES: list[Route] = [
    get("/api/schedules/{name}/runs", list_runs),
    get("/api/schedules/{name}/grid", show_grid),
    post("/api/schedules/{name}/backfill", start_backfill),
    post("/api/schedules/{name}/backfill/pause", pause_backfill),
    post("/api/schedules/{name}/backfill/resume", resume_backfill),
    post("/api/schedules/{name}/backfill/cancel", cancel_backfill),
]
