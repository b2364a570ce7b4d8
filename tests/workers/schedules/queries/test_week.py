"""Ranges of days, folded times, and what the calendar shows after a holiday or an outage."""

import pytest

from coord.errors import Misuse
from coord.workers import App, Kit, Pipeline, Stage, listed

app = App()
RANGE = {"day": "2031-03-28", "last_day": "2031-03-31", "zone": "Europe/Berlin"}  # summer time


@app.job(name="push", queue="push", retry_for=600, total_limit=600)
async def push(is_down: bool = False) -> None:
    if is_down:
        raise ConnectionError("the provider answered 503")


@pytest.fixture
def kit():
    with Kit(app, start="2031-03-28T00:00:00Z") as entered:
        yield entered


def add_nightly():
    pipeline = Pipeline("nightly", (Stage("report", listed(push.call())),))
    app.schedule("nightly", "0 8 * * *", pipeline, overlap="queue_all")


def test_a_folded_range_has_the_lines_of_its_days(kit):
    for number in range(5):
        app.schedule(f"p{number}", f"0 {8 if number else 22} * * *", push.call())
    add_nightly()
    kit.advance(hours=33)
    days = [
        kit.schedules.day(f"2031-03-{day}", "Europe/Berlin", totals=True) for day in range(28, 32)
    ]
    lines = []
    after = ""
    for _ in range(7):
        page = kit.schedules.day(**RANGE, fold=True, totals=True, limit=1, after=after)
        lines += page.due_times
        after = page.after
        for group in page.groups:
            assert group.runs == {"push": 4, "pipeline nightly": 1}
            lines += kit.schedules.day(**RANGE, at_unix_ms=group.at_unix_ms).due_times
    assert (lines, after) == ([line for day in days for line in day.due_times], "")
    assert page.day_totals == {str(day.day): day.totals for day in days}
    assert page.totals == {"planned": 12, "done": 11}


@pytest.mark.parametrize("last_day", ["2031-03-27", "2031-04-28"])
def test_an_invalid_range_is_rejected(kit, last_day):
    with pytest.raises(Misuse, match="31 days"):
        kit.schedules.day("2031-03-28", last_day=last_day)


def test_a_skipped_night_is_missing_until_it_is_sent(kit):
    def holes():
        return [record.due.day for record in kit.schedules.intervals("nightly", holes=True)]

    add_nightly()
    nights = [line.occurrence for line in kit.schedules.day(**RANGE).due_times]
    kit.schedules.act_on_occurrences("skip", nights[1:])
    kit.schedules.act_on_occurrences("restore", nights[2])
    kit.advance(days=3)
    assert holes() == [29]
    assert kit.schedules.act_on_occurrences("send", nights[1]).done
    kit.advance(minutes=1)
    assert holes() == []


@pytest.mark.parametrize("is_queue_paused", [False, True])
def test_a_push_that_reaches_its_total_limit_shows_its_last_error(kit, is_queue_paused):
    app.schedule("lunch", "1 0 * * *", push.call(is_down=True))
    kit.advance(minutes=2)
    if is_queue_paused:
        app.jobs.pause("push")
    kit.advance(minutes=20)
    app.jobs.resume("push")
    kit.run()
    assert len(kit.jobs("push")) == 1
    (line,) = kit.schedules.day().due_times
    assert (line.outcome, line.note) == ("failed", "ConnectionError: the provider answered 503")


def test_a_time_that_an_edit_has_removed_is_marked(kit):
    app.schedule("lunch", "0 9,18 * * *", push.call())
    kit.schedules.edit("lunch", cron="0 9 * * *")
    assert [line.is_dropped for line in kit.schedules.day().due_times] == [False, True]


def test_selecting_missed_occurrences_omits_a_removed_time(kit):
    app.schedule("lunch", "0 9,18 * * *", push.call())
    kit.schedules.edit("lunch", cron="0 9 * * *")
    missed = kit.schedules.day(outcomes=["missed"], totals=True)
    assert not missed.due_times
    assert missed.totals == {"planned": 1, "skipped": 1}
    (removed,) = kit.schedules.day(outcomes=["skipped"]).due_times
    assert removed.is_dropped
