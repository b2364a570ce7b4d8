"""A run waits for exactly its own partitions, however their jobs are enqueued and end."""

import sqlite3
from contextlib import closing

import pytest
from structlog.testing import capture_logs

from coord.workers import (
    Context,
    Limit,
    NoRetry,
    Outbox,
    PipelineBuilder,
    State,
    Unique,
    all_done,
)
from coord.workers.gates import partition_cache, partition_retention
from coord.workers.schedules.keys import KEPT_RUNS_MIN
from tests.workers.pipelines.sales import BAD, march


def test_early_duplicate_and_corrected_uploads_count_only_for_their_own_day(sales):
    sales.send(2, north=1)
    sales.send(1, north=10, south=20)
    sales.kit.advance(days=1)
    sales.send(1, south=25)
    sales.send(2, north=1)
    sales.send(3, north=BAD)
    sales.upload.options(delay=86_400).enqueue(march(3), "south", 5)
    sales.kit.advance(hours=5)
    assert sales.published == [(1, 30)]
    sales.send(2, south=2)
    assert sales.published == [(1, 30), (2, 3)]
    assert sales.outdated() == [1]


def test_a_backfill_waits_even_before_the_first_upload(sales):
    sales.app.schedules.start_backfill("nightly", "2026-02-28", missing=True)
    sales.kit.advance(hours=1)
    assert sales.published == []


@pytest.mark.parametrize("fix", ["upload", "delete"])
def test_the_newest_job_of_a_partition_decides(sales, fix):
    sales.upload = sales.upload.options(latest_wins=True)
    sales.send(1, north=10, south=20)
    sales.send(1, south=BAD)
    sales.kit.advance(hours=4)
    assert sales.published == []
    if fix == "upload":
        sales.send(1, south=20)
    else:
        sales.app.jobs.purge("uploads", State.DEAD)
        sales.kit.run()
    assert sales.published == [(1, 30)]


def test_an_unfinished_correction_holds_the_gate_until_it_is_cancelled(sales):
    sales.send(1, north=10, south=20)
    correction = sales.upload.options(delay=86_400).enqueue(march(1), "south", 5)
    sales.kit.advance(hours=4)
    assert sales.published == []
    correction.cancel()
    sales.kit.run()
    assert sales.published == [(1, 30)]


def test_a_dead_job_counts_once_its_retry_succeeds(sales):
    sales.kit.fail_next("upload", NoRetry("down"))
    sales.send(1, north=10, south=20)
    sales.kit.advance(hours=4)
    sales.app.jobs.replay(sales.kit.jobs("uploads", State.DEAD)[0].id)
    sales.kit.run()
    assert sales.published == [(1, 30)]


SHOPS = [f"shop {number}" for number in range(8)]


@pytest.mark.parametrize(
    "options",
    [
        {"result_ttl": 0},
        {"limits": "disk"},
        {"order": "{day}.{shop}"},
        {"unique": Unique(key="{shop}", policy="replace")},
        {"unique": Unique(key="{shop}", policy="debounce")},
        {"unique": Unique(key="{shop}", policy="keep")},
    ],
    ids=["no result", "limit", "order", "replace", "debounce", "keep"],
)
@pytest.mark.parametrize("path", ["bulk", "spawn"])
def test_every_option_keeps_the_records_exact(sales, path, options):
    calls = [sales.upload.options(**options).call(march(1), shop, 1) for shop in SHOPS]

    @sales.app.job(name="parent")
    def parent(ctx: Context) -> None:
        for call in calls:
            ctx.spawn(call)

    sales.app.limits.set("disk", Limit(concurrency=2))
    sales.release(all_done("uploads", len(SHOPS)))
    sales.app.enqueue_many(calls * 2 if path == "bulk" else [parent.call()] * 2)
    sales.kit.advance(hours=4)
    assert sales.published == [(1, len(SHOPS))]


def test_an_outbox_keeps_the_partition(sales, tmp_path):
    outbox = Outbox(sales.app, database=f"sqlite:///{tmp_path}/db")
    with closing(sqlite3.connect(tmp_path / "db")) as db, db:
        outbox.create_table(db)
        for shop in ("north", "south"):
            outbox.add(db, sales.upload.call(march(1), shop, 4))
    sales.kit.advance(hours=4)
    assert sales.published == [(1, 8)]


def test_a_moved_job_counts_for_its_original_queue(sales):
    sales.send(1, north=10)
    sales.app.jobs.move(sales.upload.enqueue(march(1), "south", 20).id, queue="urgent", priority=9)
    sales.kit.advance(hours=4)
    assert sales.published == [(1, 30)]


def test_a_pipeline_fills_in_the_partitions_of_its_jobs(sales):
    @sales.app.job(name="shops")
    def shops() -> list[str]:
        return ["north", "south"]

    fetch = PipelineBuilder("fetch")
    fetch.stage(sales.upload)(march(1), fetch.stage(shops)().each(), 4)
    sales.app.pipelines.start(fetch.build())
    sales.kit.advance(hours=4)
    assert sales.published == [(1, 8)]


def test_the_explanation_lists_partitions_by_state(sales):
    sales.send(1, north=1, south=1, east=1, west=1)
    sales.send(2, north=1, south=BAD)
    sales.upload.options(delay=3 * 86_400).enqueue(march(2), "east", 1)
    sales.kit.advance(hours=28)
    (report,) = sales.app.pipelines.explain(sales.last_run.id).stage("scan").partitions
    assert list(report.lines())[1:] == [
        "  succeeded: 2026-03-02/north",
        "  failed: 2026-03-02/south",
        "  running: 2026-03-02/east",
        "  not arrived (the previous run had them): west",
    ]


def test_a_run_whose_records_have_expired_says_so(sales, monkeypatch):
    monkeypatch.setattr(partition_retention, "RECORDS_KEPT", 1)
    monkeypatch.setattr(partition_cache, "RECORDS_PER_RETENTION_CHECK", 1)
    old = march(5).replace(month=1)
    sales.app.enqueue_many(sales.upload.call(old, shop, 1) for shop in SHOPS)
    sales.send(1, north=10, south=20)
    run = sales.app.schedules.run("nightly", due=old)
    assert "records of this run have expired" in sales.app.pipelines.wait(run).cause
    sales.app.pipelines.open_gate(run, "scan", "checked the files")
    sales.kit.advance(hours=4)
    assert sales.published == [(5, len(SHOPS)), (1, 30)]


@pytest.mark.parametrize("page_records", [3, 2000])
def test_a_correction_is_reported_after_its_day_has_expired(sales, monkeypatch, page_records):
    monkeypatch.setattr(partition_retention, "RECORDS_KEPT", 1)
    monkeypatch.setattr(partition_retention, "PAGE_RECORDS", page_records)
    monkeypatch.setattr(partition_cache, "RECORDS_PER_RETENTION_CHECK", 1)
    for day in (1, 2):
        sales.send(day, east=5, north=10, south=20)
    sales.kit.advance(days=10)
    sales.send(1, north=15)
    sales.send(1, west=BAD)
    sales.send(11, north=1)
    assert sales.outdated() == [1]
    dates = sales.app.places.partitions + b"uploads/date/"
    assert len(sales.kit.client.get(dates, prefix=True).kvs) == 3  # one for each day


def test_a_correction_is_reported_beyond_keep_runs(sales):
    sales.app.schedules.edit("nightly", keep_runs=KEPT_RUNS_MIN)
    sales.send(1, north=10, south=20)
    sales.kit.advance(days=KEPT_RUNS_MIN + 2)
    sales.send(1, south=25)
    assert sales.outdated() == [1]
    sales.rerun()
    assert sales.published == [(1, 30), (1, 35)]


@pytest.mark.parametrize(("day", "is_late"), [(1, True), (2, False)])
def test_a_renamed_stage_is_judged_by_the_current_days_too(sales, day, is_late):
    sales.send(1, north=1, south=1)
    sales.send(2, north=2, south=2)
    sales.kit.advance(hours=4)
    sales.kit.fail_next("publish", NoRetry("down"))
    sales.kit.advance(days=1)
    sales.release(name="read", partition_days_ago=1)
    sales.send(day, south=5)
    (report,) = sales.app.pipelines.explain(sales.last_run.id).stage("scan").partitions
    assert report.late == ("2026-03-01/south" if is_late else "")
    sales.app.pipelines.retry(sales.last_run.id)
    sales.kit.run()
    assert sales.published == [(1, 2), (2, 4)]
    assert sales.outdated() == []


def test_a_waiting_stage_reads_its_partitions_only_once(sales, monkeypatch):
    reads = []
    read = partition_cache.read_tally
    monkeypatch.setattr(partition_cache, "read_tally", lambda *args: reads.append(1) or read(*args))
    sales.release(all_done("uploads", len(SHOPS)))
    for number, shop in enumerate(SHOPS):
        sales.upload.options(delay=4 * 3600 + number).enqueue(march(1), shop, 1)
    sales.kit.advance(hours=5)
    assert (len(reads), sales.published) == (1, [(1, len(SHOPS))])


def test_a_count_without_partitions_warns_once(sales):
    sales.release(all_done("plain", 2))
    with capture_logs() as logs:
        sales.kit.advance(days=2)
    assert [log["queue"] for log in logs if "no partition" in log["event"]] == ["plain"]


@pytest.mark.parametrize(("day", "is_late"), [(1, True), (2, False)])
def test_a_run_from_before_partition_days_ago_is_judged_by_the_current_days(sales, day, is_late):
    sales.send(1, north=1, south=1)
    sales.send(2, north=2, south=2)
    sales.kit.advance(hours=4)
    sales.kit.fail_next("publish", NoRetry("down"))
    sales.kit.advance(days=1)
    sales.release(partition_days_ago=1)
    sales.send(day, south=5)
    (report,) = sales.app.pipelines.explain(sales.last_run.id).stage("scan").partitions
    sales.app.schedules.run("nightly", due=march(2))
    sales.kit.run()
    assert sales.outdated() == []
    assert sales.published == [(1, 2), (2, 4)]
    assert report.late == ("2026-03-01/south" if is_late else "")


def test_a_waiting_run_takes_new_partition_days_ago_when_it_is_continued(sales):
    sales.send(1, north=1, south=1)
    sales.kit.advance(hours=28)
    sales.release(partition_days_ago=1)
    sales.kit.run()
    assert sales.last_run.state == "waiting"
    sales.app.schedules.run("nightly", due=march(2))
    sales.kit.run()
    assert sales.last_run.state == "done"
