"""A correction for a day from before a schedule was renamed is reported until it is processed."""

from datetime import datetime

import pytest

from coord.workers import RunDone
from tests.workers.pipelines.reports import BOTH_SHOPS, Reports
from tests.workers.pipelines.sales import doctor

SETTINGS = {"covers": "previous day", "recompute": "35d"}


@pytest.fixture
def shop():
    application = Reports()
    with application.kit:
        application.nightly(recompute="35d")
        application.report("previous day", recompute="35d")
        application.nights(1, 2)
        yield application


def correct(shop, day):
    shop.send(day, north=5)
    shop.kit.advance(minutes=10)
    return doctor(shop.kit, "schedule renamed")


@pytest.mark.parametrize(("old", "gate"), [("nightly", BOTH_SHOPS), ("report", RunDone("nightly"))])
def test_it_is_reported_until_the_advised_run(shop, old, gate):
    shop.app.schedules.remove(old)
    shop.declare("renamed", "0 5 * * *", gate, **SETTINGS)
    assert doctor(shop.kit, "schedule renamed") == []
    (finding,) = correct(shop, 1)
    due = "2026-03-02T05:00:00+00:00"
    assert f"after the removed schedule {old} had run" in finding.text
    assert finding.text.endswith(f"schedule run renamed --due {due} --overlap")
    assert "north" not in finding.without_user_data().text
    shop.app.schedules.run("renamed", due=datetime.fromisoformat(due), overlap=True)
    shop.kit.run()
    assert shop.published["renamed", 1] == 6
    assert correct(shop, 1) == []


def test_days_that_no_run_has_used_are_not_reported(shop):
    shop.app.schedules.remove("nightly")
    shop.declare("renamed", "0 5 * * *", BOTH_SHOPS, **SETTINGS)
    assert correct(shop, -3) == correct(shop, -3) == correct(shop, 9) == []


def test_an_additional_schedule_and_one_without_recompute_are_not_reported(shop):
    shop.declare("renamed", "0 5 * * *", BOTH_SHOPS, **SETTINGS)
    assert correct(shop, 1) == []
    shop.app.schedules.remove("nightly")
    shop.declare("renamed", "0 5 * * *", BOTH_SHOPS, covers="previous day", recompute=0)
    assert correct(shop, 1) == []
