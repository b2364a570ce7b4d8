"""The doctor names the upstream run that stalls a pipeline, and its advice repairs that run."""

import re
from datetime import datetime

import pytest

from coord.workers import App, Context, Kit, NoRetry, PipelineBuilder, RunDone
from tests.workers.pipelines.sales import doctor


@pytest.mark.parametrize(
    ("event", "how"), [("failure", "has not succeeded"), ("pause", "has no run")]
)
def test_a_week_names_the_night_that_holds_it_up(event, how):
    app = App()
    broken = []
    loaded = []
    reports = []

    @app.job
    def load(ctx: Context) -> None:
        if broken:
            raise NoRetry("the database is down")
        loaded.append(ctx.run.period.day.day)

    @app.job
    def report() -> None:
        reports.append(sorted(loaded))

    night, week = PipelineBuilder("nightly"), PipelineBuilder("weekly")
    night.stage(load)()
    week.stage(report, gate=RunDone("nightly"))()
    app.periodic("0 3 * * *", night.build(), zone="Europe/Berlin", covers="previous day")
    app.periodic("0 8 * * MON", week.build(), zone="Europe/Berlin", covers="previous week")
    with Kit(app, start="2026-03-07T12:00:00Z", check_failures=False) as kit:
        if event == "pause":
            app.schedules.pause("nightly", until="2026-03-08T12:00:00Z")
        else:
            broken.append(True)
        kit.advance(days=1)
        broken.clear()
        kit.advance(days=2)
        (finding,) = doctor(kit, f"pipeline {app.schedules.runs('weekly')[0].id}")
        assert f"it waits for nightly of 2026-03-08 03:00 CET, which {how}" in finding.text
        advice = re.search(r"coord schedule run nightly --due (\S+) --overlap;", finding.text)
        app.schedules.run("nightly", due=datetime.fromisoformat(advice[1]), overlap=True)
        kit.advance(minutes=1)
        assert reports == [[7, 8, 9]]
