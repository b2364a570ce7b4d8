"""Describes how to connect to a database as plain values, so that a worker can relay it itself.

That is possible only if connecting runs no code of the application, such as a listener that sets a
token or a search path. In any doubt, there is no description, and the relay gets its own process.

Such code is a connect function, an engine's creator or listeners, Django's `connection_created`, or
the keys that a strict application declares.
"""

import importlib
import inspect
import os
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any

import msgspec

from coord.process.private_apis import foreign
from coord.workers.child_protocol import PlainDatabase
from coord.workers.outbox.database_urls import UNPREPARED, needs_framework, parse_database_url
from coord.workers.outbox.databases import url_as_text

_BLOCKING_DRIVERS = ("sqlite3", "psycopg", "psycopg2", "pymysql", "MySQLdb")
_BLOCKING_TWINS = {"aiosqlite": "sqlite3", "psycopg": "psycopg"}  # they take the same arguments
_DRIVERS_THROUGH_URL = ("asyncpg", "aiomysql", "asyncmy", "pg8000", "mysqlconnector")
_DJANGO_ENGINES = tuple(f"django.db.backends.{name}" for name in ("postgresql", "mysql", "sqlite3"))
_DJANGO_METHODS = ("get_connection_params", "get_new_connection", "init_connection_state")
# The relay needs no conversions of values, and always uses transactions.
_UNNEEDED_ARGUMENTS = ("context", "conv", "cursor_factory", "autocommit")


def describe_database(database: Any) -> PlainDatabase | None:
    """Describe the `database` of an outbox without connecting; None if it needs the application.

    Raises:
        Exception: it is invalid, or a library is missing or has changed.
    """
    database = url_as_text(database)
    if isinstance(database, str):
        scheme, _, rest = database.strip().partition(":")
        if scheme.lower() == "django":
            return _describe_django(rest or "default")
        if not needs_framework(database):
            return PlainDatabase(url=database)
        database = parse_database_url(scheme.lower(), rest)  # listeners may apply to all engines
    engine = getattr(database, "sync_engine", database)
    return _describe_engine(engine) if hasattr(engine, "raw_connection") else None


def database_from(description: PlainDatabase) -> Any:
    """Return the URL or connect function for a `Relay`; raise ImportError without the driver."""
    if description.url:
        return description.url
    args, kwargs = msgspec.msgpack.decode(description.arguments)
    return partial(importlib.import_module(description.driver).connect, *args, **kwargs)


def _describe_django(alias: str) -> PlainDatabase | None:
    connection = importlib.import_module("django.db").connections.create_connection(alias)
    signal = importlib.import_module("django.db.backends.signals").connection_created
    receivers = (*kind for kind in foreign(signal, "_live_receivers")(type(connection)))
    functions = (*receivers, *(getattr(connection, name) for name in _DJANGO_METHODS))
    settings = connection.settings_dict
    if settings["ENGINE"] not in _DJANGO_ENGINES or not _are_from("django", functions):
        return None
    parameters = connection.get_connection_params()
    # Django executes these options itself, after it has connected.
    if (settings["OPTIONS"].keys() - parameters.keys()) & {"assume_role", "init_command"}:
        return None
    return _describe_call(connection.Database.__name__, (), parameters)


def _describe_engine(engine: Any) -> PlainDatabase | None:
    dialect = engine.dialect
    creator = foreign(engine.pool, "_creator")
    classes = (type(engine), type(dialect), type(engine.pool))
    is_standard = all(each.__module__.startswith("sqlalchemy.") for each in classes)
    if not (is_standard and _are_from("sqlalchemy.engine", [creator])) or _has_listeners(engine):
        return None
    # Only the creator knows the `connect_args`.
    variables = inspect.getclosurevars(creator).nonlocals
    args, url_parameters = dialect.create_connect_args(engine.url)
    parameters = variables["cparams"]
    if dialect.driver not in _DRIVERS_THROUGH_URL:
        driver = _BLOCKING_TWINS.get(dialect.driver) or dialect.loaded_dbapi.__name__
        return _describe_call(driver, args, parameters)
    unprepared = UNPREPARED.get(dialect.driver, {})
    has_other_arguments = {**parameters, **unprepared} != {**url_parameters, **unprepared}
    return None if has_other_arguments else PlainDatabase(url=url_as_text(engine.url))


def _has_listeners(engine: Any) -> bool:
    """Return whether an engine has more listeners than `create_engine` gives it."""
    dialect = engine.dialect
    setups = (dialect.on_connect_url(engine.url), foreign(dialect, "_builtin_onconnect")())
    own_count = 1 + sum(map(bool, setups))  # the first initialises the dialect
    return own_count != sum(
        len(getattr(owner.dispatch, event))
        for owner in (engine, dialect, engine.pool)
        for event in foreign(owner.dispatch, "_event_names")
    )


def _are_from(package: str, functions: Any) -> bool:
    """Return whether a package has defined all functions. A wrapper can copy `__module__`."""
    modules = (getattr(function, "__globals__", {}).get("__name__", "") for function in functions)
    return all(module.startswith(f"{package}.") for module in modules)


def _describe_call(
    module: str, args: Sequence[object], parameters: Mapping[str, object]
) -> PlainDatabase | None:
    """Describe the call of a driver's `connect`, if its arguments are plain values."""
    driver = module.partition(".")[0]
    kwargs = {
        name: os.fspath(value) if isinstance(value, os.PathLike) else value
        for name, value in parameters.items()
        if name not in _UNNEEDED_ARGUMENTS
    }
    call = [list(args), kwargs]
    try:
        arguments = msgspec.msgpack.encode(call)
    except TypeError:  # such as an SSL context, or a function that returns the password
        return None
    is_usable = driver in _BLOCKING_DRIVERS and msgspec.msgpack.decode(arguments) == call
    return PlainDatabase(driver=driver, arguments=arguments) if is_usable else None
