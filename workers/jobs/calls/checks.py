"""Checks the values of jobs: their types and ranges.

Stored values are decoded strictly wherever they are read. A fraction instead of an integer, or an
unknown enum value, must therefore be refused when it is given: once stored, nobody could read the
job.
"""

import math
from operator import attrgetter, le

import msgspec

from coord.aliases import unit_of
from coord.errors import ErrorCode, error_from
from coord.workers.jobs.fields.headers import check_headers
from coord.workers.jobs.fields.names import (
    ORDER_LIMITS,
    STANDBY_KEYS,
    check_group,
    check_scoped_name,
)
from coord.workers.jobs.fields.partition_names import check_name_is_normalized
from coord.workers.jobs.job import Backoff, Job
lazy from coord.durations import exact_text
lazy from coord.workers.jobs.fields.limit_names import check_limit

YEAR_MS = 366 * 86_400_000
TIME_MS_MAX = 10 * YEAR_MS  # maximum for waits and for how long outcomes are stored
UNIX_MS_MAX = 253_402_300_799_000  # the end of the year 9999
ATTEMPTS_MAX = 1_000_000
JOB_LIMITS_MAX = 100  # each needs operations in one transaction
TAGS_MAX = 1_000

_BOUNDS = {
    "created_unix_ms": (0, UNIX_MS_MAX),
    "due_unix_ms": (0, UNIX_MS_MAX),
    "expires_unix_ms": (0, UNIX_MS_MAX),
    "unique_until_unix_ms": (0, UNIX_MS_MAX),
    "attempts_max": (1, ATTEMPTS_MAX),
    **{name: (0, TIME_MS_MAX) for name in Job.__struct_fields__ if unit_of(name) == "ms"},
    "tries": (0, UNIX_MS_MAX),
    "snoozes": (0, UNIX_MS_MAX),
}
_get_numeric_fields = attrgetter(*_BOUNDS)
_LOWEST = tuple(least for least, _ in _BOUNDS.values())
_HIGHEST = tuple(most for _, most in _BOUNDS.values())
_INT = {int}
_NO_HEADERS: object = {}
ATTEMPTS_DEFAULT = 5
PLAIN_BACKOFF = Backoff()  # for a job that states its attempts or its retry period
DEFAULT_BACKOFF = Backoff(patient=True)
FORMER_DEFAULT_BACKOFF = Backoff(max_ms=3_600_000, patient=True)  # stored schedules may have it


def check_whole(name: str, number: object, least: int, most: int) -> None:
    """Check that the option `name` is an integer within inclusive bounds.

    Raises:
        Misuse: it is not an integer from `least` to `most`.
    """
    if type(number) is not int or not least <= number <= most:
        detail = f"{name} {number!r:.100}: must be a whole number from {least} to {most}"
        raise error_from(ErrorCode.INVALID_OPTION, detail)


def check_duration(name: str, ms: object, least_ms: int = 0, most_ms: int = TIME_MS_MAX) -> None:
    """Check the milliseconds of the duration `name`; the bounds are inclusive.

    Raises:
        Misuse: they are out of range, or not an integer.
    """
    if type(ms) is not int or not least_ms <= ms <= most_ms:
        allowed = f"from {exact_text(least_ms)} to {exact_text(most_ms)}"
        if type(ms) is int:
            detail = f"{name} {exact_text(ms):.100}: must be {allowed}"
        else:
            detail = f"{name} {ms!r:.100}: must be {allowed}, in whole milliseconds"
        raise error_from(ErrorCode.INVALID_OPTION, detail)


def check_types(what: str, value: msgspec.Struct) -> None:
    """Check that a value and everything in it have the declared types.

    Raises:
        Misuse: a part has another type; the message says where.
    """
    try:
        msgspec.convert(msgspec.to_builtins(value), type(value))
    except (msgspec.MsgspecError, TypeError, ValueError, OverflowError, RecursionError) as error:
        raise error_from(ErrorCode.INVALID_OPTION, f"{what} cannot be stored: {error}") from None


def check_backoff(backoff: object) -> None:
    """Check the waits between attempts.

    Raises:
        Misuse: a value is not a number, or out of range.
    """
    if backoff is DEFAULT_BACKOFF or backoff is PLAIN_BACKOFF:
        return
    if not isinstance(backoff, Backoff):
        detail = f"backoff {backoff!r:.100}: must be a Backoff"
        raise error_from(ErrorCode.INVALID_OPTION, detail)
    check_duration("backoff.base", backoff.base_ms)
    check_duration("backoff.max", backoff.max_ms)
    for name, most in (("factor", 1e6), ("jitter", 1.0)):
        number = getattr(backoff, name)
        if type(number) not in (int, float) or not 0 <= number <= most or not math.isfinite(number):
            detail = f"backoff.{name} {number!r:.100}: must be a number from 0 to {most:g}"
            raise error_from(ErrorCode.INVALID_OPTION, detail)


def check_names(what: str, names: object, most: int) -> None:
    """Check that the option `what` is a tuple of at most `most` strings.

    Raises:
        Misuse: it is not a tuple of str, or has too many.
    """
    if not isinstance(names, tuple) or not all(isinstance(name, str) for name in names):
        raise error_from(ErrorCode.INVALID_OPTION, f"{what} {names!r:.100}: must be a tuple of str")
    if len(names) > most:
        raise error_from(ErrorCode.INVALID_OPTION, f"{len(names)} {what}; the maximum is {most}")


def check_latest_wins(partition: str, *, has_own_order: bool) -> None:
    """Check the other options of a job with `latest_wins`.

    Raises:
        Misuse: it has no partition, or another option decides its order.
    """
    if not partition:
        detail = "latest_wins needs a partition, such as partition='{day}/{shop}'"
        raise error_from(ErrorCode.INVALID_OPTION, detail)
    if has_own_order:
        detail = (
            "latest_wins already runs the jobs of a partition in order, so it cannot be combined "
            "with an order key, the policy debounce, or flow.fan_out"
        )
        raise error_from(ErrorCode.INVALID_OPTION, detail)


def check_job(job: Job, own_limit: str = "") -> None:  # noqa: C901 - one test for each field
    """Check everything in a job except whether it can be encoded.

    Args:
        job: the job.
        own_limit: the limit of its queue, whose name is not checked.

    Raises:
        Misuse: the message names what is wrong, and what is allowed.
    """
    numbers = _get_numeric_fields(job)
    # This runs for every enqueued job, so the usual case is fast. Only errors take the slow path.
    is_within_bounds = (
        set(map(type, numbers)) == _INT
        and all(map(le, _LOWEST, numbers, strict=False))
        and all(map(le, numbers, _HIGHEST, strict=False))
    )
    if not is_within_bounds:
        for name, (least, most) in _BOUNDS.items():
            check_whole(f"job.{name}", getattr(job, name), least, most)
    check_backoff(job.backoff)
    if job.unique:
        check_scoped_name("unique key", job.unique.removeprefix(STANDBY_KEYS))
    if job.group != "":
        check_group(job.group)
    if job.partition != "":
        check_name_is_normalized(job.name, job.partition)
    if job.latest_wins:
        order_keys = sum(str(limit).startswith(ORDER_LIMITS) for limit in job.limits)
        check_latest_wins(job.partition, has_own_order=order_keys > 1)
        if not order_keys:
            detail = "set latest_wins as an option of the job function, not as a field of Job"
            raise error_from(ErrorCode.INVALID_OPTION, detail)
    if job.tags != ():
        check_names("tags", job.tags, TAGS_MAX)
    if job.headers != _NO_HEADERS:
        check_headers(job.headers)
    if job.limits != ():
        check_names("limits", job.limits, JOB_LIMITS_MAX)
    for limit in job.limits:
        if limit != own_limit:
            check_limit(limit)
    if not job.name:
        raise error_from(ErrorCode.INVALID_OPTION, "a job needs the name of its function")
    if set(map(type, (job.name, *job.args))) != {str}:
        raise error_from(
            ErrorCode.INVALID_OPTION, "a job's name and its argument names must be strings"
        )
