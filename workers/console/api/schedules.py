"""`/api/schedules`: list, show, set, pause, resume, run, undo and remove schedules; try a rule."""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from itertools import islice
from typing import Any

import msgspec
from msgspec import UNSET, UnsetType
from starlette.requests import Request
from starlette.routing import Route

from coord.aliases import from_data
from coord.errors import ErrorCode, Misuse
from coord.workers.app import json_form
from coord.workers.app.catalog import Catalog
from coord.workers.app.shapes import shape_of
from coord.workers.console.console import Console, console_of, schedules_with_app
from coord.workers.console.days import due_days, month_of
from coord.workers.console.responses import catalog_of, get, post, read_body, rounding_warnings
from coord.workers.errors import NothingToUndo, ScheduleChanged, UnknownSchedule
from coord.workers.jobs.encoded import marks_of, split_encoded
from coord.workers.jobs.job import Job
from coord.workers.reconcile.merge import same
from coord.workers.schedules.checks import as_meant, check_schedule
from coord.workers.schedules.edits import version_before
from coord.workers.schedules.schedule import CatchUp, Overlap, Rule, Schedule
from coord.workers.schedules.settings import (
    MAPPINGS,
    checked_settings,
    settings_of,
    with_entries,
    with_settings,
)
from coord.workers.schedules.store import Listed
from coord.workers.schedules.times import dues, iso
from coord.workers.views.change_text import declared_json
from coord.workers.views.redaction import redacted, restored
from coord.workers.views.schedule_text import (
    as_json,
    changes,
    rule_text,
    rule_words,
    version_json,
    zone_of,
)

NEXT_TIMES = 10


class TryBody(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A rule to try out."""

    rule: Rule


class SetBody(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Changes to a schedule; missing fields keep their values. A request may have any setting.

    Attributes:
        job: name of the job function.
        args: all its arguments; those shown as hidden keep their values.
        revision: the revision of the schedule that was edited, 0 for a new one. If it has changed
            since, the request is refused. None to overwrite any revision.
        why: the reason, for the history.
        others: as in a schedule and its job.
    """

    job: str | UnsetType = UNSET
    args: dict[str, object] | UnsetType = UNSET
    rule: Rule | UnsetType = UNSET
    queue: str | UnsetType = UNSET
    priority: int | UnsetType = UNSET
    overlap: Overlap | UnsetType = UNSET
    catch_up: CatchUp | UnsetType = UNSET
    catch_up_ms: int | UnsetType = UNSET
    jitter_ms: int | UnsetType = UNSET
    expires_ms: int | UnsetType = UNSET
    attempts_max: int | UnsetType = UNSET
    soft_limit_ms: int | UnsetType = UNSET
    hard_limit_ms: int | UnsetType = UNSET
    result_ttl_ms: int | UnsetType = UNSET
    tags: tuple[str, ...] | UnsetType = UNSET
    revision: int | None = None
    why: str = ""
    total_limit_ms: int | UnsetType = UNSET
    hard_cancel: bool | UnsetType = UNSET

    def schedule(self, name: str, old: Schedule | None) -> Schedule:
        """Return the changed schedule.

        Raises:
            Misuse: a new schedule has no job or no rule.
        """
        given = {
            field: value
            for field in self.__struct_fields__
            if (value := getattr(self, field)) is not UNSET
        }
        del given["revision"], given["why"]
        return _changed(name, old, given, Catalog())


class ActionBody(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Options of the other requests.

    Attributes:
        why: the reason, for the history.
        to: the version to restore with `undo`; None for the previous one.
        overlap: `run` starts a job even if the previous one is still running.
        due, params, again: for `run`; see `ScheduleStore.run`.
        revision: the one that the person saw, as for `set`. A pause applies to any.
    """

    why: str = ""
    to: int | None = None
    overlap: bool = False
    due: str | None = None
    again: bool = False
    params: dict[str, object] = {}
    revision: int | None = None


async def list_schedules(request: Request) -> list[dict[str, Any]]:
    """Return all schedules with their next due times."""
    store = console_of(request).schedules
    drift = await store.drift()
    return [
        _json(each) | declared_json(drift.get(each.schedule.name)) for each in await store.list()
    ]


async def show_schedule(request: Request) -> dict[str, Any]:
    """Return one schedule with its next due times, last jobs and history.

    A removed schedule has only its history.
    """
    store, name = console_of(request).schedules, request.path_params["name"]
    listed, history = await store.get(name), await store.history(name)
    if listed is None and not history:
        raise UnknownSchedule(name)
    edits, before, current = [], None, listed.schedule if listed else None
    for version in history:
        edit = version_json(version)
        edit["changes"] = list(changes(before, version.edit.schedule, redact=True))
        edit["restore_changes"] = list(changes(current, version.edit.schedule, redact=True))
        edit["removed"] = version.edit.schedule is None
        del edit["schedule"]  # its arguments may contain secrets; `changes` hides them
        edits.append(edit)
        before = version.edit.schedule
    common = declared_json((await store.drift(name)).get(name))
    with suppress(NothingToUndo):
        common["undo_to"] = version_before(history)
    if listed is None:
        return {"name": name, "removed": True, "history": edits, **common}
    return {
        **_json(listed, await store.firings(name), await store.standing(name)),
        **common,
        "removed": False,
        "history": edits,
        "next": _next(console_of(request), listed.schedule),
    }


async def try_rule(request: Request) -> dict[str, Any]:
    """Return the next due times of a rule without setting it."""
    body = await read_body(request, TryBody)
    schedule = as_meant(Schedule("tried", Job("tried"), body.rule))
    check_schedule(schedule)
    return {
        "rule": rule_text(schedule.rule),
        "rule_words": rule_words(schedule.rule),
        "next": _next(console_of(request), schedule),
    }


async def set_schedule(request: Request) -> dict[str, Any]:
    """Create or change a schedule; return its revision."""
    console, name = console_of(request), request.path_params["name"]
    (body, given), catalog = await _read_edit(request), await catalog_of(request)
    revision = await console.schedules.update(
        name,
        lambda old: _changed(name, old, given, catalog),
        by=console.user,
        why=body.why,
        revision=body.revision,
    )
    return {"name": name, "revision": revision, "warnings": sorted(catalog.warnings)}


async def preview_edit(request: Request) -> dict[str, Any]:
    """Return what `set` would change for the same body, and the due times in a `month`."""
    console, name = console_of(request), request.path_params["name"]
    (body, given), listed = await _read_edit(request), await console.schedules.get(name)
    old, revision = (listed.schedule, listed.revision) if listed else (None, 0)
    if body.revision not in (None, revision):
        raise ScheduleChanged(name, revision)
    catalog = await catalog_of(request) if given else Catalog()
    check_schedule(new := _changed(name, old, given, catalog))
    new, now_unix_ms = as_meant(new), console.schedules.timer.now_unix_ms()
    month = month_of(request.query_params.get("month", ""), new.rule.zone, now_unix_ms)
    return {
        "before": old and {"rule_words": rule_words(old.rule), "next": _next(console, old)},
        "after": {"rule_words": rule_words(new.rule), "next": _next(console, new)},
        "changes": _differences(old, new, given),
        "warnings": sorted(catalog.warnings),
        "zone": new.rule.zone,
        "month": month[0].month,
        "days": due_days(new.rule, month, now_unix_ms),
    }


async def show_signature(request: Request) -> dict[str, Any]:
    """Return the names of all known functions, and the parameters of the one named `job`."""
    catalog, app = await catalog_of(request), request.app.state.application
    names = {name for release in catalog.published for name in release.functions}
    signature = catalog.signature(request.query_params.get("job", ""))
    return {
        "names": sorted(names.union(app.names if app else ())),
        "parameters": [
            {
                "name": each.name,
                "shape": shape_of(each.annotation),
                "required": each.default is each.empty,
            }
            for each in (signature.parameters if signature else ())
            if each.kind not in (each.VAR_KEYWORD, each.VAR_POSITIONAL)
        ],
    }


async def run(request: Request) -> dict[str, Any]:
    """Enqueue the job of a schedule now; return its id."""
    body = await read_body(request, ActionBody)
    name = request.path_params["name"]
    job_id = await schedules_with_app(request).run(
        name,
        overlap=body.overlap,
        due=body.due,
        params=body.params,
        revision=body.revision,
        again=body.again,
    )
    return {"name": name, "job": str(job_id), "warnings": rounding_warnings(request)}


async def undo(request: Request) -> dict[str, Any]:
    """Restore the previous version of a schedule, or the one with the given number."""
    console, name = console_of(request), request.path_params["name"]
    body = await read_body(request, ActionBody)
    revision = await console.schedules.undo(
        name, to=body.to, by=console.user, why=body.why, revision=body.revision
    )
    return {"name": name, "revision": revision}


def _edit(method: str) -> Callable[[Request], Awaitable[dict[str, Any]]]:
    """Return the handler that calls a method of the schedule store."""

    async def edit(request: Request) -> dict[str, Any]:
        console, name = console_of(request), request.path_params["name"]
        body = await read_body(request, ActionBody)
        act = getattr(console.schedules, method)
        seen = {} if method == "pause" else {"revision": body.revision}
        return {"name": name, "revision": await act(name, by=console.user, why=body.why, **seen)}

    return edit


async def _read_edit(request: Request) -> tuple[SetBody, dict[str, Any]]:
    """Return the revision and reason in a body, and its settings."""
    given = await read_body(request, dict[str, Any])
    try:
        body = from_data(
            {each: given.pop(each) for each in given.keys() & {"revision", "why"}}, SetBody
        )
        given |= from_data(given.pop("options", {}), dict[str, Any])
    except msgspec.ValidationError as error:
        raise Misuse(f"the body is invalid: {error}", ErrorCode.INVALID_OPTION) from None
    return body, given


def _differences(
    old: Schedule | None, new: Schedule, given: dict[str, Any]
) -> list[dict[str, Any]]:
    """Return the settings that differ, without secrets; of a new schedule, the given ones."""
    sides = {"before": _entries(old) if old else {}, "after": _entries(new)}
    found = []
    for name in sides["before"] | sides["after"]:
        values = {side: entries[name] for side, entries in sides.items() if name in entries}
        is_same = len(values) == len(sides) and same(values["before"], values["after"])
        if not is_same and (old or name.partition(".")[0] in (*given, "queue")):
            shown = {side: redacted({name: each}, full=True)[name] for side, each in values.items()}
            found.append({"setting": name, **shown})
    return found


def _entries(schedule: Schedule) -> dict[str, Any]:
    """Return the settings of a schedule, with each argument by itself as "args.NAME"."""
    settings: dict[str, Any] = json_form.as_json(settings_of(schedule))
    del settings["days_off"]  # follows from `holidays`
    for name in MAPPINGS:
        settings |= {f"{name}.{key}": each for key, each in settings.pop(name, {}).items()}
    return settings


def _changed(name: str, old: Schedule | None, given: dict[str, Any], catalog: Catalog) -> Schedule:
    given = dict(given)
    unset = given.pop("unset", [])
    if not isinstance(unset, list) or (unset and old is None):
        raise Misuse(
            "unset needs a list of names, and a schedule that exists", ErrorCode.INVALID_OPTION
        )
    settings, before = checked_settings(given), settings_of(old) if old else {}
    for each in settings.keys() & MAPPINGS:
        settings[each] = restored(settings[each], before.get(each, {}))
    if "pipeline" in settings:
        settings |= restored({"pipeline": settings["pipeline"]}, json_form.as_json(before))
    if "args" in settings:  # a page may leave out the marks of encoded arguments
        encoded = split_encoded(before.get("args", {}))[1]
        settings["args"] |= marks_of(
            each for each in encoded.values() if each in settings["args"].values()
        )
        function = settings.get("job", before.get("job", ""))
        settings["args"] = catalog.from_json(function, settings["args"])
    if old is not None:  # `args` has always stood for all arguments
        all_args = {each: settings[each] for each in settings.keys() & {"args"}}
        settings = with_entries(old, settings, [*map(str, unset)]) | all_args
    return with_settings(name, old, settings, catalog)


def _json(listed: Listed, *more: Any) -> dict[str, Any]:
    shown = as_json(listed, *more)
    shown |= {part: redacted(shown[part], full=True) for part in ("job", "pipeline", "params")}
    shown["rule_words"] = rule_words(listed.schedule.rule)
    return {**shown, "runs": listed.schedule.runs, "rule_text": rule_text(listed.schedule.rule)}


def _next(console: Console, schedule: Schedule) -> list[dict[str, Any]]:
    """Return the next due times in Unix milliseconds, and as text in the schedule's time zone."""
    now_unix_ms, zone = console.schedules.timer.now_unix_ms(), zone_of(schedule.rule)
    times = islice(dues(schedule.rule, now_unix_ms, 2**63), NEXT_TIMES)
    return [{"unix_ms": due, "there": iso(due, zone), "zone": zone} for due in times]


ROUTES: list[Route] = [
    get("/api/schedules", list_schedules),
    post("/api/schedules/try", try_rule),
    get("/api/schedules/{name}", show_schedule),
    post("/api/schedules/{name}/set", set_schedule),
    post("/api/schedules/{name}/preview", preview_edit),
    get("/api/signature", show_signature),
    post("/api/schedules/{name}/run", run),
    post("/api/schedules/{name}/undo", undo),
    *(
        post(f"/api/schedules/{{name}}/{method}", _edit(method))
        for method in ("pause", "resume", "remove")
    ),
]
