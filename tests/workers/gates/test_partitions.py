"""The names of partitions, and the dates and times that belong to a run."""

from datetime import UTC, date, datetime, timedelta
from itertools import pairwise
from zoneinfo import ZoneInfo

import pytest

from coord.errors import Misuse
from coord.workers import App
from coord.workers.gates.partitions import PartitionTally, Window
from coord.workers.jobs.fields.partition_names import partition_name
from coord.workers.jobs.lifecycle.partition_records import PartitionKeys
from coord.workers.jobs.run_info import RunInfo

BERLIN = ZoneInfo("Europe/Berlin")
KEYS = PartitionKeys(b"q/")


@pytest.mark.parametrize(
    ("day", "shop", "name"),
    [
        ("2026-03-02", 7, "2026-03-02/7"),
        ("2026-03-02/eu", "Köln", "2026-03-02/eu/Köln"),
        ("2026-03-02", "a/{b}", r"2026-03-02/a\x2f\x7bb\x7d"),
        ("2026-03-02T00:30+01:00", "a", "2026-03-01T23:30:00Z/a"),
        ("2026-03-01 23:30:00.5Z", "a", "2026-03-01T23:30:00Z/a"),
    ],
)
def test_a_name_is_normalized_once(day, shop, name):
    assert partition_name("f", "{day}/{shop}", {"day": day, "shop": shop}) == name
    assert partition_name("f", name, {}) == name


@pytest.mark.parametrize(
    "day", ["2026-02-30", "2026-3-2", "2026-03", "2026-03-02T14:00", "north", "", None, 20260302]
)
def test_an_invalid_date_or_time_is_rejected(day):
    with pytest.raises(Misuse, match="must start with a date"):
        partition_name("f", "{day}/a", {"day": day})


@pytest.mark.parametrize("template", ["shop/{day}", "/{day}", date(2026, 3, 2), len])
def test_a_template_that_can_never_work_is_rejected_when_it_is_declared(template):
    with pytest.raises(Misuse, match="partition"):
        App().job(name="f", partition=template, latest_wins=False)(lambda day: None)


def window(previous, due, days_ago=0):
    run = RunInfo(int(due.timestamp() * 1000), int(previous.timestamp() * 1000), BERLIN.key)
    return Window.of(run, days_ago)


def local(text):
    return datetime.fromisoformat(f"2026-{text}").replace(tzinfo=BERLIN)


@pytest.mark.parametrize(
    ("previous", "due", "days_ago", "dates", "start", "end"),
    [
        ("03-02 14:00", "03-02 15:00", 0, "03-02 03-02", "03-02 14:00", "03-02 15:00"),
        ("03-01 23:30", "03-02 23:30", 0, "03-02 03-02", "03-01 23:30", "03-02 23:30"),
        ("03-29 06:00", "03-30 06:00", 1, "03-29 03-29", "03-29", "03-30"),
        ("02-27 23:30", "03-02 23:30", 0, "02-28 03-02", "02-27 23:30", "03-02 23:30"),
        ("03-02 06:00", "03-09 06:00", 1, "03-02 03-08", "03-02", "03-09"),
        ("03-01 06:00", "04-01 06:00", 1, "03-01 03-31", "03-01", "04-01"),
        ("03-02", "03-02", 0, "03-02 03-02", "03-02", "03-03"),
    ],
)
def test_the_windows_of_the_manual(previous, due, days_ago, dates, start, end):
    days = (local(day).date() for day in dates.split())
    assert window(local(previous), local(due), days_ago) == Window(*days, local(start), local(end))


@pytest.mark.parametrize("change", ["03-29", "10-25"])
@pytest.mark.parametrize(("hours", "days_ago"), [(1, 0), (24, 0), (24, 1)])
def test_each_time_belongs_to_one_run_when_the_clocks_change(change, hours, days_ago):
    middle = local(change).astimezone(UTC if hours == 1 else BERLIN)
    dues = [middle + timedelta(hours=offset) for offset in range(-72, 73, hours)]
    tallies = [PartitionTally(KEYS, window(*pair, days_ago)) for pair in pairwise(dues)]
    for half_hours in range(-48, 60):
        moment = middle.astimezone(UTC) + timedelta(minutes=30 * half_hours)
        key = KEYS.records(partition_name("f", moment.isoformat(), {})) + b"1"
        assert sum(tally.covers(key) for tally in tallies) == 1, moment
