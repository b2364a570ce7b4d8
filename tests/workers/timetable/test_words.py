"""Cron lines in English."""

import pytest

from coord.workers.timetable.cron_syntax import line_in_words


@pytest.mark.parametrize(
    ("day", "words"),
    [
        (12, "12th day of every month"),
        (22, "22nd day of every month"),
        (29, "29th day of every month that has one"),
        (31, "31st day of every month that has one"),
    ],
)
def test_a_day_of_the_month_is_described_in_words(day, words):
    assert line_in_words(f"0 9 {day} * *").endswith(words)
