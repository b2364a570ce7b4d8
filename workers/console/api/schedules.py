"""List, show, create, edit, pause, resume, run, undo and remove schedules; try a rule."""

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Annotated, Any

import msgspec
from attrs import evolve
from msgspec import UNSET, UnsetType
from msgspec.structs import asdict, replace
from starlette.requests import Request

from coord.client import ops
from coord.errors import CoordError, Misuse, Refused
from coord.workers import json_form
from coord.workers.actions import schedule_runs
from coord.workers.actions.approvals import with_schedule_approvals
from coord.workers.actions.plan import Plan
from coord.workers.actions.schedule_runs import describe_schedule, describe_sending
from coord.workers.console.allowed_actions import offered_functions
from coord.workers.console.console import console_of, schedules_with_app
from coord.workers.console.idempotency import IdempotencyKey, receipts_of
from coord.workers.console.job_options import Settings
from coord.workers.console.operation import (
    After,
    Body,
    JsonObject,
    operation,
)
from coord.workers.console.responses import (
    read_request_catalog,
    rounding_warnings,
)
from coord.workers.console.schedule_answers import (
    ChangedSetting,
    ScheduleDetails,
    ScheduleRow,
    ScheduleRun,
    UpcomingTime,
    describe_edit,
    diff_settings,
    upcoming_times,
)
from coord.workers.console.schedule_plans import ask_for_time, find_outdated_run, plan_changes
from coord.workers.errors import NothingToUndo, ScheduleChanged, UnknownSchedule
from coord.workers.formatting.change_text import declared_json
from coord.workers.formatting.redaction import redacted, restored
from coord.workers.formatting.schedule_text import (
    as_json,
    changes,
    rule_text,
    rule_words,
    version_json,
)
from coord.workers.functions.catalog import Catalog
from coord.workers.functions.shapes import shape_of
from coord.workers.jobs.fields.encoded import marks_of, split_encoded
from coord.workers.jobs.interfaces import JobClient
from coord.workers.jobs.job import Job
from coord.workers.schedules.bulk_actions.action_plans import Planned
from coord.workers.schedules.checks import as_meant, check_schedule
from coord.workers.schedules.edits.edits import there
from coord.workers.schedules.edits.history import (
    Version,
    last_schedule,
    pauses_in_force,
    settings_versions,
    version_before,
)
from coord.workers.schedules.edits.repeated_sends import UnknownRecipients
from coord.workers.schedules.manual_runs.single_run import RepairLine
from coord.workers.schedules.message import details_of, text_of
from coord.workers.schedules.occurrences.rescheduling import OccurrenceChange
from coord.workers.schedules.pauses.gaps import copy_of
from coord.workers.schedules.pauses.stops import with_stops_of
from coord.workers.schedules.queries.listing import (
    PAGE_SCHEDULES,
    SortBy,
    read_last_run,
    read_missed_since,
)
from coord.workers.schedules.schedule import Rule, Schedule
from coord.workers.schedules.settings import (
    MAPPINGS,
    checked_settings,
    settings_of,
    with_entries,
    with_settings,
)
from coord.workers.schedules.stop_runs import stop_or_report_runs
from coord.workers.schedules.store import Listed, ScheduleStore, Summary
from coord.workers.schedules.store_methods.edits import Preview
from coord.workers.timetable.days import due_days, month_of
from coord.workers.timetable.times import iso

PAGE_SCHEDULES_MAX = 100
Name = Annotated[str, msgspec.Meta(description="The name of a schedule.", examples=["nightly"])]
_COPIED = ("job", "args", "params")  # named in the preview of a copy
NOW_MS = 5_000  # "now" is so far ahead that it has not passed when it is stored
ONLY_STOPPED = "its run was only asked to stop. If it ends as cancelled, send it again yourself"
StopsOldRuns = Annotated[
    bool, msgspec.Meta(description="Also stop the runs that have started before this edit.")
]
Resend = Annotated[
    bool,
    msgspec.Meta(description="Replace the only unfinished run if it has the old arguments."),
]


class Reason(Body, frozen=True):
    """The reason for an edit, for the history."""

    why: str = ""


class ReasonAndRevision(Reason, frozen=True):
    """The reason for an edit. With `revision`, the edit fails if the schedule has changed since."""

    revision: int | None = None


class Pause(ReasonAndRevision, frozen=True):
    """Options for a pause.

    The pause ends at `until`: a time or day, in the schedule's time zone unless it has an offset.
    An existing longer pause is not shortened. `stop_runs` cancels the unfinished runs.
    """

    until: str | None = None
    stop_runs: bool = False


class Resume(ReasonAndRevision, frozen=True):
    """`at` resumes the schedule later instead of now. It has the format of a pause's `until`."""

    at: str | None = None


class Removal(ReasonAndRevision, frozen=True):
    """`stop_runs` cancels the unfinished runs."""

    stop_runs: bool = False


class Skip(Reason, frozen=True):
    """`due` is the time or day of the occurrence to skip. The default is the next occurrence."""

    due: str | None = None


class NewSchedule(Body, frozen=True):
    """A schedule. It needs a `job` or a `pipeline`, and one of `cron`, `every` and `at`.

    With `like`, it is a copy of that schedule, and `settings` and `unset` change it as in an edit.
    `send_now` sets `at` to a few seconds from now.
    """

    name: Name
    settings: Settings
    why: str = ""
    like: str = ""
    unset: tuple[str, ...] = ()
    send_now: bool = False


class ScheduleEdit(ReasonAndRevision, frozen=True):
    """The settings to change. Entries of `args`, `params` and `headers` are merged in.

    `unset` has the names of arguments to delete, or entries such as "params.region".
    By default, an occurrence that has already run does not run again at its new time. The
    exceptions are one-time rules, an `every` below a day, and a different function. Set
    `next_period` to false to run the occurrence again. Set it to true to prevent that in these
    cases too; a new date in `at` still runs. A single push that was stopped halfway goes only to
    the rest at its new time, unless `next_period` is false.
    """

    settings: Settings = msgspec.field(default_factory=dict)
    unset: tuple[str, ...] = ()
    next_period: bool | None = None
    resend: Resend = False
    stop_runs: StopsOldRuns = False


class PreviewedEdit(ScheduleEdit, frozen=True):
    """An edit or a new schedule; `like` names a schedule to copy."""

    like: str = ""


class UndoEdit(ReasonAndRevision, frozen=True):
    """`to` is the number of the version to restore; by default, the previous one.

    `next_period` has the same meaning as in an edit.
    """

    to: int | None = None
    next_period: bool | None = None
    resend: Resend = False
    stop_runs: StopsOldRuns = False


class NewRun(Body, frozen=True):
    """A run for now, or for the past day or time `due`. `overlap` ignores the previous run.

    `again` starts the run from the beginning, repeating its finished jobs and steps. Otherwise a
    failed pipeline continues, and `removed` has the same meaning as in a pipeline retry.
    `dry_run` returns the plan and starts nothing. With `repair` and no `due`, the request runs
    an overdue occurrence instead, or the last one if that failed or was missed.
    """

    overlap: bool = False
    due: str | None = None
    params: JsonObject = msgspec.field(default_factory=dict)
    revision: int | None = None
    again: bool = False
    removed: list[str] | None = None
    dry_run: bool = False
    repair: bool = False


class Edited(msgspec.Struct):
    """The revision of the schedule after the request. `warnings` are messages to display."""

    name: str
    revision: int
    warnings: list[str]


class Stopped(Edited):
    """Like `Edited`, with the IDs of the schedule's unfinished runs."""

    unended: list[str]


class StartedRun(msgspec.Struct, omit_defaults=True):
    """The id of the job or pipeline that the schedule has started.

    After a `dry_run`, the id is empty, and `plan` says what would run and what would be repeated.
    If it would `repair` an occurrence, pass `due` back, so that it runs nothing else.
    """

    name: str
    id: str
    warnings: list[str]
    plan: tuple[str, ...] = ()
    due: str = ""


class TryBody(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A rule to preview, either in its stored form or as a schedule's timing `settings`."""

    rule: Rule | UnsetType = UNSET
    settings: Settings | UnsetType = UNSET


class ScheduleRows(msgspec.Struct):
    """A page of schedules. `count` includes the matches on other pages."""

    schedules: list[ScheduleRow]
    count: int
    after: str


class ScheduleNames(msgspec.Struct):
    """The names of the schedules that match."""

    names: Sequence[str]


class RuleTimes(msgspec.Struct):
    """A rule in words, and its next scheduled times."""

    rule_words: str
    next: list[UpcomingTime]


class RuleMonth(msgspec.Struct):
    """The upcoming runs of a rule in one month, by day."""

    zone: str
    month: str
    days: dict[str, JsonObject]


class TriedRule(RuleMonth):
    """A rule as text and in words, and its upcoming runs."""

    rule: str
    rule_words: str
    next: list[UpcomingTime]


class EditPreview(RuleMonth):
    """What an edit would change. `repeats_in` is the period in which it would run again, or ""."""

    before: RuleTimes | None
    after: RuleTimes
    changes: list[ChangedSetting]
    occurrences: Sequence[OccurrenceChange]
    warnings: list[str]
    repeats_in: str
    text: str
    runs: str


class FunctionParameter(msgspec.Struct):
    """A parameter of a job function."""

    name: str
    shape: Any
    required: bool


class FunctionSignature(msgspec.Struct):
    """One function, the `names` of all known ones, and those `offered` to this user."""

    schema: JsonObject | None
    parameters: list[FunctionParameter]
    queue: str
    is_encrypted: bool
    now_unix_ms: int
    names: list[str]
    offered: list[str]


@operation("GET /schedules")
async def search_schedules(
    request: Request,
    search: str = "",
    paused: bool | None = None,
    after: After = "",
    limit: Annotated[int, msgspec.Meta(ge=1, le=PAGE_SCHEDULES_MAX)] = PAGE_SCHEDULES,
    failed: bool = False,
    sort: SortBy = "name",
) -> ScheduleRows:
    """Return a page of schedules, each with its last run, and the total number of matches.

    A schedule matches if it has each word of `search`, also in its arguments, ignoring case.
    `failed` selects schedules whose last run failed or expired, or that have missed a run since.
    """
    page = await console_of(request).schedules.search(
        search, paused=paused, after=after, limit=limit, failed=failed, sort=sort
    )
    return ScheduleRows([*map(_to_row, page.schedules)], page.count, page.after)


@operation("GET /schedule-names")
async def list_schedule_names(
    request: Request, search: str = "", paused: bool | None = None, failed: bool = False
) -> ScheduleNames:
    """Return the names of all schedules that match, for use in a bulk action."""
    store = console_of(request).schedules
    return ScheduleNames(await store.names(search, paused=paused, failed=failed))


@operation("GET /schedules/{name}")
async def show_schedule(request: Request, name: Name) -> ScheduleDetails:
    """Return one schedule with its upcoming runs, recent jobs and history.

    A removed schedule has only its history.
    """
    store = console_of(request).schedules
    listed, history = await _read_with_history(store, name)
    if listed is None and not history:
        raise UnknownSchedule(name)
    edits = []
    previous_schedule = None
    current = listed.schedule if listed else None
    version_numbers = {version.number for version in settings_versions(history)}
    for version in history:
        edit = version_json(version)
        edit["changes"] = list(changes(previous_schedule, version.edit.schedule, redact=True))
        restored_schedule = (
            current and version.edit.schedule and with_stops_of(version.edit.schedule, current)
        )
        edit["restore_changes"] = list(changes(current, restored_schedule, redact=True))
        edit["removed"] = version.edit.schedule is None
        edit["is_version"] = version.number in version_numbers
        edit |= asdict(describe_edit(previous_schedule, version.edit))
        del edit["schedule"]  # its arguments may contain secrets; `changes` hides them
        edits.append(edit)
        previous_schedule = version.edit.schedule
    now_unix_ms = store.timer.now_unix_ms()
    latest_schedule = current or last_schedule(history)
    details = ScheduleDetails(
        name=name,
        removed=listed is None,
        history=edits,
        text=text_of(latest_schedule) if latest_schedule else "",
        details=details_of(latest_schedule) if latest_schedule else {},
        unended_runs=[*map(ScheduleRun.of, await store.unended(name))],
        pauses=[pause.number for pause in pauses_in_force(history, now_unix_ms)],
        **declared_json((await store.drift(name)).get(name)),
    )
    with suppress(NothingToUndo):
        details.undo_to = version_before(history)
    if listed is None:
        return details
    job_space = console_of(request).jobs.job_space
    if listed.state.missed:
        run = await read_last_run(job_space, listed.schedule, listed.state)
        details.missed_unix_ms = await read_missed_since(job_space, name, run)
    return replace(
        details,
        tags=listed.schedule.job.tags,
        next=upcoming_times(listed.schedule.rule, now_unix_ms),
        **_schedule_to_json(listed, await store.firings(name), await store.standing(name)),
    )


async def _read_with_history(
    store: ScheduleStore, name: str
) -> tuple[Listed | None, tuple[Version, ...]]:
    """Read a schedule and its history, retrying until no edit falls between the reads.

    An undo sends the revision together with a version number, so both must be from the same moment.
    """
    listed = await store.get(name)
    while True:
        history = await store.history(name)
        relisted = await store.get(name)
        if (listed and listed.revision) == (relisted and relisted.revision):
            return relisted, history
        listed = relisted


@operation("POST /rules/preview", only_reads=True)
async def try_rule(request: Request, body: TryBody, month: str = "") -> TriedRule:
    """Preview the upcoming runs of a rule, and its runs in a `month`. Nothing is saved."""
    if body.rule is not UNSET and body.settings is UNSET:
        rule = body.rule
    elif body.settings is not UNSET and body.rule is UNSET:
        settings = checked_settings(body.settings) | {"job": "tried"}
        rule = with_settings("tried", None, settings, Catalog()).rule
    else:
        raise Misuse("give either `rule` or `settings`")
    schedule = as_meant(Schedule("tried", Job("tried"), rule))
    check_schedule(schedule)
    now_unix_ms = console_of(request).schedules.timer.now_unix_ms()
    return TriedRule(
        rule=rule_text(schedule.rule),
        **asdict(_times_of(schedule.rule, now_unix_ms)),
        **asdict(_month_of(schedule.rule, month, now_unix_ms)),
    )


async def _plan_create(request: Request, body: NewSchedule) -> Plan:
    catalog = await read_request_catalog(request)
    change = await _build_creation(request, body, catalog)
    planned = await schedules_with_app(request).plan_update(body.name, change)
    given = [*body.settings, *(_COPIED if body.like else ())]
    verb = "Send" if body.send_now else "Create"
    question = f"{verb} {{}} with these settings?"
    plan = await _plan_one(request, question, _with_warnings(planned, catalog), given=given)
    if body.send_now and planned.after:  # its time differs in each request
        effect = f"The schedule {describe_sending(planned.after)} once, in a few seconds."
        return evolve(plan, effects=[effect])
    return plan


@operation("POST /schedules", plan=_plan_create)
async def create_schedule(
    request: Request, body: NewSchedule, idempotency_key: IdempotencyKey = ""
) -> Edited:
    """Create a schedule. The request fails if the name is already in use."""
    catalog = await read_request_catalog(request)
    change = await _build_creation(request, body, catalog)
    options = _build_edit_options(request, body, warn=catalog.warnings.add)
    edited = await _edit_once(
        request,
        body.name,
        body,
        idempotency_key,
        lambda store: store.update(body.name, change, **options),
    )
    return replace(edited, warnings=sorted(catalog.warnings))


async def _plan_edit(request: Request, name: str, body: ScheduleEdit) -> Plan:
    catalog = await read_request_catalog(request)
    planned = await schedules_with_app(request).plan_update(
        name, _build_edit(name, body, catalog), next_period=body.next_period
    )
    planned = _with_warnings(planned, catalog)
    return await _plan_one(
        request, "Save {} with these settings?", planned, body.revision, resend=body.resend
    )


@operation("POST /schedules/{name}/edit", plan=_plan_edit)
async def edit_schedule(
    request: Request, name: Name, body: ScheduleEdit, idempotency_key: IdempotencyKey = ""
) -> Edited:
    """Change some settings of a schedule, and keep all others."""
    catalog = await read_request_catalog(request)
    change = _build_edit(name, body, catalog)
    options = _build_edit_options(
        request,
        body,
        revision=body.revision,
        next_period=body.next_period,
        warn=catalog.warnings.add,
    )
    edited = await _correct(
        request, name, body, idempotency_key, lambda store: store.update(name, change, **options)
    )
    return replace(edited, warnings=[*edited.warnings, *sorted(catalog.warnings)])


@operation("POST /schedules/{name}/preview", only_reads=True)
async def preview_schedule(
    request: Request, name: Name, body: PreviewedEdit, month: str = ""
) -> EditPreview:
    """Return what an edit or a new schedule would change, and its runs in a `month`."""
    return await _build_preview(request, name, body, month, await _read_copy(request, body.like))


async def _describe(request: Request, name: str) -> str:
    return describe_schedule((await console_of(request).schedules.find(name)).schedule)


async def _plan_pause(request: Request, name: str, body: Pause) -> Plan:
    if body.until == "":
        return ask_for_time(f"Pause {await _describe(request, name)} until when?")
    planned = await console_of(request).schedules.plan_stop("pause", name, body.until)
    plan = await _plan_one(request, "Pause {}?", planned)
    return await _as_stop(request, plan, name, stop_runs=body.stop_runs)


async def _as_stop(request: Request, plan: Plan, name: str, *, stop_runs: bool) -> Plan:
    job_space = console_of(request).jobs.job_space
    plan = evolve(plan, only_stops=True)
    return await with_schedule_approvals(job_space, plan, [name] if stop_runs else [])


@operation("POST /schedules/{name}/pause", plan=_plan_pause)
async def pause_schedule(
    request: Request, name: Name, body: Pause, idempotency_key: IdempotencyKey = ""
) -> Stopped:
    """Pause a schedule until it is resumed. The revision is not checked."""
    return await _pause_or_remove(
        request, name, body, idempotency_key, ScheduleStore.pause, until=body.until
    )


async def _plan_skip(request: Request, name: str, body: Skip) -> Plan:
    planned = await console_of(request).schedules.plan_stop("skip", name, body.due)
    plan = await _plan_one(
        request, "Skip a run of {}?" if body.due else "Skip the next run of {}?", planned
    )
    return evolve(plan, prepared=iso(planned.skipped_unix_ms))


@operation("POST /schedules/{name}/skip", plan=_plan_skip)
async def skip_due_time(
    request: Request,
    name: Name,
    body: Skip,
    idempotency_key: IdempotencyKey = "",
    plan: Plan | None = None,
) -> Edited:
    """Skip one occurrence.

    Without `due` or an Idempotency-Key, repeating the request skips another occurrence.
    """
    options = _build_edit_options(request, body, due=plan.prepared if plan else body.due)
    return await _edit_once(
        request, name, body, idempotency_key, lambda store: store.skip(name, **options)
    )


async def _plan_unskip(request: Request, name: str) -> Plan:
    planned = await console_of(request).schedules.plan_stop("unskip", name)
    return await _plan_one(request, "Restore the skipped runs of {}?", planned)


@operation("POST /schedules/{name}/unskip", plan=_plan_unskip)
async def take_back_skips(
    request: Request, name: Name, body: Reason, idempotency_key: IdempotencyKey = ""
) -> Edited:
    """Restore the upcoming occurrences that were skipped."""
    options = _build_edit_options(request, body)
    return await _edit_once(
        request, name, body, idempotency_key, lambda store: store.unskip(name, **options)
    )


async def _plan_resume(request: Request, name: str, body: Resume) -> Plan:
    if body.at == "":
        return ask_for_time(f"When should {await _describe(request, name)} resume?")
    planned = await console_of(request).schedules.plan_stop("resume", name, body.at)
    return await _plan_one(
        request, "Resume {} later?" if body.at else "Resume {}?", planned, body.revision
    )


@operation("POST /schedules/{name}/resume", plan=_plan_resume)
async def resume_schedule(
    request: Request, name: Name, body: Resume, idempotency_key: IdempotencyKey = ""
) -> Edited:
    """Resume a schedule. Occurrences during the pause are skipped, except with queue_all."""
    warnings: list[str] = []
    options = _build_edit_options(
        request, body, revision=body.revision, at=body.at, warn=warnings.append
    )
    edited = await _edit_once(
        request, name, body, idempotency_key, lambda store: store.resume(name, **options)
    )
    return replace(edited, warnings=warnings)


async def _plan_remove(request: Request, name: str, body: Removal) -> Plan:
    planned = await console_of(request).schedules.plan_stop("remove", name)
    plan = await _plan_one(request, "Remove {}?", planned, body.revision)
    return await _as_stop(request, plan, name, stop_runs=body.stop_runs)


@operation("POST /schedules/{name}/remove", plan=_plan_remove)
async def remove_schedule(
    request: Request, name: Name, body: Removal, idempotency_key: IdempotencyKey = ""
) -> Stopped:
    """Remove a schedule; its history remains, and an undo restores it."""
    remove = ScheduleStore.remove
    return await _pause_or_remove(
        request, name, body, idempotency_key, remove, revision=body.revision
    )


async def _plan_undo(request: Request, name: str, body: UndoEdit) -> Plan:
    store = schedules_with_app(request)
    planned = await store.plan_restore(name, to=body.to, next_period=body.next_period)
    version = f"version {planned.restores} of " if planned.before and planned.restores else ""
    return await _plan_one(
        request, f"Restore {version}{{}}?", planned, body.revision, resend=body.resend
    )


@operation("POST /schedules/{name}/undo", plan=_plan_undo, name="undo_edit")
async def undo(
    request: Request, name: Name, body: UndoEdit, idempotency_key: IdempotencyKey = ""
) -> Edited:
    """Restore a schedule's previous settings or a given version. Pauses and skips are kept."""
    warnings: list[str] = []
    options = _build_edit_options(
        request, body, revision=body.revision, to=body.to, warn=warnings.append
    )
    options["next_period"] = body.next_period
    edited = await _correct(
        request, name, body, idempotency_key, lambda store: store.undo(name, **options)
    )
    return replace(edited, warnings=[*edited.warnings, *warnings])


async def _plan_run(request: Request, name: str, body: NewRun) -> Plan:
    options = asdict(body)
    del options["dry_run"]
    return await schedule_runs.plan_run(schedules_with_app(request), name, **options)


@operation("POST /schedules/{name}/run", plan=_plan_run)
async def run_schedule(
    request: Request,
    name: Name,
    body: NewRun,
    idempotency_key: IdempotencyKey = "",
    plan: Plan | None = None,
) -> StartedRun:
    """Start the job or pipeline of a schedule now, even if it is paused."""
    store = schedules_with_app(request)
    warnings = rounding_warnings(request)
    options: JsonObject = asdict(body) | {"due": plan.prepared if plan else body.due}
    if options.pop("dry_run"):
        lines = await store.plan_run(name, **options)
        due = lines[0].due if isinstance(lines[0], RepairLine) else ""
        return StartedRun(name, "", warnings, tuple(map(str, lines)), due)
    key = idempotency_key or None
    run_id = await store.run(name, **options, idempotency_key=key, warn=warnings.append)
    return StartedRun(name, str(run_id), warnings)


@operation("GET /signature")
async def show_signature(request: Request, job: str = "") -> FunctionSignature:
    """Return the names of all known functions, and the JSON Schema and queue of `job`."""
    catalog = await read_request_catalog(request)
    app = request.app.state.application
    names = {
        name
        for release in catalog.published
        for name, parameters in release.functions.items()
        if not parameters.is_alias
    }
    names.update(app.queues if app else ())
    signature = catalog.signature(job)
    options = catalog.options(job)
    return FunctionSignature(
        schema=catalog.schema(job),
        queue=options.queue if options else "",
        is_encrypted=catalog.encrypts(job),
        now_unix_ms=console_of(request).jobs.job_space.timer.now_unix_ms(),
        names=sorted(names),
        offered=sorted(await offered_functions(console_of(request), names)),
        parameters=[
            FunctionParameter(
                parameter.name, shape_of(parameter.annotation), parameter.default is parameter.empty
            )
            for parameter in (signature.parameters if signature else ())
            if parameter.kind not in (parameter.VAR_KEYWORD, parameter.VAR_POSITIONAL)
        ],
    )


def _build_edit_options(
    request: Request, body: Reason | NewSchedule, **more: Any
) -> dict[str, Any]:
    """Return keyword arguments for an edit: the user, the reason, and any in `more`."""
    return {"by": console_of(request).user, "why": body.why, **more}


async def _read_copy(request: Request, like: str) -> Schedule | None:
    """Return an unsaved copy of the schedule named `like`, or None if `like` is empty."""
    store = console_of(request).schedules
    return copy_of((await store.find(like)).schedule, store.timer.now_unix_ms()) if like else None


async def _edit_once(
    request: Request,
    name: str,
    body: Body,
    idempotency_key: str,
    edit: Callable[[ScheduleStore], Awaitable[int]],
) -> Edited:
    """Call `edit`, only once per idempotency key, and return the resulting revision."""
    store = schedules_with_app(request)
    revision = 0
    if not idempotency_key:
        return Edited(name, await edit(store), [])

    async def edit_with_client(client: JobClient) -> None:
        nonlocal revision
        revision = await edit(schedules_with_app(request, client))

    receipts = receipts_of(request, idempotency_key, body, store.places.receipts_of(name))
    receipt = await receipts.once(store.places.history(name), edit_with_client)
    return Edited(name, receipt.create_revision if receipt else revision, [])


async def _pause_or_remove(
    request: Request,
    name: str,
    body: Pause | Removal,
    idempotency_key: str,
    stop: Callable[..., Awaitable[int]],
    **extra_options: Any,
) -> Stopped:
    """Call the `ScheduleStore` method `stop`, and list the schedule's unfinished runs."""
    warnings: list[str] = []
    options = _build_edit_options(
        request, body, stop_runs=body.stop_runs, warn=warnings.append, **extra_options
    )
    edited = await _edit_once(
        request, name, body, idempotency_key, lambda store: stop(store, name, **options)
    )
    unfinished_runs = await console_of(request).schedules.unended(name)
    return Stopped(name, edited.revision, warnings, [str(run.id) for run in unfinished_runs])


async def _plan_one(
    request: Request, question: str, planned: Planned, revision: int | None = None, **options: Any
) -> Plan:
    """Return the plan for one schedule, which `question` names as "{}"; see `plan_changes`."""
    store = console_of(request).schedules
    if planned.error is not None and not isinstance(planned.error, UnknownRecipients):
        raise planned.error
    if revision not in (None, planned.revision):
        raise ScheduleChanged(planned.name, planned.revision)
    schedule = planned.after or planned.before
    subject = describe_schedule(schedule) if schedule else f"schedule {planned.name}"
    plan = await plan_changes(store, question.format(subject), [planned], **options)
    unchanged = ops.modified(store.places.spec(planned.name), "==", planned.revision)
    return evolve(plan, conditions=[unchanged])


def _with_warnings(planned: Planned, catalog: Catalog) -> Planned:
    return evolve(planned, warnings=(*planned.warnings, *sorted(catalog.warnings)))


async def _build_creation(
    request: Request, body: NewSchedule, catalog: Catalog
) -> Callable[[Schedule | None], Schedule]:
    """Return the change that creates a schedule, and refuses to replace one."""
    template = await _read_copy(request, body.like)
    now_unix_ms = console_of(request).schedules.timer.now_unix_ms()
    settings = body.settings | ({"at": iso(now_unix_ms + NOW_MS)} if body.send_now else {})
    edit = ScheduleEdit(settings=settings, unset=body.unset)

    def change(existing: Schedule | None) -> Schedule:
        if existing is not None:
            raise Refused(f"there is already a schedule {body.name!r}")
        return _apply_edit(body.name, template, catalog, edit)

    return change


def _build_edit(
    name: str, edit: ScheduleEdit, catalog: Catalog
) -> Callable[[Schedule | None], Schedule]:
    return lambda existing: _apply_edit(name, there(existing, name), catalog, edit)


async def _correct(
    request: Request,
    name: str,
    body: ScheduleEdit | UndoEdit,
    idempotency_key: str,
    edit: Callable[[ScheduleStore], Awaitable[int]],
) -> Edited:
    """Like `_edit_once`. With `resend`, also replace the run that has the old arguments."""
    if not body.resend:
        edited = await _edit_once(request, name, body, idempotency_key, edit)
        if body.stop_runs:
            console = console_of(request)
            context = console.schedules._context
            warnings = await stop_or_report_runs(
                context, {name: edited.revision}, console.user, stop=True
            )
            edited.warnings.extend(warnings.get(name, ()))
        return edited
    store = schedules_with_app(request)
    before = await store.get(name)
    old_ids = {run.id for run in await store.unended(name)}
    edited = await _edit_once(request, name, body, idempotency_key, edit)
    try:
        after = await store.get(name)
        run = await find_outdated_run(
            store, before.schedule if before else None, after.schedule if after else None
        )
        if run is None or run.id not in old_ids:
            edited.warnings.append(
                "no unfinished run has the old arguments, so none was sent again"
            )
        elif not await store.resend(
            name, run.id, revision=edited.revision, by=console_of(request).user
        ):
            edited.warnings.append(ONLY_STOPPED)
    except CoordError as error:  # as an error, it would claim that the edit was not saved
        edited.warnings.append(f"sending its run again has failed: {error}")
    return edited


async def _build_preview(
    request: Request,
    name: str,
    edit: ScheduleEdit,
    month: str,
    template: Schedule | None,
) -> EditPreview:
    """Return the changes, upcoming runs and warnings of an edit, without saving it."""
    console = console_of(request)
    listed = await console.schedules.get(name)
    stored = listed.schedule if listed else None
    revision = listed.revision if listed else 0
    if edit.revision not in (None, revision):
        raise ScheduleChanged(name, revision)
    catalog = await read_request_catalog(request) if edit.settings or edit.unset else Catalog()
    edited = _apply_edit(name, stored or template, catalog, edit)
    check_schedule(edited)
    try:
        preview = await console.schedules.preview(stored, edited, next_period=edit.next_period)
    except UnknownRecipients as error:  # the person chooses when saving
        preview = Preview(edited, (error.reason,), "")
    edited = preview.schedule
    now_unix_ms = console.schedules.timer.now_unix_ms()
    return EditPreview(
        before=_times_of(stored.rule, now_unix_ms) if stored else None,
        after=_times_of(edited.rule, now_unix_ms),
        changes=diff_settings(stored, edited, [*edit.settings, *(_COPIED if template else ())]),
        occurrences=preview.occurrences,
        warnings=[*preview.warnings, *sorted(catalog.warnings)],
        repeats_in=preview.repeats_in,
        text=text_of(edited),
        runs=edited.runs,
        **asdict(_month_of(edited.rule, month, now_unix_ms)),
    )


def _times_of(rule: Rule, now_unix_ms: int) -> RuleTimes:
    return RuleTimes(rule_words(rule), upcoming_times(rule, now_unix_ms))


def _month_of(rule: Rule, month: str, now_unix_ms: int) -> RuleMonth:
    days = month_of(month, rule.zone, now_unix_ms)
    return RuleMonth(rule.zone, days[0].month, due_days(rule, days, now_unix_ms))


def _to_row(summary: Summary) -> ScheduleRow:
    listed = summary.listed
    schedule = listed.schedule
    return ScheduleRow(
        name=schedule.name,
        title=schedule.title,
        revision=listed.revision,
        runs=schedule.runs,
        queue=schedule.queue,
        text=text_of(schedule),
        details=details_of(schedule),
        tags=schedule.job.tags,
        rule_text=rule_text(schedule.rule),
        rule_words=rule_words(schedule.rule),
        zone=schedule.rule.zone,
        next_unix_ms=listed.next_unix_ms,
        paused=schedule.paused,
        paused_until_unix_ms=listed.paused_until_unix_ms,
        skips_unix_ms=listed.skips_unix_ms,
        note=schedule.note,
        edited_by=schedule.edited_by,
        edited_unix_ms=schedule.edited_unix_ms,
        firings=listed.state.firings,
        skipped=listed.state.skipped,
        skipped_in_a_row=listed.state.skipped_in_a_row,
        missed=listed.state.missed,
        missed_unix_ms=summary.missed_unix_ms,
        last_run=ScheduleRun.of(summary.last_run) if summary.last_run else None,
        **declared_json(summary.drift),
    )


def _apply_edit(name: str, old: Schedule | None, catalog: Catalog, edit: ScheduleEdit) -> Schedule:
    """Return `old` with an edit applied, or a new schedule if `old` is None. Nothing is saved.

    Values that the user saw redacted keep their stored values.
    """
    if edit.unset and old is None:
        raise Misuse("unset can only be used with an existing schedule")
    settings = checked_settings(edit.settings)
    stored_settings = settings_of(old) if old else {}
    for mapping_name in settings.keys() & MAPPINGS:
        settings[mapping_name] = restored(
            settings[mapping_name], stored_settings.get(mapping_name, {})
        )
    if "pipeline" in settings:
        settings |= restored({"pipeline": settings["pipeline"]}, json_form.as_json(stored_settings))
    if "args" in settings:  # a page may omit the marks of encoded arguments
        encoded = split_encoded(stored_settings.get("args", {}))[1]
        settings["args"] |= marks_of(
            argument for argument in encoded.values() if argument in settings["args"].values()
        )
        function = settings.get("job", stored_settings.get("job", ""))
        settings["args"] = catalog.from_json(function, settings["args"])
    if old is not None:
        settings = with_entries(old, settings, edit.unset)
    return with_settings(name, old, settings, catalog)


def _schedule_to_json(listed: Listed, *run_details: Any) -> dict[str, Any]:
    fields = as_json(listed, *run_details)
    fields |= {part: redacted(fields[part], full=True) for part in ("job", "pipeline", "params")}
    fields["rule_words"] = rule_words(listed.schedule.rule)
    return {**fields, "runs": listed.schedule.runs, "rule_text": rule_text(listed.schedule.rule)}
