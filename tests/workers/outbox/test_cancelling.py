"""A cancellation reaches the committed rows of an outbox; on SQLite."""

import sqlite3
from contextlib import closing

import pytest

from coord import Refused
from coord.workers import App, Encryption, Flow, Kit, Outbox, Relay, State, Unique, UnknownJob
from coord.workers.jobs.operations import row_cancellation, signals
from coord.workers.jobs.store import JobStore
from coord.workers.outbox.applying import apply_rows
from coord.workers.outbox.rows import decode_selected_rows


class Shop:
    def __init__(self, folder, **settings):
        self.app = app = App(**settings)
        self.outbox = Outbox(app, database=f"sqlite:///{folder}/db")
        self.db = sqlite3.connect(folder / "db", check_same_thread=False)
        self.outbox.create_table(self.db)
        self.sent = sent = []

        @app.job(tags="customer:{customer}")
        def deliver(customer: str, event: int = 0) -> None:
            sent.append((customer, event))

        @app.job(tags="customer:{customer}", unique=Unique(key="{customer}", policy="keep"))
        def digest(flow: Flow, customer: str) -> None:
            sent.append((customer, flow.wait("note", str)))

        self.deliver, self.digest = deliver, digest

    def commit(self, *calls):
        row_ids = [self.outbox.add(self.db, call).id for call in calls]
        self.db.commit()
        return row_ids

    def rows(self):
        selected = self.db.execute("SELECT id, created_us, job FROM coord_outbox").fetchall()
        return list(decode_selected_rows(selected).values())


@pytest.fixture
def shop(request, tmp_path):
    made = Shop(tmp_path, **getattr(request, "param", {}))
    with closing(made.db), Kit(made.app) as made.kit:
        yield made


def test_a_tag_reaches_committed_rows_and_no_others(shop):
    stored = shop.deliver.enqueue("acme")
    rows = shop.commit(*(shop.deliver.call(name) for name in ("acme", "zenith", "acme")))
    shop.outbox.signal(shop.db, shop.digest.call("acme"), "note", "hello")
    shop.db.commit()
    states = shop.app.jobs.cancel_tagged("customer:acme", "has left")
    assert [*states.values()] == [State.CANCELLED] * 4
    assert {stored.id, shop.outbox.find(rows[0]), shop.outbox.find(rows[2])} < {*states}
    assert not shop.app.jobs.cancel_tagged("customer:acme")
    shop.commit(shop.deliver.call("acme", 2))
    shop.kit.run()
    assert shop.sent == [("zenith", 0), ("acme", 2)]
    assert shop.rows() == []
    assert shop.app.handle(rows[0]).wait().cause == "has left"
    assert len([*shop.app.jobs.every(tag="customer:acme")]) == 5


def test_a_tag_reaches_more_rows_than_fit_into_one_page(shop):
    shop.commit(*(shop.deliver.call("acme", event) for event in range(501)))
    assert len(shop.app.jobs.cancel_tagged("customer:acme")) == 501
    shop.kit.run()
    assert (shop.sent, shop.rows()) == ([], [])


@pytest.mark.parametrize("shop", [{}, {"codecs": [Encryption({1: bytes(32)})]}], indirect=True)
def test_an_id_reaches_its_row(shop):
    first, _ = shop.commit(shop.deliver.call("acme", 1), shop.deliver.call("acme", 2))
    assert shop.app.jobs.cancel(first) is State.CANCELLED
    assert shop.app.jobs.cancel(first) is State.CANCELLED
    shop.kit.run()
    assert shop.sent == [("acme", 2)]
    with pytest.raises(UnknownJob, match="was rolled back"):
        shop.app.jobs.cancel("0" * 32)


def test_an_id_reaches_the_job_that_its_row_would_join(shop):
    holder = shop.digest.enqueue("acme")
    (row,) = shop.commit(shop.digest.call("acme"))
    shop.app.jobs.cancel(row)
    assert shop.outbox.find(row) == holder.id
    assert holder.wait().state is State.CANCELLED


@pytest.mark.parametrize("by_tag", [False, True])
def test_a_row_that_a_relay_enqueues_during_the_call_is_cancelled_as_a_job(
    shop, monkeypatch, by_tag
):
    (row,) = shop.commit(shop.deliver.call("acme"))
    reserve = row_cancellation._reserve_revision

    async def relay_first(job_space, queue):
        await apply_rows(await shop.app.store(), shop.rows())
        return await reserve(job_space, queue)

    monkeypatch.setattr(row_cancellation, "_reserve_revision", relay_first)
    shop.app.jobs.cancel_tagged("customer:acme") if by_tag else shop.app.jobs.cancel(row)
    (status,) = shop.app.jobs.every(tag="customer:acme")
    assert (status.id, status.state) == (shop.outbox.find(row), State.CANCELLED)


def test_a_cancelled_row_is_deleted_even_if_nobody_has_its_function(shop):
    other = App().job(name="removed", tags="customer:acme")(lambda: None)
    shop.commit(other.call())
    assert len(shop.app.jobs.cancel_tagged("customer:acme")) == 1
    assert Relay(shop.outbox).run_once() == 1


@pytest.mark.parametrize("shop", [{"outbox_queues": ["default"]}], indirect=True)
def test_a_row_that_a_restricted_outbox_refuses_gets_only_a_receipt(shop):
    shop.app.outbox_queues = None
    (row,) = shop.commit(shop.deliver.options(queue="payments").call("acme"))
    shop.app.outbox_queues = ["default"]
    (job_id,) = shop.app.jobs.cancel_tagged("customer:acme")
    assert (shop.outbox.find(row), shop.app.jobs.find(job_id)) == (job_id, None)


def test_a_cancellation_in_the_outbox_keeps_a_waiting_row_from_being_enqueued(shop, monkeypatch):
    (earlier,) = shop.commit(shop.deliver.call("acme", 1))
    shop.db.execute("UPDATE coord_outbox SET retry_us = ?", [2**61])  # as if it was set aside
    own = shop.outbox.add(shop.db, shop.deliver.call("acme", 2)).id
    for row in earlier, own, "0" * 32:
        shop.outbox.cancel(shop.db, row, "moved")
    shop.db.commit()
    monkeypatch.setattr(JobStore, "enqueue_many", None)  # neither job may be ready for a moment
    assert Relay(shop.outbox).run_once() == 4
    assert [shop.app.handle(row).wait().cause for row in (earlier, own)] == ["moved", "moved"]


def test_a_cancellation_is_not_written_while_an_older_relay_runs(shop):
    shop.app.wait(shop.app.wait(shop.app.store()).client.put(shop.app.places.workers + b"old"))
    with pytest.raises(Refused, match="needs format level 10"):
        shop.outbox.cancel(shop.db, "0" * 32)
    assert shop.rows() == []


def test_a_row_that_is_cancelled_while_a_relay_applies_it_starts_no_function(shop, monkeypatch):
    shop.outbox.signal(shop.db, shop.digest.call("acme"), "note", "hello")
    shop.db.commit()
    signal_or_start = signals.signal_or_start

    async def cancel_first(job_space, *arguments):
        await row_cancellation.cancel_tagged_rows(job_space, "customer:acme", "")
        return await signal_or_start(job_space, *arguments)

    monkeypatch.setattr(signals, "signal_or_start", cancel_first)
    monkeypatch.setattr(signals, "TRIES_MAX", 2)
    assert Relay(shop.outbox).run_once() == 1
    shop.kit.run()
    assert shop.sent == []
