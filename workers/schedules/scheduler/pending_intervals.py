"""The intervals that wait for their runs, oldest first. Pure functions.

Consecutive ones share a record, so the state stays small however far a schedule is behind, and an
edit changes none of them. A backfill stores only the records that do not follow from its request.

An edit of the rule is rejected if runs of 32 earlier rules are still pending.
"""

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from coord.workers.schedules.pauses.gaps import gaps_of
from coord.workers.schedules.schedule import Backfill, Owed, Rule, ScheduleState
from coord.workers.timetable.calendar import Gap
from coord.workers.timetable.intervals import Cause, Interval
from coord.workers.timetable.times import (
    count_due_times,
    dues,
    interval_start,
    next_due,
    previous_due,
    with_gaps,
)

SPANS_MAX = 32  # each has its rule, which a calendar can make 20 KiB long


# --- regular scheduled times ----------------------------------------------------------------------


def interval_of(state: ScheduleState, rule: Rule, due_unix_ms: int, cause: Cause) -> Interval:
    """Return the interval that ends at a scheduled time which is being decided."""
    if state.coming is not None and state.coming.due_unix_ms == due_unix_ms:
        return replace(state.coming, cause=cause)
    return Interval(due_unix_ms, cause, previous_unix_ms=interval_start(rule, due_unix_ms))


def with_waiting(
    state: ScheduleState, rule: Rule, first_unix_ms: int, last_unix_ms: int
) -> ScheduleState:
    """Return the state with an inclusive range of times appended to the waiting runs.

    They are stored in `ScheduleState.owed`, with one "span" for consecutive times.
    """
    first_interval = interval_of(state, rule, first_unix_ms, Cause.BUFFERED)
    earlier_spans = state.owed
    # Extend the last span only if the new times follow it directly. If the rule was replaced for a
    # while, the times that it names in between never applied.
    if (
        earlier_spans
        and earlier_spans[-1].rule in (None, rule)
        and earlier_spans[-1].last_unix_ms == first_interval.previous_unix_ms
        and next_due(rule, earlier_spans[-1].last_unix_ms) == first_unix_ms
    ):
        first_interval = earlier_spans[-1].first
        earlier_spans = earlier_spans[:-1]
    is_single = first_interval.due_unix_ms == last_unix_ms
    return replace(
        state,
        owed=(*earlier_spans, Owed(first_interval, last_unix_ms, None if is_single else rule)),
    )


def first_waiting(state: ScheduleState) -> int:
    """Return the scheduled time that has waited longest; 0 for none."""
    return state.owed[0].first.due_unix_ms if state.owed else 0


def without_first_waiting(state: ScheduleState) -> ScheduleState:
    """Return the state without the scheduled time that has waited longest."""
    span = state.owed[0]
    remaining_spans = state.owed[1:]
    due = span.first.due_unix_ms
    if span.rule and due < span.last_unix_ms and (following := next_due(span.rule, due)):
        start = max(due, interval_start(span.rule, following))  # a pause may lie in between
        first_interval = replace(span.first, due_unix_ms=following, previous_unix_ms=start)
        remaining_spans = (replace(span, first=first_interval), *remaining_spans)
    return replace(state, owed=remaining_spans)


def with_only_first_waiting(state: ScheduleState) -> ScheduleState:
    """Return a state in which all waiting scheduled times but the first are dropped."""
    if not state.owed:
        return state
    first = Owed(state.owed[0].first, first_waiting(state))
    return replace(state, owed=(first,), skipped=state.skipped + count_waiting(state) - 1)


def without_skipped(state: ScheduleState, skips: Sequence[Gap]) -> ScheduleState:
    """Return the state without some waiting times. The next interval includes each of them."""
    spans: list[Owed] = []
    earlier_starts: dict[int | None, int | None] = {}  # for an interval that follows a skipped one
    for span in state.owed:
        start = earlier_starts.get(span.first.previous_unix_ms, span.first.previous_unix_ms)
        rule = span.rule and with_gaps(span.rule, (*gaps_of(span.rule), *skips))
        first = span.first.due_unix_ms
        if any(skip.covers(first) for skip in skips):
            following = next_due(rule, first) if rule else None
            if rule is None or following is None or following > span.last_unix_ms:
                earlier_starts[span.last_unix_ms] = start
                continue
            if (paused := interval_start(rule, following)) > first:
                start = paused
            first = following
        last = (previous_due(rule, span.last_unix_ms + 1) if rule else None) or first
        earlier_starts[span.last_unix_ms] = last
        interval = replace(span.first, due_unix_ms=first, previous_unix_ms=start)
        spans.append(Owed(interval, last, rule if last > first else None))
    if (coming := state.coming) and (start := earlier_starts.get(coming.previous_unix_ms)):
        coming = replace(coming, previous_unix_ms=start)
    return replace(state, owed=tuple(spans), coming=coming)


def count_waiting(state: ScheduleState) -> int:
    """Return the number of scheduled times that wait."""
    return sum(
        1
        + (
            count_due_times(span.rule, span.first.due_unix_ms, span.last_unix_ms)
            if span.rule
            else 0
        )
        for span in state.owed
    )


def waiting_times(state: ScheduleState) -> Iterator[int]:
    """Yield all scheduled times that wait."""
    for span in state.owed:
        yield span.first.due_unix_ms
        yield from dues(span.rule, span.first.due_unix_ms, span.last_unix_ms) if span.rule else ()


def is_waiting(state: ScheduleState, due_unix_ms: int) -> bool:
    """Tell whether a scheduled time of the schedule waits."""
    return any(span.first.due_unix_ms <= due_unix_ms <= span.last_unix_ms for span in state.owed)


# --- backfills ------------------------------------------------------------------------------------


def pending_backfill_intervals(backfill: Backfill, rule: Rule) -> Iterator[Interval]:
    """Yield the intervals that a backfill has yet to start; `rule` is the schedule's."""
    rule = backfill.rule or rule
    selected_times = backfill.only
    stored_by_due = {interval.due_unix_ms: interval for interval in backfill.intervals}
    for due in (
        dues(rule, backfill.after_unix_ms, backfill.until_unix_ms)
        if selected_times is None
        else selected_times
    ):
        record = stored_by_due.get(due) or default_backfill_interval(rule, due)
        params = (record.params or {}) | backfill.params
        yield replace(record, params=params, _is_again=record._is_again or backfill._is_again)


def merge_backfills(current: Backfill, added: Backfill, rule: Rule) -> Backfill:
    """Return a backfill that also runs the intervals of another, each with its own parameters.

    A time that both have runs once, as first requested, unless that was for a single stage.
    """
    rule = current.rule or rule
    pending = {run.due_unix_ms: run for run in pending_backfill_intervals(current, rule)}
    for run in pending_backfill_intervals(added, rule):
        earlier = pending.setdefault(run.due_unix_ms, run)
        if earlier.stage:
            params = (run.params or {}) | (earlier.params or {})
            pending[run.due_unix_ms] = replace(run, params=params)
    runs = [replace(run, params=run.params or None) for _, run in sorted(pending.items())]
    return replace(
        current,
        after_unix_ms=min(current.after_unix_ms, added.after_unix_ms),
        until_unix_ms=max(current.until_unix_ms, added.until_unix_ms),
        only=tuple(run.due_unix_ms for run in runs),
        params={},
        total=current.started + len(runs),
        intervals=tuple(
            run for run in runs if run != default_backfill_interval(rule, run.due_unix_ms)
        ),
        has_corrections=current.has_corrections or added.has_corrections,
        _is_again=False,
    )


def default_backfill_interval(rule: Rule, due_unix_ms: int) -> Interval:
    """Return the default interval for a scheduled time, which a backfill need not store."""
    return Interval(due_unix_ms, Cause.BACKFILL, 0, interval_start(rule, due_unix_ms))


def advance_backfill(backfill: Backfill, started: tuple[Interval, ...]) -> Backfill:
    """Return the backfill that remains after its first intervals have `started`."""
    last_unix_ms = started[-1].due_unix_ms
    return replace(
        backfill,
        after_unix_ms=last_unix_ms,
        only=None if backfill.only is None else backfill.only[len(started) :],
        started=backfill.started + len(started),
        intervals=tuple(
            interval for interval in backfill.intervals if interval.due_unix_ms > last_unix_ms
        ),
    )
