"""The outbox with real databases, through each library that people use."""

import asyncio
import sqlite3
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import aiosqlite
import asyncpg
import psycopg
import pytest
import sqlalchemy
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import Session

from coord.errors import Misuse, Unavailable
from coord.workers import App, Outbox, Relay, Unique
from coord.workers.outbox.databases import connector, execute
from tests.violations import guaranteed
from tests.waiting import TIMEOUT_S, until
from tests.web.outbox_shop import DRIVERS, Shop

pytestmark = pytest.mark.integration
KINDS = ("sqlite", "postgresql", "mysql")


@pytest.mark.parametrize("shop", KINDS, indirect=True)
def test_a_plain_driver_enqueues_what_it_commits(shop):
    with closing(shop.relay._connect()) as connection:
        shop.outbox.add(connection, shop.ship.call("rolled back"))
        connection.rollback()
        shop.outbox.add(connection, shop.ship.call("😀 100% ? " + "x" * 100_000))
        connection.commit()
        shop.outbox.add(connection, shop.ship.call("its connection is dropped"))
    assert (shop.relay.run_once(), shop.orders()) == (1, ["😀 100% ? " + "x" * 100_000])


@pytest.mark.parametrize("shop", KINDS, indirect=True)
def test_sqlalchemy_enqueues_what_it_commits(shop):
    engine = sqlalchemy.create_engine(shop.by(DRIVERS[shop.url.partition(":")[0]]))
    with Session(engine) as session, session.begin():
        shop.outbox.add(session, shop.ship.call(1))
        part = session.begin_nested()
        shop.outbox.add(session, shop.ship.call("rolled back to a savepoint"))
        part.rollback()
    with engine.begin() as connection:
        shop.outbox.add(connection, shop.ship.call(2))
    with pytest.raises(Misuse, match="Engine is not a PostgreSQL"):
        shop.outbox.add(engine, shop.ship.call(3))
    assert (Relay(shop.outbox, engine).run_once(), shop.orders()) == (2, [1, 2])
    engine.dispose()


@pytest.mark.parametrize("shop", ["sqlite", "postgresql"], indirect=True)
def test_async_connections_enqueue_what_they_commit(shop):
    is_sqlite = shop.url.startswith("sqlite")

    async def write():
        engine = create_async_engine(shop.by("aiosqlite" if is_sqlite else "asyncpg"))
        async with AsyncSession(engine) as session, session.begin():
            with pytest.raises(Misuse, match="AsyncSession needs await add_async"):
                shop.outbox.add(session, shop.ship.call(0))
            await shop.outbox.add_async(session, shop.ship.call(1))
        await engine.dispose()
        if is_sqlite:
            plain = await aiosqlite.connect(shop.url.removeprefix("sqlite:///"))
        else:
            plain = await psycopg.AsyncConnection.connect(shop.url)
        await shop.outbox.add_async(plain, shop.ship.call(2))
        await plain.commit()
        await plain.close()
        if not is_sqlite:
            fast = await asyncpg.connect(shop.url)
            async with fast.transaction():
                await shop.outbox.add_async(fast, shop.ship.call(3))
            await fast.close()

    asyncio.run(write())
    shop.relay.run_once()
    assert shop.orders() == ([1, 2] if is_sqlite else [1, 2, 3])


@pytest.mark.parametrize("shop", ["postgresql", "mysql"], indirect=True)
def test_transactions_that_commit_in_reverse_order_both_arrive(shop):
    with closing(shop.relay._connect()) as first, closing(shop.relay._connect()) as second:
        shop.outbox.add(first, shop.ship.call(1))
        shop.outbox.add(second, shop.ship.call(2))
        second.commit()
        assert shop.relay.run_once() == 1
        first.commit()
    assert (shop.relay.run_once(), shop.orders()) == (1, [2, 1])


@pytest.mark.parametrize("shop", KINDS, indirect=True)
@guaranteed()
def test_relays_and_the_writer_together_enqueue_each_row_once(shop):
    before = set(threading.enumerate())
    relays = [Relay(shop.outbox, shop.url, every=0.001) for _ in range(2)]
    with relays[0], relays[1], closing(shop.relay._connect()) as connection:
        for order in range(30):
            pending = shop.outbox.add(connection, shop.ship.call(order))
            connection.commit()
            pending.enqueue()
        until(lambda: not shop.relay.waiting())
    assert shop.orders() == list(range(30))
    assert "outbox relay" not in [each.name for each in set(threading.enumerate()) - before]


@pytest.mark.parametrize("shop", ["postgresql"], indirect=True)
def test_rows_of_one_key_take_effect_in_the_order_of_their_commits(shop):
    own = shop.ship.options(unique=Unique(key="k", policy="replace"))
    raw = psycopg.connect(shop.url, cursor_factory=psycopg.RawCursor)
    with raw as last, psycopg.connect(shop.url) as first:
        shop.outbox.add(last, own.call("added first"))
        shop.outbox.add(first, own.call("committed first"))
    assert (shop.relay.run_once(), shop.orders()) == (2, ["added first"])


@pytest.mark.parametrize("shop", ["postgresql", "mysql"], indirect=True)
def test_a_relay_does_not_overtake_another_that_has_an_earlier_related_row(shop):
    own = shop.ship.options(unique=Unique(key="k", policy="replace"))
    with closing(shop.relay._connect()) as other, closing(shop.relay._connect()) as unrelated:
        rows = [shop.outbox.add(other, each) for each in (own.call(1), shop.ship.call(4))]
        other.commit()
        for call in shop.ship.call(3), own.call(2):
            shop.outbox.add(unrelated, call)
        unrelated.commit()
        execute(
            other, f"SELECT 1 FROM {shop.outbox.table.name} WHERE id = ? FOR UPDATE", [rows[0].id]
        )
        assert (shop.relay.run_once(), shop.orders()) == (1, [3])
        other.rollback()
    assert (shop.relay.run_once(), shop.orders()) == (3, [3, 4, 2])


@pytest.mark.parametrize("shop", ["sqlite", "postgresql"], indirect=True)
def test_a_job_that_is_set_aside_blocks_only_the_operations_of_its_transaction(shop):
    unknown = App().job(name="of_the_next_release")(lambda: None)
    with closing(shop.relay._connect()) as connection:
        shop.outbox.add(connection, unknown.call())
        shop.outbox.schedule(connection, "behind", "0 3 * * *", shop.ship.call(1))
        connection.commit()
        assert shop.relay.run_once() == 0
        shop.outbox.schedule(connection, "unrelated", "0 3 * * *", shop.ship.call(1))
        connection.commit()
    assert shop.relay.run_once() == 1
    assert [each.schedule.name for each in shop.app.schedules.list()] == ["unrelated"]


@pytest.mark.parametrize("shop", ["sqlite", "postgresql"], indirect=True)
def test_an_async_application_needs_no_second_driver(shop):
    url = shop.by("aiosqlite" if shop.url.startswith("sqlite") else "asyncpg")

    async def write():
        engine = create_async_engine(url)
        for order, database in enumerate((url, engine)):
            async with AsyncSession(binds={Shop: engine}) as session, session.begin():
                await shop.outbox.add_async(session, shop.ship.options(unique=Unique()).call(order))
            assert await asyncio.to_thread(Relay(shop.outbox, database).run_once) == 1
        await engine.dispose()

    asyncio.run(write())
    assert shop.orders() == [0, 1]


@pytest.mark.parametrize("shop", ["sqlite", "postgresql"], indirect=True)
def test_a_schedule_follows_the_transaction_of_an_async_session(shop):
    async def write():
        engine = create_async_engine(shop.by("aiosqlite" if "sqlite" in shop.url else "asyncpg"))
        async with shop.app, AsyncSession(engine) as session:
            for name, end in ("undone", session.rollback), ("kept", session.commit):
                await shop.outbox.schedule_async(session, name, "0 3 * * *", shop.ship.call(1))
                await end()
        await engine.dispose()

    asyncio.run(write())
    assert shop.relay.run_once() == 1
    assert [each.schedule.name for each in shop.app.schedules.list()] == ["kept"]


@pytest.mark.parametrize("shop", ["sqlite", "postgresql"], indirect=True)
def test_the_connection_of_a_driver_tells_where_to_read_the_row(shop):
    with closing(connector(shop.url)()) as connection:
        kept = shop.outbox.add(connection, shop.ship.call(1))
        connection.execute("SAVEPOINT part")
        undone = shop.outbox.add(connection, shop.ship.call(2))
        connection.execute("ROLLBACK TO part")
        connection.commit()
    kept.enqueue()
    with pytest.raises(Misuse, match="rolled back"):
        undone.enqueue()
    assert shop.orders() == [1]


@pytest.mark.parametrize("shop", ["postgresql", "mysql"], indirect=True)
def test_a_row_that_cannot_be_read_is_left_to_the_relay(shop, monkeypatch):
    async def with_asyncpg():
        connection = await asyncpg.connect(shop.url)
        async with connection.transaction():
            kept = await shop.outbox.add_async(connection, shop.ship.call(1))
            await connection.execute("SAVEPOINT part")
            undone = await shop.outbox.add_async(connection, shop.ship.call(2))
            await connection.execute("ROLLBACK TO part")
        await connection.close()
        await shop.app.aclose()
        return kept, undone

    def with_pymysql():
        with closing(connector(shop.url)()) as connection:
            kept = shop.outbox.add(connection, shop.ship.call(1))
            execute(connection, "SAVEPOINT part")
            undone = shop.outbox.add(connection, shop.ship.call(2))
            execute(connection, "ROLLBACK TO part")
            connection.commit()
        return kept, undone

    kept, undone = with_pymysql() if "mysql" in shop.url else asyncio.run(with_asyncpg())
    with monkeypatch.context() as patch:
        patch.setattr("coord.workers.outbox.outbox.RELAY_WAIT_MS", 50)
        for each in (kept, undone):
            with pytest.raises(Unavailable, match=r"no relay .* enqueue\(url\)"):
                each.enqueue()
    assert shop.orders() == []
    monkeypatch.setattr("coord.workers.outbox.outbox.RELAY_WAIT_MS", 60_000)
    with shop.relay:
        assert kept.enqueue().id == shop.outbox.find(kept.id)
    assert shop.orders() == [1]


@pytest.mark.parametrize("shop", ["sqlite"], indirect=True)
def test_aiosqlite_tells_where_to_read_the_row(shop):
    async def write():
        async with aiosqlite.connect(shop.url.removeprefix("sqlite:///")) as connection:
            undone = await shop.outbox.add_async(connection, shop.ship.call(2))
            await connection.rollback()
            kept = await shop.outbox.add_async(connection, shop.ship.call(1))
            await connection.commit()
        await kept.enqueue_async()
        with pytest.raises(Misuse, match="rolled back"):
            await undone.enqueue_async()
        await shop.app.aclose()

    asyncio.run(write())
    assert shop.orders() == [1]


@pytest.mark.parametrize("shop", ["sqlite", "postgresql"], indirect=True)
def test_an_async_application_enqueues_only_the_rows_that_it_has_committed(shop):
    async def write():
        engine = create_async_engine(shop.by("aiosqlite" if "sqlite" in shop.url else "asyncpg"))
        async with AsyncSession(engine) as session, session.begin():
            kept = await shop.outbox.add_async(session, shop.ship.call(1))
            part = await session.begin_nested()
            undone = await shop.outbox.add_async(session, shop.ship.call(2))
            await part.rollback()
        handle = await kept.enqueue_async()
        assert (await asyncio.to_thread(kept.enqueue)).id == handle.id
        with pytest.raises(Misuse, match="rolled back"):
            await undone.enqueue_async()
        await engine.dispose()
        await shop.app.aclose()

    asyncio.run(write())
    assert shop.orders() == [1]


@pytest.mark.parametrize("shop", ["sqlite"], indirect=True)
def test_a_session_with_several_databases_must_tell_which_has_the_table(shop):
    own, other = sqlalchemy.create_engine(shop.url), sqlalchemy.create_engine("sqlite://")
    with Session(binds={Shop: own, App: other}) as session, session.begin():
        with pytest.raises(Misuse, match="several databases"):
            shop.outbox.add(session, shop.ship.call(0))
        session.bind_table(shop.outbox.define_table(sqlalchemy.MetaData()), own)
        shop.outbox.add(session, shop.ship.call(1))
    assert (shop.relay.run_once(), shop.orders()) == (1, [1])
    own.dispose()


def test_the_commands_create_count_and_relay(start, environment, tmp_path):
    (tmp_path / "jobs.py").write_text(
        "from coord.workers import App\n"
        f"app = App(space='{tmp_path.name}/')\n"
        "ship = app.job(name='ship')(lambda: None)\n"
    )
    app = App(environment["COORD_ENDPOINTS"], space=f"{tmp_path.name}/")

    def outbox(*arguments):
        return start("-m", "coord.cli", "outbox", *arguments, "-A", "jobs", "sqlite:///db")

    with app, closing(sqlite3.connect(tmp_path / "db")) as connection:
        assert (outbox("status").wait(), outbox("create").wait()) == (1, 0)
        for name in ("unknown", "ship"):
            pending = Outbox(app).add(connection, app.job(name=name)(lambda: None).call())
        connection.commit()
        relay = outbox("relay")
        until(lambda: Outbox(app).find(pending.id) is not None, (tmp_path / "log").read_text)
        relay.terminate()
        assert (relay.wait(), outbox("status", "-w", "json").wait()) == (0, 1)
    log = (tmp_path / "log").read_text()
    assert "database error: no such table: coord_outbox" in log
    assert "1 rows enqueued" in log
    assert '"reason":"no job function named \'unknown\'"' in log.replace('": ', '":')


@pytest.mark.parametrize("shop", ["postgresql", "mysql"], indirect=True)
def test_an_open_transaction_does_not_stop_the_relay(shop):
    with closing(shop.relay._connect()) as slow, closing(shop.relay._connect()) as web:
        shop.outbox.add(slow, shop.ship.call("uncommitted"))
        for order in range(600):
            shop.outbox.add(web, shop.ship.call(order))
        web.commit()
        assert shop.relay.run_once() == 600
        slow.commit()
    assert (shop.relay.run_once(), shop.orders()) == (1, [*range(600), "uncommitted"])


@pytest.mark.parametrize("shop", ["postgresql", "mysql"], indirect=True)
def test_two_relays_that_each_hold_a_batch_do_not_deadlock(shop):
    def add(orders):
        with closing(shop.relay._connect()) as web:
            for order in orders:
                shop.outbox.add(web, shop.ship.call(order))
            web.commit()

    add(range(300))
    both_hold_rows = threading.Barrier(2)

    class InStep(Relay):
        def _settle(self, connection, rows, outcomes):
            both_hold_rows.wait(TIMEOUT_S)
            return super()._settle(connection, rows, outcomes)

    with ThreadPoolExecutor(1) as other_thread:
        first, second = (InStep(shop.outbox, shop.url) for _ in range(2))
        other = other_thread.submit(first.run_once)
        until(lambda: both_hold_rows.n_waiting)
        add(range(300, 600))
        assert (second.run_once(), other.result()) == (300, 300)
    assert shop.orders() == list(range(600))


@pytest.mark.parametrize("shop", ["sqlite"], indirect=True)
def test_a_session_that_routes_by_statement_writes_to_the_primary(shop):
    primary = sqlalchemy.create_engine(shop.url)
    replica = sqlalchemy.create_engine("sqlite://")

    class ByStatement(Session):
        def get_bind(self, mapper=None, clause=None, **_):
            return primary if isinstance(clause, sqlalchemy.Insert) else replica

    with ByStatement() as session, session.begin():
        shop.outbox.add(session, shop.ship.call(1))
    assert (shop.relay.run_once(), shop.orders()) == (1, [1])
    primary.dispose()
