"""Rules that repeat in local time, compared with `dateutil.rrule`."""

import random
from datetime import datetime, timedelta
from itertools import islice, pairwise

import pytest
from dateutil import rrule

from coord.errors import Misuse
from coord.workers import Recurring
from coord.workers.formatting.schedule_text import rule_words
from coord.workers.functions.catalog import Catalog
from coord.workers.jobs.calls.checks import UNIX_MS_MAX
from coord.workers.schedules.checks import check_schedule
from coord.workers.schedules.settings import checked_settings, settings_of, with_settings
from coord.workers.timetable.times import dues, iso, next_due, previous_due
from coord.workers.timetable.zones import find_zone

ZONES = ("UTC", "Europe/London", "America/New_York", "Australia/Lord_Howe", "Asia/Kathmandu")
FREQUENCIES = {"days": rrule.DAILY, "weeks": rrule.WEEKLY, "months": rrule.MONTHLY}


def first_times(rule, count):
    return [iso(due, rule.zone) for due in islice(dues(rule, 0, UNIX_MS_MAX), count)]


def schedule_with(old=None, **settings):
    schedule = with_settings("s", old, checked_settings({"job": "f", **settings}), Catalog())
    check_schedule(schedule)
    return schedule


def test_recurring_rules_agree_with_dateutil():
    chance = random.Random(1)
    for _ in range(300):
        start = datetime.fromisoformat("2027-01-01") + timedelta(
            days=chance.randrange(1500), minutes=chance.randrange(3 * 60, 25 * 60)
        )
        unit = chance.choice([*FREQUENCIES])
        rule = Recurring(chance.randint(1, 14), unit, start, chance.choice(ZONES))
        last_day = {"bymonthday": (start.day, -1), "bysetpos": 1} if unit == "months" else {}
        aware = start.replace(tzinfo=find_zone(rule.zone))
        reference = rrule.rrule(FREQUENCIES[unit], aware, rule.interval, count=30, **last_day)
        expected = [round(time.timestamp()) * 1000 for time in reference]
        assert [*dues(rule, 0, expected[-1])] == expected, rule
        for earlier, later in pairwise(expected):
            assert next_due(rule, chance.randrange(earlier, later)) == later, rule
            assert next_due(rule, later - 1) == later, rule
        assert previous_due(rule, expected[-1]) == expected[-2], rule


def test_the_31st_becomes_the_last_day_of_shorter_months():
    rule = Recurring(1, "months", "2028-01-31T18:00")
    assert [time[5:10] for time in first_times(rule, 4)] == ["01-31", "02-29", "03-31", "04-30"]
    assert "day 31 (or the last day of a shorter month) at 18:00" in rule_words(rule)


def test_a_skipped_or_repeated_local_time_is_due_once():
    spring = Recurring(1, "days", "2027-03-28T02:30", "Europe/Berlin")
    assert first_times(spring, 2) == ["2027-03-28T03:00:00+02:00", "2027-03-29T02:30:00+02:00"]
    autumn = Recurring(1, "days", "2027-10-31T02:30", "Europe/Berlin")
    assert first_times(autumn, 2) == ["2027-10-31T02:30:00+02:00", "2027-11-01T02:30:00+01:00"]


@pytest.mark.parametrize("unit", FREQUENCIES)
def test_a_rule_ends_with_the_calendar(unit):
    assert len(first_times(Recurring(100, unit, "9999-12-01T00:00"), 5)) == 1


def test_settings_change_one_part_of_the_rule():
    old = schedule_with(repeat="Fortnightly", start="2027-03-02 18:00")
    assert old.rule == Recurring(2, "weeks", "2027-03-02T18:00:00")
    assert with_settings("s", None, settings_of(old), Catalog()) == old
    assert schedule_with(old, repeat="1 year").rule == Recurring(12, "months", old.rule.start)
    assert schedule_with(old, start="2027-03-03").rule == Recurring(2, "weeks", "2027-03-03")
    assert schedule_with(old, zone="Asia/Tokyo").rule.start == old.rule.start
    as_json = {"type": "recurring", "interval": 2, "unit": "weeks", "start": "2027-03-02T18:00"}
    assert schedule_with(rule=as_json) == old


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({"repeat": "1M", "start": "2027-03-02"}, "its unit"),
        ({"repeat": "14", "start": "2027-03-02"}, "its unit"),
        ({"repeat": "0 days", "start": "2027-03-02"}, "1 to 3650"),
        ({"repeat": "1 week", "start": "2027-03-02T18:00Z"}, "time zone separately"),
        ({"repeat": "1 week"}, "needs start"),
        ({"every": "2 weeks"}, "use repeat"),
        ({"every": "14d", "start": "2027-03-02"}, "start needs repeat"),
    ],
)
def test_invalid_settings_say_what_to_write(settings, message):
    with pytest.raises(Misuse, match=message):
        schedule_with(**settings)
