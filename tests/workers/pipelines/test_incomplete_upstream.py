"""A report says which of the days that it is based on are incomplete or absent."""

import pytest

from coord.workers import Approval, RunDone
from tests.workers.pipelines.reports import UNTIL_SIX, Reports


@pytest.fixture
def shop():
    reports = Reports()
    with reports.kit:
        yield reports


def missing(shop, schedule):
    last = max(shop.app.schedules.runs(schedule), key=lambda run: run.due_unix_ms)
    return shop.app.pipelines.explain(last.id).stage("total").missing


def test_an_approval_names_an_incomplete_day_two_schedules_away_until_its_data_arrives(shop):
    shop.nightly(gate=UNTIL_SIX, recompute="35d")
    shop.report("previous day", recompute="35d")
    settings = {"covers": "previous 2 days", "recompute": "35d", "approval": Approval("release")}
    shop.declare("statement", "0 8 3 * *", RunDone("report"), **settings)
    shop.nights(1, 1)
    shop.send(2, north=1)
    shop.kit.advance(days=1)
    assert missing(shop, "statement") == (
        "nightly for 2026-03-02 (missing from queue uploads: south)"
    )
    shop.send(2, south=1)
    shop.kit.advance(minutes=5)
    assert missing(shop, "statement") == ""


def test_skipped_days_and_days_before_the_upstream_schedule_are_named(shop):
    shop.nightly()
    shop.report("previous 7 days", "0 8 3 * *")
    shop.nights(1, 1)
    shop.app.schedules.skip("nightly")
    shop.nights(2, 2)
    assert missing(shop, "report") == (
        "nightly has no run for 2026-02-24 to 2026-02-28; nightly has no run for 2026-03-02"
    )


def test_days_on_which_the_upstream_schedule_never_runs_are_not_missing(shop):
    shop.nightly("0 3 * * MON")
    shop.report("previous 7 days", "0 8 2 * *")
    shop.nights(1, 1)
    assert shop.published["report", 1] == 2
    assert missing(shop, "report") == ""
