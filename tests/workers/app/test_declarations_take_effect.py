"""The queues of declared schedules are served, and a person can bring back a removed schedule."""

import pytest
from click.testing import CliRunner

from coord.cli.jobs.schedules.schedule import schedule as schedule_command
from coord.workers import App, Kit, Pipeline, Stage, listed
from coord.workers.child.job_functions import loaded
from coord.workers.pipelines.spec import JobTemplate


def shop():
    app = App()

    @app.job(queue="mail")
    def report() -> None:
        pass

    return app, report


def test_the_declared_queues_include_those_of_schedules_and_stages():
    app, report = shop()
    app.periodic("0 3 * * *", report.call(), queue="reports")
    own = Stage("own", listed(report.options(queue="heavy").call()))
    foreign = Stage("foreign", (JobTemplate("render", queue="video"),))
    app.periodic("0 4 * * *", Pipeline("night", (own, foreign)))
    assert loaded(app).declared_queues == ["heavy", "mail", "reports"]


@pytest.mark.parametrize("when", ["0 * * * *", "30 * * * *"])
def test_only_a_call_by_a_person_creates_a_removed_schedule_again(when):
    app, report = shop()
    with Kit(app):
        app.schedule("sync", "0 * * * *", report, by="ann")
        app.schedules.remove("sync", by="ann")
        assert app.schedule("sync", when, report) == 0
        with app.applying("site", by="deploy"):
            app.schedule("sync", when, report, by="ann")
        assert app.schedules.get("sync") is None
        assert app.schedule("sync", when, report, by="ann") > 0
        assert app.schedules.get("sync").schedule.rule.line == when


def test_the_help_names_the_overlap_policy_that_a_new_schedule_gets():
    app, report = shop()
    with Kit(app):
        app.schedule("sync", "0 * * * *", report)
        policy = app.schedules.get("sync").schedule.overlap.value
    text = " ".join(CliRunner().invoke(schedule_command, ["set", "--help"]).output.split())
    assert f"previous job is unfinished. Default: {policy}," in text
