"""List the runs of a schedule; signal a day or mark it as done; control a backfill."""

from datetime import datetime, timedelta
from functools import partial
from typing import Annotated

import msgspec
from starlette.requests import Request

from coord.errors import Refused
from coord.workers.actions import schedule_runs
from coord.workers.actions.plan import Plan
from coord.workers.console.api.schedules import Name
from coord.workers.console.console import console_of, schedules_with_app
from coord.workers.console.idempotency import IdempotencyKey, receipts_of
from coord.workers.console.operation import (
    Body,
    JsonObject,
    operation,
)
from coord.workers.console.responses import rounding_warnings
from coord.workers.console.run_grid import RunGrid, read_grid
from coord.workers.console.schedule_answers import ScheduleRun
from coord.workers.formatting.redaction import redacted
from coord.workers.formatting.run_text import backfill_text, due_lines
from coord.workers.jobs.interfaces import JobClient
from coord.workers.schedules.manual_runs.continuations import Remedy, read_remedies
from coord.workers.schedules.scheduler.stored_form import decode_backfill
from coord.workers.timetable.days import date_of, days_from

PAGE_RUNS = 30
RUNS_MAX = 1_000
GRID_DAYS = 21
GRID_DAYS_MAX = 92
RunsLimit = Annotated[int, msgspec.Meta(ge=1, le=RUNS_MAX)]


class Period(Body, frozen=True):
    """The occurrences from the day or time `first` up to and including `last` (default: now).

    `failed` selects occurrences whose last run did not succeed, and `missing` those with no run.
    `outdated` selects those that used an upstream run which was repaired later.
    `skip_replaced` skips the holes whose occurrences were run manually.
    `again` starts each run from the beginning, repeating its finished jobs and steps. Otherwise
    failed pipelines continue, and `removed` has the same meaning as in a pipeline retry.
    `stage` runs only that stage.
    """

    first: Annotated[str, msgspec.Meta(examples=["2026-01-01"])]
    last: str | None = None
    failed: bool = False
    missing: bool = False
    params: JsonObject = msgspec.field(default_factory=dict)
    again: bool = False
    removed: list[str] | None = None
    outdated: bool = False
    skip_replaced: bool = False
    stage: str = ""


class DaySignal(Body, frozen=True):
    """A signal for the runs of the day or time `due`, with a human-readable message.

    `if_retries` and `allow_outdated` are for an approval, as in a signal to a pipeline.
    """

    name: str
    due: Annotated[str, msgspec.Meta(examples=["2026-01-01"])]
    message: str = ""
    if_retries: int | None = None
    allow_outdated: bool = False


class DoneDays(Body, frozen=True):
    """The days or occurrences from `first` to `last` to mark as done, and the reason."""

    first: Annotated[str, msgspec.Meta(examples=["2026-01-01"])]
    reason: str
    last: str | None = None


class NewBackfill(Period, frozen=True):
    """A period, and how many of its runs may run concurrently (0 for no limit)."""

    max_running: int | None = None
    revision: int | None = None


class BackfillPlan(msgspec.Struct):
    """Scheduled times, such as those that a backfill would run, as a list and as readable text.

    `warnings` describe the runs that would be repeated, skipped or made outdated.
    """

    dues: tuple[datetime, ...]
    text: str
    warnings: list[str] = []


class StartedBackfill(msgspec.Struct):
    """The number of runs; with 0, no backfill was started. `warnings` are messages to display."""

    total: int
    warnings: list[str]


class OutdatedBackfill(Body, frozen=True):
    """The outdated runs from the day or time `first` on.

    `again` also repeats the recorded steps of durable functions. `dry_run` starts nothing.
    """

    first: Annotated[str, msgspec.Meta(examples=["2026-01-01"])]
    again: bool = False
    dry_run: bool = False


class BackfillChain(msgspec.Struct):
    """The scheduled times that run again, by schedule. `warnings` are messages to display."""

    dues: dict[str, tuple[datetime, ...]]
    warnings: list[str]


class ShownBackfill(msgspec.Struct, frozen=True):
    """The `after_unix_ms` and `until_unix_ms` that the backfill must have; None skips the check."""

    period: Annotated[list[int], msgspec.Meta(min_length=2, max_length=2)] | None = None


class BackfillProgress(msgspec.Struct):
    """An unfinished backfill. `after_unix_ms` advances as its runs start."""

    text: str
    total: int
    started: int
    paused: bool
    after_unix_ms: int
    until_unix_ms: int
    by: str
    user: str
    rule: JsonObject | None
    only: list[int] | None
    max_running: int
    params: JsonObject
    interval_starts: dict[str, int]
    intervals: list[JsonObject]
    has_corrections: bool


class ScheduleRuns(msgspec.Struct):
    """The last runs of a schedule, oldest first, and any unfinished backfill.

    `remedies` says, by the ID of an incomplete run, which of its jobs `continue-run` can start.
    It includes "corrected" if `correct-run` can send an edited text to the rest.
    """

    runs: list[ScheduleRun]
    backfill: BackfillProgress | None
    remedies: dict[str, list[Remedy]]


class ChangedSchedule(msgspec.Struct):
    """The name of the schedule to which the request was applied."""

    name: str


class CancelledBackfill(ChangedSchedule):
    """The number of unfinished runs that were cancelled with the backfill."""

    cancelled: int


@operation("GET /schedules/{name}/runs", verbatim=True)
async def list_runs(request: Request, name: Name, limit: RunsLimit = PAGE_RUNS) -> ScheduleRuns:
    """Return the last runs of a schedule, oldest first, and any unfinished backfill."""
    store = console_of(request).schedules
    progress = None
    # Read the backfill first. If it has ended, the runs that are read next include all of its runs.
    if backfill := await store.get_backfill(name):
        progress = BackfillProgress(text=backfill_text(backfill), **redacted(backfill, full=True))
    runs = await store.runs(name, limit)
    remedies = await read_remedies(store.job_space, name, runs)
    return ScheduleRuns([*map(ScheduleRun.of, runs)], progress, remedies)


@operation("GET /schedules/{name}/grid")
async def show_grid(
    request: Request,
    name: Name,
    days: Annotated[int, msgspec.Meta(ge=1, le=GRID_DAYS_MAX)] = GRID_DAYS,
    last: str = "",
) -> RunGrid:
    """Return run and stage outcomes for `days` days, ending on `last` (default: today)."""
    console = console_of(request)
    schedule = (await console.schedules.find(name)).schedule
    zone = schedule.rule.zone
    now_unix_ms = console.schedules.timer.now_unix_ms()
    first = date_of(last, zone, now_unix_ms) - timedelta(days - 1)
    return await read_grid(console, schedule, days_from(first, days, zone))


async def _plan_signal(request: Request, name: str, body: DaySignal) -> Plan:
    return await schedule_runs.plan_signal(console_of(request).schedules, name, body.name, body.due)


@operation("POST /schedules/{name}/signals", plan=_plan_signal)
async def signal_day(request: Request, name: Name, body: DaySignal) -> ChangedSchedule:
    """Send a signal to the runs of one day, whether they have started or not."""
    console = console_of(request)
    await console.schedules.signal(
        name,
        body.name,
        body.due,
        body.message,
        console.user,
        if_retries=body.if_retries,
        allow_outdated=body.allow_outdated,
    )
    return ChangedSchedule(name)


async def _plan_mark_done(request: Request, name: str, body: DoneDays) -> Plan:
    store = console_of(request).schedules
    return await schedule_runs.plan_mark_done(store, name, body.first, body.last)


@operation("POST /schedules/{name}/mark-done", plan=_plan_mark_done)
async def mark_days_done(
    request: Request, name: Name, body: DoneDays, plan: Plan | None = None
) -> BackfillPlan:
    """Mark failed and missing occurrences as done, and return their scheduled times."""
    store = console_of(request).schedules
    user = console_of(request).user
    due_times = await store.mark_done(
        name,
        body.first,
        body.last,
        reason=body.reason,
        by=user,
        _only=plan.prepared.dues if plan else None,
    )
    return BackfillPlan(due_times, ", ".join(due_lines(due_times)))


@operation("POST /schedules/{name}/backfill/plan", only_reads=True)
async def plan_backfill(request: Request, name: Name, body: Period) -> BackfillPlan:
    """Return the scheduled times of a backfill without starting it."""
    period = {field: getattr(body, field) for field in Period.__struct_fields__}
    warnings: list[str] = []
    due_times = await schedules_with_app(request).plan_backfill(
        name, **period, warn=warnings.append
    )
    return BackfillPlan(due_times, ", ".join(due_lines(due_times)), warnings)


async def _plan_backfill(request: Request, name: str, body: NewBackfill, revision: int) -> Plan:
    period = {field: getattr(body, field) for field in Period.__struct_fields__}
    return await schedule_runs.plan_backfill(schedules_with_app(request), name, revision, **period)


@operation("POST /schedules/{name}/backfill", plan=_plan_backfill)
async def start_backfill(
    request: Request,
    name: Name,
    body: NewBackfill,
    idempotency_key: IdempotencyKey = "",
    plan: Plan | None = None,
) -> StartedBackfill:
    """Run a schedule for each occurrence in a past period, oldest first."""
    warnings = rounding_warnings(request)
    if not idempotency_key:
        return StartedBackfill(len(await _start(request, name, body, plan, warnings)), warnings)
    store = console_of(request).schedules
    receipts = receipts_of(request, idempotency_key, body, store.places.receipts_of(name))
    start = partial(_start, request, name, body, plan, warnings)
    receipt = await receipts.once(store.places.backfill(name), start, _encode_run_count)
    return StartedBackfill(int(receipt.value) if receipt else 0, warnings)


async def _start(
    request: Request,
    name: str,
    body: NewBackfill,
    plan: Plan | None,
    warnings: list[str],
    client: JobClient | None = None,
) -> tuple[datetime, ...]:
    """Start the requested backfill, append to `warnings`, and return the scheduled times."""
    options = {field: getattr(body, field) for field in NewBackfill.__struct_fields__}
    if plan is not None:
        options |= {
            "revision": body.revision or plan.prepared.revision,
            "_only": plan.prepared.dues,
        }
    store = schedules_with_app(request, client)
    user = console_of(request).user
    return await store.start_backfill(name, **options, by=user, warn=warnings.append)


def _encode_run_count(backfill: bytes) -> bytes:
    """Return the number of runs in a stored backfill, as the value for its receipt."""
    decoded_backfill = decode_backfill(backfill)
    assert decoded_backfill is not None
    return b"%d" % decoded_backfill.total


async def _plan_outdated(request: Request, name: str, body: OutdatedBackfill) -> Plan:
    store = schedules_with_app(request)
    return await schedule_runs.plan_recomputation(store, name, body.first, again=body.again)


@operation("POST /schedules/{name}/backfill/outdated", plan=_plan_outdated)
async def backfill_outdated(
    request: Request, name: Name, body: OutdatedBackfill, plan: Plan | None = None
) -> BackfillChain:
    """Rerun the outdated runs of a schedule and of all schedules that depend on it."""
    warnings: list[str] = []
    due_times = await schedules_with_app(request).backfill_outdated(
        name,
        body.first,
        again=body.again,
        dry_run=body.dry_run,
        by=console_of(request).user,
        warn=warnings.append,
        _only=plan.prepared if plan else None,
    )
    return BackfillChain(due_times, warnings)


async def _plan_pause(request: Request, name: str) -> Plan:
    return await schedule_runs.plan_backfill_pause(console_of(request).schedules, name)


@operation("POST /schedules/{name}/backfill/pause", plan=_plan_pause)
async def pause_backfill(request: Request, name: Name) -> ChangedSchedule:
    """Pause a backfill, so that it starts no more runs."""
    await console_of(request).schedules.pause_backfill(name)
    return ChangedSchedule(name)


async def _plan_resume(request: Request, name: str) -> Plan:
    return await schedule_runs.plan_backfill_resume(console_of(request).schedules, name)


@operation("POST /schedules/{name}/backfill/resume", plan=_plan_resume)
async def resume_backfill(request: Request, name: Name, body: ShownBackfill) -> ChangedSchedule:
    """Resume a paused backfill."""
    await _check_backfill_unchanged(request, name, body.period)
    await console_of(request).schedules.resume_backfill(name)
    return ChangedSchedule(name)


async def _plan_cancel(request: Request, name: str) -> Plan:
    return await schedule_runs.plan_backfill_cancel(console_of(request).schedules, name)


@operation("POST /schedules/{name}/backfill/cancel", plan=_plan_cancel)
async def cancel_backfill(request: Request, name: Name, body: ShownBackfill) -> CancelledBackfill:
    """Cancel a backfill and its unfinished runs. Return the number of cancelled runs."""
    await _check_backfill_unchanged(request, name, body.period)
    return CancelledBackfill(name, await console_of(request).schedules.cancel_backfill(name))


async def _check_backfill_unchanged(request: Request, name: str, period: list[int] | None) -> None:
    """Raise Refused if the current backfill covers a different period than the user saw."""
    backfill = await console_of(request).schedules.get_backfill(name) if period else None
    if backfill and period != [backfill.after_unix_ms, backfill.until_unix_ms]:
        raise Refused(
            f"schedule {name!r} has begun another backfill meanwhile; nothing was changed. Check "
            "that backfill first"
        )
