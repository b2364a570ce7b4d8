"""Runs a statement on the connections of different libraries, none of which is imported early."""

import asyncio
import importlib
import inspect
import itertools
import re
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from functools import cache, partial
from typing import Any

lazy import sqlalchemy
lazy from sqlalchemy.ext.asyncio import create_async_engine
lazy from sqlalchemy.pool import StaticPool

from coord.client.concurrency.portal import Portal
from coord.errors import Misuse
from coord.process.private_apis import foreign
from coord.workers.outbox.database_urls import SQLITE_WAIT_S, parse_database_url
from coord.workers.outbox.rows import Table, short_hash

Connect = Callable[[], Any]
DIALECTS = ("postgresql", "mysql", "sqlite")
_DRIVERS = {
    "sqlite3": "sqlite", "aiosqlite": "sqlite",
    "psycopg": "postgresql", "psycopg2": "postgresql", "pg8000": "postgresql",
    "asyncpg": "postgresql",
    "pymysql": "mysql", "MySQLdb": "mysql", "mysql": "mysql", "mariadb": "mysql",
    "aiomysql": "mysql", "asyncmy": "mysql",
}  # fmt: skip
_PLACEHOLDERS = {
    "sqlite3": "?",
    "aiosqlite": "?",
    "mariadb": "?",
    "asyncpg": "${}",
    "sqlalchemy": ":p{}",
}
_ASYNC = ("aiosqlite", "asyncpg", "aiomysql", "asyncmy")
_CLOSE_S = 5.0
_SQLITE_FILE = "SELECT file FROM pragma_database_list WHERE name = 'main'"


class _BlockingConnection:
    """A blocking connection to an async engine, with its own event loop and pool."""

    def __init__(self, engine: Any) -> None:
        # The connections of the engine's own pool belong to the event loop of the application.
        # But SQLite in memory exists only in its one connection, which any loop can use.
        self._is_shared = engine.dialect.name == "sqlite" and isinstance(engine.pool, StaticPool)
        pool = engine.pool if self._is_shared else engine.pool.recreate()
        self._engine = create_async_engine(engine.url, pool=pool)
        self.dialect = engine.dialect
        self._portal = Portal()
        try:
            self._connection = self._portal.run(self._engine.connect().start())
        except BaseException:
            self._portal.stop()
            raise

    def execute(self, *statement: Any) -> Any:
        return self._portal.run(self._connection.execute(*statement))

    def commit(self) -> None:
        self._portal.run(self._connection.commit())

    def invalidate(self) -> None:
        self._portal.run(self._connection.invalidate())

    @property
    def connection(self) -> Any:
        return self._connection.sync_connection.connection

    def close(self) -> None:
        try:
            # asyncpg waits for the server to hang up, which a silent one never does.
            self._portal.run(asyncio.wait_for(self._connection.close(), _CLOSE_S))
            if not self._is_shared:
                self._portal.run(asyncio.wait_for(self._engine.dispose(), _CLOSE_S))
        finally:
            self._portal.stop()


def library_of(connection: Any) -> str:
    """Return the name of the library whose connection or session this is.

    Raises:
        Misuse: the library is unknown, or the object is an engine or a pool.
    """
    if isinstance(connection, _BlockingConnection):
        return "sqlalchemy"
    name = type(connection).__name__
    if not name.endswith(("Engine", "Pool")):
        for kind in type(connection).__mro__:
            library = kind.__module__.partition(".")[0]
            if library in (*_DRIVERS, "django", "sqlalchemy"):
                return library
    detail = f"{name} is not a PostgreSQL, MySQL or SQLite connection or session"
    raise Misuse(f"{detail}; pass the connection or session whose transaction you commit")


def dialect_of(connection: Any) -> str:
    """Return "postgresql", "mysql" or "sqlite".

    Raises:
        Misuse: it is another database.
    """
    library = library_of(connection)
    if library == "django":
        vendor = connection.vendor
    elif library == "sqlalchemy":
        vendor = (connection.get_bind() if _is_session(connection) else connection).dialect.name
    else:
        vendor = library
    dialect = str(_DRIVERS.get(vendor, vendor))
    if dialect not in DIALECTS:
        raise Misuse(f"{dialect} is not supported; use PostgreSQL, MySQL or SQLite")
    return dialect


def resolve_connection(connection: Any, table: str) -> Any:
    """Return the connection behind a SQLAlchemy session or Django's proxy; pass any other through.

    Raises:
        Misuse: the session has several databases, and does not tell which one has the table.
    """
    if library_of(connection) == "django":
        django_db = importlib.import_module("django.db")
        is_proxy = connection is django_db.connection  # for the connection of the current thread
        return django_db.connections[connection.alias] if is_proxy else connection
    if not _is_session(connection):
        return connection
    return connection.connection(bind_arguments=_choose_bind_arguments(connection, table))


async def resolve_connection_async(connection: Any, table: str) -> Any:
    """Like `resolve_connection`, for an async session or connection."""
    return await resolve_connection(connection, table) if _is_session(connection) else connection


def _is_session(connection: Any) -> bool:
    return hasattr(connection, "get_bind")


def _unwrap_session(session: Any) -> Any:
    session = session() if callable(session) else session  # a scoped_session
    return getattr(session, "sync_session", session)


def find_joined_session(given: Any, connection: Any) -> Any:
    """Return `given` as a plain session if it is bound to `connection`, or else None.

    Such a session may have joined a transaction that it does not own.
    """
    if not _is_session(given):
        return None
    session = _unwrap_session(given)
    binds = (session.bind, *foreign(session, "binds", "_Session__binds").values())
    return session if getattr(connection, "sync_connection", connection) in binds else None


def _choose_bind_arguments(session: Any, table: str) -> dict[str, Any]:
    """Return the `bind_arguments` that select the session's database for `table`."""
    session = _unwrap_session(session)
    binds = foreign(session, "binds", "_Session__binds")  # public since SQLAlchemy 2.1
    table_binds = {bind for key, bind in binds.items() if getattr(key, "fullname", "") == table}
    if not table_binds and (session.bind is not None or not binds):
        # A session that routes by statement must see a write, or it may choose a replica.
        return {"clause": _make_insert(table)}
    candidates = table_binds or set(binds.values())
    if len(candidates) > 1:
        advice = "add outbox.define_table(metadata) to its binds, or give one of its connections"
        raise Misuse(f"the session has several databases: {advice}")
    return {"bind": candidates.pop()}


@cache
def _make_insert(table: str) -> Any:
    return sqlalchemy.insert(Table(table).for_sqlalchemy(sqlalchemy.MetaData()))


def descriptor_of(connection: Any) -> int | None:
    """Return the file descriptor of a connection's socket, or None if it is unavailable."""
    if library_of(connection) in ("django", "sqlalchemy"):
        connection = getattr(connection.connection, "driver_connection", connection.connection)
    drivers = {kind.__module__.partition(".")[0] for kind in type(connection).__mro__}
    if "asyncpg" in drivers:
        connection = foreign(connection, "_transport").get_extra_info("socket")
    elif drivers & {"pymysql", "pg8000"}:
        connection = foreign(connection, "_sock")
    with suppress(AttributeError, OSError):
        return int(connection.fileno())
    return None


def discard(connection: Any) -> None:
    """Keep a connection of SQLAlchemy from returning to its pool."""
    if hasattr(connection, "invalidate"):
        connection.invalidate()


def database_of(connection: Any) -> Any:
    """Return a URL, engine or connect function for a connection's database, or None."""
    library = library_of(connection)
    if library == "django":
        return f"django:{connection.alias}"
    if library == "psycopg":
        options = {option.keyword: option.val for option in connection.pgconn.info}
        return partial(_connect_with_libpq_options, options)
    if library == "sqlite3":
        return _make_sqlite_connector(execute(connection, _SQLITE_FILE))
    return connection.engine if library == "sqlalchemy" else None


async def database_of_async(connection: Any) -> Any:
    """Like `database_of`, for an async connection."""
    if library_of(connection) == "aiosqlite":
        return _make_sqlite_connector(await execute_async(connection, _SQLITE_FILE))
    return database_of(connection)


def identify_database(connection: Any) -> str:
    """Return an ID of a Django database that does not depend on how a program connects to it.

    Names and addresses repeat among services, but the time of coord's first migration does not.
    """
    is_postgres = dialect_of(connection) == "postgresql"
    time = "CAST(EXTRACT(EPOCH FROM applied) AS text)" if is_postgres else "CAST(applied AS CHAR)"
    query = f"SELECT {time} FROM django_migrations WHERE app = 'coord' ORDER BY id LIMIT 1"
    return "".join(short_hash(applied.encode()) for (applied,) in execute(connection, query))


def _connect_with_libpq_options(options: dict[bytes, bytes | None]) -> Any:
    parameters = {name.decode(): value.decode() for name, value in options.items() if value}
    return importlib.import_module("psycopg").connect(**parameters)


def _make_sqlite_connector(files: Sequence[Sequence[Any]]) -> Connect | None:
    path = files[0][0]  # empty for a database in memory
    sqlite3 = importlib.import_module("sqlite3")
    return partial(sqlite3.connect, path, timeout=SQLITE_WAIT_S) if path else None


def is_local_engine(database: Any) -> bool:
    """Return whether `database` is a blocking SQLAlchemy engine for SQLite.

    Such an engine cannot hang, but may be usable only from the thread that created it.
    """
    return hasattr(database, "raw_connection") and (
        database.dialect.name == "sqlite" and not hasattr(database, "sync_engine")
    )


def is_async(connection: Any) -> bool:
    """Tell whether the statements of a connection have to be awaited."""
    commit = getattr(connection, "commit", None)
    return library_of(connection) in _ASYNC or inspect.iscoroutinefunction(commit)


def execute(connection: Any, statement: str, values: Sequence[object] = ()) -> list[Sequence[Any]]:
    """Run a statement with ? for its values, and return the rows that it selects."""
    library = library_of(connection)
    is_select = statement.startswith("SELECT")
    statement = _convert_placeholders(statement, connection)
    if library == "sqlalchemy":
        result = connection.execute(*_to_sqlalchemy_statement(statement, values))
        return list(result) if is_select else []
    with closing(connection.cursor()) as cursor:
        cursor.execute(statement, tuple(values))
        rows = cursor.fetchall() if is_select else ()
    return _to_tuples(rows)


async def execute_async(
    connection: Any, statement: str, values: Sequence[object] = ()
) -> list[Sequence[Any]]:
    """Run a statement with ? for its values on an async connection; return selected rows."""
    library = library_of(connection)
    is_select = statement.startswith("SELECT")
    statement = _convert_placeholders(statement, connection)
    if library == "sqlalchemy":
        result = await connection.execute(*_to_sqlalchemy_statement(statement, values))
        return list(result) if is_select else []
    if library == "asyncpg":
        return list(await connection.fetch(statement, *values))
    async with connection.cursor() as cursor:
        await cursor.execute(statement, tuple(values))
        return _to_tuples(await cursor.fetchall()) if is_select else []


def _to_tuples(rows: Sequence[Any]) -> list[Sequence[Any]]:
    return [tuple(row.values()) if isinstance(row, dict) else row for row in rows]


def _convert_placeholders(statement: str, connection: Any) -> str:
    """Replace each ? in a statement with the placeholder style of the connection's driver."""
    cursor_types = getattr(getattr(connection, "cursor_factory", None), "__mro__", ())
    # The raw cursors of psycopg take PostgreSQL's own placeholders.
    is_raw = any(cursor_type.__name__.endswith("RawCursor") for cursor_type in cursor_types)
    placeholder = "${}" if is_raw else _PLACEHOLDERS.get(library_of(connection), "%s")
    numbers = itertools.count(1)
    return re.sub(r"\?", lambda _: placeholder.format(next(numbers)), statement)


def _to_sqlalchemy_statement(
    statement: str, values: Sequence[object]
) -> tuple[Any, dict[str, object]]:
    text = importlib.import_module("sqlalchemy").text(statement)
    return text, {f"p{number}": value for number, value in enumerate(values, 1)}


def connector(database: Any) -> Connect:
    """Return a function that opens a connection for a relay; see `Relay` for `database`.

    Raises:
        Misuse: it names no database, or the library for it is not installed.
    """
    if hasattr(database, "sync_engine"):  # an async engine of SQLAlchemy
        return partial(_BlockingConnection, database)
    if hasattr(database, "raw_connection"):  # a blocking engine
        connect: Connect = database.connect
        return connect
    if callable(database):
        return partial(database)
    database = url_as_text(database)
    scheme, colon, rest = str(database).strip().partition(":")
    if not isinstance(database, str) or not colon or not re.fullmatch(r"[\w+.-]+", scheme):
        detail = "the database must be a URL, an engine, or a function that returns a connection"
        raise Misuse(f"{detail}, for example sqlite:///shop.db")
    try:
        return connector(parse_database_url(scheme.lower(), rest))
    except Misuse:
        raise
    except ImportError as error:
        detail = f"{scheme}: needs the package {error.name}; install it"
    except ValueError:  # its text may have the password
        detail = f"{scheme}: invalid database URL; in a password, write / as %2F and @ as %40"
    raise Misuse(detail)


def database_name(database: Any) -> str:
    """Return a name for reports, without the password; "" for a function that connects."""
    if hasattr(database, "url"):
        database = database.url.database
    database = url_as_text(database)
    if not isinstance(database, str):
        return ""
    public = re.sub(r"//([^/]*|[^/:]*:[^@?]*)@", "//", database.strip())
    return public.partition("?")[0].rpartition("/")[2]


def url_as_text(database: Any) -> Any:
    """Return a `URL` of SQLAlchemy with its password, which `str` hides; all else as it is."""
    is_url = hasattr(database, "render_as_string")
    return database.render_as_string(hide_password=False) if is_url else database
