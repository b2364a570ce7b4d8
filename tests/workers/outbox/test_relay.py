"""A job is there if and only if its transaction has committed, and then once; on SQLite."""

import json
import sqlite3
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace

import msgspec
import pytest

from coord.errors import MaybeDone, Misuse, Refused, Unavailable
from coord.workers import App, Job, Kit, Outbox, Relay, State, Unique, WhenTaken
from coord.workers.doctor.relays import RelayReport, read_reports, relay_findings
from coord.workers.jobs.calls.new_job import NewJob
from coord.workers.jobs.fields.fillings import filling_of
from coord.workers.jobs.store import JobStore
from coord.workers.monitoring.metrics import OF_ALL_JOBS
from coord.workers.outbox import relay as relay_module
from coord.workers.outbox.databases import database_name
from coord.workers.outbox.receipts import enqueue_rows
from coord.workers.outbox.rows import BATCH_ROWS, Row, decode_row, encode_row
from coord.workers.pipelines.keys import PipelinePlaces, group_of
from coord.workers.pipelines.spawns import adding

app = App()
outbox = Outbox(app)


@app.job
def ship(order: object) -> object:
    return order


@pytest.fixture
def kit():
    with Kit(app) as entered:
        yield entered


@pytest.fixture
def url(tmp_path):
    (tmp_path / "ä shop.db").touch()
    return f"sqlite:///{tmp_path}/ä shop.db"


@pytest.fixture
def db(url):
    with closing(sqlite3.connect(url.removeprefix("sqlite:///"))) as connection:
        outbox.create_table(connection)
        yield connection


def orders(kit):
    return [found.args["order"] for found in sorted(kit.jobs(), key=lambda found: found.id)]


def test_only_committed_rows_are_enqueued_in_order(kit, db, url):
    first = outbox.add(db, ship.call("😀\0"))
    db.execute("SAVEPOINT part")
    outbox.add(db, ship.call("rolled back to a savepoint"))
    db.execute("ROLLBACK TO part")
    for order in range(BATCH_ROWS):
        outbox.add(db, ship.call(order))
    last = outbox.add(db, ship.call(b"\xff"))
    db.commit()
    outbox.add(db, ship.call("rolled back"))
    db.rollback()
    assert outbox.find(first.id) is None
    relay = Relay(outbox, url)
    assert (relay.run_once(), relay.run_once(), relay.waiting()) == (BATCH_ROWS + 2, 0, [])
    assert app.jobs.find(outbox.find(first.id)).args == {"order": "😀\0"}
    assert app.jobs.find(outbox.find(last.id)).args == {"order": b"\xff"}
    assert outbox.find(first.id) < outbox.find(last.id)
    assert (
        kit.counts()[State.READY] + kit.counts()[State.RUNNING] + kit.counts()[State.DONE]
        == BATCH_ROWS + 2
    )


def test_a_row_is_enqueued_once_although_the_relay_fails_in_between(kit, db, url, monkeypatch):
    outbox.add(db, ship.options(result_ttl="400d").call(1))
    db.commit()
    apply_rows = relay_module.apply_rows

    async def losing_the_answer(*given, **options):
        await apply_rows(*given, **options)
        raise MaybeDone("no answer")

    with monkeypatch.context() as patch:
        patch.setattr(relay_module, "apply_rows", losing_the_answer)
        with pytest.raises(MaybeDone):
            Relay(outbox, url).run_once()
    kit.advance(days=60)
    assert Relay(outbox, url).run_once() == 1
    assert orders(kit) == [1]
    (receipt,) = kit.client.get(app.places.outbox, prefix=True).kvs
    assert kit.client.time_to_live(receipt.lease).remaining_ms < 2 * 86_400_000


def test_a_row_waits_while_a_cancelled_job_has_its_key(db, url):
    own, seen = App(), []
    box = Outbox(own)

    @own.job(unique=Unique(key="one", policy="keep"))
    def export(version: int) -> None:
        seen.append(version)
        if version == 1:
            first.cancel()
            box.add(db, export.call(2))
            db.commit()
            seen.append(relay.run_once())
            raise InterruptedError

    with Kit(own) as kit:
        relay, first = Relay(box, url), export.enqueue(1)
        kit.run()
        assert (first.status().state, seen) == (State.CANCELLED, [1, 0])
        db.execute("UPDATE coord_outbox SET retry_us = 0")
        db.commit()
        assert relay.run_once() == 1
        kit.run()
    assert seen == [1, 0, 2]


@pytest.mark.parametrize("policy", ["reject", "debounce"])
def test_a_row_waits_while_a_job_has_its_key_for_other_values(db, url, policy):
    own, seen = App(), []
    box = Outbox(own)

    @own.job(unique=Unique(key="{a}-{b}", policy=policy))
    def pair(a: str, b: str) -> None:
        seen.append((a, b))

    with Kit(own) as kit:
        relay = Relay(box, url)
        box.add(db, pair.call("a-b", "c"))
        box.add(db, pair.call("a", "b-c"))
        for _ in range(2):
            db.execute("UPDATE coord_outbox SET retry_us = 0")
            db.commit()
            assert relay.run_once() == 1
            kit.run()
    assert sorted(seen) == [("a", "b-c"), ("a-b", "c")]


@pytest.mark.parametrize("policy", ["replace", "debounce"])
@pytest.mark.parametrize("is_repeated", [False, True])
def test_an_overtaken_row_gives_way_only_to_its_own_values(db, url, policy, is_repeated):
    own, seen = App(), []
    box = Outbox(own)

    @own.job(unique=Unique(key="{a}-{b}", policy=policy))
    def pair(a: str, b: str, n: int) -> None:
        seen.append(n)

    with Kit(own) as kit:
        for n, (a, b) in enumerate([("a-b", "c"), ("a", "b-c"), ("a-b", "c")][: 2 + is_repeated]):
            pending = box.add(db, pair.call(a, b, n))
            db.execute("UPDATE coord_outbox SET created_us = ? WHERE id = ?", (n, pending.id))
            db.commit()
            if n:
                pending.enqueue()
                kit.run()
        assert Relay(box, url).run_once() == 2 + is_repeated
        kit.run()
        assert not kit.client.get(own.places.outbox_ahead, prefix=True).kvs
    assert seen == [1, 2 if is_repeated else 0]


def test_a_restored_row_and_one_enqueued_after_the_commit_are_not_enqueued_again(kit, db, url):
    pending = outbox.add(db, ship.call(1))
    db.commit()
    backup = db.execute("SELECT * FROM coord_outbox").fetchone()
    handle = pending.enqueue()
    assert (handle.result(), pending.enqueue().id, Relay(outbox, url).run_once()) == (
        1,
        handle.id,
        1,
    )
    db.execute("INSERT INTO coord_outbox VALUES (?, ?, ?, ?, ?, ?)", backup)
    db.commit()
    assert (Relay(outbox, url).run_once(), orders(kit)) == (1, [1])


def test_a_program_enqueues_only_a_row_that_the_database_has_or_had(kit, db, url):
    kept, relayed = outbox.add(db, ship.call(1)), outbox.add(db, ship.call(2))
    db.execute("SAVEPOINT part")
    undone = outbox.add(db, ship.call(3))
    db.execute("ROLLBACK TO part")
    with pytest.raises(Misuse, match="not committed yet"):
        kept.enqueue(url)
    db.commit()
    with pytest.raises(Unavailable, match="cannot be read"):
        kept.enqueue(lambda: sqlite3.connect(":memory:"))
    assert kept.enqueue(url).result() == 1
    assert (Relay(outbox, url).run_once(), relayed.enqueue(url).result()) == (2, 2)
    with pytest.raises(Misuse, match="rolled back"):
        app.wait(undone.enqueue_async(url))
    assert orders(kit) == [1, 2]
    assert undone.enqueue(url, read_row=False).result() == 3


def test_a_row_in_memory_is_enqueued_only_on_the_word_of_the_caller(kit):
    with closing(sqlite3.connect(":memory:")) as db:
        outbox.create_table(db)
        pending = outbox.add(db, ship.call(1))
        db.commit()
    with pytest.raises(Unavailable, match="read_row=False"):
        pending.enqueue()
    assert orders(kit) == []
    assert pending.enqueue(read_row=False).result() == 1


def test_a_relay_that_has_missed_a_receipt_is_stopped_by_the_cluster(kit, db, url, monkeypatch):
    from coord.workers.outbox import receipts

    pending = outbox.add(db, ship.call(1))
    outbox.add(db, ship.call(2))
    db.commit()
    pending.enqueue()
    real, looks = receipts.read_row_jobs, []

    async def too_early(store, rows):
        looks.append(rows)
        return {} if len(looks) == 1 else await real(store, rows)

    monkeypatch.setattr(receipts, "read_row_jobs", too_early)
    assert (Relay(outbox, url).run_once(), orders(kit)) == (2, [1, 2])


def test_rows_that_cannot_be_enqueued_are_set_aside_until_a_release_knows_them(kit, db, url):
    later = App()
    outbox.add(db, later.job(name="gone")(lambda: 1).call())
    db.execute("INSERT INTO coord_outbox (id, created_us, job) VALUES ('x', 0, 'nonsense')")
    outbox.add(db, ship.call(1))
    db.commit()
    relay = Relay(outbox, url)
    assert (relay.run_once(), orders(kit)) == (1, [1])
    reasons = [(each.reason, each.rows) for each in relay.waiting()]
    assert sorted(reasons) == [("it is not a job", 1), ("no job function named 'gone'", 1)]
    db.execute("UPDATE coord_outbox SET retry_us = 0")  # a minute later
    db.commit()
    with Kit(later):
        assert Relay(Outbox(later), url).run_once() == 1


@pytest.mark.parametrize("outbox_queues", [None, ["default"]])
def test_a_row_of_another_application_is_enqueued_once_its_worker_has_started(
    kit, db, url, outbox_queues
):
    """The backend of Django and a plain `App` share a table, and either's relay may take a row."""
    other = App(outbox_queues=outbox_queues)
    outbox.add(db, ship.call(1))
    db.commit()
    kit.run()
    with other._borrowed(app._connections, app.timer):
        assert Relay(Outbox(other), url).run_once() == (outbox_queues is None)


def test_a_row_waits_behind_one_of_its_order_key_whose_function_is_unknown(kit, db, url):
    outbox.add(db, App().job(name="gone", order="account")(lambda: 1).call())
    outbox.add(db, ship.options(order="account").call(1))
    outbox.add(db, ship.call(2))
    db.commit()
    assert (Relay(outbox, url).run_once(), orders(kit)) == (1, [2])


def test_the_unique_key_limits_and_delay_of_a_job_apply(kit, db, url):
    own = ship.options(unique=Unique(), limits="order.{order}", delay=60)
    rows = [outbox.add(db, own.call(order)) for order in (1, 1, 2)]
    db.commit()
    assert Relay(outbox, url).run_once() == 3
    kit.run()
    assert [(each.state, each.job.limits) for each in kit.jobs()] == [
        (State.LATER, ("order.1",)), (State.LATER, ("order.2",)),
    ]  # fmt: skip
    assert outbox.find(rows[0].id) == outbox.find(rows[1].id)


def commit(db, call):
    pending = outbox.add(db, call)
    db.commit()
    return pending


def results(kit):
    kit.advance(minutes=1)
    return [each.args["order"] for each in kit.jobs(state=State.DONE)]


@pytest.mark.parametrize(
    ("policy", "ran"),
    [("reject", [1, 3]), ("keep", [1, 3]), ("replace", [2, 3]), ("debounce", [2, 3])],
)
def test_a_row_that_met_another_job_is_not_applied_again(kit, db, url, policy, ran):
    own = ship.options(unique=Unique(key="k", policy=policy), delay=1)
    for order in (1, 2, 3):
        commit(db, own.call(order)).enqueue()
        kit.advance(seconds=order // 2 * 2)
    assert (Relay(outbox, url).run_once(), results(kit)) == (3, ran)


@pytest.mark.parametrize("policy", ["replace", "debounce"])
@pytest.mark.parametrize("has_run", [False, True])
def test_a_row_gives_way_to_a_later_one_that_was_enqueued_first(kit, db, url, policy, has_run):
    own = ship.options(unique=Unique(key="k", policy=policy), delay=1)
    first, last = commit(db, own.call(1)), commit(db, own.call(2)).enqueue()
    kit.advance(seconds=2 * has_run)
    assert (Relay(outbox, url).run_once(), results(kit), outbox.find(first.id)) == (2, [2], last.id)
    kit.advance(days=2)
    assert kit.client.get(app.places.outbox, prefix=True).count == 0


@pytest.mark.parametrize("policy", ["replace", "debounce"])
@pytest.mark.parametrize("loses_answer", [False, True])
def test_only_the_last_of_overdue_rows_is_enqueued(kit, db, url, monkeypatch, policy, loses_answer):
    own = ship.options(unique=Unique(key="k", policy=policy), delay=1)
    rows = [outbox.add(db, own.call(order)) for order in reversed(range(BATCH_ROWS))]
    db.commit()
    kit.advance(minutes=1)
    enqueue_many, sent = JobStore.enqueue_many, []

    async def recording(store, news):
        sent.extend(new.job.args["order"] for new in news)
        ids = await enqueue_many(store, news)
        if ids and loses_answer:
            raise MaybeDone("no answer")
        return ids

    monkeypatch.setattr(JobStore, "enqueue_many", recording)
    if loses_answer:
        with pytest.raises(MaybeDone):
            Relay(outbox, url).run_once()
    assert (Relay(outbox, url).run_once(), sent, results(kit)) == (BATCH_ROWS, [0], [0])
    assert {outbox.find(each.id) for each in rows[::100]} == {kit.jobs()[0].id}


@pytest.mark.parametrize("policy", ["replace", "debounce"])
def test_a_full_batch_of_one_key_reaches_the_job_that_waits(kit, db, url, policy):
    own = ship.options(unique=Unique(key="k", policy=policy), delay=1)
    own.enqueue("first")
    for order in reversed(range(BATCH_ROWS)):
        outbox.add(db, own.call(order))
    db.commit()
    assert (Relay(outbox, url).run_once(), results(kit)) == (BATCH_ROWS, [0])


@pytest.mark.parametrize("first", ["keep", "reject"])
@pytest.mark.parametrize("second", ["keep", "replace"])
def test_a_dropped_row_does_not_run_after_a_later_one(kit, db, url, monkeypatch, first, second):
    def call(policy, order):
        return ship.options(unique=Unique(key="k", policy=policy), delay=30).call(order)

    commit(db, call("keep", 0)).enqueue()
    commit(db, call(first, 1))
    commit(db, call(second, 2))
    enqueue_many = JobStore.enqueue_many

    async def ending_the_holder_then_failing(store, news):
        ids = []
        for new in news:
            ids += await enqueue_many(store, [new])
            if new.job.args["order"] == 2:
                raise MaybeDone("no answer")
            await store.cancel(ids[-1])
        return ids

    with monkeypatch.context() as patch:
        patch.setattr(JobStore, "enqueue_many", ending_the_holder_then_failing)
        with pytest.raises(MaybeDone):
            Relay(outbox, url).run_once()
    assert results(kit) == [2]
    assert (Relay(outbox, url).run_once(), results(kit)) == (3, [2])


def test_a_refused_row_is_kept_and_holds_up_only_its_own_key(kit, db, url, monkeypatch):
    for order, key in enumerate("abab"):
        pending = commit(db, ship.options(order=key).call(order))
    with pytest.raises(Misuse, match="only the relay can"):
        pending.enqueue()
    enqueue_many = JobStore.enqueue_many

    async def refusing(store, news):
        if any(new.job.args["order"] == 0 for new in news):
            raise Refused("no room")
        return await enqueue_many(store, news)

    with monkeypatch.context() as patch:
        patch.setattr(JobStore, "enqueue_many", refusing)
        assert Relay(outbox, url).run_once() == 2
    db.execute("UPDATE coord_outbox SET retry_us = 0")  # a minute later
    db.commit()
    assert (Relay(outbox, url).run_once(), results(kit)) == (2, [1, 3, 0, 2])


def test_rows_of_another_space_are_left_and_the_doctor_learns_of_late_ones(kit, db, url):
    Outbox(App(space="billing/")).add(db, ship.call(1))
    commit(db, ship.call(2))
    relay = Relay(outbox, url)
    assert (relay.run_once(), orders(kit), relay.waiting()) == (1, [2], [])
    db.execute("UPDATE coord_outbox SET created_us = 0")
    db.commit()
    relay._report()
    reports = app.wait(read_reports(app.wait(app.store())))
    (now,), (later,) = (relay_findings(reports, kit.now_unix_ms + ms) for ms in (0, 601_000))
    assert (now.about, now.text[:17]) == ("outbox coord_outbox@ä shop.db", "rows set aside: 1")
    assert later.text.startswith("no relay has run")
    assert all(each.text.endswith(" -A MODULE") for each in (now, later))


def test_an_outbox_that_cannot_be_read_does_not_look_empty_in_the_metrics():
    reports = [RelayReport("down", 1, failure="OperationalError"), RelayReport("empty", 1)]
    (rows,) = (each for each in OF_ALL_JOBS if each.name == "coord_outbox_rows")
    assert rows.read(SimpleNamespace(relays=reports)) == {"empty": 0}


def test_stored_rows_and_reports_stay_readable(kit, db, url):
    golden = json.loads((Path(__file__).parents[2] / "golden/outbox-2.json").read_text())
    new = NewJob("default", Job("ship", {"order": 1}, unique="u"), 4, WhenTaken.KEEP)
    assert (encode_row(new, b"shop/"), decode_row(golden["row"])) == (golden["row"], new)
    assert msgspec.convert(golden["report"], RelayReport) == RelayReport("t@db", 1, 2, 3, 4, "E")
    db.execute(outbox.table.insert, ("old", 0, golden["row without a space"]))
    db.commit()
    assert (Relay(outbox, url).run_once(), orders(kit)) == (1, [1])


def test_a_row_with_a_partition_from_0_8_is_read():
    golden = Path(__file__).parents[2] / "golden"
    new = NewJob("default", Job("ship", {"order": 1}, partition="2026-03-02/north"), 4)
    assert decode_row((golden / "outbox-row-level-4.json").read_text()) == new
    assert decode_row(encode_row(new, b"shop/")) == new


def test_a_call_whose_key_other_values_could_give_keeps_its_formats(kit):
    golden = json.loads((Path(__file__).parents[2] / "golden/key-filling-level-3.json").read_text())
    args = {"a": "x-y", "b": "z"}
    job = Job("ship", args, unique="u", key_filling=filling_of("{a}-{b}", args, None))
    new = NewJob("default", job, 4, WhenTaken.REPLACE)
    assert (encode_row(new, b"shop/"), decode_row(golden["row"])) == (golden["row"], new)
    app.wait(enqueue_rows(app.wait(app.store()), [Row("0" * 32, 1, new)], is_ahead=True))
    (mark,) = kit.client.get(app.places.outbox_ahead, prefix=True).kvs
    assert mark.key.startswith(app.places.outbox_ahead + golden["mark"].encode())
    staged = msgspec.structs.replace(job, group=group_of("0" * 20, "s"))
    other = filling_of("{a}-{b}", {"a": "x", "b": "y-z"}, None)
    for each in (staged, msgspec.structs.replace(staged, key_filling=other)):
        kit.client.txn(success=[adding(app.places, "default", 4, each)])
    pages = PipelinePlaces(app.places).pages("0" * 20, "s")
    kvs = kit.client.get(pages + b"k", prefix=True).kvs
    assert [kv.key.removeprefix(pages).decode() for kv in kvs] == golden["pages"]


@pytest.mark.parametrize(("path", "name"), [("", "127.0.0.1:1"), ("/shop?user=a@b", "shop")])
def test_the_name_in_reports_has_no_password(path, name):
    assert database_name(f"postgresql+psycopg://ann:x/secret@127.0.0.1:1{path}") == name


@pytest.mark.parametrize(
    ("scheme", "sign"),
    [("mysql", "/"), ("postgresql", "/"), ("postgresql", "@"), ("mysql+pymysql", "@")],
)
def test_a_mistyped_url_does_not_show_its_password(scheme, sign):
    with pytest.raises(Misuse, match="%2F") as raised:
        Relay(outbox, f"{scheme}://ann:secret{sign}x@127.0.0.1/shop")
    assert ("secret" in str(raised.value), raised.value.__context__) == (False, None)


def test_a_url_of_sqlite_may_have_the_options_of_the_application(url):
    Relay(outbox, f"{url}?timeout=30&check_same_thread=false").create_table()
    assert Relay(outbox, url).waiting() == []


def test_a_url_may_be_an_object_of_sqlalchemy(url):
    make_url = pytest.importorskip("sqlalchemy").make_url
    Relay(outbox, make_url(url)).create_table()
    assert Relay(outbox, url).waiting() == []
    assert database_name(make_url("postgresql://ann:secret@db/shop")) == "shop"


def test_mistakes_are_named_before_anything_is_written(tmp_path):
    with pytest.raises(Misuse, match="str is not a PostgreSQL"):
        outbox.add("default", ship.call(1))
    with pytest.raises(Misuse, match="table 'a; DROP"):
        Outbox(app, "a; DROP TABLE b")
    with pytest.raises(Misuse, match="there is no database"):
        Relay(outbox, f"sqlite:///{tmp_path}/misspelt.db")
    with pytest.raises(Misuse, match="database must be a URL"):
        Relay(outbox, "shop.db")


def test_a_lasting_error_is_logged_once_although_sqlalchemy_adds_the_time(url, monkeypatch, caplog):
    sqlalchemy = pytest.importorskip("sqlalchemy")
    engine = sqlalchemy.create_engine(url, poolclass=sqlalchemy.NullPool)
    relay, reports = Relay(outbox, engine, every=0.001), []

    def report(failure):
        reports.append(failure)
        if len(reports) == 3:
            relay.stop()

    monkeypatch.setattr(relay, "_report", report)
    relay.run()
    assert reports == ["OperationalError"] * 3
    assert caplog.text.count("no such table") == 1


@pytest.mark.parametrize(("is_ahead", "relayed"), [(True, 1), (False, 2)])
def test_a_relay_polls_again_immediately_unless_it_has_only_deleted(
    kit, db, url, monkeypatch, is_ahead, relayed
):
    first = outbox.add(db, ship.call(1))
    db.commit()
    if is_ahead:
        assert first.enqueue().id == first.enqueue().id
    relay = Relay(outbox, url)
    relay_batch = relay._relay_batch

    def while_a_writer_commits():
        monkeypatch.undo()
        continues = relay_batch()
        outbox.add(db, ship.call(2))
        db.commit()
        return continues

    monkeypatch.setattr(relay, "_relay_batch", while_a_writer_commits)
    assert (relay.run_once(), relay.run_once(), orders(kit)) == (relayed, 2 - relayed, [1, 2])
