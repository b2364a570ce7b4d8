"""Periods and hourly partitions on the days on which the clocks change."""

from datetime import UTC, date, datetime, timedelta

import pytest

from coord.workers import App, Context, Cron, Kit, PipelineBuilder, Schedule, all_done
from coord.workers.jobs.job import Job
from coord.workers.schedules.edits.coverage_checks import coverage_warnings
from tests.workers.pipelines.sales import doctor


@pytest.mark.parametrize(
    ("zone", "covers", "gap"),
    [
        ("Europe/Berlin", "previous 24 hours", "2026-10-24 06:00 CEST to 2026-10-24 07:00 CEST"),
        ("Australia/Sydney", "previous 24 hours", "2026-04-04"),
        ("Europe/Berlin", "previous 25 hours", ""),
        ("Europe/Berlin", "previous day", ""),
        ("UTC", "previous 24 hours", ""),
    ],
)
def test_an_hour_that_no_run_covers_is_reported_months_ahead(zone, covers, gap):
    schedule = Schedule("load", Job("load"), Cron("10 6 * * *", zone), covers=covers)
    now_unix_ms = int(datetime(2026, 1, 5, tzinfo=UTC).timestamp() * 1000)
    warnings = coverage_warnings(None, schedule, now_unix_ms)
    assert [gap in warning for warning in warnings] == [True] * bool(gap)


def wait_for_hours(zone, day, count, labels):
    """Upload partitions for a day's run, and return whether it has run, and what it waits for."""
    app = App()
    ran = []

    @app.job(queue="readings", partition="{label}", latest_wins=False)
    def upload(label: str) -> None: ...

    @app.job
    def add_up(ctx: Context) -> None:
        ran.append(ctx.run.period.day)

    builder = PipelineBuilder("daily")
    builder.stage(add_up, gate=all_done("readings", count))()
    with Kit(app, start=f"{day + timedelta(2)}T00:00:00Z") as kit:
        app.schedule("daily", "0 12 * * *", builder.build(), zone=zone, covers="same day")
        app.enqueue_many(upload.call(label) for label in labels)
        pipeline = app.schedules.run("daily", due=day)
        kit.run()
        assert doctor(kit, "schedule") == []  # in particular, the run is not incomplete
        return bool(ran), "".join(app.pipelines.explain(pipeline).lines())


def hours(first, count, sources=("a",)):
    start = datetime.fromisoformat(first)
    times = (start + timedelta(hours=hour) for hour in range(count))
    return [f"{time.isoformat()}/{source}" for time in times for source in sources]


SHORT_DAY = date(2026, 3, 29)
MIDNIGHT = "2026-03-29T00:00+01:00"


@pytest.mark.parametrize(
    ("zone", "day", "count", "labels", "has_run"),
    [
        ("Europe/Berlin", SHORT_DAY, 24, hours(MIDNIGHT, 23), True),
        ("Europe/Berlin", SHORT_DAY, 48, hours(MIDNIGHT, 23, "ab"), True),
        ("Asia/Beirut", SHORT_DAY, 24, hours("2026-03-29T01:00+03:00", 23), True),
        ("Europe/Berlin", SHORT_DAY, 24, hours(MIDNIGHT, 22), False),
        ("Europe/Berlin", SHORT_DAY, 24, hours(MIDNIGHT, 1, range(23)), False),
        ("Europe/Berlin", date(2026, 3, 28), 24, hours("2026-03-28T00:00+01:00", 23), False),
    ],
)
def test_a_short_day_waits_for_each_hour_that_it_has(zone, day, count, labels, has_run):
    assert wait_for_hours(zone, day, count, labels)[0] == has_run


def test_hours_that_are_labelled_with_a_date_get_the_form_that_works():
    labels = [f"{SHORT_DAY}/{hour}" for hour in range(23)]
    has_run, waits_for = wait_for_hours("Europe/Berlin", SHORT_DAY, 24, labels)
    assert not has_run
    assert "only 23 hours" in waits_for
    assert 'partition="{hour}"' in waits_for
