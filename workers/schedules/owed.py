"""The due times that wait for their turn, oldest first. Pure functions.

The first is `buffered_unix_ms` of the state. Those behind it are stored as spans of a rule, so the
state stays small however far a schedule is behind, and an edit changes none of their intervals.
"""

from collections.abc import Iterator

from msgspec.structs import replace

from coord.workers.schedules.schedule import OwedSpan, Rule, ScheduleState
from coord.workers.schedules.times import count_dues, dues, interval_start, next_due

SPANS_MAX = 32  # each has its rule, which a calendar can make 20 KiB long


def with_owed(
    state: ScheduleState, rule: Rule, first_unix_ms: int, last_unix_ms: int
) -> ScheduleState:
    """Return a state in which two due times, and those between them, wait behind all others."""
    previous = dict(state.interval_starts).get(first_unix_ms) or interval_start(rule, first_unix_ms)
    spans = [*state.owed, OwedSpan(rule, previous, first_unix_ms, last_unix_ms)]
    # A rule that was replaced for a while had due times in between, which never applied.
    is_next = next_due(rule, previous) == first_unix_ms
    if is_next and state.owed and (spans[-2].rule, spans[-2].last_unix_ms) == (rule, previous):
        spans[-2:] = [replace(spans[-2], last_unix_ms=last_unix_ms)]
    state = replace(state, owed=tuple(spans))
    return state if state.buffered_unix_ms else moved_up(state)


def moved_up(state: ScheduleState) -> ScheduleState:
    """Return a state without its first waiting due time, whose interval is still known."""
    if not state.owed:
        return replace(state, buffered_unix_ms=0)
    span, rest = state.owed[0], state.owed[1:]
    due = span.first_unix_ms
    if due < span.last_unix_ms and (following := next_due(span.rule, due)):
        rest = (replace(span, previous_unix_ms=due, first_unix_ms=following), *rest)
    kept_from = state.buffered_unix_ms or due
    starts = {each: start for each, start in state.interval_starts if each >= kept_from}
    starts[due] = span.previous_unix_ms
    return replace(state, buffered_unix_ms=due, owed=rest, interval_starts=tuple(starts.items()))


def owed_dues(state: ScheduleState) -> Iterator[int]:
    """Yield all due times that wait."""
    if state.buffered_unix_ms:
        yield state.buffered_unix_ms
    for span in state.owed:
        yield from dues(span.rule, span.first_unix_ms - 1, span.last_unix_ms)


def is_owed(state: ScheduleState, due_unix_ms: int) -> bool:
    """Tell whether a due time of the schedule waits."""
    return due_unix_ms == state.buffered_unix_ms or any(
        span.first_unix_ms <= due_unix_ms <= span.last_unix_ms for span in state.owed
    )


def without_spans(state: ScheduleState) -> ScheduleState:
    """Return a state in which all waiting due times but the first are skipped."""
    count = sum(count_dues(it.rule, it.first_unix_ms - 1, it.last_unix_ms) for it in state.owed)
    return replace(state, owed=(), skipped=state.skipped + count)
