"""The name of a job's partition, such as "2026-03-01/north" or "2026-03-01T14:00:00Z/north".

A name starts with a date or a time. Times are stored in UTC, so that names sort by time and every
spelling of one moment gives the same name. The parts after it are escaped like the names of limits.
"""

import re
from collections.abc import Collection, Mapping
from datetime import UTC, date, datetime

from coord.errors import Misuse
from coord.workers.jobs.fields.bad_arguments import BadArguments
lazy from coord.workers.jobs.fields.limit_names import limit_name, name_of_text
lazy from coord.workers.jobs.fields.templates import filled, named_arguments

NAME_BYTES_MAX = 400
DATE_CHARS = len("2026-03-01")
_DATE = re.compile(r"[0-9]{4}-[0-9]{2}-[0-9]{2}")
_EXPECTED = (
    "must start with a date such as 2026-03-01, or with a time that has a UTC offset, such as "
    "2026-03-01T14:00+01:00. Put a slash before any further part, as in '{day}/{shop}'"
)


def partition_name(job: str, template: str, args: Mapping[str, object]) -> str:
    """Fill in a template and return the partition's name; "" for an empty template.

    A name that is used as a template gives the same name again.

    Raises:
        BadArguments: an argument is missing, or the result is not a valid partition.
    """
    if not template:
        return ""
    period_template, *other_templates = template.split("/")
    period, *inner_parts = filled(job, period_template, args).split(
        "/"
    )  # one argument may hold the whole name
    try:
        parts = [_normalize_period(period), *map(name_of_text, inner_parts)]
    except ValueError, OverflowError:
        raise BadArguments(f"{job}: the partition {period!r:.100} {_EXPECTED}") from None
    for part in filter(None, other_templates):
        parts.append(name_of_text(filled(job, part, args)) if "{" in part else limit_name(part))
    name = "/".join(parts)
    if len(name.encode()) > NAME_BYTES_MAX:
        raise BadArguments(f"{job}: the partition {name!r:.100} exceeds {NAME_BYTES_MAX} bytes")
    return name


def name_or_template(job: str, template: str, args: Mapping[str, object]) -> str:
    """Return the partition's name, or the template if one of its arguments is not known yet."""
    if named_arguments(template) - args.keys():
        return template
    return partition_name(job, template, args)


def uses_any(template: str, arguments: Collection[str]) -> bool:
    """Tell whether a template refers to any of the named arguments."""
    return not named_arguments(template).isdisjoint(arguments)


def check_template(template: object) -> None:
    """Check as much of the `partition` option as is possible without arguments.

    Raises:
        Misuse: it is not a string, or it cannot start with a date or time.
    """
    if not isinstance(template, str):
        detail = f"partition {template!r:.100} must be a string, such as '{{day}}/{{shop}}'"
        raise Misuse(detail)
    if "{" not in template.partition("/")[0]:
        partition_name("invalid option", template.partition("/")[0] or template, {})


def check_name_is_normalized(job: str, name: str) -> None:
    """Check the partition of a job that is about to be stored.

    Raises:
        Misuse: it is not in the form that `partition_name` returns.
    """
    check_template(name)
    normalized = partition_name(job, name, {})
    if normalized != name:
        raise BadArguments(f"{job}: write the partition {name!r:.100} as {normalized!r}")


def has_time(name: str) -> bool:
    """Tell whether a partition starts with a time instead of a date."""
    return name.startswith("T", DATE_CHARS)


def time_name(moment: datetime) -> str:
    """Format a time in UTC and whole seconds, as the first part of a partition name."""
    return moment.astimezone(UTC).isoformat(timespec="seconds").replace("+00:00", "Z")


def _normalize_period(period: str) -> str:
    """Return an ISO date, or an ISO time with an offset, in its stored form.

    Raises:
        ValueError: the text is neither.
    """
    if _DATE.fullmatch(period):
        return date.fromisoformat(period).isoformat()
    moment = datetime.fromisoformat(period)
    if moment.tzinfo is None:  # when the clocks go back, a local time occurs twice
        raise ValueError(period)
    return time_name(moment)
