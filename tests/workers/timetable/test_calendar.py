"""Calendars, zones of intervals, and cron lines as other schedulers accept them."""

import sys
from datetime import date, timedelta
from itertools import islice, pairwise

import pytest

from coord.errors import Misuse
from coord.workers.formatting.schedule_text import rule_words
from coord.workers.schedules.checks import check_rule
from coord.workers.schedules.schedule import Cron, Every, Once, rule_of
from coord.workers.timetable.calendar import Calendar, as_stored
from coord.workers.timetable.cron_syntax import debian_line
from coord.workers.timetable.times import dues, iso, parse_time, previous_due

DAY_MS = 86_400_000


def _times(rule, start, count):
    found = islice(dues(rule, parse_time(start, rule.zone), 2**63), count)
    return [iso(due, rule.zone)[5:16] for due in found]


def test_days_are_those_of_the_zone_and_both_bounds_are_included():
    calendar = Calendar(date(2027, 3, 1), date(2027, 3, 4), (date(2027, 3, 2),))
    rule = Cron("30 0 * * *", "Europe/Berlin", calendar)
    assert _times(rule, "2001-01-01", 9) == ["03-01T00:30", "03-03T00:30", "03-04T00:30"]


@pytest.mark.parametrize(
    ("region", "start", "days"),
    [
        ("", "2026-12-31", ["12-31", "01-01", "01-04", "01-05"]),
        ("de-by", "2026-12-31", ["12-31", "01-04", "01-05", "01-07"]),
        ("IL", "2026-12-31", ["12-31", "01-03", "01-04", "01-05"]),
        ("NYSE", "2027-03-24", ["03-24", "03-25", "03-29", "03-30"]),
    ],
)
def test_working_days_are_stored_so_that_stewards_need_no_package(region, start, days, monkeypatch):
    pytest.importorskip("holidays")
    calendar = as_stored(Calendar(holidays=region, working_days=True))
    monkeypatch.delattr("coord.workers.timetable.calendar._look_up")
    assert [each[:5] for each in _times(Cron("0 9 * * *", "UTC", calendar), start, 4)] == days


def test_a_wrong_calendar_is_refused_with_its_cause(monkeypatch):
    pytest.importorskip("holidays")
    with pytest.raises(Misuse, match="'DE-XX': unknown"):
        as_stored(Calendar(holidays="DE-XX"))
    with pytest.raises(Misuse, match="before first_day"):
        check_rule(Every(interval_ms=DAY_MS, calendar=Calendar(date(2027, 1, 2), date(2027, 1, 1))))
    monkeypatch.setitem(sys.modules, "holidays", None)
    with pytest.raises(Misuse, match="holidays 'FR' needs"):
        as_stored(Calendar(holidays="FR"))


def test_a_rule_that_only_names_days_off_is_never_due():
    assert _times(Cron("0 9 * * SAT", calendar=Calendar(working_days=True)), "2027-01-01", 1) == []


def test_a_given_zone_is_used_or_refused():
    assert _times(rule_of(Cron("0 7 * * *"), "Asia/Tokyo"), "2027-01-01", 1) == ["01-01T07:00"]
    daily = rule_of(timedelta(days=1), "Asia/Tokyo")
    assert iso(next(dues(daily, parse_time("2027-01-01"), 2**63))) == "2027-01-01T15:00:00Z"
    with pytest.raises(Misuse, match="the rule has Europe/Rome"):
        rule_of(Cron("0 7 * * *", "Europe/Rome"), "Asia/Tokyo")


@pytest.mark.parametrize(
    ("line", "meant"),
    [
        ("0 9 * * fri-MON", "0 9 * * 5,6,0,1"),
        ("0 9 * * SAT-SUN", "0 9 * * 6,0"),
        ("0 22-2 * NOV-FEB *", "0 22,23,0,1,2 * 11,12,1,2 *"),
        ("0 12,21-3/2 * * *", "0 12,21,23,1,3 * * *"),
        ("0 0 9 ? * MON", "0 0 9 * * MON"),
    ],
)
def test_ranges_wrap_and_a_question_mark_is_any_day(line, meant):
    check_rule(Cron(line))
    assert debian_line(line) == meant
    assert _times(Cron(line), "2027-01-01", 9) == _times(Cron(meant), "2027-01-01", 9)


@pytest.mark.parametrize(
    "rule",
    [
        Cron("30 2 * * *", "Europe/Berlin", Calendar(working_days=True)),
        Cron("*/20 2 * * *", "Europe/Berlin"),
        Every(interval_ms=100),
    ],
)
def test_the_previous_scheduled_time_is_the_one_before(rule):
    for earlier, later in pairwise(islice(dues(rule, parse_time("2026-10-22"), 2**63), 20)):
        assert previous_due(rule, later) == earlier
    assert previous_due(Once(5_000), 5_000) is None


def test_the_words_for_six_fields_are_true():
    assert rule_words(Cron("0 15 * * * *")) == "At minute 15 of every hour, UTC"
    assert rule_words(Every(interval_ms=90_500)) == "Every 90.5 s, UTC"
