"""The kit relays outboxes as workers do, at the moments that the test chooses."""

import asyncio
import sqlite3
import threading
from collections.abc import Iterator
from contextlib import closing, nullcontext
from pathlib import Path

import pytest

from coord.errors import Misuse
from coord.testing.local import LocalCluster, in_loop
from coord.workers import App, AsyncKit, Gate, JobExists, Kit, Outbox, Quota, Relay, State


class Shop:
    def __init__(self, path: Path, *, is_named: bool = True) -> None:
        self.path, self.url = path, f"sqlite:///{path}"
        self.app = App(strict=True)
        self.outbox = Outbox(self.app, database=self.url if is_named else None)
        self.shipped: list[int] = []

        @self.app.job(order="all")
        def ship(order: int) -> None:
            self.shipped.append(order)
            if order > 100:
                self.order(order - 100)

        self.ship = ship
        with closing(sqlite3.connect(path)) as db:
            self.outbox.create_table(db)

    def order(self, number: int) -> None:
        with closing(sqlite3.connect(self.path)) as db, db:
            self.outbox.add(db, self.ship.call(number))

    def rows(self) -> int:
        with closing(sqlite3.connect(self.path)) as db:
            return len(db.execute("SELECT id FROM coord_outbox").fetchall())


@pytest.fixture
def shop(tmp_path: Path) -> Shop:
    return Shop(tmp_path / "db")


@pytest.fixture
def kit(shop: Shop) -> Iterator[Kit]:
    with Kit(shop.app, check_failures=True) as entered:
        yield entered


def test_a_run_takes_what_is_committed_also_by_its_own_jobs(shop: Shop, kit: Kit) -> None:
    shop.order(201)
    with closing(sqlite3.connect(shop.path)) as db:
        shop.outbox.add(db, shop.ship.call(7))
    kit.run()
    assert (shop.shipped, shop.rows()) == ([201, 101, 1], 0)


def test_an_uncommitted_row_waits_as_it_does_for_a_real_relay(shop: Shop, kit: Kit) -> None:
    with closing(sqlite3.connect(shop.path)) as db:
        shop.outbox.add(db, shop.ship.call(7))
        kit.run()
        assert (shop.shipped, Relay(shop.outbox).run_once()) == ([], 0)
        db.commit()
    kit.run()
    assert shop.shipped == [7]


def test_a_gate_refuses_the_id_of_a_row_and_names_the_way_to_that_of_its_job(
    shop: Shop, kit: Kit
) -> None:
    with closing(sqlite3.connect(shop.path)) as db, db:
        row = shop.outbox.add(db, shop.ship.call(7)).id
    kit.run()
    with pytest.raises(Misuse, match=r"id of a row .* `app.handle\(id\).id`"):
        shop.app.gates.set(Gate("next", JobExists(row, ended=True)))
    shop.app.gates.set(Gate("next", JobExists(shop.app.handle(row).id, ended=True)))


@in_loop
async def test_an_async_kit_also_relays_committed_rows(shop: Shop) -> None:
    async with AsyncKit(shop.app) as kit:
        shop.order(101)
        await kit.run()
    assert shop.shipped == [101, 1]


def test_a_started_relay_gets_no_thread(tmp_path: Path) -> None:
    shop = Shop(tmp_path / "db", is_named=False)
    with Kit(shop.app) as kit:
        shop.order(1)
        assert kit.jobs() == []  # as in production, where nothing would relay it
        before = set(threading.enumerate())
        with Relay(shop.outbox, shop.url):
            assert set(threading.enumerate()) <= before
        kit.run()
    assert shop.shipped == [1]


def test_a_relay_that_was_started_before_the_kit_leaves_the_rows_to_it(tmp_path: Path) -> None:
    shop = Shop(tmp_path / "db", is_named=False)
    shop.app._own_connections._connect = lambda: nullcontext(LocalCluster().client())
    with shop.app, Relay(shop.outbox, shop.url, every=0.001) as relay, Kit(shop.app) as kit:
        for number in range(1, 11):
            shop.order(number)
            relay.wake()
            kit.run()
            assert shop.shipped[-1] == number
    assert relay.relayed == 0


def test_real_rows_stay_and_those_of_a_test_do_not_outlive_it(shop: Shop) -> None:
    with closing(sqlite3.connect(shop.path)) as db, db:
        real = shop.outbox.add(db, shop.ship.options(order=None).call(1))
    with Kit(shop.app) as kit:
        shop.order(2)
        kit.run()
        shop.order(3)
    with closing(sqlite3.connect(shop.path)) as db:
        assert db.execute("SELECT id FROM coord_outbox").fetchall() == [(real.id,)]
    assert shop.shipped == [2]


def test_a_test_with_a_database_of_its_own_needs_no_other(shop: Shop, kit: Kit) -> None:
    shop.path.rename(own := shop.path.with_name("own"))
    shop.path = own
    shop.order(1)
    kit.run()
    assert shop.shipped == [1]


def test_a_row_that_was_set_aside_is_tried_again_by_the_clock(shop: Shop, kit: Kit) -> None:
    shop.app.quotas.set("space", Quota(max_jobs=1))
    shop.order(1)
    shop.order(2)
    kit.run()
    assert (shop.shipped, shop.rows()) == ([1], 1)
    kit.advance(minutes=1)
    assert shop.shipped == [1, 2]


def test_an_eager_kit_runs_when_the_relay_is_woken(shop: Shop) -> None:
    with Kit(shop.app, eager=True):
        shop.order(1)
        Relay(shop.outbox).wake()
        assert shop.shipped == [1]


def test_the_thread_of_a_coroutine_can_use_the_blocking_methods(shop: Shop, kit: Kit) -> None:
    @shop.app.job
    async def start() -> None:
        await asyncio.to_thread(shop.ship.enqueue, 1)

    start.enqueue().result()
    assert kit.counts()[State.DONE] == 2


@in_loop
async def test_an_async_engine_in_memory_keeps_its_rows(shop: Shop) -> None:
    pytest.importorskip("aiosqlite")
    engine = pytest.importorskip("sqlalchemy.ext.asyncio").create_async_engine(
        "sqlite+aiosqlite://"
    )
    async with AsyncKit(shop.app) as kit:
        for number in (1, 2):
            async with engine.begin() as connection:
                await shop.outbox.create_table_async(connection)
                await shop.outbox.add_async(connection, shop.ship.call(number))
            await kit.run()
    await engine.dispose()
    assert shop.shipped == [1, 2]


@pytest.mark.parametrize("mode", ["create_savepoint", "rollback_only"])
def test_a_session_commits_within_the_transaction_of_a_test(
    shop: Shop, kit: Kit, mode: str
) -> None:
    library = pytest.importorskip("sqlalchemy")
    # Without a pool, because the kit connects once more when it closes.
    engine = library.create_engine(shop.url, poolclass=library.NullPool)
    sessions = pytest.importorskip("sqlalchemy.orm").sessionmaker(join_transaction_mode=mode)
    with engine.connect() as connection:
        connection.exec_driver_sql("BEGIN")
        with sessions(bind=connection) as session:
            with session.begin_nested():
                shop.outbox.add(session, shop.ship.call(1))
            kit.run()
            assert shop.shipped == []
            session.commit()
            shop.outbox.add(session, shop.ship.call(2))  # and its commit is forgotten
            kit.run()
        kit.run()
    engine.dispose()
    assert (shop.shipped, shop.rows()) == ([1], 0)


@in_loop
async def test_an_async_session_within_the_transaction_of_a_test_fails_it(shop: Shop) -> None:
    pytest.importorskip("aiosqlite")
    library = pytest.importorskip("sqlalchemy.ext.asyncio")
    engine = library.create_async_engine(f"sqlite+aiosqlite:///{shop.path}")
    async with AsyncKit(shop.app) as kit, engine.connect() as connection:
        await connection.begin()
        async with library.AsyncSession(connection) as session:
            await shop.outbox.add_async(session, shop.ship.call(1))
            await session.commit()
        with pytest.raises(Misuse, match="within an outer transaction"):
            await kit.run()
    await engine.dispose()
