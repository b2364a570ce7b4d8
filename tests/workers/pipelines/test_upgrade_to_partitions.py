"""An application that counted jobs moves to partitions."""

from datetime import date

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

pytestmark = pytest.mark.usefixtures("earlier_schedules")


def test_a_declaration_marks_its_queue_permanently():
    with Sales().kit as kit:
        kit.run()
        marks = kit.client.get(Places().partitions, prefix=True).kvs
    assert len(marks) == 1  # although the kit's worker has stopped


def test_the_hold_that_0_8_stored_for_older_workers_holds_no_job():
    app, upload = example(files := {}, [])
    with Kit(app) as kit:
        kit.client.put("coord/hold/@level-4", "")
        upload.enqueue(march(1), "north", 1).result()
    assert files == {march(1): {"north": 1}}


def example(files, reports, **upload_options):
    """Return an application whose nightly report waits for two uploads."""
    app = App()

    @app.job(name="report")
    def report(ctx: Context) -> None:
        reports.append((ctx.run.day.day, sum(files[ctx.run.day].values())))

    @app.job(name="upload", queue="uploads", **upload_options)
    def upload(day: date, shop: str, sold: int) -> None:
        files.setdefault(day, {})[shop] = sold

    night = PipelineBuilder("nightly")
    night.stage(report, gate=all_done("uploads", 2), gate_timeout="6h")()
    app.periodic("30 23 * * *", night.build(), overlap="queue_all")
    return app, upload


@pytest.mark.parametrize(
    ("new_options", "expected"),
    [({}, [(2, 1)]), ({"partition": "{day}/{shop}", "latest_wins": True}, [(2, 3), (1, 35)])],
)
def test_a_correction_counts_for_its_own_day_after_the_move(new_options, expected):
    reports = []
    app, upload = example({}, reports)
    with Kit(app, start="2026-03-01T20:00:00Z") as kit:
        upload.enqueue(march(1), "north", 10)
        upload.enqueue(march(1), "south", 20)
        kit.advance(days=1)
        # The producer fills in the partition, so its calls stand for the whole release.
        _, upload = example({}, [], **new_options)
        app.enqueue_many([upload.call(march(1), "south", 25), upload.call(march(2), "north", 1)])
        kit.advance(hours=4)
        app.enqueue_many([upload.call(march(2), "south", 2)])
        kit.run()
        app.schedules.start_backfill("nightly", march(1), march(1), outdated=True)
        kit.run()
    assert reports == [(1, 30), *expected]
