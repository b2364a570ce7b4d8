"""A worker relays each row once, on its own threads unless that needs code of the application."""

import asyncio
import signal
import sqlite3
import uuid
from contextlib import closing, contextmanager
from unittest.mock import Mock

import msgspec
import psutil
import pytest
import sqlalchemy
from sqlalchemy.ext.asyncio import create_async_engine
from structlog.testing import capture_logs

from coord.client.config.connection import Connection
from coord.testing.local import in_loop
from coord.workers import App, Outbox, Relay, Unique
from coord.workers.child.relay_description import describe_relays
from coord.workers.child_protocol import Loaded
from coord.workers.jobs.operations.ids import wait_for_row_job
from coord.workers.outbox.databases import execute
from coord.workers.outbox.plain_databases import describe_database
from coord.workers.service import relay_threads, worker_relay
from coord.workers.service.worker_process import cancel_task
from tests.waiting import TIMEOUT_S, until

pytestmark = pytest.mark.integration
URL = "postgresql+psycopg://ann:secret@127.0.0.1:1/shop"


class Site:
    """Runs `relayed_site`, and writes rows as another program would."""

    def __init__(self, start, folder, database, style, rows=3):
        suffix = uuid.uuid4().hex
        self.database, self.table, self.count = database, f"t{suffix}", rows
        self._start, self._folder = start, folder
        self._variables = {"DATABASE": database.url, "STYLE": style, "SUFFIX": suffix}
        self._variables["COORD_OUTBOX_TIMEOUT"] = "1"
        self.outbox = Outbox(writer := App(space=f"{self.table}/"), self.table)
        self.ship = writer.job(name="ship")(lambda order: None)
        self.added = writer.job(name="added")(lambda order: None)
        assert start("-m", "relayed_site", str(rows), **self._variables).wait() == 0, self.log()
        (folder / "imports").unlink()
        (folder / "shipped").touch()

    def log(self):
        return (self._folder / "log").read_text()

    def start_worker(self):
        command = ["-m", "coord.cli", "worker", "start", "-A", "relayed_site", "-c", "1"]
        return self._start(*command, "--ttl", "2", **self._variables)

    @contextmanager
    def transaction(self):
        with closing(self.database.connect()) as connection:
            yield connection
            connection.commit()

    def add(self, function, count=1):
        with self.transaction() as connection:
            for order in range(self.count, self.count + count):
                self.outbox.add(connection, function.call(order))
        self.count += count

    def errors(self):
        with self.transaction() as connection:
            return [error for (error,) in execute(connection, f"SELECT error FROM {self.table}")]

    def shipped(self):
        return sorted(map(int, (self._folder / "shipped").read_text().split()))

    def expect_each_order_once(self):
        until(lambda: len(self.shipped()) >= self.count, self.log)
        assert self.shipped() == list(range(self.count))

    @property
    def imports(self):
        return len((self._folder / "imports").read_text())


@pytest.mark.parametrize(
    ("kind", "style", "imports"),
    [
        ("postgresql", "django", 1),
        ("postgresql", "asyncpg", 1),
        ("mysql", "django", 1),
        ("mysql", "engine", 1),
        ("postgresql", "listener", 2),
        ("postgresql", "dotenv", 2),
    ],
)
def test_only_connection_code_needs_an_import(start, tmp_path, server, kind, style, imports):
    site = Site(start, tmp_path, server(kind), style)
    site.start_worker()
    site.expect_each_order_once()
    assert site.imports == imports


@pytest.mark.parametrize(("style", "imports"), [("strict", 1), ("strict-keys", 2)])
def test_a_strict_application_restricts_its_rows(
    start, tmp_path, server, endpoints, style, imports
):
    site = Site(start, tmp_path, server("postgresql"), style)
    with site.transaction() as connection:
        site.outbox.add(connection, site.ship.options(queue="pay").call(99))
        foreign = site.ship.options(unique=Unique(key="foreign"), delay=3600).call(98)
        row = site.outbox.add(connection, foreign)
    site.start_worker()
    site.expect_each_order_once()
    until(lambda: len(site.errors()) == 1)
    assert site.errors()[0].startswith("the queue 'pay' is not in outbox_queues")
    assert site.imports == imports
    with App(endpoints, space=f"{site.table}/") as app:
        assert app.jobs.find(Outbox(app).find(row.id)).job.unique.startswith("default:")


@pytest.mark.parametrize(("kind", "style"), [("postgresql", "engine"), ("mysql", "url")])
def test_no_row_is_lost_or_repeated_by_faults(start, tmp_path, server, endpoints, kind, style):
    site = Site(start, tmp_path, server(kind), style)
    worker = site.start_worker()
    site.expect_each_order_once()
    assert site.imports == 1

    (tmp_path / "new release").touch()
    site.add(site.ship, 20)
    worker.send_signal(signal.SIGHUP)
    until(lambda: "the new release is running" in site.log(), site.log)
    site.add(site.added, 20)
    site.expect_each_order_once()

    until(lambda: not site.errors())
    with site.transaction() as connection:
        is_mysql = kind == "mysql"
        execute(connection, f"LOCK TABLE {site.table}" + " WRITE" * is_mysql)
        until(lambda: "cannot enqueue the rows" in site.log(), site.log)
        with App(endpoints, space=f"{site.table}/") as app:  # the worker keeps working
            app.job(name="ship")(lambda order: None).enqueue(site.count).result(timeout=TIMEOUT_S)
        site.count += 1
        worker.terminate()
        assert worker.wait(TIMEOUT_S) == 0

    # The relay dies after it has enqueued the rows, while a trigger keeps it from deleting them.
    site.add(site.ship, 20)
    with site.transaction() as connection:
        for statement in refuse_deletes(kind, site.table):
            execute(connection, statement)
    worker = site.start_worker()
    site.expect_each_order_once()
    with App(endpoints, space=f"{site.table}/") as app:  # so that the kill repeats no job
        app.job(name="ship")(lambda order: None).enqueue(site.count).result(timeout=TIMEOUT_S)
        site.count += 1
    family = psutil.Process(worker.pid).children(recursive=True)
    worker.kill()
    psutil.wait_procs(family, TIMEOUT_S)
    assert len(site.errors()) == 20
    with site.transaction() as connection:
        execute(connection, f"DROP TRIGGER {site.table}" + f" ON {site.table}" * (not is_mysql))
    site.add(site.ship)
    site.start_worker()
    until(lambda: not site.errors(), site.log)
    site.expect_each_order_once()


def refuse_deletes(kind, table):
    trigger = f"CREATE TRIGGER {table} BEFORE DELETE ON {table} FOR EACH ROW"
    if kind == "mysql":
        return [f"{trigger} SIGNAL SQLSTATE '45000'"]
    function = f"CREATE FUNCTION {table}() RETURNS trigger LANGUAGE plpgsql"
    return [f"{function} AS $$ BEGIN RAISE 'no'; END $$", f"{trigger} EXECUTE FUNCTION {table}()"]


@pytest.mark.filterwarnings("ignore::pytest.PytestUnhandledThreadExceptionWarning")
@in_loop
async def test_a_crashed_relay_starts_again(tmp_path, endpoints, monkeypatch):
    monkeypatch.setattr(worker_relay, "RESTART_S", 0)
    monkeypatch.setattr(relay_threads, "CHECK_S", 0.01)
    monkeypatch.setattr(relay_threads, "logging", Mock())  # leaves this process's loggers alone
    run, crashes = Relay.run, [RuntimeError("planted")]

    def crash_once(relay):
        if crashes:
            raise crashes.pop()
        run(relay)

    monkeypatch.setattr(Relay, "run", crash_once)
    app = App(endpoints, space=f"{tmp_path.name}/")
    ship = app.job(name="ship")(lambda: None)
    outbox = Outbox(app, database=f"sqlite:///{tmp_path}/db")
    with closing(sqlite3.connect(tmp_path / "db")) as connection, connection:
        outbox.create_table(connection)
        row = outbox.add(connection, ship.call())
    application = Loaded({}, outboxes=("db",), relay=describe_relays(app))
    pool = Mock(application=application, edits=Mock(is_untried=False))
    relay = worker_relay.WorkerRelay(worker_relay.NAMED, [])
    with capture_logs() as logs:
        async with app:
            task = asyncio.create_task(relay.run(pool, Connection(endpoints), app.places))
            try:
                await wait_for_row_job((await app.store()).job_space, row.id)
            finally:
                await cancel_task(task)
    assert [line["event"] for line in logs] == ["the relay has crashed; restarting it"]


def test_the_arguments_of_an_engine_reach_the_driver():
    options = {"options": "-c search_path=shop", "autocommit": True}
    engine = sqlalchemy.create_engine(URL, connect_args=options, isolation_level="SERIALIZABLE")
    described = describe_database(engine)
    expected = {"user": "ann", "password": "secret", "host": "127.0.0.1", "port": 1}
    expected |= {"dbname": "shop", "options": options["options"]}
    assert (described.driver, msgspec.msgpack.decode(described.arguments)) == (
        "psycopg",
        [[], expected],
    )
    assert "secret" not in repr(described)


@pytest.mark.parametrize("event", ["connect", "do_connect", "checkout", "begin", "engine_connect"])
@pytest.mark.parametrize("is_for_all_engines", [False, True])
def test_an_engine_with_a_listener_has_no_description(event, is_for_all_engines):
    engine = sqlalchemy.create_engine(URL)
    listening = (sqlalchemy.Engine if is_for_all_engines else engine, event, lambda *_: None)
    sqlalchemy.event.listen(*listening)
    try:
        assert describe_database(engine) is None
        assert (describe_database(URL) is None) is is_for_all_engines
    finally:
        sqlalchemy.event.remove(*listening)


@pytest.mark.parametrize(
    "create",
    [
        lambda: sqlite3.connect,
        lambda: sqlalchemy.create_engine(URL, creator=sqlite3.connect),
        lambda: sqlalchemy.create_engine(URL, connect_args={"password": lambda: "token"}),
        lambda: sqlalchemy.create_engine(
            "sqlite:///db", connect_args={"factory": sqlite3.Connection}
        ),
        lambda: create_async_engine("postgresql+asyncpg://", async_creator=lambda: None),
        lambda: create_async_engine("postgresql+asyncpg://", connect_args={"server_settings": {}}),
    ],
)
def test_other_connection_code_has_no_description(create):
    assert describe_database(create()) is None


DJANGO = """
import sys
from django.conf import settings
from django.db.backends.signals import connection_created
from coord.workers.outbox.plain_databases import describe_database
postgres = {"ENGINE": "django.db.backends.postgresql", "NAME": "shop"}
sqlite = {"ENGINE": "django.db.backends.sqlite3", "NAME": __import__("pathlib").Path("db")}
settings.configure(DATABASES={
    "default": postgres | {"OPTIONS": {"pool": True, "options": "-c search_path=shop"}},
    "file": sqlite,
    "role": postgres | {"OPTIONS": {"assume_role": "shop"}},
    "commands": sqlite | {"OPTIONS": {"init_command": "ATTACH 'other' AS other"}},
    "other": {"ENGINE": "django.db.backends.dummy"},
})
assert b"search_path=shop" in describe_database("django:").arguments
assert describe_database("django:file").driver == "sqlite3"
assert not any(describe_database(f"django:{alias}") for alias in ("role", "commands", "other"))
connection_created.connect(receiver := lambda **_: None)
assert describe_database("django:") is None
"""


def test_a_django_alias_with_connection_code_has_no_description(start, tmp_path):
    assert start("-c", DJANGO).wait(TIMEOUT_S) == 0, (tmp_path / "log").read_text()
