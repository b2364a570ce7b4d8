"""The outbox with PgBouncer, Alembic and further drivers; the models of SQLModel."""

import asyncio
import datetime
import importlib
import uuid
from contextlib import closing

import pytest
import sqlalchemy
import sqlmodel
from alembic.autogenerate import compare_metadata
from alembic.migration import MigrationContext

from coord.workers import App, Kit, Relay, Unique
from tests.databases import started_pooler
from tests.waiting import until
from tests.web.outbox_shop import DRIVERS
from tests.web.test_databases import KINDS


def relay_with_two(shop, database):
    relays = [Relay(shop.outbox, database, every=0.01) for _ in range(2)]
    with relays[0], relays[1], closing(shop.relay._connect()) as connection:
        for order in range(20):
            shop.outbox.add(connection, shop.ship.call(order))
            connection.commit()
            until(lambda: not shop.relay.waiting())
    assert shop.orders() == list(range(20))


@pytest.mark.parametrize("shop", ["postgresql"], indirect=True)
@pytest.mark.parametrize("driver", ["", "+psycopg", "+asyncpg"])
def test_relays_work_through_pgbouncer_without_errors(shop, server, driver, caplog):
    with started_pooler(server("postgresql")) as url:
        relay_with_two(shop, url.replace("://", f"{driver}://"))
    assert caplog.messages == []


@pytest.mark.parametrize("shop", ["postgresql"], indirect=True)
def test_relays_do_not_fail_each_other_in_a_serializable_database(shop, caplog):
    relay_with_two(shop, f"{shop.url}?options=-cdefault_transaction_isolation%3Dserializable")
    assert caplog.messages == []


@pytest.mark.parametrize("shop", KINDS, indirect=True)
def test_alembic_keeps_the_table_as_it_is(shop):
    engine = sqlalchemy.create_engine(shop.by(DRIVERS[shop.url.partition(":")[0]]))
    metadata, own = sqlalchemy.MetaData(), shop.outbox.table.name
    options = {"include_name": lambda name, kind, _: kind != "table" or name == own}
    with engine.begin() as connection:
        context = MigrationContext.configure(connection, opts=options)
        assert "remove_table" in [each[0] for each in compare_metadata(context, metadata)]
        shop.outbox.define_table(metadata)
        assert compare_metadata(context, metadata) == []
        metadata.drop_all(connection)
        metadata.create_all(connection)
        shop.outbox.add(connection, shop.ship.options(unique=Unique()).call(1))
    engine.dispose()
    assert shop.relay.run_once() == 1


@pytest.mark.parametrize(
    ("shop", "driver"),
    [
        ("postgresql", "psycopg2"),
        ("postgresql", "pg8000.dbapi"),
        ("mysql", "mysql.connector"),
        ("mysql", "aiomysql"),
        ("mysql", "asyncmy"),
    ],
    indirect=["shop"],
)
def test_further_drivers_add_and_relay(shop, driver):
    url, connect = sqlalchemy.make_url(shop.url), importlib.import_module(driver).connect
    given = {"host": url.host, "port": url.port, "user": url.username}
    call = shop.ship.options(unique=Unique()).call("😀")

    async def add():
        connection = await connect(**given, db=url.database)
        await shop.outbox.add_async(connection, call)
        await connection.commit()
        await connection.ensure_closed()

    if driver in ("aiomysql", "asyncmy"):
        asyncio.run(add())
        relay = Relay(shop.outbox, shop.by(driver))
    else:
        relay = Relay(shop.outbox, lambda: connect(**given, database=url.database))
        relay._run_on_new_connection(shop.outbox.create_table)
        relay._run_on_new_connection(lambda connection: shop.outbox.add(connection, call))
    assert (relay.waiting()[0].rows, relay.run_once(), shop.orders()) == (1, 1, ["😀"])


class Item(sqlmodel.SQLModel, table=True):
    id: uuid.UUID = sqlmodel.Field(default_factory=uuid.uuid4, primary_key=True)
    due: datetime.date


def test_table_models_keep_the_types_of_their_fields():
    app, item = App(), Item(due=datetime.date(2030, 1, 1))

    @app.job
    def remind(one: Item, many: dict[str, list[Item]]) -> bool:
        return {(each.id, each.due) for each in (one, *many["a"])} == {(item.id, item.due)}

    with Kit(app):
        assert remind.enqueue(item, {"a": [item]}).result()
