"""The relay never hangs, and holds nobody up, when a connection or a process goes silent."""

import asyncio
import socket
import sqlite3
import threading
import uuid
from contextlib import ExitStack, closing, suppress

import pytest
import sqlalchemy

from coord.errors import Misuse
from coord.workers import App, Outbox, Relay, State
from coord.workers.outbox import relay as relay_module
from coord.workers.outbox.databases import connector, execute
from tests import shifted_clock
from tests.waiting import until

pytestmark = pytest.mark.integration


class Proxy:
    """Passes connections on to a port. After `fail_over`, the present ones stay open and silent."""

    def __init__(self, port):
        self._port, self._era, self._stack = port, 0, ExitStack()
        self._listener = self._stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        self.port = self._listener.getsockname()[1]
        self.has_swallowed = threading.Event()
        self._sockets = [self._listener]
        self._threads = [threading.Thread(target=self._accept)]
        self._threads[0].start()

    def fail_over(self):
        self._era += 1

    def close(self):
        for each in self._sockets:
            with suppress(OSError):
                each.shutdown(socket.SHUT_RDWR)
            self._threads[0].join()
        for thread in self._threads:
            thread.join()
        self._stack.close()

    def _accept(self):
        with suppress(OSError):
            while True:
                pair = (
                    self._listener.accept()[0],
                    socket.create_connection(("127.0.0.1", self._port)),
                )
                self._sockets += map(self._stack.enter_context, pair)
                for ends in (pair, pair[::-1]):
                    self._threads.append(
                        threading.Thread(target=self._copy, args=(*ends, self._era))
                    )
                    self._threads[-1].start()

    def _copy(self, source, target, era):
        with suppress(OSError):
            while data := source.recv(65536):
                if era == self._era:
                    target.sendall(data)
                else:
                    self.has_swallowed.set()
            if era == self._era:
                target.shutdown(socket.SHUT_WR)


class Shop:
    def __init__(self, app, name, url):
        self.app, self.outbox, self.url = app, Outbox(app, name), url
        self.ship = app.job(name="ship")(lambda order: None)
        Relay(self.outbox, url).create_table()

    def order(self, order):
        with closing(connector(self.url)()) as connection:
            pending = self.outbox.add(connection, self.ship.call(order))
            connection.commit()
        return pending

    def orders(self):
        return [found.args["order"] for found in self.app.jobs.every("default", State.READY)]


@pytest.fixture
def shop(kind, server, endpoints, tmp_path):
    (tmp_path / "db").touch()
    name = f"t{uuid.uuid4().hex}"
    with App(endpoints, space=f"{name}/") as app:
        yield Shop(app, name, f"sqlite:///{tmp_path}/db" if kind == "sqlite" else server(kind).url)


@pytest.fixture
def proxy(kind, server, shop):
    with closing(Proxy(server(kind).port)) as made:
        made.url = shop.url.replace(f":{server(kind).port}/", f":{made.port}/")
        yield made


def database_threads():
    return {each for each in threading.enumerate() if each.name == "outbox database"}


@pytest.mark.parametrize(
    ("kind", "driver"),
    [("postgresql", ""), ("postgresql", "+psycopg"), ("postgresql", "+asyncpg"), ("mysql", "")],
)
def test_the_relay_logs_an_unresponsive_connection_and_reconnects(shop, proxy, driver, caplog):
    before = database_threads()
    shop.order("before")
    url = proxy.url.replace("://", f"{driver}://")
    with Relay(shop.outbox, url, every=0.05, timeout=1) as relay:
        # After its report, which connects anew: only the driver can end a call that connects.
        until(lambda: relay.relayed == 1 and relay._next_report_s > 0, lambda: caplog.text)
        proxy.fail_over()
        shop.order("after")
        until(lambda: "has recovered" in caplog.text, lambda: caplog.text)
        until(lambda: relay.relayed == 2, lambda: caplog.text)
    assert shop.orders() == ["before", "after"]
    assert "has not answered for 1 s; the relay will reconnect" in caplog.text
    until(lambda: database_threads() <= before, "a thread is left")


@pytest.mark.parametrize("kind", ["postgresql"])
def test_the_relay_stops_while_the_database_is_unresponsive(shop, proxy, caplog):
    shop.order(1)
    with Relay(shop.outbox, proxy.url, every=0.05, timeout=3600) as relay:
        until(lambda: relay.relayed == 1, lambda: caplog.text)
        proxy.fail_over()
        assert proxy.has_swallowed.wait(60)
    assert not relay.waiting()


@pytest.mark.parametrize("kind", ["sqlite"])
def test_a_silent_cluster_holds_up_neither_sqlite_nor_a_stop(shop, monkeypatch, tmp_path):
    is_asked = threading.Event()

    async def silent(*_, **__):
        is_asked.set()
        await asyncio.Event().wait()

    monkeypatch.setattr(relay_module, "apply_rows", silent)
    shop.order(1)
    with closing(sqlite3.connect(tmp_path / "db", timeout=0, isolation_level=None)) as site:
        site.execute(shop.outbox.table.insert, ("to be set aside", 0, "nonsense"))
        with Relay(shop.outbox, shop.url, timeout=3600) as relay:
            assert is_asked.wait(60)
            site.execute("CREATE TABLE orders (number INTEGER)")
    assert sum(each.rows for each in relay.waiting()) == 2


@pytest.mark.parametrize("kind", ["postgresql", "mysql"])
def test_another_relay_takes_the_rows_of_a_frozen_one(shop, kind):
    if kind == "postgresql":
        shifted_clock.skip_if_shifted(shifted_clock.POSTGRES)
    is_frozen, thaw = threading.Event(), threading.Event()

    class Frozen(Relay):
        def _select_unblocked_rows(self, *given):
            is_frozen.set()
            thaw.wait(100)
            return super()._select_unblocked_rows(*given)

    for order in range(10):
        shop.order(order)
    with Frozen(shop.outbox, shop.url, timeout=1):
        try:
            assert is_frozen.wait(60)
            with Relay(shop.outbox, shop.url, every=0.05) as other:
                until(lambda: other.relayed == 10, "the rows stay locked")
        finally:
            thaw.set()
    assert shop.orders() == list(range(10))


@pytest.mark.parametrize(
    ("kind", "driver", "setting"),
    [
        ("postgresql", "psycopg", "current_setting('idle_in_transaction_session_timeout')"),
        ("mysql", "pymysql", "@@wait_timeout"),
    ],
)
def test_relay_timeouts_do_not_leak_into_the_applications_pool(shop, driver, setting):
    def limit():
        with engine.connect() as connection:
            return execute(connection, f"SELECT {setting}")

    engine = sqlalchemy.create_engine(shop.url.replace("://", f"+{driver}://"), pool_size=1)
    before, _ = limit(), shop.order(1)
    assert (Relay(shop.outbox, engine).run_once(), limit()) == (1, before)
    with pytest.raises(sqlalchemy.exc.DBAPIError):
        Relay(Outbox(shop.app, "no_such_table"), engine).run_once()
    assert limit() == before
    engine.dispose()


@pytest.mark.parametrize("kind", ["sqlite"])
@pytest.mark.parametrize("timeout", [0, float("inf")])
def test_the_relay_timeout_cannot_be_disabled(shop, timeout):
    with pytest.raises(Misuse, match="timeout"):
        Relay(shop.outbox, shop.url, timeout=timeout)
