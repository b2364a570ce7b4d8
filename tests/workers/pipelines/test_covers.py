"""A run depends on the input whose dates overlap the period that it covers."""

from datetime import timedelta

import pytest

from coord.errors import Misuse
from coord.workers import Cron, PipelineBuilder, RunDone, RunInfo
from coord.workers.timetable.calendar import Calendar, Gap
from coord.workers.timetable.coverage import parse_covers
from coord.workers.timetable.times import parse_time
from tests.workers.pipelines.reports import BOTH_SHOPS, UNREADABLE, Reports, march

BERLIN = Cron("0 3 * * *", "Europe/Berlin")


@pytest.fixture
def shop():
    reports = Reports()
    with reports.kit:
        yield reports


@pytest.mark.parametrize(
    ("covers", "due", "text", "hours"),
    [
        ("same day", "2026-03-29T23:30", "2026-03-29", 23),
        (" Previous  Day", "2026-10-26T00:00", "2026-10-25", 25),
        ("previous 7 days", "2026-01-03T03:00", "2025-12-27 to 2026-01-02", 168),
        ("previous week", "2026-01-04T03:00", "2025-12-22 to 2025-12-28", 168),
        ("same month", "2025-12-31T03:00", "2025-12-01 to 2025-12-31", 744),
        ("previous month", "2028-03-03T03:00", "2028-02-01 to 2028-02-29", 696),
        ("previous hour", "2026-10-25T01:05Z", "2026-10-25 02:00 CEST to 2026-10-25 02:00 CET", 1),
    ],
)
def test_a_period_follows_the_local_calendar(covers, due, text, hours):
    period = parse_covers(covers).period_of(BERLIN, parse_time(due, BERLIN.zone))
    assert str(period) == text
    assert period.end_unix_ms - period.start_unix_ms == hours * 3_600_000


def test_an_occurrence_that_is_moved_past_midnight_keeps_its_period():
    move = Gap.move(parse_time("2026-03-02T23:30"), parse_time("2026-03-03T01:00"))
    rule = Cron("30 23 * * *", calendar=Calendar(gaps=(move,)))
    assert parse_covers("same day").period_of(rule, move.to_unix_ms).day == march(2)


@pytest.mark.parametrize("text", ["day", "same 2 days", "previous 0 days", "previous 13 months"])
def test_an_invalid_period_is_rejected(text):
    with pytest.raises(Misuse, match="invalid covers"):
        parse_covers(text)


def test_a_job_cannot_read_a_date_that_its_run_does_not_have():
    with pytest.raises(Misuse, match="Add covers"):
        _ = RunInfo(1, 0).period
    with pytest.raises(Misuse, match="several dates"):
        _ = parse_covers("same week").period_of(BERLIN, parse_time("2026-03-02")).day


def test_a_correction_outdates_every_run_that_covers_its_date(shop):
    shop.nightly()
    shop.report("previous 3 days")
    shop.nights(1, 6)
    shop.send(2, north=10)
    assert shop.outdated("nightly") == [3]
    assert shop.outdated("report") == [3, 4, 5]
    shop.app.schedules.backfill_outdated("nightly", march(1))
    shop.kit.run()
    assert [shop.published["report", day] for day in range(1, 7)] == [2, 13, 15, 15, 6, 6]


def test_a_report_waits_for_a_load_that_is_scheduled_later(shop):
    shop.nightly()
    shop.report("previous week", "0 0 * * MON")
    shop.nights(1, 7)
    shop.send(8, north=1, south=1)
    shop.kit.advance(days=1)
    assert shop.computed == [("nightly", 8), ("report", 8)]


def test_a_later_load_of_the_same_date_is_not_awaited_but_outdates_the_report(shop):
    shop.nightly(covers="previous 2 days")
    shop.report("previous day")
    shop.nights(1, 2)
    assert ("report", 2) in shop.published
    assert shop.outdated("report") == [2]


def test_old_days_keep_their_periods_after_an_edit(shop):
    shop.nightly("30 23 * * *", covers="same day")
    shop.nights(1, 1)
    shop.app.schedules.pause("nightly")
    shop.nights(2, 2)
    shop.nightly()
    shop.app.schedules.resume("nightly")
    shop.kit.run()
    shop.app.schedules.run("nightly", due=march(1), again=True)
    shop.kit.run()
    assert shop.computed == [("nightly", 2), ("nightly", 1)]


def test_a_rerun_keeps_its_recorded_period(shop):
    shop.nightly()
    shop.nights(1, 1)
    shop.nightly(covers="same day")
    shop.app.schedules.run("nightly", due=march(2), again=True)
    shop.kit.run()
    assert shop.computed == [("nightly", 1)]


@pytest.mark.parametrize(
    ("upstream", "downstream", "advice"),
    [
        ("", "previous day", "nightly does not declare"),
        ("previous day", "", "report does not declare"),
        ("previous day", "same month", "Cover an earlier period"),
    ],
)
def test_a_half_declared_or_contradictory_dependency_is_rejected(
    shop, upstream, downstream, advice
):
    shop.nightly(covers=upstream)
    with pytest.raises(Misuse, match=advice):
        shop.report(downstream)


def test_one_release_can_add_covers_to_both_schedules(shop):
    for covers in ("", "previous day"):
        with shop.app.applying("release"):
            shop.report(covers)
            shop.nightly(covers=covers)
    shop.nights(1, 1)
    assert shop.published["report", 1] == 2


def test_a_gate_fails_with_advice_if_the_upstream_has_lost_its_covers(shop, caplog):
    shop.nightly()
    shop.report("previous day")
    shop.nightly(covers="")
    assert "without covers" in caplog.text
    shop.kit.advance(timedelta(days=1))
    assert "set covers" in shop.app.schedules.runs("report")[-1].error


@pytest.mark.parametrize(
    "options",
    [{"gate": BOTH_SHOPS, "partition_days_ago": 2}, {"gate": RunDone("load", same_day=False)}],
)
def test_older_options_must_not_contradict_covers(shop, options):
    builder = PipelineBuilder("nightly")
    builder.stage(shop.app.job_type("total"), **options)()
    with pytest.raises(Misuse, match="already decides"):
        shop.app.schedule("nightly", "0 3 * * *", builder.build(), covers="previous day")


def test_dates_that_no_run_covers_cause_a_warning(shop, caplog):
    shop.nightly("0 3 * * MON-FRI")
    assert "no run covers 2026-03-06 to 2026-03-07" in caplog.text


def test_a_manual_run_that_replaces_a_failed_job_covers_the_period_of_that_job(shop):
    shop.app.schedule("job", "30 23 * * *", shop.app.job_type("total").call(), covers="same day")
    shop.send(1, north=UNREADABLE)
    shop.kit.advance(days=1)
    shop.send(1, north=1)
    for _ in range(2):  # the second is an additional run
        shop.app.schedules.run("job")
        shop.kit.run()
    assert shop.computed == [("job", 1), ("job", 1), ("job", 2)]
