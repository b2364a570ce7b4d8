"""The older fields of a schedule's state and backfill, and the wrappers of a backfill.

Decisions use only `Interval` records. Data written by 0.4.0 has none, so they are derived from the
older fields. Those fields are still written and shown.
"""

import msgspec
from msgspec.structs import replace

from coord.workers.jobs.fields.unknown_fields import decode_as
from coord.workers.schedules.schedule import Backfill, Owed, Rule, ScheduleState
from coord.workers.schedules.scheduler.pending_intervals import first_waiting
from coord.workers.timetable.intervals import Cause, Interval
from coord.workers.timetable.times import interval_start


class _Wrapped(msgspec.Struct, frozen=True):
    """A backfill that older programs cannot read, so that they neither run nor rewrite a part.

    Attributes:
        repairs: as 0.5.0 stores one that repairs runs.
        newer: one that runs a single stage, or continues a run without steps.
    """

    repairs: Backfill | None = None
    newer: Backfill | None = None


def with_old_fields(state: ScheduleState) -> ScheduleState:
    """Return the state with the older fields filled in from its interval records."""
    has_old_fields = state.buffered_unix_ms or state.is_backfilling or state.interval_starts
    if not (state.owed or state.holder or state.coming or has_old_fields):
        return state  # the common case, which keeps long listings fast
    intervals = (*(span.first for span in state.owed[:1]), *filter(None, [state.coming]))
    return replace(
        state,
        buffered_unix_ms=first_waiting(state),
        is_backfilling=state.is_last_run_for_the_past,
        interval_starts=tuple(_starts_by_due(intervals).items()),
    )


def without_old_fields(stored: ScheduleState, rule: Rule | None) -> ScheduleState:
    """Return the state with its older fields converted to interval records."""
    if not (stored.buffered_unix_ms or stored.is_backfilling or stored.interval_starts):
        return stored
    state = replace(stored, buffered_unix_ms=0, is_backfilling=False, interval_starts=())
    if state.owed or state.holder or state.coming:
        return state
    starts = dict(stored.interval_starts)
    if due := stored.buffered_unix_ms:
        previous = starts.get(due) or (interval_start(rule, due) if rule else None)
        state = replace(state, owed=(Owed(Interval(due, Cause.BUFFERED, 0, previous), due),))
    if (due := max(starts, default=0)) > state.settled_unix_ms:
        state = replace(state, coming=Interval(due, Cause.DUE, 0, starts[due]))
    return replace(state, holder=Interval(0, Cause.BACKFILL)) if stored.is_backfilling else state


def with_old_starts(backfill: Backfill) -> Backfill:
    """Return the backfill with `interval_starts` filled in from its interval records."""
    return replace(backfill, interval_starts=_starts_by_due(backfill.intervals))


def with_intervals(stored: Backfill) -> Backfill:
    """Return the backfill with interval records, if it has only `interval_starts`."""
    if stored.intervals:
        return stored
    starts = stored.interval_starts.items()
    records = (Interval(due, Cause.BACKFILL, 0, start) for due, start in starts)
    return replace(stored, intervals=tuple(records))


def wrap_backfill(backfill: Backfill, value: bytes) -> bytes:
    """Return the encoded backfill `value`, in a wrapper if its layout has one."""
    is_wrapped = any(interval.stage or interval.without_steps for interval in backfill.intervals)
    return b'{"newer":%b}' % value if is_wrapped else value


def unwrap_backfill(value: bytes) -> Backfill | None:
    """Deserialize a backfill in a wrapper; None if the value is invalid."""
    wrapped = decode_as(value, _Wrapped) or _Wrapped()
    return wrapped.newer or wrapped.repairs


def _starts_by_due(records: tuple[Interval, ...]) -> dict[int, int]:
    return {
        interval.due_unix_ms: interval.previous_unix_ms
        for interval in records
        if interval.previous_unix_ms
    }
