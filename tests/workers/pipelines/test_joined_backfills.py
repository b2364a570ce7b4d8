"""Outdated runs join the current backfill, and do not wait for the approval of other runs."""

import pytest

from coord.workers import Approval
from tests.workers.pipelines.reports import Reports, march


@pytest.fixture
def shop():
    reports = Reports()
    with reports.kit:
        yield reports


def correct(shop, day, **shops):
    shop.send(day, **shops)
    shop.app.schedules.backfill_outdated("nightly", march(1))
    shop.kit.run()


def test_waiting_approvals_block_neither_corrections_nor_the_next_night(shop):
    shop.nightly(approval=Approval("release"))
    for day in (1, 2):
        shop.nights(day, day)
        shop.approve(day)
    shop.nights(3, 3)
    correct(shop, 2, north=10)
    correct(shop, 1, north=20)
    correct(shop, 2, south=10)
    shop.nights(4, 4)
    assert shop.published == {("nightly", 1): 2, ("nightly", 2): 2}
    for day in (4, 3, 2, 1):
        shop.approve(day)
    assert [shop.published["nightly", day] for day in (1, 2, 3, 4)] == [21, 20, 2, 2]


def test_a_correction_warns_only_if_it_can_pass_a_waiting_approval(shop, caplog):
    shop.nightly(approval=Approval("release"))
    shop.nights(1, 1)
    shop.approve(1)
    correct(shop, 1, north=10)
    assert "staging area" not in caplog.text
    shop.approve(1)
    shop.nights(2, 2)
    correct(shop, 1, north=20)
    assert "staging area" in caplog.text


def test_without_a_correction_the_next_night_waits_for_the_approval(shop):
    shop.nightly(approval=Approval("release"))
    shop.nights(1, 2)
    assert len(shop.app.schedules.runs("nightly")) == 1


def test_joined_runs_run_once_and_keep_their_own_parameters(shop, caplog):
    schedules = shop.app.schedules
    shop.nightly(params={"mode": "usual"})
    shop.nights(1, 2)
    shop.kit.advance(hours=16)  # the third run waits for its input, and the backfill for that run
    schedules.start_backfill("nightly", march(3), march(3), params={"mode": "full"}, again=True)
    schedules.pause_backfill("nightly")
    correct(shop, 2, north=10)
    correct(shop, 1, north=10)
    assert "join a paused backfill" in caplog.text
    schedules.resume_backfill("nightly")
    shop.send(3, north=1, south=1)
    assert shop.computed == [("nightly", 3), ("nightly", 1), ("nightly", 2)]
    assert [record.params for record in schedules.intervals("nightly")] == [
        {},
        {"mode": "full"},
        {},
    ]
