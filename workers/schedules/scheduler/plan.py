"""Decides the next step of a schedule. Pure functions.

Every scheduled time is decided once, in order: it starts, waits, is overlapped or is missed. The
decision comes with the new state, which is written in the same transaction. These words are those
of `ledger.Fate`; only the published counters of the state call an overlapped time "skipped".

A backfill takes turns with the regular runs. A run for the past does not cause regular runs to be
dropped: they wait for it, and for the runs that it has delayed, until the schedule has caught up.

With `MERGE`, times wait as with `QUEUE_ALL`, and consecutive ones share a run; see `merging`.

Scheduled times older than the catch-up window are missed. An expired scheduled time is also missed
if it would block a later one. For a cron expression, the counter of missed times grows by at most
100 per outage.
"""

from collections.abc import Iterable
from itertools import islice

import msgspec
from attrs import evolve, field, frozen

from coord.errors import Refused
from coord.workers.schedules.checks import is_large
from coord.workers.schedules.pauses.gaps import agree_until, only_adds_skips, paused_until
from coord.workers.schedules.schedule import (
    Backfill,
    CatchUp,
    Cause,
    Deadline,
    Occurrence,
    Overlap,
    Rule,
    Schedule,
    ScheduleState,
)
from coord.workers.schedules.scheduler.merging import take_merged
from coord.workers.schedules.scheduler.pending_intervals import (
    SPANS_MAX,
    advance_backfill,
    first_waiting,
    interval_of,
    pending_backfill_intervals,
    waiting_times,
    with_only_first_waiting,
    with_waiting,
    without_first_waiting,
    without_skipped,
)
from coord.workers.timetable.intervals import Interval
from coord.workers.timetable.relative_time import resolve_relative
from coord.workers.timetable.times import (
    count_due_times,
    dues,
    interval_start,
    jittered_unix_ms,
    late_skips,
    next_due,
    previous_due,
    unpaused,
)

DUE_TIMES_MAX = 32  # scheduled times decided in one step; the rest follow in the next
AHEAD_MS_MAX = 600_000  # clocks differ by less; times settled further ahead came from a wrong clock


@frozen
class Plan:
    """One step of a schedule.

    Attributes:
        state: the state afterwards.
        starts: the intervals to start runs for.
        cancel: whether to cancel the previous job, which has not ended.
        backfill: the rest of the current backfill, None if it is done; unchanged if this step is
            not part of it.
        missed_unix_ms: the time up to which this step misses runs; 0 if it misses none.
    """

    state: ScheduleState
    starts: tuple[Interval, ...] = ()
    cancel: bool = False
    backfill: Backfill | None = None
    missed_unix_ms: int = field(default=0, eq=False)


def plan(
    schedule: Schedule,
    state: ScheduleState,
    active_run: str | None,
    backfill: Backfill | None,
    now_unix_ms: int,
    *,
    running: int = 0,
    is_awaited: bool = False,
) -> Plan | None:
    """Return the next step of a schedule; None if there is nothing to do.

    Args:
        schedule: the schedule.
        state: its state so far.
        active_run: its job that has not ended; None if there is none, or if overlap is allowed.
        backfill: the requested backfill, if any.
        now_unix_ms: the current time.
        running: the number of runs that hold its unique key, of which a backfill can have several.
        is_awaited: whether it starts a pipeline that a `RunDone` waits for.
    """
    regular_step = _plan_regular_step(
        schedule, state, active_run, now_unix_ms, is_awaited=is_awaited
    )
    if backfill is None:
        return regular_step
    backfill_step = _plan_backfill_step(
        schedule, state, backfill, max(running, active_run is not None)
    )
    # Alternate, or a schedule that always has a run waiting would starve the backfill.
    is_backfill_turn = (
        backfill_step is not None and state.owed and not state.is_last_run_for_the_past
    )
    return (
        backfill_step
        if regular_step is None or is_backfill_turn
        else evolve(regular_step, backfill=backfill)
    )


def _plan_regular_step(
    schedule: Schedule,
    state: ScheduleState,
    active_run: str | None,
    now_unix_ms: int,
    *,
    is_awaited: bool,
) -> Plan | None:
    """Return the next step for the rule's own times, ignoring backfills; None for no step.

    The oldest waiting run starts before any further scheduled time is decided.
    """
    if schedule.paused or (state.owed and paused_until(schedule.rule, now_unix_ms)):
        return None
    if schedule.overlap is Overlap.MERGE:
        return _plan_merge(schedule, state, active_run, now_unix_ms, is_awaited=is_awaited)
    if state.owed and (active_run is None or schedule.overlap is Overlap.ALLOW):
        new_state = msgspec.structs.replace(
            without_first_waiting(state), asked_to_end="", skipped_in_a_row=0
        )
        return Plan(new_state, (state.owed[0].first,))
    corrected_state = _reset_if_settled_ahead(state, now_unix_ms)
    if schedule.overlap is Overlap.QUEUE_ALL:
        step = _plan_queue_all(schedule, corrected_state, active_run, now_unix_ms)
    else:
        step = _decide_ready_times(schedule, corrected_state, active_run, now_unix_ms)
    new_state = step.state
    # Cancel a pipeline again at each scheduled time, since its cleanup may wait forever.
    is_asked_again = bool(schedule.pipeline) and first_waiting(new_state) != first_waiting(state)
    cancel = (
        active_run is not None
        and not state.is_last_run_for_the_past
        and schedule.overlap is Overlap.CANCEL_OLD
        and bool(new_state.owed)
        and (new_state.asked_to_end != str(active_run) or is_asked_again)
    )
    if cancel:
        new_state = msgspec.structs.replace(new_state, asked_to_end=str(active_run))
    return evolve(step, state=new_state, cancel=cancel) if new_state != state else None


def wake_unix_ms(schedule: Schedule, state: ScheduleState) -> int | None:
    """Return when the next run is due, including its jitter; None if paused or never."""
    if schedule.paused:
        return None
    due = next_due(schedule.rule, state.settled_unix_ms)
    return None if due is None else jittered_unix_ms(schedule, due)


def is_settled_ahead(state: ScheduleState, now_unix_ms: int) -> bool:
    """Tell whether the state is settled so far ahead that a clock must have been wrong.

    Nothing would be due until then; the steward corrects this when it next checks the schedule.
    """
    return state.settled_unix_ms > now_unix_ms + AHEAD_MS_MAX


def after_edit(
    old: Schedule | None,
    state: ScheduleState | None,
    new: Schedule | None,
    now_unix_ms: int,
    occurrences: Iterable[Occurrence] = (),
) -> ScheduleState:
    """Return the state to write with an edit.

    A rule applies from its own edit until the next one. Earlier scheduled times that have not run
    are missed, and a pause has no scheduled times. With `MERGE`, the former wait instead, and
    with `QUEUE_ALL` both. An overdue occurrence either waits or is postponed, never both.

    Args:
        old: the schedule before the edit; None if there was none.
        state: the state before the edit, which may exist without a schedule.
        new: the schedule after the edit; None if it is removed.
        now_unix_ms: the time of the edit.
        occurrences: the occurrences that the edit changes.

    Raises:
        Refused: scheduled times of too many earlier rules still wait.
    """
    if state is None:
        return ScheduleState(settled_unix_ms=now_unix_ms)
    was_active = old is not None and not old.paused
    will_be_active = new is not None and not new.paused
    state = _drop_unwanted_waiting(state, new)
    if old and new and _changes_only_other_days(old, new, state, now_unix_ms):
        skips = late_skips(old.rule, new.rule, max(now_unix_ms, state.settled_unix_ms))
        state = _join_intervals(state, old, new.rule)
        return without_skipped(state, skips) if skips else state
    missed = state.missed
    if old and new and old.runs_however_late and (was_active or old.runs_paused_times):
        is_like_before = new.runs_however_late and (
            new.runs_paused_times if old.runs_paused_times else will_be_active
        )
        if old.rule == new.rule and is_like_before:
            return state
        is_postponed = not old.keeps_overdue_times and any(
            state.settled_unix_ms < moved.was_unix_ms <= now_unix_ms < moved.due_unix_ms
            for moved in occurrences
        )
        if new.overlap is not Overlap.CANCEL_OLD and not is_postponed:
            state = _queue_until(state, old.rule, now_unix_ms)
        if len(state.owed) >= SPANS_MAX:
            raise Refused(f"runs of {SPANS_MAX} earlier rules are pending; let them run first")
    if (
        old is not None
        and new is not None
        and old.rule == new.rule
        and was_active == will_be_active
    ):
        return state
    # The old rule's undecided times up to now will never run.
    if old is not None and (was_active or old.runs_paused_times):
        missed += count_due_times(old.rule, state.settled_unix_ms, now_unix_ms)
    # Never go back: if the editor's clock is behind the steward's, runs would start twice.
    settled_unix_ms = max(state.settled_unix_ms, now_unix_ms)
    state = msgspec.structs.replace(state, settled_unix_ms=settled_unix_ms, missed=missed)
    if old is None or new is None or old.rule == new.rule:
        return state
    return _join_intervals(state, old, new.rule)


def _changes_only_other_days(
    old: Schedule, new: Schedule, state: ScheduleState, now_unix_ms: int
) -> bool:
    """Tell whether an edit, such as a skip or a holiday, lets overdue runs still start."""
    changes_only_rule = old.rule != new.rule and (old.paused, old.overlap) == (
        new.paused,
        new.overlap,
    )
    is_pausing = paused_until(new.rule, now_unix_ms) not in (
        None,
        paused_until(old.rule, now_unix_ms),
    )
    return (
        changes_only_rule
        and not is_pausing
        and (
            only_adds_skips(old.rule, new.rule, state.settled_unix_ms)
            or agree_until(old.rule, new.rule, state.settled_unix_ms, now_unix_ms)
        )
    )


def _drop_unwanted_waiting(state: ScheduleState, new: Schedule | None) -> ScheduleState:
    """Drop the waiting runs that a removal or the new overlap policy does not allow."""
    if new is None or new.overlap is Overlap.CANCEL_OLD:
        state = with_only_first_waiting(state)
    may_wait = state.holder or len(list(islice(waiting_times(state), 2))) > 1
    if state.owed and (new is None or (new.overlap is Overlap.SKIP and not may_wait)):
        return msgspec.structs.replace(
            _count_overlap(state, first_waiting(state)), owed=(), asked_to_end=""
        )
    return state


def _queue_until(state: ScheduleState, rule: Rule, until_unix_ms: int) -> ScheduleState:
    """Return the state with all undecided times up to `until_unix_ms` waiting to run."""
    first = next_due(rule, state.settled_unix_ms)
    if first is None or first > until_unix_ms:
        return state
    last = previous_due(rule, until_unix_ms + 1) or first
    return msgspec.structs.replace(with_waiting(state, rule, first, last), settled_unix_ms=last)


def _plan_queue_all(
    schedule: Schedule, state: ScheduleState, active_run: str | None, now_unix_ms: int
) -> Plan:
    """Plan a `QUEUE_ALL` step: start the oldest ready time, or queue all behind the run."""
    times = _ready_times(schedule, state, now_unix_ms)
    if not times:
        return Plan(state)
    if active_run is None:
        new_state = msgspec.structs.replace(state, settled_unix_ms=times[0])
        return Plan(new_state, (interval_of(state, schedule.rule, times[0], Cause.DUE),))
    return Plan(
        _queue_until(state, schedule.rule, max(times[-1], now_unix_ms - schedule.jitter_ms))
    )


def _plan_merge(
    schedule: Schedule,
    old_state: ScheduleState,
    active_run: str | None,
    now_unix_ms: int,
    *,
    is_awaited: bool,
) -> Plan | None:
    """Plan a `MERGE` step: let all ready times wait, and start one run for the oldest of them."""
    state = _reset_if_settled_ahead(old_state, now_unix_ms)
    if times := _ready_times(schedule, state, now_unix_ms):
        state = _queue_until(state, schedule.rule, max(times[-1], now_unix_ms - schedule.jitter_ms))
    if active_run is not None or not state.owed:
        return Plan(state) if state != old_state else None
    state, interval = take_merged(state, schedule, is_awaited=is_awaited)
    cause = Cause.BUFFERED if old_state.owed else Cause.DUE
    state = msgspec.structs.replace(state, asked_to_end="", skipped_in_a_row=0)
    return Plan(state, (msgspec.structs.replace(interval, cause=cause),))


def _join_intervals(state: ScheduleState, schedule: Schedule, new_rule: Rule) -> ScheduleState:
    """Let the first interval of a new rule begin where the last one of the old rule ends."""
    if not (state.firings or state.owed or schedule.needs_every_run):
        return state  # the old rule has had no interval
    old_rule = unpaused(schedule.rule)
    new_rule = unpaused(new_rule)
    settled_unix_ms = state.settled_unix_ms
    next_interval = state.coming
    last_interval_end = previous_due(old_rule, settled_unix_ms + 1)
    first_due = next_due(new_rule, settled_unix_ms)
    if next_interval is not None and next_interval.due_unix_ms == next_due(
        old_rule, settled_unix_ms
    ):
        # The old rule was never due, so keep the end of the rule before it.
        last_interval_end = next_interval.previous_unix_ms
    next_interval = (
        Interval(first_due, Cause.DUE, previous_unix_ms=last_interval_end)
        if last_interval_end and first_due
        else None
    )
    return msgspec.structs.replace(state, coming=next_interval)


def new_deadlines(
    schedule: Schedule, before: ScheduleState, after: ScheduleState
) -> list[Deadline]:
    """Return the deadlines of the times that a step decides, at most the last `DUE_TIMES_MAX`."""
    deadlines: list[Deadline] = []
    later_unix_ms = after.settled_unix_ms + 1
    for _ in range(DUE_TIMES_MAX if schedule.deadlines else 0):
        due = previous_due(schedule.rule, later_unix_ms)
        if due is None or due <= before.settled_unix_ms:
            break
        for kind, text in schedule.deadlines.items():
            at_unix_ms = resolve_relative(text, due, schedule.rule.zone)
            if at_unix_ms == due:  # "by 03:00" for a run at 03:00 means the next day
                at_unix_ms = resolve_relative(text, due + 1, schedule.rule.zone)
            deadlines.append(Deadline(schedule.name, kind, at_unix_ms, due, before.firings))
        later_unix_ms = due
    return deadlines


def _plan_backfill_step(
    schedule: Schedule, state: ScheduleState, backfill: Backfill, running: int
) -> Plan | None:
    """Return the next step of a backfill; None if it has to wait."""
    capacity = _backfill_capacity(schedule, state, backfill, running)
    capacity = 1 if capacity > 1 and is_large(schedule) else capacity
    intervals = tuple(islice(pending_backfill_intervals(backfill, schedule.rule), max(capacity, 1)))
    if not intervals:
        # Keep a limited backfill until its last runs have ended. A plan without it deletes it.
        is_running = backfill.max_running and running and state.is_last_run_for_the_past
        return None if is_running else Plan(state)
    return (
        Plan(state, intervals, backfill=advance_backfill(backfill, intervals)) if capacity else None
    )


def _backfill_capacity(
    schedule: Schedule, state: ScheduleState, backfill: Backfill, running: int
) -> int:
    """Return how many runs a backfill may start now."""
    if backfill.paused:
        return 0
    if not backfill.max_running:
        return DUE_TIMES_MAX
    is_due_waiting = state.owed and not schedule.paused
    if running and (is_due_waiting or not state.is_last_run_for_the_past):
        return 0
    return min(max(backfill.max_running - running, 0), DUE_TIMES_MAX)


def _reset_if_settled_ahead(state: ScheduleState, now_unix_ms: int) -> ScheduleState:
    """Reset `settled_unix_ms` to now if a wrong clock has put it far into the future."""
    if not is_settled_ahead(state, now_unix_ms):
        return state
    return msgspec.structs.replace(state, settled_unix_ms=now_unix_ms)


def _decide_ready_times(
    schedule: Schedule, state: ScheduleState, active_run: str | None, now_unix_ms: int
) -> Plan:
    """Decide whether each ready time runs, waits, is overlapped or is missed, oldest first."""
    # This comes first, so that an outage with thousands of missed times takes a single step.
    old_state = state
    state = _miss_times_beyond_catch_up(schedule, state, now_unix_ms)
    times = _ready_times(schedule, state, now_unix_ms)
    if schedule.catch_up is CatchUp.LATEST and len(times) > 1:
        state = msgspec.structs.replace(
            state, missed=state.missed + len(times) - 1, settled_unix_ms=times[-2]
        )
        # If the list was cut off at DUE_TIMES_MAX, its last time may not be the latest.
        times = times[-1:] if len(times) < DUE_TIMES_MAX else []
    missed_unix_ms = state.settled_unix_ms if state.missed > old_state.missed else 0
    starts: list[Interval] = []
    is_occupied = active_run is not None
    overlap = schedule.overlap
    if overlap is Overlap.SKIP and is_occupied and state.is_last_run_for_the_past:
        overlap = Overlap.QUEUE
    for due in times:
        if starts and schedule.overlap is Overlap.ALLOW and is_large(schedule):
            break
        state = msgspec.structs.replace(state, settled_unix_ms=due)
        late_ms = now_unix_ms - jittered_unix_ms(schedule, due)
        # A run that would only expire must not take the place of a later run that is in time.
        would_displace_later_run = 0 < schedule.expires_ms < late_ms and due != times[-1]
        if late_ms > schedule.catch_up_ms or (
            would_displace_later_run and overlap is not Overlap.ALLOW
        ):
            state = msgspec.structs.replace(state, missed=state.missed + 1)
            missed_unix_ms = due
        elif schedule.overlap is Overlap.ALLOW or not is_occupied:
            starts.append(interval_of(state, schedule.rule, due, Cause.DUE))
            is_occupied = True
            state = msgspec.structs.replace(state, skipped_in_a_row=0)
        elif not starts and _is_delayed_by_past_run(schedule, state, due):
            state = with_waiting(state, schedule.rule, due, due)
        else:
            holder = state.holder if state.is_last_run_for_the_past else None
            state = msgspec.structs.replace(state, holder=holder)
            state = _apply_overlap_policy(overlap, state, schedule.rule, due)
    return Plan(state, tuple(starts), missed_unix_ms=missed_unix_ms)


def _is_delayed_by_past_run(schedule: Schedule, state: ScheduleState, due_unix_ms: int) -> bool:
    """Tell whether only runs for the past keep a scheduled time from starting.

    A "run for the past" is one that was requested for an earlier time, as by a backfill.
    """
    holder = state.holder
    if holder is None or schedule.overlap is Overlap.CANCEL_OLD or len(state.owed) >= SPANS_MAX:
        return False
    # A run that has lasted a whole interval would overlap even if it had started on time.
    return holder.is_for_the_past or (
        holder.fired_unix_ms > interval_start(schedule.rule, due_unix_ms)
    )


def _apply_overlap_policy(
    overlap: Overlap, state: ScheduleState, rule: Rule, due_unix_ms: int
) -> ScheduleState:
    """Drop or queue a scheduled time that arrives while the previous run is unfinished."""
    if overlap is Overlap.SKIP or (state.owed and overlap is not Overlap.CANCEL_OLD):
        return _count_overlap(state, due_unix_ms)
    if state.owed:
        state = without_first_waiting(_count_overlap(state, first_waiting(state)))
    return with_waiting(state, rule, due_unix_ms, due_unix_ms)


def _count_overlap(state: ScheduleState, due_unix_ms: int) -> ScheduleState:
    return msgspec.structs.replace(
        state,
        skipped=state.skipped + 1,
        skipped_in_a_row=state.skipped_in_a_row + 1,
        last_skipped_unix_ms=due_unix_ms,
    )


def _miss_times_beyond_catch_up(
    schedule: Schedule, state: ScheduleState, now_unix_ms: int
) -> ScheduleState:
    """Count all scheduled times older than the catch-up period as missed."""
    # Allow for the largest jitter, so that no run is dropped that could still start in time.
    horizon = now_unix_ms - schedule.catch_up_ms - schedule.jitter_ms - 1
    missed = count_due_times(schedule.rule, state.settled_unix_ms, horizon)
    if not missed:
        return state
    return msgspec.structs.replace(state, settled_unix_ms=horizon, missed=state.missed + missed)


def _ready_times(schedule: Schedule, state: ScheduleState, now_unix_ms: int) -> list[int]:
    """Return up to `DUE_TIMES_MAX` undecided times whose jitter has elapsed, earliest first."""
    ready_times: list[int] = []
    for due in dues(schedule.rule, state.settled_unix_ms, now_unix_ms):
        if len(ready_times) == DUE_TIMES_MAX or jittered_unix_ms(schedule, due) > now_unix_ms:
            break
        ready_times.append(due)
    return ready_times
