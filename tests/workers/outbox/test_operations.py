"""Starts, signals and schedules follow a transaction as jobs do; on SQLite."""

import json
import sqlite3
from contextlib import closing
from datetime import UTC, date, datetime
from pathlib import Path

import msgspec
import pytest

from coord.errors import ErrorCode, MaybeDone, Misuse, Refused, Unavailable
from coord.workers import (
    App,
    Approval,
    Drained,
    Encryption,
    Flow,
    Kit,
    Outbox,
    PipelineBuilder,
    PipelineDone,
    Quota,
    Relay,
    Unique,
    UnknownPipeline,
    UnknownSchedule,
)
from coord.workers.app import operations
from coord.workers.doctor.relays import RelayReport
from coord.workers.outbox import checking
from coord.workers.outbox import relay as relay_module
from coord.workers.outbox.rows import decode_any_row, encode_operation, encode_row

GOLDEN = Path(__file__).parents[2] / "golden"


class Shop:
    def __init__(self, folder, **settings):
        self.app = app = App(**settings)
        self.outbox = Outbox(app)
        self.events = events = []
        self.db = sqlite3.connect(folder / "db")
        self.outbox.create_table(self.db)
        self.relay = Relay(self.outbox, f"sqlite:///{folder}/db")

        @app.job(queue="rows")
        def load(row: int) -> None:
            events.append(row)

        @app.job
        def report() -> None:
            events.append("report")

        @app.job(unique=Unique(key="{order}", policy="keep"))
        def fulfil(flow: Flow, order: int) -> list[date]:
            return [flow.wait("note", date), flow.wait("note", date)]

        self.load, self.report, self.fulfil = load, report, fulfil

    def pipeline(self, gate=None):
        builder = PipelineBuilder("summary")
        builder.stage(self.report, gate=gate)()
        return builder.build()

    def commit_and_relay(self):
        self.db.commit()
        return self.relay.run_once()

    def reasons(self):
        return [waiting.reason for waiting in self.relay.waiting()]


@pytest.fixture
def shop(request, tmp_path):
    made = Shop(tmp_path, **getattr(request, "param", {}))
    with closing(made.db), Kit(made.app) as made.kit:
        yield made


PLAIN_AND_ENCRYPTED = pytest.mark.parametrize(
    "shop", [{}, {"codecs": [Encryption({1: bytes(32)})]}], indirect=True
)


@PLAIN_AND_ENCRYPTED
def test_signals_follow_the_commit_even_to_a_job_of_the_same_transaction(shop):
    job = shop.outbox.add(shop.db, shop.fulfil.call(1)).id
    shop.outbox.signal(shop.db, job, "note", date(2026, 1, 1))
    shop.db.execute("SAVEPOINT part")
    shop.outbox.signal(shop.db, job, "note", "rolled back")
    shop.db.execute("ROLLBACK TO part")
    by_key = shop.outbox.signal(shop.db, shop.fulfil.call(1), "note", date(2026, 1, 2))
    assert shop.commit_and_relay() == 3
    assert shop.outbox.find(by_key) == shop.outbox.find(job)
    assert shop.fulfil.find(order=1).result() == [date(2026, 1, 1), date(2026, 1, 2)]


@PLAIN_AND_ENCRYPTED
def test_a_pipeline_starts_after_the_earlier_jobs_and_is_found_by_its_row(shop):
    for row in 1, 2:
        shop.outbox.add(shop.db, shop.load.call(row))
    started = shop.outbox.start(shop.db, shop.pipeline(Drained("rows")), params={"a": 1})
    assert shop.app.pipelines.list() == []
    assert shop.commit_and_relay() == 3
    assert shop.app.pipelines.wait(started).stages["report"].checked
    assert shop.events == [1, 2, "report"]


def test_a_pipeline_waits_for_one_that_its_transaction_starts(shop):
    first = shop.outbox.start(shop.db, shop.pipeline(Approval("go")))
    shop.outbox.start(shop.db, shop.pipeline(PipelineDone(first)))
    with pytest.raises(UnknownPipeline, match="ID of an outbox row"):
        shop.app.pipelines.start(shop.pipeline(PipelineDone(first)))
    assert shop.commit_and_relay() == 2
    shop.kit.run()
    assert shop.events == []
    shop.app.pipelines.signal(first, "go")
    shop.kit.run()
    assert shop.events == ["report", "report"]


def test_the_id_of_a_row_finds_its_pipeline_for_as_long_as_that_is_stored(shop):
    started = shop.outbox.start(shop.db, shop.pipeline(Approval("go")))
    shop.commit_and_relay()
    shop.kit.advance(days=10)
    shop.outbox.signal_pipeline(shop.db, started, "go")
    shop.commit_and_relay()
    shop.app.pipelines.wait(started)
    assert shop.events == ["report"]


def test_a_start_that_was_rolled_back_is_unknown(shop, monkeypatch):
    monkeypatch.setattr("coord.workers.pipelines.store.ROW_WAIT_MS", 0)
    started = shop.outbox.start(shop.db, shop.pipeline())
    shop.db.rollback()
    assert shop.relay.run_once() == 0
    with pytest.raises(UnknownPipeline, match="rolled back"):
        shop.app.pipelines.status(started)


def test_each_operation_is_applied_once_although_the_relay_fails_in_between(shop, monkeypatch):
    job = shop.fulfil.enqueue(1)
    shop.outbox.signal(shop.db, job.id, "note", date(2026, 1, 1))
    shop.outbox.start(shop.db, shop.pipeline())
    for line in "0 3 * * *", "0 3 * * *", "0 4 * * *":
        shop.outbox.schedule(shop.db, "sync", line, shop.load.call(1))
    apply_rows = relay_module.apply_rows

    async def losing_the_answer(*given, **options):
        await apply_rows(*given, **options)
        raise MaybeDone("no answer")

    with monkeypatch.context() as patch:
        patch.setattr(relay_module, "apply_rows", losing_the_answer)
        with pytest.raises(MaybeDone):
            shop.commit_and_relay()
    shop.app.schedules.edit("sync", cron="0 5 1 7 *")
    shop.kit.advance(days=30)
    assert shop.relay.run_once() == 5
    job.signal("note", date(2026, 1, 2))
    assert (job.result(), shop.events) == ([date(2026, 1, 1), date(2026, 1, 2)], ["report"])
    lines = [version.edit.schedule.rule.line for version in shop.app.schedules.history("sync")]
    assert lines == ["0 3 * * *", "0 4 * * *", "0 5 1 7 *"]


def test_a_refusal_that_is_known_is_raised_by_the_call(shop):
    job = shop.fulfil.enqueue(1)
    job.cancel()
    shop.kit.run()
    with pytest.raises(Refused, match="has ended"):
        shop.outbox.signal(shop.db, job.id, "note")
    with pytest.raises(UnknownPipeline):
        shop.outbox.signal_pipeline(shop.db, "0" * 20, "go")
    with pytest.raises(Misuse, match="no future"):
        shop.outbox.schedule(shop.db, "past", datetime(2000, 1, 1, tzinfo=UTC), shop.report)
    assert shop.commit_and_relay() == 0


def test_an_invalid_call_is_refused_while_the_cluster_is_down(shop, monkeypatch):
    async def down(*_):
        raise Unavailable("down")

    monkeypatch.setattr(checking, "rehearse", down)
    for line in "every day", "0 0 30 2 *":
        with pytest.raises(Misuse):
            shop.outbox.schedule(shop.db, "sync", line, shop.report)
    with pytest.raises(Misuse):
        shop.outbox.signal(shop.db, "default:1", "note", bytes(2**22))
    shop.outbox.schedule(shop.db, "sync", "0 3 * * *", shop.report)
    monkeypatch.undo()
    assert shop.commit_and_relay() == 1


def test_a_late_refusal_is_kept_and_reported_and_holds_up_nothing(shop):
    job = shop.fulfil.enqueue(1)
    shop.outbox.signal(shop.db, job.id, "note")
    shop.outbox.start(shop.db, shop.pipeline())
    shop.outbox.add(shop.db, shop.load.call(1))
    job.cancel()
    shop.kit.run()
    assert shop.commit_and_relay() == 2
    shop.relay._retry_postponed()
    (reason,) = shop.reasons()
    assert reason.startswith(f"the signal 'note' to job {job.id} was refused: job {job.id} has end")
    assert shop.db.execute("SELECT attempts FROM coord_outbox").fetchall() == [(1,)]


def test_a_refused_change_of_a_schedule_does_not_block_its_correction(shop):
    soon = datetime.fromtimestamp(shop.app.timer.now_unix_ms() / 1000 + 5, UTC)
    shop.outbox.schedule(shop.db, "remind", soon, shop.report)
    shop.kit.advance(days=1)
    assert shop.commit_and_relay() == 0
    shop.outbox.schedule(shop.db, "remind", "0 3 * * *", shop.report)
    assert shop.commit_and_relay() == 1
    assert len(shop.reasons()) == 1


def test_a_schedule_that_the_relay_may_not_save_waits_for_the_role(shop, monkeypatch):
    async def denied(*_):
        raise Refused("permission denied", ErrorCode.PERMISSION_DENIED)

    shop.outbox.schedule(shop.db, "sync", "0 3 * * *", shop.report)
    with monkeypatch.context() as patch:
        patch.setattr(operations.SaveSchedule, "apply", denied)
        assert shop.commit_and_relay() == 0
    assert "`operator` for schedules" in shop.reasons()[0]
    shop.relay._retry_postponed()
    assert (shop.reasons(), shop.app.schedules.find("sync").schedule.name) == ([], "sync")


def test_a_pipeline_waits_for_a_job_of_its_transaction_that_a_quota_holds_back(shop):
    shop.app.jobs.pause("rows")
    shop.app.quotas.set("queue.rows", Quota(max_jobs=1))
    shop.load.enqueue(0)
    shop.kit.advance(seconds=10)
    shop.outbox.add(shop.db, shop.load.call(1))
    shop.outbox.start(shop.db, shop.pipeline(Drained("rows")))
    assert shop.commit_and_relay() == 0
    shop.outbox.schedule(shop.db, "unrelated", "0 3 1 1 *", shop.report)
    assert shop.commit_and_relay() == 1
    shop.app.jobs.resume("rows")
    shop.kit.advance(seconds=10)
    assert shop.relay.run_once() == 0
    shop.relay._retry_postponed()
    shop.kit.advance(seconds=10)
    assert shop.events == [0, 1, "report"]


@PLAIN_AND_ENCRYPTED
def test_a_schedule_is_created_changed_and_removed_with_its_transaction(shop):
    schedules = shop.app.schedules
    shop.outbox.schedule(shop.db, "sync", "0 3 * * *", shop.load.call(1), zone="Europe/Paris")
    shop.commit_and_relay()
    shop.outbox.schedule(shop.db, "sync", None)
    shop.db.rollback()
    schedules.edit("sync", cron="0 9 * * *", by="operator")
    schedules.pause("sync", by="operator")
    shop.outbox.schedule(shop.db, "sync", "0 4 * * *", shop.load.call(2), by="ann")
    shop.commit_and_relay()
    stored = schedules.find("sync").schedule
    assert (stored.rule.line, stored.paused) == ("0 4 * * *", True)
    schedules.resume("sync")
    shop.kit.advance(days=1)
    assert shop.events == [2]
    for _ in range(2):
        shop.outbox.schedule(shop.db, "sync", None, by="ann")
    assert shop.commit_and_relay() == 2
    with pytest.raises(UnknownSchedule):
        schedules.find("sync")
    shop.outbox.schedule(shop.db, "sync", "0 4 * * *", shop.load.call(3), by="ann")
    shop.commit_and_relay()
    shop.kit.advance(days=1)
    assert shop.events == [2, 3]


@pytest.mark.parametrize("shop", [{"outbox_queues": ["rows"]}], indirect=True)
def test_a_restricted_outbox_reaches_only_its_queues(shop):
    job = shop.fulfil.enqueue(1)
    with pytest.raises(Misuse, match="not in outbox_queues"):
        shop.outbox.signal(shop.db, job.id, "note")
    with pytest.raises(Misuse, match="not limited to a queue"):
        shop.outbox.start(shop.db, shop.pipeline())
    shop.outbox._write_operation(shop.db, operations.SaveSchedule(name="of_another_team"))
    assert shop.commit_and_relay() == 0
    assert "not limited to a queue" in shop.reasons()[0]


def test_a_missing_table_names_the_remedy(shop):
    with closing(sqlite3.connect(":memory:")) as empty:
        for call in shop.load.call(1), shop.fulfil.call(1):
            with pytest.raises(Misuse, match="no table coord_outbox; call outbox"):
                shop.outbox.add(empty, call)


def test_the_rows_of_all_levels_stay_readable():
    files = GOLDEN.glob("outbox-operations-level-*.json")
    rows = {**json.loads(file.read_text()) for file in files}
    assert msgspec.json.decode(rows.pop("report"), type=RelayReport).database == "0123456789abcdef"
    decoded = {name: decode_any_row("0" * 32, 1, text) for name, text in rows.items()}
    job = decoded.pop("job")
    assert encode_row(job.new, b"shop/", job.transaction, is_keyed=True) == rows["job"]
    assert {*decoded} == {kind.__name__ for kind in operations.StoredOperation.__args__}
    for name, row in decoded.items():
        assert type(row.operation).__name__ == name
        assert encode_operation(row.operation, b"shop/", row.transaction) == rows[name]
