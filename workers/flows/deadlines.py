"""Turns the durations and times that a function gives into Unix milliseconds.

A time in the past is valid, and so is a negative duration such as `deadline - flow.now()`: the time
is up. Deadlines are at least 1, because 0 stands for none.

A signal or a child job counts if it was sent or has ended before the deadline, even if that
deadline is in the past.
"""

import math
from collections.abc import Sequence
from datetime import datetime, timedelta

from coord import aliases
from coord.aliases import Duration
from coord.errors import Misuse
from coord.workers.jobs.calls.checks import TIME_MS_MAX, UNIX_MS_MAX

TimeLimit = Duration | datetime | None
Parts = Sequence[float | None]
"""Days, hours, minutes, seconds and milliseconds; None for each that is not given."""

_PART_MS = (86_400_000, 3_600_000, 60_000, 1_000, 1)


def after(now_unix_ms: int, duration: Duration | None, parts: Parts = ()) -> int:
    """Return the Unix time in milliseconds after `duration` plus `parts` from now.

    Raises:
        Misuse: a duration is invalid, or the sum is more than ten years.
    """
    return max(now_unix_ms + length_ms(duration, parts), 1)


def length_ms(duration: Duration | None, parts: Parts) -> int:
    """Return `duration` plus `parts` in milliseconds; raise Misuse as `after` does."""
    total_ms: float = 0 if duration is None else aliases.milliseconds("duration", duration)
    try:
        total_ms += sum(
            (0.0 + part) * ms for part, ms in zip(parts, _PART_MS, strict=False) if part
        )
    except TypeError, OverflowError:
        total_ms = math.nan
    if not -math.inf < total_ms <= TIME_MS_MAX:
        raise Misuse("a duration must be a number of days, hours, etc., up to ten years")
    return math.ceil(total_ms)


def at(when: object) -> int:
    """Convert a datetime to a deadline in Unix milliseconds, rounding up.

    Raises:
        Misuse: `when` is not a datetime with a time zone.
    """
    if not isinstance(when, datetime) or when.tzinfo is None:
        raise Misuse(f"time {when!r:.100} must be a datetime with a time zone")
    return min(max(math.ceil(when.timestamp() * 1000), 1), UNIX_MS_MAX)


def time_limit(
    now_unix_ms: int, timeout: Duration | None, until: datetime | None, parts: Parts
) -> int:
    """Return the earlier of `until` and the timeout's end, in Unix ms; 0 without either."""
    ends = [] if until is None else [at(until)]
    if timeout is not None or any(part is not None for part in parts):
        ends.append(after(now_unix_ms, timeout, parts))
    return min(ends, default=0)


def recorded_form(choice: object) -> object:
    """Return "6h" as a timedelta, so that a replay accepts either spelling of a duration."""
    if isinstance(choice, str):
        return timedelta(seconds=aliases.seconds("duration", choice))
    return choice
