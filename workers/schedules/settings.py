"""A schedule as people set it: flat settings, such as `cron`, `zone` and `max_attempts`. No I/O.

Commands, programs, requests and files all change a schedule through `with_settings`, so an edit
means the same on each path. A new field of Schedule, Calendar or JobOptions is a setting by itself.
"""

from collections.abc import Collection, Mapping
from datetime import date, time, timedelta, tzinfo
from typing import Any, get_args

import attrs
import msgspec
from msgspec.structs import asdict, replace

from coord.aliases import alias_of, from_data, milliseconds, resolved_names
from coord.durations import exact_text, parse_ms
from coord.errors import ErrorCode, Misuse
from coord.workers.app.arguments import to_plain
from coord.workers.app.catalog import Catalog
from coord.workers.app.pipeline_data import pipeline_from
from coord.workers.codecs.params import stored_params
from coord.workers.jobs.calls.options import JobOptions
from coord.workers.jobs.lifecycle import retry_time
from coord.workers.pipelines.spec import Pipeline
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
from coord.workers.timetable.times import iso, parse_time, zone_name

RULE_KINDS = ("cron", "every_ms", "repeat", "at")  # a schedule has exactly one of these
WHEN = (*RULE_KINDS, "anchor", "start")
RETRY_FOR = "retry_for"  # files have the time of a call in place of its `max_attempts`
_OF_THE_JOB = ("job", "queue", "priority", "expires_ms")
OF_THE_EDIT = ("note", "edited_by", "edited_unix_ms", "edited_user")
_OWN = {
    each.name: each.type
    for each in msgspec.structs.fields(Schedule)
    if each.name not in ("name", "rule", "pipeline", *OF_THE_EDIT, *_OF_THE_JOB)
}
_TYPES: dict[str, Any] = {
    **{"cron": str, "every_ms": int, "anchor": str, "repeat": str, "start": str},
    **{"at": str, "zone": str},
    **{each.name: each.type for each in msgspec.structs.fields(Calendar)},
    **{"job": str, "args": dict[str, object], "pipeline": object},
    **{name: attrs.fields_dict(JobOptions)[name].type for name in JOB_OPTIONS},
    **_OWN,
}
SETTING_TYPES: Mapping[str, Any] = _TYPES
SETTINGS = tuple(_TYPES)
MAPPINGS = tuple(name for name in _TYPES if getattr(_TYPES[name], "__origin__", None) is dict)
"""The settings whose entries can be changed singly."""
_LISTS = tuple(name for name in _TYPES if getattr(_TYPES[name], "__origin__", None) is tuple)
_BLANK = Schedule("", NO_JOB, Cron(""))


def settings_of(schedule: Schedule) -> dict[str, Any]:
    """Return all settings of a schedule; `with_settings` makes an equal one from them."""
    found = _rule_settings(schedule.rule)
    if schedule.pipeline is None:
        found |= {"job": schedule.job.name, "args": schedule.job.args} | job_options_of(schedule)
    else:
        found["pipeline"] = schedule.pipeline
    return found | {name: getattr(schedule, name) for name in _OWN}


def checked_settings(given: Mapping[str, object]) -> dict[str, Any]:
    """Return settings in the names and types of `settings_of`.

    They may be plain data, in any spelling. `rule` and `calendar` stand for their parts: an object
    for all of them, and a dict for those that it has.

    Raises:
        Misuse: a setting is unknown, is given twice, or has another type.
    """
    rest = dict(given)
    check_fixed_interval(rest.get("every"))
    parts = _parts("calendar", rest.pop("calendar")) if "calendar" in rest else {}
    if "rule" in rest:
        parts = _parts("rule", rest.pop("rule")) | parts
    if "expires_ms" in rest:  # as the field of Schedule is called
        parts["expires_after_ms"] = rest.pop("expires_ms")
    named = resolved_names(parts, SETTINGS) | resolved_names(rest, SETTINGS)
    return {name: _typed(name, value) for name, value in named.items()}


def check_fixed_interval(every: object) -> None:
    """Raise Misuse with a pointer to `repeat` if `every` is a text such as "2 weeks"."""
    if isinstance(every, str) and parse_ms(every) is None and parse_step(every):
        raise _invalid(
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
    before = settings_of(old)
    if "args" in settings and settings.get("job", old.job.name) != old.job.name:
        before["args"] = {}
    merged = {name: before.get(name, {}) | settings[name] for name in MAPPINGS if name in settings}
    for each in unset:
        name, _, key = each.partition(".")
        name, key = (name, key) if key and name in MAPPINGS else ("args", each)
        entries = merged.setdefault(name, dict(before.get(name, {})))
        if key not in entries:
            raise _invalid(f"cannot unset {each!r}; {name} has: {', '.join(entries) or 'nothing'}")
        del entries[key]
    return settings | merged


def with_settings(
    name: str, old: Schedule | None, settings: Mapping[str, Any], catalog: Catalog
) -> Schedule:
    """Return a new schedule, or the old one with some checked settings changed.

    Raises:
        Misuse: the settings do not fit together, or the function does not take the arguments.
    """
    own = {each: settings[each] for each in _OWN if each in settings}
    if "params" in own:
        catalog.check_params(own["params"])
        own["params"] = stored_params(catalog.app_codecs, own["params"], (old or _BLANK).params)
    made = replace(old or _BLANK, name=name, rule=_rule(old, settings), **own)
    if "hard_cancel" not in own and (made.overlap is not Overlap.CANCEL_OLD or "job" in settings):
        made = replace(made, hard_cancel=False)  # it has lost its meaning
    of_job = {each: settings[each] for each in ("job", "args", *JOB_OPTIONS) if each in settings}
    pipeline = settings.get("pipeline", None if "job" in settings else made.pipeline)
    if pipeline is None:
        if not of_job.get("job", made.job.name):
            raise _invalid("a new schedule needs a job or a pipeline")
        return with_job(replace(made, pipeline=None), of_job, catalog) if of_job else made
    blank = settings_of(_BLANK)
    if given := [alias_of(each) or each for each in of_job if of_job[each] != blank[each]]:
        raise _invalid(f"{given[0]} of a schedule for a pipeline: set it on the pipeline's jobs")
    if not isinstance(pipeline, Pipeline):
        try:
            pipeline = pipeline_from(pipeline, catalog)
        except Misuse as error:
            raise _within("pipeline", error) from None
    return replace(made, pipeline=pipeline, **{each: getattr(_BLANK, each) for each in _OF_THE_JOB})


def stated_settings(schedule: Schedule, catalog: Catalog) -> dict[str, Any]:
    """Return the settings that are neither defaults nor declared with its function."""
    defaults = settings_of(_BLANK) | {"anchor": ""}
    if schedule.pipeline is None:
        bare = {"job": schedule.job.name, "args": schedule.job.args}
        try:
            defaults |= job_options_of(
                with_job(_BLANK, bare, attrs.evolve(catalog, checks=False, warnings=set()))
            )
        except Misuse:  # its declaration no longer fits, so every option has to be stated
            defaults = {name: defaults[name] for name in defaults if name not in JOB_OPTIONS}
    found = settings_of(schedule)
    del found["days_off"], found["gaps"]
    if schedule.job.retry_for_ms:
        del found["attempts_max"]
        found["retry_for_ms"] = schedule.job.retry_for_ms
    return {name: value for name, value in found.items() if defaults.get(name, ...) != value}


def with_retry_for(schedule: Schedule, given: object, catalog: Catalog) -> Schedule:
    """Return a schedule with the RETRY_FOR of a file, and with the attempts that fill that time.

    Raises:
        Misuse: it is no duration, or the schedule starts a pipeline.
    """
    timed = resolved_names({RETRY_FOR: given}, ("retry_for_ms",))
    options = JobOptions(backoff=schedule.job.backoff, **timed)
    made = with_settings(schedule.name, schedule, {"attempts_max": options.attempts_max}, catalog)
    return replace(made, job=retry_time.with_time(made.job, options.retry_for_ms))


def _rule_settings(rule: Rule) -> dict[str, Any]:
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


def _parts(name: str, given: object) -> dict[str, Any]:
    """Return the settings that a rule or a calendar stands for."""
    kind: Any = Rule if name == "rule" else Calendar | None
    try:
        value = from_data(given, kind)
    except msgspec.ValidationError as error:
        raise _within(name, error) from None
    parts = _rule_settings(value) if name == "rule" else asdict(value or Calendar())
    if not parts["gaps"]:  # a new rule or calendar takes back no skip
        del parts["gaps"]
    if not isinstance(given, dict):
        return parts
    stated = {str(each).lower().removesuffix("_unix_ms") for each in given}
    kept = {each: parts[each] for each in parts if each in {*RULE_KINDS, *stated}}
    return kept | (_parts("calendar", given["calendar"]) if "calendar" in given else {})


def _typed(name: str, value: Any) -> Any:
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
        return from_data(to_plain(value) if name in MAPPINGS else value, _TYPES[name])
    except (msgspec.ValidationError, TypeError) as error:
        raise _within(name, error) from None


def _rule(old: Schedule | None, settings: Mapping[str, Any]) -> Rule:
    kinds = [each for each in RULE_KINDS if each in settings]
    if len(kinds) > 1:
        raise _invalid("repeat, cron, every and at are mutually exclusive")
    if old is None and not kinds:
        raise _invalid("a new schedule needs one of cron, every and at, or repeat")
    rule = (old or _BLANK).rule
    zone = zone_name(settings["zone"]) if "zone" in settings else rule.zone
    if "cron" in settings:
        line = " ".join(settings["cron"].split())
        new: Rule = Cron(line.lower() if line.startswith("@") else line)
    elif "every_ms" in settings:
        new = Every(settings["every_ms"], rule.anchor_unix_ms if isinstance(rule, Every) else 0)
    elif "repeat" in settings:
        new = _recurring(settings, rule)
    else:
        new = Once(parse_time(settings["at"], zone)) if kinds else rule
    if "start" in settings:
        if not isinstance(new, Recurring):
            raise _invalid("start needs repeat, such as '2 weeks'")
        new = Recurring(new.interval, new.unit, settings["start"])
    if (anchor := settings.get("anchor")) is not None:
        if not isinstance(new, Every):
            raise _invalid(
                "anchor needs every: it sets the time from which a fixed interval is counted"
            )
        new = replace(new, anchor_unix_ms=parse_time(anchor, zone) if anchor else 0)
    days = {each: settings[each] for each in Calendar.__struct_fields__ if each in settings}
    if "holidays" in days:
        days.setdefault("days_off", "")  # naming the region again looks its holidays up again
    calendar = replace(rule.calendar or Calendar(), **days)
    return replace(new, zone=zone, calendar=None if calendar == Calendar() else calendar)


def _recurring(settings: Mapping[str, Any], old: Rule) -> Recurring:
    step = parse_step(settings["repeat"])
    if step is None:
        raise _invalid(
            f"repeat {settings['repeat']!r:.100}: write a whole number and its unit, "
            "such as 14 days, 2 weeks or 1 month"
        )
    start = settings.get("start", old.start if isinstance(old, Recurring) else "")
    if not start:
        raise _invalid("repeat needs start, the time of the first run, such as 2027-03-02T18:00")
    return Recurring(*step, start)


def _within(setting: str, error: Exception) -> Misuse:
    """Return the error for a part of a setting, whose place then begins with the setting."""
    cause, _, place = str(error).partition(" - at `$")
    cause = cause.replace("RFC3339 encoded date", "date; write it like 2027-12-24")
    return _invalid(f"{cause} - at `$.{alias_of(setting) or setting}{place or '`'}")


def _invalid(detail: str) -> Misuse:
    return Misuse(detail, ErrorCode.INVALID_OPTION)
