"""A status page can follow a job from its outbox row to its end."""

import socket
from contextlib import closing

import pytest

from coord.errors import Unavailable
from coord.workers import App, Context, Kit, NoRetry, NotRelayed, Outbox, Snooze, UnknownJob
from coord.workers.app import job_lookup
from coord.workers.outbox.databases import connector

pytestmark = pytest.mark.integration
WAITING = {"state": "waiting", "done": 0, "total": 0}


@pytest.fixture
def row_id(shop, monkeypatch):
    monkeypatch.setattr(job_lookup, "ROW_WAIT_MS", 10)
    shop.outbox.configure(database="sqlite:///replaced.db")
    shop.outbox.configure(database=shop.url)
    with closing(connector(shop.url)()) as connection:
        row = shop.outbox.add(connection, shop.ship.call(7))
        connection.commit()
    return row.id


@pytest.mark.parametrize("shop", ["sqlite", "postgresql", "mysql"], indirect=True)
def test_a_committed_row_is_waiting(shop, row_id, endpoints):
    assert shop.app.workers() == []
    assert shop.app.progress(row_id) == WAITING
    with pytest.raises(NotRelayed):
        shop.app.handle(row_id).status()
    for unknown in ("0" * 32, "nonsense"):
        with pytest.raises(UnknownJob):
            shop.app.progress(unknown)
    with App(endpoints, space="other/") as other:
        Outbox(other, shop.outbox.table.name, database=shop.url)
        with pytest.raises(UnknownJob):
            other.progress(row_id)
    shop.relay.run_once()
    shop.app.handle(row_id).cancel()
    assert shop.app.progress(row_id)["state"] == "cancelled"


@pytest.mark.parametrize("shop", ["sqlite"], indirect=True)
def test_a_row_that_is_relayed_during_the_lookup_is_found(shop, row_id):
    def connect():
        assert shop.relay.run_once() == 1
        return connector(shop.url)()

    shop.outbox.configure(database=connect)
    assert shop.app.progress(row_id) == WAITING


@pytest.mark.parametrize("shop", ["sqlite"], indirect=True)
def test_an_unreadable_table_is_reported(shop, row_id):
    shop.outbox.configure(database="sqlite:///missing.db")
    with pytest.raises(Unavailable, match="cannot be read"):
        shop.app.progress(row_id)
    with pytest.raises(UnknownJob, match="cannot be read"):
        shop.app.handle(row_id)


def test_an_outage_ends_at_the_timeout():
    with socket.socket() as unanswered:
        unanswered.bind(("127.0.0.1", 0))
        with App(f"127.0.0.1:{unanswered.getsockname()[1]}") as app:
            for job_id in ("0" * 32, "default:5" + "0" * 20):
                with pytest.raises(Unavailable, match=r"within 0\.05 s"):
                    app.progress(job_id, timeout="50ms")


def test_progress_has_no_argument_message_or_error():
    app = App()

    @app.job
    def reset(ctx: Context, token: str) -> None:
        ctx.progress(1, 2, token)
        raise NoRetry(token) if ctx.job.snoozes else Snooze(after="1h")

    with Kit(app) as kit:
        job_id = reset.enqueue("secret").id
        kit.run()
        assert app.progress(job_id) == {"state": "waiting", "done": 1, "total": 2}
        kit.advance("2h")
        assert app.progress(job_id) == {"state": "dead", "done": 0, "total": 0}
