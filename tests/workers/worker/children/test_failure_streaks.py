"""A child is due after three failures over five minutes, and less often if that does not help."""

import pytest

from coord.workers.worker.children.failure_streaks import Streak


@pytest.mark.parametrize(
    ("times_s", "is_due"), [((0, 1, 300), True), ((0, 900), False), (range(300), False)]
)
def test_both_the_number_and_the_duration_of_the_failures_count(times_s, is_due):
    streak = Streak()
    for time_s in times_s:
        streak.add_failure(time_s)
    assert streak.is_due is is_due


def test_the_interval_doubles_up_to_an_hour_and_is_then_forgotten():
    streak = Streak()
    intervals_s = []
    for now_s in range(0, 12_000, 10):
        streak.add_failure(now_s)
        if streak.is_due:
            intervals_s.append(now_s - streak.first_s)
            streak.note_recycling()
    assert intervals_s == [300, 600, 1200, 2400, 3600, 3600]
    streak.add_failure(30_000)
    assert streak.recyclings == 0
