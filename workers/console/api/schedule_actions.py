"""Act on many schedules, undo that, preview any action or undo, and list removed schedules."""

from typing import Annotated

import msgspec
from attrs import evolve
from starlette.requests import Request

from coord.errors import CoordError
from coord.workers.actions import schedule_runs
from coord.workers.actions.approvals import with_schedule_approvals
from coord.workers.actions.plan import Plan
from coord.workers.console.api.schedules import ONLY_STOPPED, Name, StartedRun
from coord.workers.console.console import console_of, schedules_with_app
from coord.workers.console.idempotency import IdempotencyKey
from coord.workers.console.operation import After, Body, JsonObject, operation
from coord.workers.console.responses import Failure
from coord.workers.console.schedule_plans import (
    ActionPreview,
    ask_for_time,
    build_preview,
    plan_changes,
)
from coord.workers.console.schedule_titles import ScheduleTitles
from coord.workers.formatting.schedule_text import rule_words
from coord.workers.jobs.families.stops import select_kind
from coord.workers.schedules.bulk_actions.action_plans import ManyAction
from coord.workers.schedules.bulk_actions.action_records import position_of, read_action
from coord.workers.schedules.bulk_actions.actions import SCHEDULES_MAX, ActionResult
from coord.workers.schedules.message import text_of
from coord.workers.schedules.queries.listing import PAGE_SCHEDULES
from coord.workers.schedules.scheduler.unfinished_runs import ALL_RUNS, StoppedRuns
from coord.workers.schedules.sheets.schedule_labels import is_derived_name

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
    """A page of bulk actions. `titles` replace the derived names among the first three of each."""

    actions: list[ActionRow]
    after: str
    titles: dict[str, str]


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


async def _plan_action(request: Request, body: ManySchedules) -> Plan:
    store = console_of(request).schedules
    verb = "Skip the next run of" if body.action == "skip" else body.action.title()
    question = f"{verb} {_count_schedules(len({*body.names}))}?"
    if body.until == "":
        return ask_for_time(question)
    plans = await store.plan_action(body.action, body.names, until=body.until)
    plan = await plan_changes(store, question, plans)
    if body.action not in ("pause", "remove"):
        return plan
    plan = evolve(plan, only_stops=True, prepared=None)
    return await with_schedule_approvals(
        store.job_space, plan, body.names if body.stop_runs else ()
    )


@operation("POST /bulk/schedules", plan=_plan_action)
async def change_schedules(
    request: Request,
    body: ManySchedules,
    idempotency_key: IdempotencyKey = "",
    plan: Plan | None = None,
) -> ManyOutcomes:
    """Pause, resume, skip, remove or run many schedules; one that fails does not stop the others.

    A bulk resume removes one pause and keeps any others. Repeating the request with the same
    Idempotency-Key affects only the schedules that have not been changed yet.
    """
    action_result = await schedules_with_app(request).act_on_many(
        **msgspec.structs.asdict(body),
        by=console_of(request).user,
        idempotency_key=idempotency_key or None,
        _confirmed=plan.prepared if plan else None,
    )
    return _to_outcomes(action_result)


@operation("POST /bulk/schedules/preview", only_reads=True)
async def preview_action(request: Request, body: ManySchedules) -> ActionPreview:
    """Preview a bulk action: the changed and unchanged schedules, and their unfinished runs.

    Each list is limited to its first five entries.
    """
    console = console_of(request)
    plans = await console.schedules.plan_action(body.action, body.names, until=body.until)
    return await build_preview(console.schedules, plans)


@operation("GET /schedule-actions")
async def list_actions(request: Request, after: After = "") -> ActionRows:
    """Return the bulk actions of the last 30 days, newest first."""
    rows: list[ActionRow] = []
    store = console_of(request).schedules
    last_id = ""
    async for action in store.actions():
        if len(rows) == PAGE_ACTIONS:
            last_id = rows[-1].id
            break
        if not after or position_of(action.id) < position_of(after):
            rows.append(msgspec.convert(action, ActionRow, from_attributes=True))
    names = [name for row in rows for name in row.names[:3] if is_derived_name(name)]
    return ActionRows(rows, last_id, await ScheduleTitles(store).read(names))


async def _plan_undo(request: Request, action: str, body: UndoAction) -> Plan:
    store = schedules_with_app(request)
    plans = await store.plan_undo(action, next_period=body.next_period)
    record = await read_action(store.client, store.places, action)
    what = {"remove": "removal", "resume": "resumption"}.get(record.what, record.what)
    question = f"Undo the {what} of {_count_schedules(record.count)} by {record.by or record.user}?"
    plan = evolve(await plan_changes(store, question, plans), only_stops=record.what == "run")
    stopped_names = [planned.name for planned in plans if plan.only_stops or body.stop_runs]
    return await with_schedule_approvals(store.job_space, plan, stopped_names)


@operation("POST /schedule-actions/{action}/undo", plan=_plan_undo)
async def undo_action(
    request: Request, action: ActionId, body: UndoAction, plan: Plan | None = None
) -> ManyOutcomes:
    """Undo a bulk action. Later changes to the schedules are kept."""
    options: JsonObject = msgspec.structs.asdict(body) | {"by": console_of(request).user}
    options["_confirmed"] = plan.prepared if plan else None
    return _to_outcomes(await schedules_with_app(request).undo_action(action, **options))


@operation("POST /schedule-actions/{action}/undo/preview", only_reads=True)
async def preview_undo_action(
    request: Request, action: ActionId, next_period: bool | None = None
) -> ActionPreview:
    """Preview which schedules would change if a bulk action were undone, and which would not."""
    plans = await schedules_with_app(request).plan_undo(action, next_period=next_period)
    return await build_preview(console_of(request).schedules, plans)


@operation("POST /schedules/{name}/undo/preview", only_reads=True)
async def preview_undo_edit(
    request: Request, name: Name, body: PreviewedUndo, next_period: bool | None = None
) -> ActionPreview:
    """Return what restoring a version of a schedule would change."""
    console = console_of(request)
    plan = await console.schedules.plan_restore(name, to=body.to, next_period=next_period)
    if plan.error is not None:
        raise plan.error
    return await build_preview(console.schedules, [plan])


class Resend(Body, frozen=True):
    """The ID of a schedule's only unfinished run, and the `revision` of the settings to send."""

    run: str
    revision: int | None = None


async def _plan_resend(request: Request, name: str, body: Resend) -> Plan:
    return await schedule_runs.plan_resend(console_of(request).schedules, name, body.run)


@operation("POST /schedules/{name}/resend", plan=_plan_resend)
async def resend(
    request: Request, name: Name, body: Resend, plan: Plan | None = None
) -> StartedRun:
    """Cancel a run's waiting job and send it again with the current settings, in one transaction.

    A running job or a durable function is only asked to stop. Then `id` is empty.
    """
    revision = body.revision or (plan.prepared if plan else None)
    run_id = await schedules_with_app(request).resend(
        name, body.run, revision=revision, by=console_of(request).user
    )
    return StartedRun(name, str(run_id or ""), [] if run_id else [ONLY_STOPPED])


class Continuation(Body, frozen=True):
    """The ID of a run; by default, the last that has spawned jobs. A flag selects other jobs.

    If the schedule was corrected after the run started, its jobs have the old arguments. They then
    continue only with `force`, or with a confirmed plan.
    """

    run: str = ""
    failed: bool = False
    interrupted: bool = False
    force: bool = False


async def _plan_continue(request: Request, name: str, body: Continuation) -> Plan:
    store = console_of(request).schedules
    kind = select_kind(failed=body.failed, interrupted=body.interrupted)
    return await schedule_runs.plan_continue(store, name, body.run, kind)


@operation("POST /schedules/{name}/continue-run", plan=_plan_continue)
async def continue_run(
    request: Request, name: Name, body: Continuation, plan: Plan | None = None
) -> StartedRun:
    """Start the spawned jobs that a stop has held back, or retry a run's failed jobs."""
    console = console_of(request)
    run_id = await console.schedules.continue_run(
        name,
        plan.prepared if plan else body.run,
        failed=body.failed,
        interrupted=body.interrupted,
        force=body.force or plan is not None,  # the plan has shown the old text
        by=console.user,
    )
    return StartedRun(name, str(run_id), [])


class RunCorrection(Body, frozen=True):
    """The ID of a stopped or partly failed run; by default, the last that has spawned jobs."""

    run: str = ""


async def _plan_correction(request: Request, name: str, body: RunCorrection) -> Plan:
    return await schedule_runs.plan_correction(console_of(request).schedules, name, body.run)


@operation("POST /schedules/{name}/correct-run", plan=_plan_correction)
async def correct_run(
    request: Request, name: Name, body: RunCorrection, plan: Plan | None = None
) -> StartedRun:
    """Repeat a stopped or partly failed run with the current settings, only for the rest."""
    console = console_of(request)
    run_id = await console.schedules.correct_run(
        name, plan.prepared if plan else body.run, by=console.user
    )
    return StartedRun(name, str(run_id), [])


async def _plan_stop_runs(request: Request, name: str, revision: int) -> Plan:
    return await schedule_runs.plan_stop_runs(console_of(request).schedules, name, revision)


@operation("POST /schedules/{name}/stop-runs", plan=_plan_stop_runs)
async def stop_runs(request: Request, name: Name, plan: Plan | None = None) -> StoppedRuns:
    """Cancel a schedule's unfinished runs and the jobs they spawned, and pause its backfill."""
    console = console_of(request)
    runs = plan.prepared if plan else ALL_RUNS
    return await console.schedules.stop_runs(name, by=console.user, _runs=runs)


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


def _count_schedules(count: int) -> str:
    return "1 schedule" if count == 1 else f"{count:,} schedules"
