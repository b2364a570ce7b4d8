"""Jobs that use libraries with threads and tasks of their own, and a database that restarts."""

import functools
import os
from contextlib import contextmanager

import aiohttp
import psycopg
import sentry_sdk
from psycopg_pool import AsyncConnectionPool, ConnectionPool

from coord.workers import App, Context, Hooks

URL = os.environ["DATABASE_URL"]
app = App()


class Database(Hooks):
    @contextmanager
    def around_process(self):
        with (
            psycopg.connect(URL, autocommit=True) as self.connection,
            ConnectionPool(URL, min_size=1, check=ConnectionPool.check_connection) as self.pool,
        ):
            yield


database = Database()
app.add_hooks(database)


@app.job
def use_connection() -> int:
    database.connection.execute("SELECT 1")
    return os.getpid()


@app.job
def use_pool() -> int:
    with database.pool.connection() as connection:
        connection.execute("SELECT 1")
    return os.getpid()


@functools.cache
def clients(address):
    sentry_sdk.init(f"http://key@{address}/1", auto_enabling_integrations=False)
    pool = ConnectionPool(URL, min_size=1, open=True)
    return aiohttp.ClientSession(), AsyncConnectionPool(URL, min_size=1, open=False), pool


@app.job
async def open_clients_and_fail(ctx: Context, address: str) -> int:
    session, pool, _ = clients(address)
    await pool.open()
    async with session.get(f"http://{address}/"), pool.connection() as connection:
        await connection.execute("SELECT 1")
    sentry_sdk.capture_message("failing")
    if ctx.attempt == 1:
        raise ValueError(os.getpid())
    return os.getpid()
