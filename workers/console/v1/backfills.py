"""Operations that run a schedule for past due times, and list its runs."""

from datetime import datetime
from typing import Annotated

import msgspec
from starlette.requests import Request

from coord.workers.console.api.runs import PAGE_RUNS, RUNS_MAX
from coord.workers.console.console import console_of
from coord.workers.console.idempotency import IdempotencyKey, Receipts, write_once
from coord.workers.console.responses import rounding_warnings
from coord.workers.console.v1.operation import Body, Done, JsonObject, Operation
from coord.workers.interfaces import JobClient
from coord.workers.jobs.names import check_name
from coord.workers.jobs.run_info import RunStatus
from coord.workers.schedules.keys import ScheduleKeys
from coord.workers.schedules.schedule import Backfill, decode
from coord.workers.schedules.store import ScheduleStore

Name = Annotated[str, msgspec.Meta(description="The name of a schedule.", examples=["nightly"])]


class Period(Body, frozen=True):
    """The due times from the day or time `first` up to and including `last`, or else now.

    `failed` selects those whose last run did not succeed, and `missing` those that had none.
    `again` starts a failed one anew even if that repeats steps of durable functions.
    """

    first: Annotated[str, msgspec.Meta(examples=["2026-01-01"])]
    last: str | None = None
    failed: bool = False
    missing: bool = False
    params: JsonObject = msgspec.field(default_factory=dict)
    again: bool = False


class NewBackfill(Period, frozen=True):
    """A period, and how many of its runs may run at once (0 for all)."""

    max_running: int | None = None


class BackfillPlan(msgspec.Struct):
    """The due times that a backfill would run."""

    dues: tuple[datetime, ...]


class StartedBackfill(msgspec.Struct):
    """The number of runs; with 0, no backfill was started. `warnings` are for people."""

    total: int
    warnings: list[str]


class BackfillProgress(msgspec.Struct):
    """How many runs of a backfill have started."""

    total: int
    started: int
    paused: bool


class Run(msgspec.Struct):
    """A run of a schedule; `id` is that of its job or pipeline."""

    id: str
    due: datetime
    state: RunStatus
    error: str


class Runs(msgspec.Struct):
    """The last runs, oldest first, and the backfill if one is under way."""

    runs: list[Run]
    backfill: BackfillProgress | None


async def plan_backfill(request: Request, name: Name, body: Period) -> BackfillPlan:
    """Return the due times of a backfill without starting it."""
    store = console_of(request).schedules
    return BackfillPlan(await store.plan_backfill(name, **msgspec.structs.asdict(body)))


async def start_backfill(
    request: Request, name: Name, body: NewBackfill, idempotency_key: IdempotencyKey = ""
) -> StartedBackfill:
    """Run a schedule for the due times of a past period, oldest first."""
    console = console_of(request)
    site, keys = console.jobs.site, ScheduleKeys(console.jobs.places)

    async def start(client: JobClient) -> int:
        store = ScheduleStore(client, site.places, site.timer, request.app.state.application)
        return len(
            await store.start_backfill(name, **msgspec.structs.asdict(body), by=console.user)
        )

    if not idempotency_key:
        return StartedBackfill(await start(site.client), rounding_warnings(request))
    place = keys.receipts + f"{check_name('schedule', name)}/".encode()
    receipts = Receipts.of(request, idempotency_key, body, place)
    receipt = await write_once(receipts, keys.backfill(name), start, _total)
    return StartedBackfill(int(receipt.value) if receipt else 0, rounding_warnings(request))


def _total(backfill: bytes) -> bytes:
    found = decode(backfill, Backfill)
    assert found is not None
    return b"%d" % found.total


async def list_runs(
    request: Request, name: Name, limit: Annotated[int, msgspec.Meta(ge=1, le=RUNS_MAX)] = PAGE_RUNS
) -> Runs:
    """Return the last runs of a schedule, and the progress of its backfill."""
    store = console_of(request).schedules
    found = await store.get_backfill(name)  # first, so that the runs of an ended one are complete
    runs = [
        Run(str(run.id), run.due, run.state, run.error) for run in await store.runs(name, limit)
    ]
    return Runs(runs, BackfillProgress(found.total, found.started, found.paused) if found else None)


async def pause_backfill(request: Request, name: Name) -> Done:
    """Let a backfill start no further run."""
    await console_of(request).schedules.pause_backfill(name)
    return Done()


async def resume_backfill(request: Request, name: Name) -> Done:
    """Continue a paused backfill."""
    await console_of(request).schedules.resume_backfill(name)
    return Done()


async def cancel_backfill(request: Request, name: Name) -> Done:
    """Cancel a backfill, and those of its runs that have not ended."""
    await console_of(request).schedules.cancel_backfill(name)
    return Done()


OPERATIONS = [
    Operation("GET", "/schedules/{name}/runs", list_runs),
    Operation("POST", "/schedules/{name}/backfill", start_backfill),
    Operation("POST", "/schedules/{name}/backfill/plan", plan_backfill),
    Operation("POST", "/schedules/{name}/backfill/pause", pause_backfill),
    Operation("POST", "/schedules/{name}/backfill/resume", resume_backfill),
    Operation("POST", "/schedules/{name}/backfill/cancel", cancel_backfill),
]
