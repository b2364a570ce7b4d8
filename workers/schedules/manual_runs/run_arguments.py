"""Parses and validates the days, periods and parameters of manual runs and backfills."""

from collections.abc import Iterable, Mapping
from datetime import date, datetime
from typing import Any

import msgspec

from coord.errors import Misuse
from coord.workers.codecs.params import decode_run_params, encode_run_params, reuse_stored_forms
from coord.workers.jobs.fields.encoded import is_encoded
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.jobs.run_info import plain_params
from coord.workers.schedules.edits.edits import EditContext
from coord.workers.schedules.schedule import (
    Schedule,
)
from coord.workers.timetable.intervals import read_fired
from coord.workers.timetable.times import (
    iso,
    next_due,
    parse_time,
    unpaused,
)

type Day = date | datetime | str
"""A whole day or one time, also as ISO 8601 text; without an offset, in the schedule's zone."""


def span(day: Day, zone: str) -> tuple[int, int]:
    """Return the first and the last millisecond of a day or time."""
    text = day.isoformat() if isinstance(day, date) else str(day).strip()
    first = parse_time(text, zone)
    try:
        next_day = date.fromordinal(date.fromisoformat(text).toordinal() + 1)
    except ValueError:
        return first, first
    return first, parse_time(next_day.isoformat(), zone) - 1


def not_due_error(schedule: Schedule, day: Day) -> Misuse:
    """Return the error for a day or time at which a schedule is not due."""
    rule = unpaused(schedule.rule)
    following = next_due(rule, max(span(day, rule.zone)[1], 0))
    hint = "" if following is None else f"; the next due time is {iso(following, rule.zone)}"
    return Misuse(f"schedule {schedule.name!r} is not due at {day}{hint}")


def unix_times(times: Iterable[datetime]) -> set[int]:
    """Return some scheduled times in Unix milliseconds."""
    return {round(time.timestamp() * 1000) for time in times}


async def validate_params(
    context: EditContext, schedule: Schedule, params: Mapping[str, object]
) -> dict[str, Any]:
    """Return parameter overrides as they are stored, converted to the types of the defaults.

    Raises:
        Misuse: a parameter is unknown, or has the wrong type.
    """
    codecs = context.codecs
    overrides = plain_params(dict(params))
    defaults = decode_run_params(codecs, schedule.params)
    for name, value in overrides.items():
        if name not in schedule.params:
            param_names = ", ".join(schedule.params) or "none"
            raise Misuse(
                f"schedule {schedule.name!r} has no parameter {name!r}; it has: {param_names}"
            )
        default = defaults[name]
        if default is not None and not is_encoded(default):
            try:
                overrides[name] = msgspec.convert(value, type(default))
            except msgspec.ValidationError as error:
                raise Misuse(f"parameter {name!r}: {error}") from None
    overrides = encode_run_params(codecs, overrides, schedule.params)
    if overrides and codecs and codecs.seals:
        with if_permitted():
            runs = await read_fired(context.client, context.job_space.places, schedule.name)
            earlier = (run.firing.params or {} for run in runs)
            overrides = reuse_stored_forms(codecs, overrides, [schedule.params, *earlier])
    plain_params(schedule.params | overrides)
    return overrides


def period(first: Day, last: Day | None, zone: str, now_unix_ms: int) -> tuple[int, int]:
    """Return the exclusive start and inclusive end of `first` to `last`, in Unix ms.

    The period ends now if `last` is today or None.
    """
    start, end = (now_unix_ms, now_unix_ms) if last is None else span(last, zone)
    return max(span(first, zone)[0] - 1, 0), max(start, min(end, now_unix_ms))
