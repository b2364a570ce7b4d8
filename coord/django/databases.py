"""The databases whose transactions a backend follows, and what they need for its outbox."""

import inspect
from collections.abc import Mapping, Sequence
from typing import Any

from django.core.exceptions import ImproperlyConfigured
from django.db import DEFAULT_DB_ALIAS, OperationalError, connections, router

from coord.workers.outbox.databases import DIALECTS, execute
from coord.workers.outbox.rows import TABLE, Table

MODES = ("outbox", "on_commit", "immediate")
_NO_DATABASE = "django.db.backends.dummy"


def databases_of(options: Mapping[str, Any]) -> tuple[str, ...]:
    """Return the aliases of a backend's databases: by default "default", or else all that exist.

    Raises:
        ImproperlyConfigured: its OPTIONS name an unknown alias.
    """
    known = connections.settings
    if named := options.get("databases"):
        aliases = (named,) if isinstance(named, str) else tuple(named)
        if unknown := sorted(set(aliases) - known.keys()):
            raise ImproperlyConfigured(f"databases: {unknown[0]!r} is not in DATABASES")
        return aliases
    configured = tuple(alias for alias in known if known[alias]["ENGINE"] != _NO_DATABASE)
    return (DEFAULT_DB_ALIAS,) if DEFAULT_DB_ALIAS in configured else configured


def mode_of(options: Mapping[str, Any]) -> str:
    """Return how a backend enqueues: by default, in the safest way that its databases allow.

    Raises:
        ImproperlyConfigured: its OPTIONS are invalid.
    """
    mode: str | None = options.get("enqueue")
    if mode is not None and mode not in MODES:
        raise ImproperlyConfigured(f"invalid enqueue {mode!r}; use one of {', '.join(MODES)}")
    if not (aliases := databases_of(options)):
        return "immediate"
    if mode is not None:
        return mode
    has_outboxes = all(connections[alias].vendor in DIALECTS for alias in aliases)
    return "outbox" if has_outboxes else "on_commit"


def prepare_sqlite(options: Mapping[str, Any]) -> None:
    """Make transactions wait for the relay, unless the project has chosen a `transaction_mode`.

    By default, a transaction of SQLite that has read fails immediately if it meets another writer.
    The relay cannot avoid that by waiting for readers. With WAL, it cannot even see them, and any
    write after their first read fails them. The price is that transactions run one at a time.
    """
    for alias in databases_of(options) if mode_of(options) == "outbox" else ():
        connection = connections[alias]
        if connection.vendor == "sqlite" and not connection.is_in_memory_db():
            connection.settings_dict["OPTIONS"].setdefault("transaction_mode", "IMMEDIATE")


def create_missing_table(using: str, plan: Sequence[tuple[Any, bool]] = (), **_: Any) -> None:
    """Create the outbox before all migrations, because a data migration may enqueue."""
    connection = connections[using]
    is_forward = any(not is_backward for _, is_backward in plan)
    is_needed = (
        is_forward and connection.vendor in DIALECTS and router.allow_migrate(using, "coord")
    )
    if is_needed and TABLE not in connection.introspection.table_names(include_views=True):
        for statement in Table().create(connection.vendor):
            execute(connection, statement)


def explain_missing_tables(aliases: Sequence[str]) -> list[str]:
    """Return a message for each database without the outbox table. An outage is no error here."""
    missing = []
    for alias in aliases:
        try:
            tables = connections[alias].introspection.table_names(include_views=True)
        except OperationalError:
            continue
        if TABLE not in tables:
            option = "" if alias == DEFAULT_DB_ALIAS else f" --database {alias}"
            missing.append(
                f"the database {alias!r} has no table {TABLE}, so no task can be enqueued; "
                f"run `python manage.py migrate{option}`"
            )
    return missing


def is_migrating() -> bool:
    """Tell whether `migrate` is the caller. It checks the database before it creates the tables."""
    frame = inspect.currentframe()
    while frame is not None:
        command = type(frame.f_locals.get("self"))
        if any(kind.__module__.endswith(".commands.migrate") for kind in command.__mro__):
            return True
        frame = frame.f_back
    return False
