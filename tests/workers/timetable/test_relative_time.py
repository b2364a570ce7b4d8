"""Times that count from a due time."""

import pytest

from coord.errors import Misuse
from coord.workers import RunTime
from coord.workers.jobs.job import Job
from coord.workers.schedules.schedule import Cron, Schedule
from coord.workers.timetable.relative_time import parse_relative, relative_text

RULE = Cron("@daily")


@pytest.mark.parametrize(("typed", "meant"), [(7.30, "07:30"), (7.0, "07:00"), (23.05, "23:05")])
def test_a_time_of_day_with_a_full_stop_is_not_taken_for_seconds(typed, meant) -> None:
    for use in (relative_text, RunTime, lambda at: Schedule("a", Job("a"), RULE, finish_by=at)):
        with pytest.raises(Misuse, match=meant):
            use(typed)
    with pytest.raises(Misuse, match="write a time of day"):
        parse_relative("finish_by", f"{typed:.2f}")


def test_other_numbers_are_seconds() -> None:
    assert [parse_relative("", relative_text(each)) for each in (7, 90.5)] == [7_000, 90_500]
