"""What `covers` and `recompute` store at format level 5 stays readable, and needs that level."""

from pathlib import Path

import msgspec
import pytest

from coord.errors import Refused
from coord.workers import Cron, Period, RunInfo
from coord.workers.jobs.fleet.format_level import FormatLevel
from coord.workers.jobs.keys import Places
from coord.workers.schedules.schedule import NO_JOB, Backfill, Schedule
from coord.workers.schedules.starting.recomputation.pending import store_pending
from coord.workers.timetable.intervals import Cause, Interval
from tests.workers.pipelines.reports import Reports

GOLDEN = Path(__file__).parents[2] / "golden" / "periods-level-5.txt"
PERIOD = Period(4, 8, "UTC")
VALUES = (
    Schedule("s", NO_JOB, Cron("0 3 * * *"), covers="previous day", recompute_ms=600_000),
    RunInfo(9, 5, cause="recompute", covered=PERIOD),
    Interval(9, Cause.RECOMPUTE, covered=PERIOD),
    Backfill(1, 9, has_corrections=True),
)


def test_the_formats_are_written_and_read_as_before():
    *records, pending = GOLDEN.read_bytes().splitlines()
    for value, line in zip(VALUES, records, strict=True):
        assert msgspec.json.encode(value) == line
        assert msgspec.json.decode(line, type=type(value)) == value
    put = store_pending(Places(), "s", {9, 5})
    assert put.key + b" " + put.value == pending


@pytest.mark.parametrize(("name", "value"), [("covers", "same day"), ("recompute", "35d")])
def test_the_options_are_rejected_while_an_older_worker_runs(monkeypatch, name, value):
    async def is_reached(_, level):
        return level < 5

    monkeypatch.setattr(FormatLevel, "is_reached", is_reached)
    shop = Reports()
    with shop.kit:
        with pytest.raises(Refused, match=f"{name}.*format level 5"):
            shop.nightly(**{"covers": "", name: value})
        shop.nightly(covers="")
        with pytest.raises(Refused, match=f"{name}.*format level 5"):
            shop.app.schedules.edit("nightly", **{name: value})
