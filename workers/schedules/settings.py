"""Converts schedules to and from flat settings, such as `cron` and `max_attempts`. No I/O.

Commands, programs, requests and files all change a schedule through `with_settings`, so an edit
means the same on each path. A new field of Schedule, Calendar or JobOptions is a setting by itself.
"""

from collections.abc import Collection, Iterable, Mapping
from datetime import date, time, timedelta, tzinfo
from typing import Any, get_args

import attrs
import msgspec
from msgspec.structs import asdict, replace

from coord.aliases import alias_of, from_data, milliseconds, resolved_names
from coord.durations import exact_text, parse_ms
from coord.errors import Misuse
from coord.workers.codecs.params import encode_run_params
from coord.workers.functions.catalog import Catalog
from coord.workers.jobs.calls.checks import DEFAULT_BACKOFF, PLAIN_BACKOFF
from coord.workers.jobs.calls.options import JobOptions
from coord.workers.jobs.fields.depth import (
    DOCUMENT_DEPTH_MAX,
    check_depth,
)
from coord.workers.jobs.fields.type_notes import as_input_headers
from coord.workers.jobs.lifecycle import retry_time
from coord.workers.pipelines.building.pipeline_data import pipeline_from
from coord.workers.pipelines.items.encoded_constants import keep_constants
from coord.workers.pipelines.spec import Pipeline
from coord.workers.schedules.argument_types import with_marked_notes
from coord.workers.schedules.job_settings import JOB_OPTIONS, job_options_of, with_job
from coord.workers.schedules.schedule import (
    NO_JOB,
    Cron,
    DeadlineKind,
    Every,
    Once,
    Overlap,
    Recurring,
    Rule,
    Schedule,
)
from coord.workers.timetable.calendar import Calendar
from coord.workers.timetable.recurrence import parse_step, step_text
from coord.workers.timetable.relative_time import relative_text
from coord.workers.timetable.times import iso, parse_time
from coord.workers.timetable.zones import zone_name
from coord.workers.values.plain import to_checked_plain

RULE_KINDS = ("cron", "every_ms", "repeat", "at")  # a schedule has exactly one of these
WHEN = (*RULE_KINDS, "anchor", "start")
# In a file, this duration takes the place of the `max_attempts` that were derived from it.
RETRY_FOR = "retry_for"
_JOB_FIELDS = ("job", "queue", "priority", "expires_ms")
OF_THE_EDIT = ("note", "edited_by", "edited_unix_ms", "edited_user")
_SCHEDULE_FIELD_TYPES = {
    field.name: field.type
    for field in msgspec.structs.fields(Schedule)
    if field.name not in ("name", "rule", "pipeline", *OF_THE_EDIT, *_JOB_FIELDS)
}
_TYPES: dict[str, Any] = {
    **{"cron": str, "every_ms": int, "anchor": str, "repeat": str, "start": str},
    **{"at": str, "zone": str},
    **{field.name: field.type for field in msgspec.structs.fields(Calendar)},
    **{"job": str, "args": dict[str, object], "pipeline": object},
    **{name: attrs.fields_dict(JobOptions)[name].type for name in JOB_OPTIONS},
    **_SCHEDULE_FIELD_TYPES,
}
SETTING_TYPES: Mapping[str, Any] = _TYPES
SETTINGS = tuple(_TYPES)
MAPPINGS = tuple(name for name in _TYPES if getattr(_TYPES[name], "__origin__", None) is dict)
"""The settings whose entries can be changed singly."""
_LISTS = tuple(name for name in _TYPES if getattr(_TYPES[name], "__origin__", None) is tuple)
_BLANK = Schedule("", NO_JOB, replace(Cron("@daily"), line=""))  # equal to no real rule


def settings_of(schedule: Schedule) -> dict[str, Any]:
    """Return all settings of a schedule; `with_settings` makes an equal one from them."""
    settings = _rule_settings(schedule.rule)
    if schedule.pipeline is None:
        settings |= {"job": schedule.job.name, "args": schedule.job.args} | job_options_of(schedule)
    else:
        settings["pipeline"] = schedule.pipeline
    return settings | {name: getattr(schedule, name) for name in _SCHEDULE_FIELD_TYPES}


def shown_settings(schedule: Schedule) -> dict[str, Any]:
    """Return the settings of a schedule for people, without the private attributes of objects."""
    settings = settings_of(schedule)
    del settings["days_off"], settings["gaps"]  # they are visible in the scheduled times
    if "headers" in settings:
        settings["headers"] = as_input_headers(settings["headers"])
    return settings


def checked_settings(given: Mapping[str, object]) -> dict[str, Any]:
    """Validate settings, and convert them to the names and types of `settings_of`.

    The values may be plain data, and the names may be aliases. `rule` and `calendar` are expanded:
    an object sets all of their settings, and a dict only those that it contains.

    Raises:
        Misuse: a setting is unknown, is given twice, or has the wrong type.
    """
    remaining = dict(given)
    check_fixed_interval(remaining.get("every"))
    expanded = (
        _expand_to_settings("calendar", remaining.pop("calendar"))
        if "calendar" in remaining
        else {}
    )
    if "rule" in remaining:
        expanded = _expand_to_settings("rule", remaining.pop("rule")) | expanded
    if "expires_ms" in remaining:  # as the field of Schedule is called
        expanded["expires_after_ms"] = remaining.pop("expires_ms")
    resolved = resolved_names(expanded, SETTINGS) | resolved_names(remaining, SETTINGS)
    return {name: _convert_setting(name, value) for name, value in resolved.items()}


def check_fixed_interval(every: object) -> None:
    """Raise Misuse with a pointer to `repeat` if `every` is a text such as "2 weeks"."""
    if isinstance(every, str) and parse_ms(every) is None and parse_step(every):
        raise Misuse(
            f"every is for fixed durations such as 90m; for {every!r}, use repeat, "
            "and give the date and time of the first run as start"
        )


def with_entries(old: Schedule, settings: dict[str, Any], unset: Collection[str]) -> dict[str, Any]:
    """Return checked settings whose arguments and other mappings are added to the old ones.

    Args:
        old: the schedule; its arguments count only while its function stays.
        settings: the changes.
        unset: the names of arguments to delete, or entries such as "params.region".

    Raises:
        Misuse: there is no such entry to delete.
    """
    old_settings = settings_of(old)
    if "args" in settings and settings.get("job", old.job.name) != old.job.name:
        old_settings["args"] = {}
    merged = {
        name: old_settings.get(name, {}) | settings[name] for name in MAPPINGS if name in settings
    }
    for path in unset:
        name, _, key = path.partition(".")
        name, key = (name, key) if key and name in MAPPINGS else ("args", path)
        entries = merged.setdefault(name, dict(old_settings.get(name, {})))
        if key not in entries:
            raise Misuse(f"cannot unset {path!r}; {name} has: {', '.join(entries) or 'nothing'}")
        del entries[key]
    return settings | merged


def with_default_overlap(settings: Mapping[str, Any]) -> dict[str, Any]:
    """Add the default policy to the settings of a new schedule from code, a file or a command.

    Sheets and forms do not call this, because a late push does harm.
    """
    return {"overlap": default_overlap(settings), **settings}


def default_overlap(settings: Iterable[str]) -> Overlap:
    """Return MERGE, unless one of the named settings says which late runs to drop."""
    return Overlap.SKIP if {"catch_up", "catch_up_ms"}.intersection(settings) else Overlap.MERGE


def with_settings(
    name: str, old: Schedule | None, settings: Mapping[str, Any], catalog: Catalog
) -> Schedule:
    """Return a new schedule, or the old one with some checked settings changed.

    Raises:
        Misuse: the settings do not fit together, or the function does not take the arguments.
    """
    schedule_settings = {
        setting: settings[setting] for setting in _SCHEDULE_FIELD_TYPES if setting in settings
    }
    if old is not None and old.overlap is Overlap.MERGE:
        schedule_settings.setdefault("overlap", default_overlap(settings))
    if "params" in schedule_settings:
        catalog.check_params(schedule_settings["params"])
        schedule_settings["params"] = encode_run_params(
            catalog.app_codecs, schedule_settings["params"], (old or _BLANK).params
        )
    updated = replace(
        old or _BLANK, name=name, rule=_build_rule(old, settings), **schedule_settings
    )
    if "hard_cancel" not in schedule_settings and (
        updated.overlap is not Overlap.CANCEL_OLD or "job" in settings
    ):
        updated = replace(updated, hard_cancel=False)  # it needs a pipeline and cancel_old
    job_settings = {
        setting: settings[setting]
        for setting in ("job", "args", *JOB_OPTIONS)
        if setting in settings
    }
    pipeline = settings.get("pipeline", None if "job" in settings else updated.pipeline)
    if pipeline is None:
        if not job_settings.get("job", updated.job.name):
            raise Misuse("a new schedule needs a job or a pipeline")
        return (
            with_job(replace(updated, pipeline=None), job_settings, catalog)
            if job_settings
            else updated
        )
    defaults = settings_of(_BLANK)
    if misplaced := [
        alias_of(setting) or setting
        for setting in job_settings
        if job_settings[setting] != defaults[setting]
    ]:
        raise Misuse(f"{misplaced[0]} of a schedule for a pipeline: set it on the pipeline's jobs")
    if not isinstance(pipeline, Pipeline):
        try:
            pipeline = pipeline_from(pipeline, catalog)
        except Misuse as error:
            raise _setting_error("pipeline", error) from None
    pipeline = keep_constants(updated.pipeline, pipeline, catalog.app_codecs)
    return replace(
        updated, pipeline=pipeline, **{setting: getattr(_BLANK, setting) for setting in _JOB_FIELDS}
    )


def stated_settings(schedule: Schedule, catalog: Catalog) -> dict[str, Any]:
    """Return the settings that differ from the defaults and the function's declaration."""
    defaults = settings_of(_BLANK) | {"anchor": ""}
    if schedule.pipeline is None:
        call_settings = {"job": schedule.job.name, "args": schedule.job.args}
        try:
            defaults |= job_options_of(
                with_job(_BLANK, call_settings, attrs.evolve(catalog, checks=False, warnings=set()))
            )
        except Misuse:  # its declaration no longer fits, so every option has to be stated
            defaults = {name: defaults[name] for name in defaults if name not in JOB_OPTIONS}
    settings = shown_settings(schedule)
    if schedule.job.retry_for_ms:
        del settings["attempts_max"]
        settings["retry_for_ms"] = schedule.job.retry_for_ms
    if (defaults.get("backoff"), schedule.job.backoff) == (DEFAULT_BACKOFF, PLAIN_BACKOFF):
        del defaults["attempts_max"]  # stating the attempts or the period implies that backoff
        settings.pop("backoff")
    return {name: value for name, value in settings.items() if defaults.get(name, ...) != value}


def with_retry_for(schedule: Schedule, duration: object, catalog: Catalog) -> Schedule:
    """Return the schedule with a `retry_for` duration, and with the attempts that fill it.

    Raises:
        Misuse: it is no duration, or the schedule starts a pipeline.
    """
    retry_option = resolved_names({RETRY_FOR: duration}, ("retry_for_ms",))
    options = JobOptions(backoff=retry_time.without_patience(schedule.job.backoff), **retry_option)
    updated = with_settings(
        schedule.name, schedule, {"attempts_max": options.attempts_max}, catalog
    )
    return replace(updated, job=retry_time.with_retry_for(updated.job, options.retry_for_ms))


def _rule_settings(rule: Rule) -> dict[str, Any]:
    """Return a rule, its zone and its calendar as flat settings."""
    when: dict[str, Any]
    match rule:
        case Cron():
            when = {"cron": rule.line}
        case Every(anchor_unix_ms=anchor):
            when = {"every_ms": rule.interval_ms, "anchor": iso(anchor) if anchor else ""}
        case Once():
            when = {"at": iso(rule.at_unix_ms)}
        case Recurring():
            when = {"repeat": step_text(rule), "start": rule.start}
    return when | {"zone": rule.zone} | asdict(rule.calendar or Calendar())


def _expand_to_settings(name: str, given: object) -> dict[str, Any]:
    """Return the settings that a rule or a calendar stands for."""
    kind: Any = Rule if name == "rule" else Calendar | None
    try:
        value = from_data(given, kind)
    except msgspec.ValidationError as error:
        raise _setting_error(name, error) from None
    parts = _rule_settings(value) if name == "rule" else asdict(value or Calendar())
    if not parts["gaps"]:  # a new rule or calendar keeps the skips
        del parts["gaps"]
    if not isinstance(given, dict):
        return parts
    stated_names = {str(setting).lower().removesuffix("_unix_ms") for setting in given}
    stated_parts = {
        setting: parts[setting] for setting in parts if setting in {*RULE_KINDS, *stated_names}
    }
    return stated_parts | (
        _expand_to_settings("calendar", given["calendar"]) if "calendar" in given else {}
    )


def _convert_setting(name: str, value: Any) -> Any:
    """Convert the value of a setting to that setting's type, or raise Misuse."""
    if isinstance(value, date) and name in WHEN:
        return value.isoformat()
    if isinstance(value, tzinfo) and name == "zone":
        return str(value)
    if type(value) in (int, float) and name in get_args(DeadlineKind):
        relative_text(value)  # refuses 7.30
        return exact_text(milliseconds(name, value))
    if isinstance(value, time | timedelta) and _TYPES[name] is str:
        return relative_text(value)
    if isinstance(value, str | date) and name in _LISTS:
        value = [value]
    elif isinstance(value, str) and name == "order":
        value = {"key": value}
    elif value is None and name in MAPPINGS:  # a heading without entries
        value = {}
    try:
        if name in MAPPINGS and isinstance(value, dict):
            value = {key: to_checked_plain(entry) for key, entry in value.items()}
        check_depth(value, DOCUMENT_DEPTH_MAX)
        converted = from_data(value, _TYPES[name])
    except (msgspec.ValidationError, TypeError, ValueError) as error:
        raise _setting_error(name, error) from None
    return with_marked_notes(converted) if name == "headers" else converted


def _build_rule(old: Schedule | None, settings: Mapping[str, Any]) -> Rule:
    """Return the rule of `old` with the timing settings applied, or raise Misuse."""
    kinds = [setting for setting in RULE_KINDS if setting in settings]
    if len(kinds) > 1:
        raise Misuse("repeat, cron, every and at are mutually exclusive")
    if old is None and not kinds:
        raise Misuse("a new schedule needs one of cron, every and at, or repeat")
    old_rule = (old or _BLANK).rule
    zone = zone_name(settings["zone"]) if "zone" in settings else old_rule.zone
    if "cron" in settings:
        line = " ".join(settings["cron"].split())
        new_rule: Rule = Cron(line.lower() if line.startswith("@") else line)
    elif "every_ms" in settings:
        new_rule = Every(
            interval_ms=settings["every_ms"],
            anchor_unix_ms=old_rule.anchor_unix_ms if isinstance(old_rule, Every) else 0,
        )
    elif "repeat" in settings:
        new_rule = _build_recurring_rule(settings, old_rule)
    else:
        new_rule = Once(parse_time(settings["at"], zone)) if kinds else old_rule
    if "start" in settings:
        if not isinstance(new_rule, Recurring):
            raise Misuse("start needs repeat, such as '2 weeks'")
        new_rule = Recurring(new_rule.interval, new_rule.unit, settings["start"])
    if (anchor := settings.get("anchor")) is not None:
        if not isinstance(new_rule, Every):
            raise Misuse(
                "anchor needs every: it sets the time from which a fixed interval is counted"
            )
        new_rule = replace(new_rule, anchor_unix_ms=parse_time(anchor, zone) if anchor else 0)
    calendar_settings = {
        setting: settings[setting] for setting in Calendar.__struct_fields__ if setting in settings
    }
    if "holidays" in calendar_settings:
        calendar_settings.setdefault(
            "days_off", ""
        )  # naming the region again looks its holidays up again
    calendar = replace(old_rule.calendar or Calendar(), **calendar_settings)
    return replace(new_rule, zone=zone, calendar=None if calendar == Calendar() else calendar)


def _build_recurring_rule(settings: Mapping[str, Any], old: Rule) -> Recurring:
    """Return the rule for `repeat`; `start` defaults to that of a recurring `old` rule."""
    step = parse_step(settings["repeat"])
    if step is None:
        raise Misuse(
            f"repeat {settings['repeat']!r:.100}: write a whole number and its unit, "
            "such as 14 days, 2 weeks or 1 month"
        )
    start = settings.get("start", old.start if isinstance(old, Recurring) else "")
    if not start:
        raise Misuse("repeat needs start, the time of the first run, such as 2027-03-02T18:00")
    return Recurring(*step, start)


def _setting_error(setting: str, error: Exception) -> Misuse:
    """Return a validation error as Misuse, with the setting's name at the start of its path."""
    cause, _, place = str(error).partition(" - at `$")
    cause = cause.replace("RFC3339 encoded date", "date; write it like 2027-12-24")
    return Misuse(f"{cause} - at `$.{alias_of(setting) or setting}{place or '`'}")
