"""Partitions and approvals during an upgrade: rejected at format level 3, and adopted later."""

import re
import sqlite3
from contextlib import closing
from datetime import date
from pathlib import Path

import pytest

from coord.errors import Refused
from coord.workers import (
    App,
    Approval,
    Context,
    Flow,
    JobFailed,
    Kit,
    Outbox,
    Pipeline,
    PipelineBuilder,
    Stage,
    all_done,
    listed,
)
from coord.workers.jobs.fleet.format_level import FormatLevel
from coord.workers.jobs.fleet.holds import read_holds
from coord.workers.jobs.keys import Places
from tests.workers.pipelines.sales import Sales, march

UPGRADING = Path(__file__).parents[3] / "docs/operations/upgrading.md"


@pytest.fixture
def level_3(monkeypatch):
    async def is_reached(_, level):
        return level < 4

    monkeypatch.setattr(FormatLevel, "is_reached", is_reached)


def test_every_call_rejects_the_new_features_at_level_3(level_3, sales):
    app = sales.app
    upload = sales.upload.call(march(1), "north", 1)
    plain = app.job_type("count").call(1)
    approved = Pipeline("nightly", (Stage("count", listed(plain), gate=Approval("ok")),))
    sales.kit.advance(hours=4)
    for request in (
        lambda: app.enqueue_many([plain, plain, upload]),
        lambda: app.schedule("uploads", "0 1 * * *", upload),
        lambda: app.pipelines.start(Pipeline("fetch", (Stage("upload", listed(upload)),))),
        lambda: app.pipelines.start(approved),
        lambda: app.pipelines.retry(sales.last_run.id, definition=approved),
        lambda: app.pipelines.open_gate(sales.last_run.id, "scan", "closed"),
        lambda: sales.release(partition_days_ago=1),
    ):
        with pytest.raises(Refused, match="format level 4"):
            request()


def test_a_declared_approval_is_rejected_at_level_3(level_3):
    app, _ = example("-", {}, [])
    stage = Stage("count", listed(app.job_type("report").call()), gate=Approval("ok"))
    app.periodic("0 1 * * *", Pipeline("approved", (stage,)))
    with pytest.raises(Refused, match="format level 4"), Kit(app):
        pass


@pytest.mark.parametrize("is_too_early", [False, True])
def test_a_declaration_marks_its_queue_permanently_only_at_level_4(request, is_too_early):
    if is_too_early:
        request.getfixturevalue("level_3")
    with Sales().kit as kit:
        kit.run()
        marks = kit.client.get(Places().partitions, prefix=True).kvs
        holds = kit.client.get(Places().holds, prefix=True).kvs
    assert len(marks) == len(holds) == (0 if is_too_early else 1)  # the kit's worker has stopped


def test_a_partition_without_a_declaration_keeps_older_workers_out_too():
    app, upload = example("-", {}, [])
    with Kit(app) as kit:
        upload.enqueue(march(1), "north", 1).result()
        assert not kit.client.get(Places().holds, prefix=True).kvs
        upload.options(partition="{day}", delay=60).enqueue(march(1), "north", 1)
        kit.advance(minutes=2)
        assert kit.client.get(Places().holds, prefix=True).kvs
        assert app.wait(read_holds(app.wait(app.store()).client, Places())) == ()


def test_a_durable_function_starts_no_partitioned_child_at_level_3(level_3, sales):
    @sales.app.job(name="fetch", max_attempts=1)
    def fetch(flow: Flow) -> None:
        flow.fan_out([sales.upload.call(march(1), "north", 1)], concurrency=1)

    with pytest.raises(JobFailed, match="format level 4"):
        fetch.enqueue().result(timeout=3600)
    assert sales.files == {}


def test_an_outbox_keeps_a_partitioned_row_until_level_4(level_3, sales, tmp_path, monkeypatch):
    outbox = Outbox(sales.app, database=f"sqlite:///{tmp_path}/db")
    with closing(sqlite3.connect(tmp_path / "db")) as db:
        with db:
            outbox.create_table(db)
            outbox.add(db, sales.upload.call(march(1), "north", 4))
        sales.kit.run()
        assert "format level 4" in "".join(db.iterdump())
    assert sales.files == {}
    monkeypatch.undo()
    sales.kit.advance(hours=2)
    assert sales.files == {(march(1), "north"): 4}


def example(sign, files, reports):
    """Return the application of the upgrade notes, before ("-") or after ("+") the change."""
    section = UPGRADING.read_text().partition("### Moving from counts to partitions")[2]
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
