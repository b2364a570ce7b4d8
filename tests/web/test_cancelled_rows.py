"""Cancellations and the outbox, with a real cluster and real databases."""

import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from contextvars import Context

import pytest
from sqlalchemy import NullPool, create_engine
from sqlalchemy.orm import Session

from coord import Misuse
from coord.workers import App, State, Unique, UnknownJob
from coord.workers.app import job_lookup
from coord.workers.outbox.databases import connector
from tests.web.outbox_shop import DRIVERS

pytestmark = pytest.mark.integration
ON_SQLITE = pytest.mark.parametrize("shop", ["sqlite"], indirect=True)


def commit(shop, order, tag="acme"):
    with closing(connector(shop.url)()) as connection:
        row = shop.outbox.add(connection, shop.ship.options(tags=tag).call(order))
        connection.commit()
    return row.id


@pytest.mark.parametrize("shop", ["sqlite", "postgresql"], indirect=True)
def test_committed_rows_are_cancelled_by_tag_and_by_id(shop, monkeypatch, caplog):
    monkeypatch.setattr(job_lookup, "ROW_WAIT_MS", 1)
    shop.outbox.configure(database=shop.url)
    rows = [commit(shop, 1), commit(shop, 2, "zenith"), commit(shop, 3, "zenith")]
    shop.relay._report()
    assert shop.app.jobs.cancel_tagged("acme") == {shop.outbox.find(rows[0]): State.CANCELLED}
    handle = shop.app.handle(rows[1])
    assert handle.cancel("by hand") is State.CANCELLED
    assert handle.wait(5).cause == "by hand"
    assert shop.relay.run_once() == 3
    assert shop.orders() == [3]
    assert not caplog.records


@ON_SQLITE
@pytest.mark.parametrize(
    ("database", "why"),
    [(None, "pass `database`"), ("sqlite:///missing/db", "there is no database")],
)
def test_an_outbox_that_cannot_be_read_is_reported(shop, caplog, database, why):
    shop.outbox.configure(database=database)
    row = commit(shop, 1)
    stored = shop.ship.options(tags="acme").enqueue(2)
    assert shop.app.jobs.cancel_tagged("acme") == {stored.id: State.CANCELLED}
    assert why in caplog.text
    assert "still wait there will run" in caplog.text
    with pytest.raises(UnknownJob, match=f"{why}.*nothing was cancelled"):
        shop.app.jobs.cancel(row)


@ON_SQLITE
def test_a_program_without_the_outbox_learns_of_it_from_the_relay(shop, endpoints, caplog):
    with App(endpoints, space=shop.app.places.space) as other:
        other.jobs.cancel_tagged("acme")
        assert not caplog.records
        shop.relay._report()
        other.jobs.cancel_tagged("acme")
    assert f"the outbox {shop.outbox.table.name}@db cannot be read" in caplog.text


@ON_SQLITE
def test_the_command_reads_the_outbox_of_its_application(shop, environment, tmp_path):
    space = shop.app.places.space.decode()
    (tmp_path / "named.py").write_text(
        "from coord.workers import App, Outbox\n"
        f"app = App(space={space!r})\n"
        f"Outbox(app, {shop.outbox.table.name!r}, database={shop.url!r})\n"
    )
    rows = [commit(shop, 1), commit(shop, 2, "zenith")]
    shop.relay._report()

    def cancel(*arguments):
        command = [sys.executable, "-m", "coord.cli", "job", "cancel", "--yes", *arguments]
        return subprocess.run(
            command, env=environment, cwd=tmp_path, capture_output=True, text=True, check=True
        )

    assert "pass -A" in cancel("--space", space, "--tag", "acme").stderr
    printed = cancel("-A", "named", "--tag", "acme").stdout + cancel("-A", "named", rows[1]).stdout
    assert all(shop.outbox.find(row) in printed for row in rows)
    assert (shop.relay.run_once(), shop.orders()) == (2, [])


@pytest.mark.parametrize("shop", ["sqlite", "postgresql"], indirect=True)
def test_a_job_is_replaced_only_if_the_session_commits(shop):
    remind = shop.ship.options(unique=Unique(key="booking"))
    with session_of(shop) as session:
        old = shop.outbox.add(session, remind.call(1)).id
        session.commit()
        shop.relay.run_once()
        for order, end in (2, session.rollback), (3, session.commit):
            assert shop.orders() == [1]
            shop.outbox.cancel(session, old)
            new = shop.outbox.add(session, remind.call(order))
            end()
            with pytest.raises(Misuse, match="only the relay"):
                new.enqueue()
            shop.relay.run_once()
    assert shop.orders() == [3]


@pytest.mark.parametrize("shop", ["sqlite", "postgresql"], indirect=True)
def test_cancelling_covers_the_rows_of_the_open_session(shop):
    shop.outbox.configure(database=shop.url)
    tagged = shop.ship.options(tags="acme")
    with session_of(shop) as session:
        shop.outbox.add(session, tagged.call(0))
        session.rollback()
        shop.outbox.add(session, tagged.call(1))
        by_id = shop.outbox.add(session, shop.ship.call(2)).id
        with ThreadPoolExecutor() as other_request:
            assert not other_request.submit(
                Context().run, shop.app.jobs.cancel_tagged, "acme"
            ).result()
        assert len(shop.app.jobs.cancel_tagged("acme")) == 1
        assert shop.app.jobs.cancel(by_id) is State.CANCELLED
        shop.outbox.add(session, tagged.call(3))
        session.commit()
    assert (shop.relay.run_once(), shop.orders()) == (3, [3])


@contextmanager
def session_of(shop):
    engine = create_engine(shop.by(DRIVERS[shop.url.partition(":")[0]]), poolclass=NullPool)
    with Session(engine) as session:
        yield session
