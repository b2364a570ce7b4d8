"""The relay applies a batch in few steps, without changing the order of dependent rows."""

import random
import sqlite3
from contextlib import closing
from itertools import combinations

import pytest

from coord.workers import App, Flow, Job, Kit, Outbox, Relay
from coord.workers.app.operations import SignalGate, SignalJob, SignalOrStart, StartPipeline
from coord.workers.jobs.calls.new_job import NewJob, WhenTaken
from coord.workers.jobs.job import encode_job
from coord.workers.jobs.lifecycle.durable import SentSignal
from coord.workers.jobs.operations import signals
from coord.workers.outbox import applying
from coord.workers.outbox.rows import OperationRow, Row, decode_selected_rows, encode_operation
from coord.workers.outbox.steps import StepKind, plan_steps

SIGNAL = {"name": "note", "signal": SentSignal(b"", "")}


def draw_row(chance, number):
    row_id, transaction, key = f"{number:032x}", f"t{chance.randrange(8)}", chance.choice("abcd")
    if chance.random() < 0.5:
        job = Job("f", unique=chance.choice(["", key]))
        return Row(row_id, number, NewJob("q", job), transaction=transaction)
    start = {"queue": "q", "priority": 4, "when_taken": WhenTaken.KEEP}
    operation = chance.choice([
        SignalJob(job=f"q:{key}", **SIGNAL),
        SignalJob(job=f"{chance.randrange(number):032x}", **SIGNAL),
        SignalOrStart(job=encode_job(Job("f", unique=key)), **start, **SIGNAL),
        SignalGate(name=key, signal="open"),
    ])  # fmt: skip
    return OperationRow(row_id, number, operation, transaction)


def must_follow(earlier, later):
    kinds = {type(getattr(row, "operation", None)) for row in (earlier, later)}
    return (
        earlier.transaction == later.transaction
        or earlier.keys & later.keys
        or SignalGate in kinds
        or kinds == {SignalJob, SignalOrStart}
        or (isinstance(later, OperationRow) and later.operation.target == earlier.id)
    )


def test_no_row_passes_one_that_it_depends_on():
    for seed in range(60):
        chance = random.Random(seed)
        rows = [draw_row(chance, number) for number in range(1, 25)]
        positions = {
            row.id: (index, 0 if step.kind is StepKind.SIGNALS_BY_KEY else place)
            for index, step in enumerate(plan_steps(rows))
            for place, row in enumerate(step.rows)
        }
        assert len(positions) == len(rows)
        for earlier, later in combinations(rows, 2):
            assert positions[earlier.id] < positions[later.id] or not must_follow(earlier, later)


@pytest.fixture
def site(tmp_path):
    app = App()
    outbox = Outbox(app)

    @app.job
    def collect(flow: Flow) -> list[int]:
        notes = []
        while (note := flow.wait("note", int)) >= 0:
            notes.append(note)
        return notes

    with closing(sqlite3.connect(tmp_path / "db")) as db, Kit(app):
        outbox.create_table(db)
        yield outbox, db, Relay(outbox, f"sqlite:///{tmp_path}/db"), collect


def test_signals_share_a_transaction_and_arrive_once_and_in_order(site):
    outbox, db, relay, collect = site
    job = collect.enqueue()
    for note in *range(10), -1:
        outbox.add(db, collect.call())
        outbox.signal(db, job.id, "note", note)
        db.commit()
        db.execute("INSERT INTO coord_outbox VALUES (?, 0, '', ?, 0, '')", [note, 2**62])
    db.commit()  # these other rows keep SQLite's transactions apart
    selected = db.execute("SELECT id, created_us, job FROM coord_outbox ORDER BY 2").fetchall()
    store = outbox.app.wait(outbox.app.store())
    outbox.app.wait(applying.apply_rows(store, [*decode_selected_rows(selected).values()]))
    assert relay.run_once() == 22  # as after a crash before the rows were deleted
    stored = outbox.app.wait(store.client.get(store.places.signals, prefix=True)).kvs
    assert (len(stored), len({kv.create_revision for kv in stored})) == (11, 1)
    assert job.result() == list(range(10))


def test_unusual_signals_are_handled_alone(site, monkeypatch):
    outbox, db, relay, collect = site
    job, ended, full = (collect.enqueue() for _ in range(3))
    notes = [(job, 1, "a"), (ended, 2, None), (job, 3, "a"), (job, 4, None), (job, -1, None)]
    for handle, note, key in [*notes, *((full, note, None) for note in range(4))]:
        outbox.signal(db, handle.id, "note", note, idempotency_key=key)
    db.commit()
    ended.cancel(now=True)
    monkeypatch.setattr(signals, "SIGNALS_MAX", 3)
    assert relay.run_once() == 7
    assert [waiting.rows for waiting in relay.waiting()] == [1, 1]
    assert job.result() == [1, 4]


def test_signals_of_different_names_in_one_transaction_keep_their_order(site):
    outbox, db, relay, _ = site

    @outbox.app.job
    def choose(flow: Flow) -> list[str]:
        choices = {name: flow.on_signal(name) for name in "abc"}
        return [flow.first(**choices).name for _ in range(4)]

    job = choose.enqueue()
    for name in "cbca":
        outbox.signal(db, job.id, name)
    db.commit()
    assert relay.run_once() == 4
    assert job.result() == [*"cbca"]


def test_an_unreadable_pipeline_holds_up_no_other_row(site):
    outbox, db, relay, collect = site
    start = StartPipeline(name="nightly", pipeline=b"{")
    text = encode_operation(start, outbox.app.places.space, "")
    db.execute(outbox.table.insert, ["0" * 32, 1, text])
    outbox.add(db, collect.call())
    db.commit()
    assert relay.run_once() == 1
    (waiting,) = relay.waiting()
    assert "no pipeline" in waiting.reason
