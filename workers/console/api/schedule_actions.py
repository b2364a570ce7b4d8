"""Act on many schedules, undo that, preview any action or undo, and list removed schedules."""

from collections import Counter
from collections.abc import Sequence
from typing import Annotated

import msgspec
from starlette.requests import Request

from coord.errors import CoordError, NotDone, Refused
from coord.workers.console.api.schedules import Name, StartedRun
from coord.workers.console.console import Console, console_of, schedules_with_app
from coord.workers.console.idempotency import IdempotencyKey
from coord.workers.console.operation import After, Body, JsonObject, operation
from coord.workers.console.responses import Failure
from coord.workers.console.schedule_answers import (
    ChangedSetting,
    ScheduleRun,
    UpcomingTime,
    diff_settings,
    upcoming_times,
)
from coord.workers.formatting.schedule_text import rule_words
from coord.workers.jobs.concurrently import with_each
from coord.workers.schedules.bulk_actions.action_plans import ManyAction, Planned
from coord.workers.schedules.bulk_actions.action_records import position_of
from coord.workers.schedules.bulk_actions.actions import SCHEDULES_MAX, ActionResult
from coord.workers.schedules.message import details_of, text_of
from coord.workers.schedules.occurrences.rescheduling import OccurrenceChange
from coord.workers.schedules.pauses.gaps import paused_until, skipped_due_times
from coord.workers.schedules.queries.listing import PAGE_SCHEDULES
from coord.workers.schedules.schedule import Schedule
from coord.workers.schedules.scheduler.unfinished_runs import StoppedRuns
from coord.workers.timetable.intervals import Cause

SHOWN_MAX = 5  # entries per list in a preview
PAGE_ACTIONS = 50
ActionId = Annotated[
    str, msgspec.Meta(description="The id of an action.", examples=["00000000000004d20000"])
]


class ManySchedules(Body, frozen=True):
    """A bulk action. `until` applies to a pause, and `stop_runs` to a pause or a removal."""

    action: ManyAction
    names: Annotated[list[Name], msgspec.Meta(max_length=SCHEDULES_MAX)]
    why: str = ""
    until: str | None = None
    stop_runs: bool = False


class UndoAction(Body, frozen=True):
    """Options for an undo.

    `next_period` has the same meaning as in an edit. `stop_runs` cancels the unfinished runs of
    the schedules that the undo stops or reverts.
    """

    why: str = ""
    next_period: bool | None = None
    stop_runs: bool = False


class PreviewedUndo(Body, frozen=True):
    """`to` is the number of the version to restore; by default, the previous one."""

    to: int | None = None


class FailedAction(Failure, kw_only=True):
    """Why an action has failed for one schedule."""

    name: str


class ManyOutcomes(msgspec.Struct):
    """The result of a bulk action, by schedule name.

    `left` lists the schedules that were not changed, with the reason. `action` is the ID for
    undoing the action, or "" if there is nothing to undo.
    """

    done: list[str]
    failed: list[FailedAction]
    left: dict[str, str]
    warnings: list[str]
    action: str


class ScheduleSide(msgspec.Struct):
    """A schedule before or after a change."""

    text: str
    details: dict[str, str]
    runs: str
    rule_words: str
    zone: str
    paused: bool
    paused_until_unix_ms: int | None
    skips_unix_ms: list[int]
    next: list[UpcomingTime]


class ScheduleComparison(msgspec.Struct):
    """What an action changes in one schedule. A side is null if the schedule does not exist."""

    name: str
    title: str
    what: str
    before: ScheduleSide | None
    after: ScheduleSide | None
    changes: list[ChangedSetting]
    occurrences: Sequence[OccurrenceChange]


class UnchangedSchedule(msgspec.Struct):
    """Why an action leaves a schedule unchanged."""

    name: str
    title: str
    why: str


class UnfinishedRun(ScheduleRun):
    """A run that waits or runs, with the name and title of its schedule."""

    name: str
    title: str


class ActionPreview(msgspec.Struct):
    """What an action would do. Each list has its first five entries, and a count of all."""

    schedules: list[ScheduleComparison]
    count: int
    runs: dict[str, int]
    left: list[UnchangedSchedule]
    left_count: int
    unended: list[UnfinishedRun]
    unended_count: int
    warnings: list[str]
    warning_count: int
    repeats: bool
    stops: bool


class ActionRow(msgspec.Struct):
    """The record of a bulk action. `names` has the first of its `count` schedules."""

    id: str
    what: str
    state: str
    names: tuple[str, ...]
    count: int
    by: str
    user: str
    why: str
    at_unix_ms: int
    undoes: str
    undone_by: str


class ActionRows(msgspec.Struct):
    """A page of bulk actions."""

    actions: list[ActionRow]
    after: str


class RemovedRow(msgspec.Struct):
    """A removed schedule. `action` is the ID of the bulk action that removed it, or ""."""

    name: str
    title: str
    text: str
    rule_words: str
    by: str
    why: str
    at_unix_ms: int
    action: str


class RemovedRows(msgspec.Struct):
    """A page of removed schedules. `count` includes those on other pages."""

    schedules: list[RemovedRow]
    count: int
    after: str


@operation("POST /bulk/schedules")
async def change_schedules(
    request: Request, body: ManySchedules, idempotency_key: IdempotencyKey = ""
) -> ManyOutcomes:
    """Pause, resume, skip, remove or run many schedules; one that fails does not stop the others.

    A bulk resume removes one pause and keeps any others. Repeating the request with the same
    Idempotency-Key affects only the schedules that have not been changed yet.
    """
    action_result = await schedules_with_app(request).act_on_many(
        **msgspec.structs.asdict(body),
        by=console_of(request).user,
        idempotency_key=idempotency_key or None,
    )
    return _to_outcomes(action_result)


@operation("POST /bulk/schedules/preview")
async def preview_action(request: Request, body: ManySchedules) -> ActionPreview:
    """Preview a bulk action: the changed and unchanged schedules, and their unfinished runs.

    Each list is limited to its first five entries.
    """
    console = console_of(request)
    plans = await console.schedules.plan_action(body.action, body.names, until=body.until)
    return await _build_preview(console, plans)


@operation("GET /schedule-actions")
async def list_actions(request: Request, after: After = "") -> ActionRows:
    """Return the bulk actions of the last 30 days, newest first."""
    rows: list[ActionRow] = []
    async for action in console_of(request).schedules.actions():
        if len(rows) == PAGE_ACTIONS:
            return ActionRows(rows, rows[-1].id)
        if not after or position_of(action.id) < position_of(after):
            rows.append(msgspec.convert(action, ActionRow, from_attributes=True))
    return ActionRows(rows, "")


@operation("POST /schedule-actions/{action}/undo")
async def undo_action(request: Request, action: ActionId, body: UndoAction) -> ManyOutcomes:
    """Undo a bulk action. Later changes to the schedules are kept."""
    options: JsonObject = msgspec.structs.asdict(body) | {"by": console_of(request).user}
    return _to_outcomes(await schedules_with_app(request).undo_action(action, **options))


@operation("POST /schedule-actions/{action}/undo/preview")
async def preview_undo_action(
    request: Request, action: ActionId, next_period: bool | None = None
) -> ActionPreview:
    """Preview which schedules would change if a bulk action were undone, and which would not."""
    plans = await schedules_with_app(request).plan_undo(action, next_period=next_period)
    return await _build_preview(console_of(request), plans)


@operation("POST /schedules/{name}/undo/preview")
async def preview_undo_edit(
    request: Request, name: Name, body: PreviewedUndo, next_period: bool | None = None
) -> ActionPreview:
    """Return what restoring a version of a schedule would change."""
    console = console_of(request)
    plan = await console.schedules.plan_restore(name, to=body.to, next_period=next_period)
    if plan.error is not None:
        raise plan.error
    return await _build_preview(console, [plan])


class Resend(Body, frozen=True):
    """The ID of a schedule's only unfinished run, and the `revision` of the settings to send."""

    run: str
    revision: int | None = None


@operation("POST /schedules/{name}/resend")
async def resend(request: Request, name: Name, body: Resend) -> StartedRun:
    """Stop a run, and send its occurrence again with the current settings.

    Both happen in one request, so a client that loses its connection cannot leave the run only
    stopped. If it was stopped but nothing was sent, `id` is empty, and `warnings` says why.
    """
    store = schedules_with_app(request)
    unfinished = await store.unended(name)
    if [str(record.id) for record in unfinished] != [body.run]:
        raise Refused(f"run {body.run} is not the only unfinished run; nothing was stopped")
    if body.revision not in (None, (await store.find(name)).revision):
        raise Refused("the schedule has been edited again; nothing was stopped")
    (record,) = unfinished
    await store.stop_runs(name, by=console_of(request).user)
    if record.cause is Cause.RUN and record.due_unix_ms == record.fired_unix_ms:
        return StartedRun(name, "", ["it was an additional run, not a scheduled one"])
    warnings: list[str] = []
    try:
        run_id = await store.run(
            name, due=record.due, repair=True, revision=body.revision, warn=warnings.append
        )
    except NotDone as error:  # as an error, it would claim that the request has had no effect
        return StartedRun(name, "", [str(error)])
    return StartedRun(name, str(run_id), warnings)


class Continuation(Body, frozen=True):
    """The ID of a run; by default, the last that has spawned jobs. `failed` retries only those."""

    run: str = ""
    failed: bool = False


@operation("POST /schedules/{name}/continue-run")
async def continue_run(request: Request, name: Name, body: Continuation) -> StartedRun:
    """Start the spawned jobs that a stop has held back, or retry a run's failed jobs."""
    console = console_of(request)
    run_id = await console.schedules.continue_run(
        name, body.run, failed=body.failed, by=console.user
    )
    return StartedRun(name, str(run_id), [])


@operation("POST /schedules/{name}/stop-runs")
async def stop_runs(request: Request, name: Name) -> StoppedRuns:
    """Cancel a schedule's unfinished runs and the jobs they spawned, and pause its backfill."""
    return await console_of(request).schedules.stop_runs(name, by=console_of(request).user)


@operation("GET /removed-schedules")
async def list_removed_schedules(
    request: Request, after: Annotated[int, msgspec.Meta(ge=0)] = 0
) -> RemovedRows:
    """Return a page of the removed schedules, newest first; an undo restores one."""
    page = await console_of(request).schedules.removed(after=after, limit=PAGE_SCHEDULES)
    rows = [
        RemovedRow(
            name=removed.schedule.name,
            title=removed.schedule.title,
            text=text_of(removed.schedule),
            rule_words=rule_words(removed.schedule.rule),
            by=removed.removal.by or removed.removal.user,
            why=removed.removal.why,
            at_unix_ms=removed.removal.at_unix_ms,
            action=removed.removal.action,
        )
        for removed in page.schedules
    ]
    return RemovedRows(rows, page.count, str(page.after or ""))


def _to_outcomes(result: ActionResult) -> ManyOutcomes:
    def to_failure(name: str, error: CoordError) -> FailedAction:
        return FailedAction(**msgspec.structs.asdict(Failure.of(error)), name=name)

    failed = [to_failure(name, error) for name, error in result.failed.items()]
    return ManyOutcomes([*result.done], failed, {**result.left}, [*result.warnings], result.id)


async def _build_preview(console: Console, plans: Sequence[Planned]) -> ActionPreview:
    """Summarize a planned action: changed and unchanged schedules, and unfinished runs."""
    unchanged_rows = [
        UnchangedSchedule(plan.name, _title_of(plan), plan.left or str(plan.error))
        for plan in plans
        if plan.left or plan.error
    ]
    changing_plans = [plan for plan in plans if not (plan.left or plan.error)]
    warnings = [
        text if len(plans) == 1 else f"{plan.name}: {text}"
        for plan in changing_plans
        for text in plan.warnings
    ]
    existing = [plan for plan in changing_plans if plan.before]
    runs = await with_each(existing, lambda plan: console.schedules.unended(plan.name))
    unfinished_runs = [
        (plan, run) for plan, plan_runs in zip(existing, runs, strict=True) for run in plan_runs
    ]
    now_unix_ms = console.schedules.timer.now_unix_ms()
    return ActionPreview(
        schedules=[_compare(plan, now_unix_ms) for plan in changing_plans[:SHOWN_MAX]],
        count=len(changing_plans),
        runs=Counter(side.runs for plan in changing_plans if (side := plan.before or plan.after)),
        left=unchanged_rows[:SHOWN_MAX],
        left_count=len(unchanged_rows),
        unended=[
            UnfinishedRun.of(run, name=plan.name, title=_title_of(plan))
            for plan, run in unfinished_runs[:SHOWN_MAX]
        ],
        unended_count=len(unfinished_runs),
        warnings=warnings[:SHOWN_MAX],
        warning_count=len(warnings),
        repeats=any(plan.repeats for plan in changing_plans),
        stops=any(plan.stops_it(now_unix_ms) for plan in changing_plans),
    )


def _title_of(plan: Planned) -> str:
    schedule = plan.before or plan.after
    return schedule.title if schedule else ""


def _compare(plan: Planned, now_unix_ms: int) -> ScheduleComparison:
    before = plan.before
    after = plan.after
    return ScheduleComparison(
        name=plan.name,
        title=_title_of(plan),
        what=plan.what,
        before=_to_side(before, now_unix_ms) if before else None,
        after=_to_side(after, now_unix_ms) if after else None,
        changes=diff_settings(before, after, {}) if before and after else [],
        occurrences=plan.occurrences,
    )


def _to_side(schedule: Schedule, now_unix_ms: int) -> ScheduleSide:
    rule = schedule.rule
    return ScheduleSide(
        text=text_of(schedule),
        details=details_of(schedule),
        runs=schedule.runs,
        rule_words=rule_words(rule),
        zone=rule.zone,
        paused=schedule.paused,
        paused_until_unix_ms=paused_until(rule, now_unix_ms),
        skips_unix_ms=skipped_due_times(rule, now_unix_ms),
        next=[] if schedule.paused else upcoming_times(rule, now_unix_ms),
    )
