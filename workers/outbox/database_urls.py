"""Chooses the driver and its options for a database URL. Drivers are imported on first use.

- The URL or engine can be an async one, such as `postgresql+asyncpg://`. With a URL, the relay
  keeps no prepared statements, so it works through PgBouncer in transaction mode.
- `postgresql://` uses psycopg, and `mysql://` uses PyMySQL. You can add PyMySQL arguments to the
  URL, for example `?charset=utf8mb4&ssl_ca=ca.pem`. If mysqlclient and SQLAlchemy are installed, a
  `mysql://` URL with options uses those.
"""

import importlib
import importlib.util
import inspect
import re
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any
from urllib.parse import SplitResult, parse_qsl, unquote, urlsplit

from coord.errors import Misuse

SQLITE_WAIT_S = 30.0
_SQLITE = ("sqlite", "sqlite+aiosqlite")
_POSTGRES = ("postgres", "postgresql")
_MYSQL = ("mysql", "mariadb")
_INTEGER_OPTIONS = ("_timeout", "client_flag", "max_allowed_packet", "port")  # options of PyMySQL
# Behind PgBouncer, each transaction may get another session, with other prepared statements.
UNPREPARED: dict[str, dict[str, Any]] = {
    "psycopg": {"prepare_threshold": None},
    "asyncpg": {
        "statement_cache_size": 0,
        "prepared_statement_cache_size": 0,
        "prepared_statement_name_func": str,
    },
}


def _has_unescaped_password(scheme: str, rest: str) -> bool:
    """Tell whether the parser of a URL would end its password at an unescaped / or @."""
    if not scheme.startswith(("postgres", "mysql", "mariadb")):
        return False
    url = urlsplit(re.sub(r"[][]", "", rest))  # SQLAlchemy allows brackets in a password
    return ("+" not in scheme and "@" in url.path) or (
        "@" in (url.password or "") and not _is_for_pymysql(scheme, url)
    )


def needs_framework(url: str) -> bool:
    """Tell whether `parse_database_url` needs Django or SQLAlchemy, and not only a driver."""
    scheme, _, rest = url.strip().partition(":")
    scheme = scheme.lower()
    return scheme not in (*_SQLITE, *_POSTGRES) and not (
        scheme in _MYSQL and _is_for_pymysql(scheme, urlsplit(rest))
    )


def parse_database_url(scheme: str, rest: str) -> Any:
    """Return a connect function or a SQLAlchemy engine for the URL `scheme:rest`.

    Raises:
        ImportError: the driver is not installed.
        Misuse: the SQLite file does not exist, or the dialect or an option is unknown.
        ValueError: the URL is malformed. The message may contain the password.
    """
    import_module = importlib.import_module
    if _has_unescaped_password(scheme, rest):
        raise ValueError  # the driver would name a part of it as a wrong port or host
    if scheme == "django":
        return partial(_connect_django, import_module("django.db").connections, rest or "default")
    if scheme in _SQLITE:
        path = Path(unquote(rest.removeprefix("///").partition("?")[0])).absolute()
        if not path.is_file():  # it would be created, and the relay would wait at the wrong one
            raise Misuse(
                f"there is no database {path}; check the path, or create the SQLite file first"
            )
        return partial(import_module("sqlite3").connect, path, timeout=SQLITE_WAIT_S)
    if scheme in _POSTGRES:
        return partial(_connect_psycopg, import_module("psycopg"), f"postgresql:{rest}")
    if scheme in _MYSQL and _is_for_pymysql(scheme, url := urlsplit(rest)):
        return _make_pymysql_connector(url)
    sqlalchemy = import_module("sqlalchemy")
    try:
        dialect = sqlalchemy.make_url(f"{scheme}:{rest}").get_dialect()
        create_engine = (
            import_module("sqlalchemy.ext.asyncio").create_async_engine
            if dialect.is_async
            else sqlalchemy.create_engine
        )
        options = {"connect_args": UNPREPARED.get(dialect.driver, {})}
        return create_engine(f"{scheme}:{rest}", poolclass=sqlalchemy.NullPool, **options)
    except sqlalchemy.exc.ArgumentError:  # its text may have the password
        raise Misuse(f"{scheme}: not a valid database URL") from None


def _connect_psycopg(psycopg: Any, url: str) -> Any:
    try:
        return psycopg.connect(url, **UNPREPARED["psycopg"])
    except psycopg.ProgrammingError as error:
        # libpq quotes the part of the URL that it cannot parse, which may be the password.
        reason = str(error).partition('"')[0].rstrip(": \n")
        raise psycopg.ProgrammingError(f"invalid database URL: {reason}") from None


def _is_for_pymysql(scheme: str, url: SplitResult) -> bool:
    """Tell whether a URL names no driver, and its options cannot be meant for mysqlclient."""
    may_be_mysqlclient = url.query and all(map(importlib.util.find_spec, ("MySQLdb", "sqlalchemy")))
    return scheme in _MYSQL and not may_be_mysqlclient


def _make_pymysql_connector(url: SplitResult) -> Callable[[], Any]:
    connect = importlib.import_module("pymysql").connect
    user = unquote(url.username or "")
    password = unquote(url.password or "")
    path = unquote(url.path)
    options = {"host": url.hostname, "port": url.port or 3306, "database": path[1:]}
    options |= {"user": user, "password": password}
    for name, text in parse_qsl(url.query):
        if name not in inspect.signature(connect).parameters:
            raise Misuse(f"PyMySQL has no option {name!r:.100}")
        flag = {"true": True, "false": False, "1": True, "0": False}.get(text.lower())
        is_text = flag is None or "password" in name
        if name.endswith(_INTEGER_OPTIONS):
            options[name] = int(text)
        elif is_text:
            options[name] = text
        else:
            options[name] = flag
    return partial(connect, **options)


def _connect_django(connections: Any, alias: str) -> Any:
    connection = connections.create_connection(alias)
    connection.set_autocommit(False)
    return connection
