"""With `covers`, each period runs exactly once when the time of a schedule is edited."""

from datetime import UTC, datetime, timedelta
from itertools import pairwise

import pytest

from coord.workers import App, Context, Kit
from tests.workers.pipelines.reports import Reports

FIRST_EDIT = datetime(2026, 3, 3, 12, 20, tzinfo=UTC)  # a Tuesday
EDITS = {
    "earlier": ("0 15 * * *", "previous day", [{"cron": "0 2 * * *"}]),
    "later": ("0 2 * * *", "previous day", [{"cron": "0 15 * * *"}]),
    "twice": ("0 15 * * *", "previous day", [{"cron": "0 2 * * *"}, {"cron": "0 4 * * *"}]),
    "undone": ("0 15 * * *", "previous day", [{"cron": "0 2 * * *"}, {"cron": "0 15 * * *"}]),
    "after midnight": ("30 23 * * *", "previous day", [{"cron": "30 0 * * *"}]),
    "before midnight": ("30 0 * * *", "previous day", [{"cron": "30 23 * * *"}]),
    "next morning": ("30 23 * * *", "same day", [{"cron": "0 6 * * *", "covers": "previous day"}]),
    "same evening": ("0 6 * * *", "previous day", [{"cron": "0 22 * * *", "covers": "same day"}]),
    "zone": ("0 15 * * *", "previous day", [{"zone": "Asia/Tokyo"}]),
    "earlier minute": ("50 * * * *", "previous hour", [{"cron": "10 * * * *"}]),
    "later minute": ("10 * * * *", "previous hour", [{"cron": "50 * * * *"}]),
    "earlier weekday": ("0 8 * * THU", "previous week", [{"cron": "0 8 * * MON"}]),
    "later weekday": ("0 8 * * MON", "previous week", [{"cron": "0 8 * * SAT"}]),
    "Sunday to Monday": ("0 8 * * SUN", "previous week", [{"cron": "0 8 * * MON"}]),
}


@pytest.mark.parametrize(("cron", "covers", "edits"), EDITS.values(), ids=EDITS)
def test_an_edit_neither_loses_nor_repeats_a_period(cron, covers, edits, caplog):
    app = App()
    starts = []
    step = timedelta(**{covers.split()[-1] + "s": 1})

    @app.job(name="load")
    def load(ctx: Context) -> None:
        starts.append(ctx.run.period.start.replace(tzinfo=None))

    with Kit(app, start=(FIRST_EDIT - step).isoformat()) as kit:
        app.schedule("load", cron, load.call(), covers=covers, overlap="queue_all")
        kit.advance(seconds=step.total_seconds())
        for edit in edits:
            app.schedules.edit("load", **edit)
            kit.advance(minutes=1)
        kit.advance(seconds=3 * step.total_seconds())
        assert app.schedules.intervals("load", holes=True) == ()
    assert len(starts) >= 3
    assert {later - earlier for earlier, later in pairwise(starts)} == {step}
    assert "no run covers" not in caplog.text


def test_a_report_waits_for_the_run_that_has_kept_its_old_time():
    shop = Reports()
    with shop.kit:
        shop.nightly("0 11 * * *")
        shop.report("previous day", "0 9 * * *")
        shop.send(1, north=1, south=1)
        shop.kit.advance(hours=20)
        shop.nightly("0 3 * * *")
        shop.kit.advance(hours=4)
    assert shop.computed == [("nightly", 1), ("report", 1)]


def test_moving_a_sliding_period_to_a_later_day_warns_about_the_gap(caplog):
    shop = Reports()
    with shop.kit:
        shop.nightly("0 3 * * MON", covers="previous 7 days")
        shop.nights(1, 1)
        shop.nightly("0 3 * * TUE", covers="previous 7 days")
    assert "no run covers 2026-03-02." in caplog.text
