"""Decides the next step of a schedule. Pure functions.

Every due time is decided once, in order: it is fired, buffered, skipped or missed. The decision
comes with the new state, which is written in the same transaction.
"""

from itertools import islice

import msgspec
from attrs import frozen

from coord.workers.schedules.schedule import Backfill, CatchUp, Cause, Overlap, Schedule, State
from coord.workers.schedules.times import count_dues, dues, fire_unix_ms, next_due

DUES_MAX = 32  # decided in one step; the rest follows in the next
AHEAD_MS_MAX = 600_000  # clocks differ by less; times settled further ahead came from a wrong clock


@frozen
class Fire:
    """A job to enqueue."""

    due_unix_ms: int
    cause: Cause


@frozen
class Plan:
    """One step of a schedule.

    Attributes:
        state: the state afterwards.
        fires: the jobs to enqueue.
        cancel: whether to cancel the previous job, which has not ended.
        backfill: the rest of the current backfill, None if it is done; unchanged if this step is
            not part of it.
    """

    state: State
    fires: tuple[Fire, ...] = ()
    cancel: bool = False
    backfill: Backfill | None = None


def plan(
    schedule: Schedule,
    state: State,
    standing: str | None,
    backfill: Backfill | None,
    now_unix_ms: int,
) -> Plan | None:
    """Return the next step of a schedule; None if there is nothing to do.

    Args:
        schedule: the schedule.
        state: its state so far.
        standing: its job that has not ended; None if there is none, or if overlap is allowed.
        backfill: the requested backfill, if any.
        now_unix_ms: the current time.
    """
    if backfill is not None:
        return _fill(schedule, state, backfill)
    if schedule.paused:
        return None
    if state.buffered_unix_ms and (standing is None or schedule.overlap is Overlap.ALLOW):
        after = msgspec.structs.replace(state, buffered_unix_ms=0, asked_to_end="")
        return Plan(after, (Fire(state.buffered_unix_ms, Cause.BUFFERED),))
    decided = _decide(schedule, _put_right(state, now_unix_ms), standing, now_unix_ms)
    after = decided.state
    # A pipeline is asked again at each due time, as its clean-up may be waiting for ever.
    is_asked_again = bool(schedule.pipeline) and after.buffered_unix_ms != state.buffered_unix_ms
    cancel = (
        standing is not None
        and schedule.overlap is Overlap.CANCEL_OLD
        and after.buffered_unix_ms > 0
        and (after.asked_to_end != str(standing) or is_asked_again)
    )
    if cancel:
        after = msgspec.structs.replace(after, asked_to_end=str(standing))
    return Plan(after, decided.fires, cancel) if after != state else None


def wake_unix_ms(schedule: Schedule, state: State) -> int | None:
    """Return when the next due time fires; None for never."""
    if schedule.paused:
        return None
    due = next_due(schedule.rule, state.settled_unix_ms)
    return None if due is None else fire_unix_ms(schedule, due)


def is_settled_ahead(state: State, now_unix_ms: int) -> bool:
    """Tell whether due times are settled so far in the future that a clock must have been wrong.

    Nothing would be due until then; the steward corrects this when it next checks the schedule.
    """
    return state.settled_unix_ms > now_unix_ms + AHEAD_MS_MAX


def after_edit(
    old: Schedule | None, state: State | None, new: Schedule | None, now_unix_ms: int
) -> State:
    """Return the state to write with an edit.

    A rule applies from its own edit until the next one. Earlier due times that have not fired are
    missed, and there are no due times during a pause.

    Args:
        old: the schedule before the edit; None if there was none.
        state: the state before the edit, which may exist without a schedule.
        new: the schedule after the edit; None if it is removed.
        now_unix_ms: the time of the edit.
    """
    if state is None:
        return State(settled_unix_ms=now_unix_ms)
    was, will_be = old is not None and not old.paused, new is not None and not new.paused
    if state.buffered_unix_ms and (new is None or new.overlap is Overlap.SKIP):
        skipped = state.skipped + 1
        state = msgspec.structs.replace(state, buffered_unix_ms=0, asked_to_end="", skipped=skipped)
    if old is not None and new is not None and old.rule == new.rule and was == will_be:
        return state
    missed = state.missed
    if old is not None and was:
        missed += count_dues(old.rule, state.settled_unix_ms, now_unix_ms)
    # Never back: if the editor's clock is behind the steward's, due times would fire twice.
    settled_unix_ms = max(state.settled_unix_ms, now_unix_ms)
    return msgspec.structs.replace(state, settled_unix_ms=settled_unix_ms, missed=missed)


def _fill(schedule: Schedule, state: State, backfill: Backfill) -> Plan:
    times = dues(schedule.rule, backfill.after_unix_ms, backfill.until_unix_ms)
    some = tuple(islice(times, DUES_MAX))
    left = msgspec.structs.replace(backfill, after_unix_ms=some[-1]) if some else None
    return Plan(state, tuple(Fire(due, Cause.BACKFILL) for due in some), backfill=left)


def _put_right(state: State, now_unix_ms: int) -> State:
    """Correct a state that a clock far ahead has settled for the future."""
    if not is_settled_ahead(state, now_unix_ms):
        return state
    return msgspec.structs.replace(state, settled_unix_ms=now_unix_ms)


def _decide(schedule: Schedule, state: State, standing: str | None, now_unix_ms: int) -> "Plan":
    """Decide the due times up to now, or the first ones of them."""
    # First, so that a long outage with thousands of due times costs a single step.
    state = _miss_what_is_long_past(schedule, state, now_unix_ms)
    times = _ripe(schedule, state, now_unix_ms)
    if schedule.catch_up is CatchUp.LATEST and len(times) > 1:
        state = msgspec.structs.replace(
            state, missed=state.missed + len(times) - 1, settled_unix_ms=times[-2]
        )
        # If there may be more due times than were read, the last of these may not be the latest.
        times = times[-1:] if len(times) < DUES_MAX else []
    fires: list[Fire] = []
    occupied = standing is not None
    for due in times:
        state = msgspec.structs.replace(state, settled_unix_ms=due)
        if fire_unix_ms(schedule, due) < now_unix_ms - schedule.catch_up_ms:
            state = msgspec.structs.replace(state, missed=state.missed + 1)
        elif schedule.overlap is Overlap.ALLOW or not occupied:
            fires.append(Fire(due, Cause.DUE))
            occupied = True
        else:
            state = _give_way(schedule, state, due)
    return Plan(state, tuple(fires))


def _give_way(schedule: Schedule, state: State, due_unix_ms: int) -> State:
    """Settle a due time when the previous job has not ended."""
    replaces = schedule.overlap is Overlap.CANCEL_OLD
    if schedule.overlap is Overlap.SKIP or (state.buffered_unix_ms and not replaces):
        return msgspec.structs.replace(state, skipped=state.skipped + 1)
    skipped = state.skipped + (1 if state.buffered_unix_ms else 0)
    return msgspec.structs.replace(state, buffered_unix_ms=due_unix_ms, skipped=skipped)


def _miss_what_is_long_past(schedule: Schedule, state: State, now_unix_ms: int) -> State:
    """Settle due times that are too old to be made up for, however many there are."""
    # With the largest jitter, so that no due time is given up that may still fire in time.
    horizon = now_unix_ms - schedule.catch_up_ms - schedule.jitter_ms - 1
    missed = count_dues(schedule.rule, state.settled_unix_ms, horizon)
    if not missed:
        return state
    return msgspec.structs.replace(state, settled_unix_ms=horizon, missed=state.missed + missed)


def _ripe(schedule: Schedule, state: State, now_unix_ms: int) -> list[int]:
    """Return the due times to decide now, earliest first."""
    ripe: list[int] = []
    for due in dues(schedule.rule, state.settled_unix_ms, now_unix_ms):
        if len(ripe) == DUES_MAX or fire_unix_ms(schedule, due) > now_unix_ms:
            break
        ripe.append(due)
    return ripe
