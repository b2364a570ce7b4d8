"""Decisions about schedules, without a store: every due time is settled once, in order."""

from typing import Any

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from coord.workers.jobs.job import Job, JobId
from coord.workers.schedules.schedule import (
    Backfill,
    CatchUp,
    Cause,
    Every,
    Overlap,
    Owed,
    Schedule,
    ScheduleState,
)
from coord.workers.schedules.scheduler.pending_intervals import waiting_times
from coord.workers.schedules.scheduler.plan import (
    AHEAD_MS_MAX,
    DUE_TIMES_MAX,
    after_edit,
    plan,
    wake_unix_ms,
)
from coord.workers.timetable.intervals import Interval
from coord.workers.timetable.times import dues

SECONDLY = Schedule(
    "s", Job("f"), Every(interval_ms=1_000), overlap=Overlap.ALLOW, catch_up_ms=10_000
)
ACTIVE_RUN = JobId("q", "5" + "0" * 20)


def _with(**changes: Any) -> Schedule:
    return msgspec.structs.replace(SECONDLY, **changes)


def _owed(due: int) -> tuple[Owed, ...]:
    return (Owed(Interval(due, Cause.BUFFERED, 0, due - 1_000), due),) if due else ()


def test_nothing_is_to_do_before_the_next_scheduled_time() -> None:
    state = ScheduleState(5_000)
    assert plan(SECONDLY, state, None, None, 5_999) is None
    assert wake_unix_ms(SECONDLY, state) == 6_000
    made = plan(SECONDLY, state, None, None, 6_000)
    assert made is not None
    assert (made.starts, made.state) == (
        (Interval(6_000, Cause.DUE, 0, 5_000),),
        ScheduleState(6_000),
    )


def test_a_paused_schedule_has_nothing_to_do_and_no_time() -> None:
    paused = _with(paused=True)
    assert plan(paused, ScheduleState(0, owed=_owed(5)), None, None, 10**9) is None
    assert wake_unix_ms(paused, ScheduleState(0)) is None


@pytest.mark.parametrize(
    ("overlap", "buffered", "expected"),
    [
        (
            Overlap.SKIP,
            0,
            ScheduleState(6_000, skipped=1, skipped_in_a_row=1, last_skipped_unix_ms=6_000),
        ),
        (Overlap.QUEUE, 0, ScheduleState(6_000, owed=_owed(6_000))),
        (
            Overlap.QUEUE,
            4_000,
            ScheduleState(
                6_000,
                owed=_owed(4_000),
                skipped=1,
                skipped_in_a_row=1,
                last_skipped_unix_ms=6_000,
            ),
        ),
        (
            Overlap.CANCEL_OLD,
            0,
            ScheduleState(6_000, owed=_owed(6_000), asked_to_end=str(ACTIVE_RUN)),
        ),
        (
            Overlap.CANCEL_OLD,
            4_000,
            ScheduleState(
                6_000,
                owed=_owed(6_000),
                asked_to_end=str(ACTIVE_RUN),
                skipped=1,
                skipped_in_a_row=1,
                last_skipped_unix_ms=4_000,
            ),
        ),
    ],
)
def test_a_run_that_overlaps_the_previous_job_follows_the_overlap_policy(
    overlap: Overlap, buffered: int, expected: ScheduleState
) -> None:
    state = ScheduleState(5_000, owed=_owed(buffered))
    made = plan(_with(overlap=overlap), state, ACTIVE_RUN, None, 6_000)
    assert made is not None
    assert (made.starts, made.state) == ((), expected)
    assert made.cancel == (overlap is Overlap.CANCEL_OLD)


def test_a_job_is_asked_to_end_only_once() -> None:
    schedule = _with(overlap=Overlap.CANCEL_OLD)
    state = ScheduleState(5_000, owed=_owed(4_000), asked_to_end=str(ACTIVE_RUN))
    made = plan(schedule, state, ACTIVE_RUN, None, 6_000)
    assert made is not None
    assert not made.cancel
    assert plan(schedule, made.state, ACTIVE_RUN, None, 6_000) is None


def test_a_buffered_run_is_fired_first() -> None:
    schedule = _with(overlap=Overlap.QUEUE)
    state = ScheduleState(5_000, owed=_owed(4_000))
    made = plan(schedule, state, None, None, 9_000)
    assert made is not None
    assert (made.starts, made.state) == ((state.owed[0].first,), ScheduleState(5_000))


def test_a_backfill_goes_part_by_part_and_leaves_the_state_alone() -> None:
    backfill: Backfill | None = Backfill(0, 40_000)
    parts = []
    while backfill is not None:
        made = plan(SECONDLY, ScheduleState(90_000), None, backfill, 90_500)
        assert made is not None
        assert made.state == ScheduleState(90_000)
        parts.append(len(made.starts))
        backfill = made.backfill
    assert parts == [DUE_TIMES_MAX, 40 - DUE_TIMES_MAX, 0]


_policies = st.builds(
    _with,
    overlap=st.sampled_from(Overlap),
    catch_up=st.sampled_from(CatchUp),
    catch_up_ms=st.sampled_from([1_000, 10_000, 200_000]),
    jitter_ms=st.sampled_from([0, 300, 5_000]),
    rule=st.sampled_from(
        [Every(interval_ms=700), Every(interval_ms=1_000), Every(interval_ms=60_000)]
    ),
)


@given(_policies, st.booleans(), st.lists(st.integers(0, 150_000), min_size=1, max_size=6))
def test_step_by_step_every_scheduled_time_is_accounted_for_once(
    schedule: Schedule, stands: bool, waits: list[int]
) -> None:
    state, now, fired = ScheduleState(0), 0, list[int]()
    active_run = ACTIVE_RUN if stands and schedule.overlap is not Overlap.ALLOW else None
    for wait in waits:
        now += wait
        for _ in range(1_000):
            made = plan(schedule, state, active_run, None, now)
            if made is None:
                break
            assert made.state.settled_unix_ms >= state.settled_unix_ms
            for fire in made.starts:
                merged_from_unix_ms = fire.merged_from_unix_ms or fire.due_unix_ms
                fired += dues(schedule.rule, merged_from_unix_ms, fire.due_unix_ms)
                fired.append(merged_from_unix_ms)
            state = made.state
        else:
            pytest.fail("there is always something more to do")
        wake = wake_unix_ms(schedule, state)
        assert wake is not None
        assert wake > now
    settled = list(dues(schedule.rule, 0, state.settled_unix_ms))
    buffered = len(list(waiting_times(state)))
    assert len(fired) == len(set(fired))
    assert set(fired) <= set(settled)
    assert len(fired) + state.skipped + state.missed + buffered == len(settled)


# --- edits --------------------------------------------------------------------------------------


def test_an_edit_of_the_rule_counts_what_was_due_before_it_as_missed() -> None:
    new = _with(rule=Every(interval_ms=5_000))
    assert after_edit(SECONDLY, ScheduleState(5_000), new, 8_500) == ScheduleState(8_500, missed=3)


def test_an_edit_of_anything_else_leaves_the_state_alone() -> None:
    state = ScheduleState(5_000, firings=3)
    assert after_edit(SECONDLY, state, _with(priority=9), 8_500) == state


def test_runs_during_a_pause_do_not_count_as_missed() -> None:
    paused = _with(paused=True)
    state = after_edit(SECONDLY, ScheduleState(5_000), paused, 5_500)
    assert state == ScheduleState(5_500)
    assert after_edit(paused, state, SECONDLY, 99_000) == ScheduleState(99_000)


def test_an_editors_clock_never_moves_the_settled_time_back() -> None:
    assert after_edit(SECONDLY, ScheduleState(5_000), None, 1_000) == ScheduleState(5_000)
    assert after_edit(None, ScheduleState(5_000), SECONDLY, 1_000) == ScheduleState(5_000)


@pytest.mark.parametrize("new", [None, _with(overlap=Overlap.SKIP)])
def test_a_buffered_run_is_skipped_once_buffering_is_no_longer_allowed(
    new: Schedule | None,
) -> None:
    old = _with(overlap=Overlap.QUEUE)
    state = ScheduleState(5_000, owed=_owed(4_000), asked_to_end="x")
    assert after_edit(old, state, new, 5_000) == ScheduleState(
        5_000, skipped=1, skipped_in_a_row=1, last_skipped_unix_ms=4_000
    )


def test_times_settled_by_a_clock_hours_ahead_become_due_again() -> None:
    now, ahead = 1_000_000, 8 * 3_600_000
    made = plan(SECONDLY, ScheduleState(now + ahead, firings=3), None, None, now)
    assert made is not None
    assert (made.starts, made.state) == ((), ScheduleState(now, firings=3))
    assert wake_unix_ms(SECONDLY, made.state) == now + 1_000
    assert plan(SECONDLY, ScheduleState(now + AHEAD_MS_MAX), None, None, now) is None
