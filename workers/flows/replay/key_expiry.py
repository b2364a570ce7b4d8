"""Keeps a step from repeating a request whose idempotency key its provider has forgotten.

A step's record has the time of its first attempt that may have taken effect with `flow.key`. That
is any attempt that has read the key and failed, because even a refused connection may have come
after another request that succeeded. It is also any attempt whose end nobody has seen. More than
a day later, the key has *expired*, and the step waits for a person.

If only attempts of the second kind were made, nobody knows whether the step reads the key. It then
runs again, and stops at the line that reads it.

A checkpoint clears the time, and so does a person who wakes or retries the job after the expiry. A
reload does not. A `Snooze` neither sets nor clears it, and neither does a `Retry` that an answer
postpones by a day or more. For jobs, see `unanswered`.
"""

from collections.abc import Iterable

from msgspec.structs import replace

from coord.workers.flows.records import RELOAD, Record
from coord.workers.flows.replay.failures import is_unanswered
from coord.workers.functions.context import Retry, Snooze
from coord.workers.jobs.job import JournalLine
from coord.workers.jobs.lifecycle.unanswered import KEY_LIFETIME_MS


def noted(record: Record, now_unix_ms: int) -> Record:
    """Return a step's record after an attempt that may have taken effect with its key."""
    return record if record.key_used_unix_ms else replace(record, key_used_unix_ms=now_unix_ms)


def is_planned_repetition(error: Exception) -> bool:
    """Tell whether a step has chosen to use its key again, however late that will be."""
    is_for_another_day = isinstance(error, Retry) and (error.after_ms or 0) >= KEY_LIFETIME_MS
    return isinstance(error, Snooze) or (is_for_another_day and not is_unanswered(error))


def with_key_read(record: Record, has_read_key: bool) -> Record:
    """Return a step's record after an unsuccessful attempt whose end was seen."""
    if has_read_key or not record.ended_unix_ms:  # else an earlier attempt may have read it
        return replace(record, has_read_key=has_read_key)
    return record


def is_expired(record: Record, now_unix_ms: int) -> bool:
    """Tell whether an attempt that starts now must not use the step's key."""
    return 0 < record.key_used_unix_ms < now_unix_ms - KEY_LIFETIME_MS


def cleared_if_allowed(record: Record, actions: Iterable[JournalLine]) -> Record:
    """Return the record without its time if a person has asked for an attempt since the expiry."""
    is_allowed = any(
        action.name in ("wake", "retry")
        and action.by != RELOAD
        and is_expired(record, action.started_unix_ms)
        for action in actions
    )
    return replace(record, key_used_unix_ms=0) if is_allowed else record
