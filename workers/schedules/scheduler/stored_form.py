"""Converts the state and the backfill of a schedule to and from their stored form."""

from coord.workers.schedules.schedule import Backfill, Rule, ScheduleState, decode, encode
from coord.workers.schedules.scheduler.older_states import (
    unwrap_backfill,
    with_intervals,
    with_old_fields,
    with_old_starts,
    without_old_fields,
    wrap_backfill,
)


def encode_state(state: ScheduleState) -> bytes:
    """Serialize a schedule's state, including the older fields."""
    return encode(with_old_fields(state))


def decode_state(value: bytes, rule: Rule | None) -> ScheduleState | None:
    """Deserialize a state, converting the older fields with `rule`; None if invalid."""
    if (stored := decode(value, ScheduleState)) is None:
        return None
    return without_old_fields(stored, rule)


def encode_backfill(backfill: Backfill) -> bytes:
    """Serialize a backfill, in a wrapper if older versions would misread it.

    Raises:
        Misuse: it is too large.
    """
    return wrap_backfill(backfill, encode(with_old_starts(backfill)))


def decode_backfill(value: bytes) -> Backfill | None:
    """Deserialize a backfill in any of its stored forms; None if the value is invalid."""
    if (stored := decode(value, Backfill)) is None:
        return unwrap_backfill(value)
    return with_intervals(stored)
