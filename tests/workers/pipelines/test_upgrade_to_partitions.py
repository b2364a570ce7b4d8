"""An application that counted jobs moves to partitions."""

import re
from datetime import date
from pathlib import Path

import pytest

from coord.workers import (
    App,
    Context,
    Kit,
    PipelineBuilder,
    all_done,
)
from coord.workers.jobs.keys import Places
from tests.workers.pipelines.sales import Sales, march

pytestmark = [pytest.mark.quick, pytest.mark.usefixtures("earlier_schedules")]

PAGE = Path(__file__).parents[3] / "docs/jobs/partitions.md"


def test_a_declaration_marks_its_queue_permanently():
    with Sales().kit as kit:
        kit.run()
        marks = kit.client.get(Places().partitions, prefix=True).kvs
    assert len(marks) == 1  # although the kit's worker has stopped


def test_the_hold_that_0_8_stored_for_older_workers_holds_no_job():
    app, upload = example("-", files := {}, [])
    with Kit(app) as kit:
        kit.client.put("coord/hold/@level-4", "")
        upload.enqueue(march(1), "north", 1).result()
    assert files == {march(1): {"north": 1}}


def example(sign, files, reports):
    """Return the application of the upgrade notes, before ("-") or after ("+") the change."""
    section = PAGE.read_text().partition("### Moving from counts to partitions")[2]
    lines = re.search(r"```diff\n(.*?)```", section, re.DOTALL)[1].splitlines()
    app = App()

    @app.job(name="report")
    def report(ctx: Context) -> None:
        reports.append((ctx.run.day.day, sum(files[ctx.run.day].values())))

    def save(day: date, shop, sold):
        files.setdefault(day, {})[shop] = sold

    names = {"app": app, "report": report, "save": save, "date": date}
    names |= {"__name__": __name__, "PipelineBuilder": PipelineBuilder, "all_done": all_done}
    exec("\n".join(line[1:] for line in lines if line[:1] in (sign, " ")), names)
    return app, names["upload"]


@pytest.mark.parametrize(("sign", "expected"), [("-", [(2, 1)]), ("+", [(2, 3), (1, 35)])])
def test_the_example_of_the_upgrade_notes(sign, expected):
    reports = []
    app, upload = example("-", {}, reports)
    with Kit(app, start="2026-03-01T20:00:00Z") as kit:
        upload.enqueue(march(1), "north", 10)
        upload.enqueue(march(1), "south", 20)
        kit.advance(days=1)
        # The producer fills in the partition, so its calls stand for the whole release.
        _, upload = example(sign, {}, [])
        app.enqueue_many([upload.call(march(1), "south", 25), upload.call(march(2), "north", 1)])
        kit.advance(hours=4)
        app.enqueue_many([upload.call(march(2), "south", 2)])
        kit.run()
        app.schedules.start_backfill("nightly", march(1), march(1), outdated=True)
        kit.run()
    assert reports == [(1, 30), *expected]
