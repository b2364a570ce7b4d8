"""Runs a statement on the connections of different libraries, none of which is imported early."""

import importlib
import inspect
import itertools
import re
from collections.abc import Callable, Sequence
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Any
from urllib.parse import unquote, urlsplit

from coord.errors import ErrorCode, Misuse

Connect = Callable[[], Any]
_DIALECTS = {
    "sqlite3": "sqlite", "aiosqlite": "sqlite",
    "psycopg": "postgresql", "psycopg2": "postgresql", "pg8000": "postgresql",
    "asyncpg": "postgresql",
    "pymysql": "mysql", "MySQLdb": "mysql", "mysql": "mysql", "mariadb": "mysql",
    "aiomysql": "mysql", "asyncmy": "mysql",
}  # fmt: skip
_MARKS = {"sqlite3": "?", "aiosqlite": "?", "mariadb": "?", "asyncpg": "${}", "sqlalchemy": ":p{}"}
_ASYNC = ("aiosqlite", "asyncpg", "aiomysql", "asyncmy")
_SQLITE_WAIT_S = 30.0


def library_of(connection: Any) -> str:
    """Return the name of the library whose connection or session this is.

    Raises:
        Misuse: it is none of a known library, or it has no transaction of its own.
    """
    name = type(connection).__name__
    if not name.endswith(("Engine", "Pool")):
        for kind in type(connection).__mro__:
            library = kind.__module__.partition(".")[0]
            if library in (*_DIALECTS, "django", "sqlalchemy"):
                return library
    detail = f"{name} is no connection or session of PostgreSQL, MySQL or SQLite"
    raise Misuse(f"{detail}; give the one whose transaction you commit", ErrorCode.INVALID_OPTION)


def dialect_of(connection: Any) -> str:
    """Return "postgresql", "mysql" or "sqlite".

    Raises:
        Misuse: it is another database.
    """
    library = library_of(connection)
    if library == "django":
        found = connection.vendor
    elif library == "sqlalchemy":
        bound = connection.get_bind() if hasattr(connection, "get_bind") else connection
        found = bound.dialect.name
    else:
        found = library
    dialect = str(_DIALECTS.get(found, found))
    if dialect not in _DIALECTS.values():
        raise Misuse(f"{dialect}: PostgreSQL, MySQL or SQLite", ErrorCode.INVALID_OPTION)
    return dialect


def is_async(connection: Any) -> bool:
    """Tell whether the statements of a connection have to be awaited."""
    commit = getattr(connection, "commit", None)
    return library_of(connection) in _ASYNC or inspect.iscoroutinefunction(commit)


def execute(connection: Any, statement: str, values: Sequence[object] = ()) -> list[Sequence[Any]]:
    """Run a statement with ? for its values, and return the rows that it selects."""
    library = library_of(connection)
    statement, selects = _marked(statement, library), statement.startswith("SELECT")
    if library == "sqlalchemy":
        result = connection.execute(*_for_sqlalchemy(statement, values))
        return list(result) if selects else []
    with closing(connection.cursor()) as cursor:
        cursor.execute(statement, tuple(values))
        rows = cursor.fetchall() if selects else ()
    return [tuple(row.values()) if isinstance(row, dict) else row for row in rows]


async def execute_async(connection: Any, statement: str, values: Sequence[object] = ()) -> None:
    """Run a statement that selects nothing; see `execute`."""
    library = library_of(connection)
    statement = _marked(statement, library)
    if library == "sqlalchemy":
        await connection.execute(*_for_sqlalchemy(statement, values))
    elif library == "asyncpg":
        await connection.execute(statement, *values)
    else:
        async with connection.cursor() as cursor:
            await cursor.execute(statement, tuple(values))


def _marked(statement: str, library: str) -> str:
    mark, numbers = _MARKS.get(library, "%s"), itertools.count(1)
    return re.sub(r"\?", lambda _: mark.format(next(numbers)), statement)


def _for_sqlalchemy(statement: str, values: Sequence[object]) -> tuple[Any, dict[str, object]]:
    text = importlib.import_module("sqlalchemy").text(statement)
    return text, {f"p{number}": value for number, value in enumerate(values, 1)}


def connector(database: Any) -> Connect:
    """Return a function that opens a connection for a relay; see `Relay` for `database`.

    Raises:
        Misuse: it names no database, or the library for it is not installed.
    """
    if hasattr(database, "raw_connection") and not hasattr(database, "sync_engine"):
        connect: Connect = database.connect
        return connect
    if callable(database):
        return partial(database)
    scheme, colon, rest = str(database).strip().partition(":")
    if not isinstance(database, str) or not colon:
        detail = "a database is a URL, a blocking engine, or a function that connects"
        raise Misuse(f"{detail}; such as sqlite:///shop.db", ErrorCode.INVALID_OPTION)
    try:
        return _from_url(scheme.lower(), rest)
    except ImportError as error:
        detail = f"{scheme}: needs the package {error.name}; install it"
        raise Misuse(detail, ErrorCode.INVALID_OPTION) from None


def _from_url(scheme: str, rest: str) -> Connect:
    library = importlib.import_module
    if scheme == "django":
        return partial(_of_django, library("django.db").connections, rest or "default")
    if scheme == "sqlite":
        path = Path(unquote(rest.removeprefix("///"))).absolute()
        if not path.is_file():  # it would be created, and the relay would wait at the wrong one
            raise Misuse(f"there is no database {path}", ErrorCode.INVALID_OPTION)
        return partial(library("sqlite3").connect, path, timeout=_SQLITE_WAIT_S)
    if scheme in ("postgres", "postgresql"):
        return partial(library("psycopg").connect, f"postgresql:{rest}")
    if scheme in ("mysql", "mariadb") and not (url := urlsplit(rest)).query:
        user, password, name = (
            unquote(each or "") for each in (url.username, url.password, url.path)
        )
        return partial(
            library("pymysql").connect,
            host=url.hostname, port=url.port or 3306, user=user, password=password,
            database=name[1:],
        )  # fmt: skip
    sqlalchemy = library("sqlalchemy")
    try:
        return connector(sqlalchemy.create_engine(f"{scheme}:{rest}"))
    except sqlalchemy.exc.ArgumentError:  # its text may have the password
        raise Misuse(f"{scheme}: no URL of a database", ErrorCode.INVALID_OPTION) from None


def _of_django(connections: Any, alias: str) -> Any:
    connection = connections.create_connection(alias)
    connection.set_autocommit(False)
    return connection
