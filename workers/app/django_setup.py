"""Sets up Django for jobs, and manages their database connections as for requests.

Between jobs, the worker closes broken and expired database connections, and clears the query log. A
job or step that leaves a transaction open fails, and the transaction is rolled back. While
autocommit is off, through `AUTOCOMMIT: False` or `set_autocommit(False)`, a transaction that has
only read does not count. On MySQL and MariaDB, coord can then miss writes that bypass Django's
cursors, and writes during or before a call of a stored routine.

Each coroutine, and each of its synchronous steps, gets its own connection, which is closed when it
ends. The jobs of a plain `App` get the same connection handling: when `DJANGO_SETTINGS_MODULE` is
set, `coord worker start` and other commands set up Django before they import the application.
"""

import importlib.util
import json
import os
import runpy
import sys
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator, Mapping, Sequence
from contextlib import (
    AbstractAsyncContextManager,
    AbstractContextManager,
    asynccontextmanager,
    contextmanager,
)
from functools import partial
from pathlib import Path
from typing import Any, Protocol, cast

lazy import django
lazy from asgiref.sync import ThreadSensitiveContext, sync_to_async
lazy from django.apps import apps
lazy from django.db import connections, reset_queries

from coord.errors import Misuse
from coord.workers.app.base import AppBase
from coord.workers.app.mysql_writes import record_new_connections, recorder_of
from coord.workers.functions.call import Call
from coord.workers.functions.context import Context
from coord.workers.functions.handle import AsyncJobHandle
from coord.workers.functions.hooks import Hooks
lazy from coord.django import other_apps
lazy from coord.workers.app.operations import Operation

type BuildOperation = Callable[[], Coroutine[Any, Any, Operation]]

LAUNCH = "COORD_DJANGO_LAUNCH"
"""The variable in which a management command passes on its `sys.path`, and how to run manage.py."""
_POSTGRESQL_IN_TRANSACTION = 2
_POSTGRESQL_IN_FAILED_TRANSACTION = 3
_MYSQL_TRANSACTION_IN_PROGRESS = 1568


def set_up_django() -> bool:
    """Set up Django if the environment names its settings; return whether Django is used."""
    if launch := os.environ.pop(LAUNCH, ""):  # programs that jobs start must not inherit it
        _repeat_launch(**json.loads(launch))
    elif not os.environ.get("DJANGO_SETTINGS_MODULE") or not importlib.util.find_spec("django"):
        return False
    if not apps.loading:  # a second call would configure the logging again
        if os.environ.get("DJANGO_CONFIGURATION") and importlib.util.find_spec("configurations"):
            importlib.import_module("configurations.importer").install()
        django.setup()
    return True


class TransactionSupport(Protocol):
    """Makes any `App` follow Django's transactions."""

    def enqueue_with_transaction(
        self, app: AppBase, calls: Sequence[Call[Any]]
    ) -> list[AsyncJobHandle[Any]]:
        """Attach calls to the open transaction, and return their handles; [] without one."""

    async def enqueue_with_transaction_async(
        self, app: AppBase, calls: Sequence[Call[Any]]
    ) -> list[AsyncJobHandle[Any]]:
        """Like `enqueue_with_transaction`, on an event loop."""

    def defer_operation(self, app: AppBase, build: BuildOperation) -> str:
        """Attach an operation to the open transaction, and return its row's ID; "" without one."""

    async def defer_operation_async(self, app: AppBase, build: BuildOperation) -> str:
        """Like `defer_operation`, on an event loop."""

    def share_outboxes(self, app: AppBase) -> None:
        """Declare the outboxes that the workers of an application relay."""


def find_transaction_support() -> TransactionSupport | None:
    """Return the implementation; None if Django is not set up."""
    registry = getattr(sys.modules.get("django.apps"), "apps", None)
    is_set_up = registry is not None and registry.apps_ready
    return cast("TransactionSupport", other_apps) if is_set_up else None


def lacks_settings(error: Exception) -> bool:
    """Return whether Django raised `error` because no settings module is configured."""
    conf = sys.modules.get("django.conf")
    if conf is None or conf.settings.configured or os.environ.get("DJANGO_SETTINGS_MODULE"):
        return False
    return isinstance(error, sys.modules["django.core.exceptions"].ImproperlyConfigured)


def _repeat_launch(path: list[str], argv: list[str], folder: str = "") -> None:
    """Run manage.py with a command that does nothing, for whatever else it prepares."""
    if folder:
        path = [_in_current_release(entry, folder) for entry in path]
        argv = argv and [_in_current_release(argv[0], folder), *argv[1:]]
    sys.path[:] = dict.fromkeys((*path, *sys.path))
    if not argv:
        return
    saved_argv = sys.argv
    sys.argv = argv
    try:
        runpy.run_path(argv[0], run_name="__main__")
    except SystemExit as system_exit:
        if system_exit.code:
            raise ImportError(f"{argv[0]} exited with {system_exit.code!r}") from system_exit
    finally:
        sys.argv = saved_argv


def _in_current_release(path: str, launch_folder: str) -> str:
    """Move a path from the command's folder to the current one, which a reload may have changed."""
    try:
        return str(Path.cwd() / Path(path).relative_to(launch_folder))
    except ValueError, FileNotFoundError:  # it lies elsewhere, or the current folder is deleted
        return path


class DjangoConnections(Hooks):
    """Closes stale connections around each job, and rolls back transactions left open."""

    def __init__(self, app: AppBase | None = None) -> None:
        self._app = app

    def around_run(
        self, context: Context
    ) -> AbstractContextManager[object] | AbstractAsyncContextManager[object]:
        """Return the context manager that prepares and cleans up a job's connections."""
        record_new_connections()
        is_test = self._app is not None and self._app._is_borrowed
        if context._is_coroutine:
            context._around_plain_step = _around_thread
            return _around_coroutine(is_test=is_test)
        return _around_function(context, is_test=is_test)


@contextmanager
def _around_function(context: Context, *, is_test: bool) -> Iterator[None]:
    """Refresh the connections around a synchronous job, and reject open transactions."""
    if not is_test:  # in a test, the connections belong to the test
        _prepare_connections()
    context._before_step = partial(_refuse_in_atomic, _read_transaction_depths() if is_test else {})
    context._around_plain_step = partial(_reject_open_transactions, "step")
    try:
        with _reject_open_transactions("job"):
            yield
    finally:
        if not is_test:
            _close_stale_connections()


@contextmanager
def _around_thread() -> Iterator[None]:
    """Give a plain step of a coroutine its own connection; its thread serves other jobs next."""
    try:
        with _reject_open_transactions("step"):
            yield
    finally:
        connections.close_all()


def _read_transaction_depths() -> dict[str, int]:
    return {
        connection.alias: _read_transaction_depth(connection)
        for connection in connections.all(initialized_only=True)
    }


def _read_transaction_depth(connection: Any) -> int:
    """Return the number of open `atomic` blocks, or 1 within any other transaction."""
    if connection.in_atomic_block or connection.connection is None:
        return len(connection.atomic_blocks)
    if connection.vendor == "postgresql":
        return int(_is_open_in_postgresql(connection))
    if connection.vendor == "mysql":
        return int(_is_open_in_mysql(connection))
    if connection.vendor == "oracle":
        return int(_is_open_in_oracle(connection))
    return int(connection.vendor == "sqlite" and connection.connection.in_transaction)


def _is_open_in_postgresql(connection: Any) -> bool:
    status = connection.connection.info.transaction_status
    if status == _POSTGRESQL_IN_TRANSACTION and not connection.autocommit:
        # Without autocommit, every read begins a transaction. Only one that has written has an ID.
        with connection.connection.cursor() as cursor:
            cursor.execute("SELECT txid_current_if_assigned()")
            return cursor.fetchone()[0] is not None
    return status in (_POSTGRESQL_IN_TRANSACTION, _POSTGRESQL_IN_FAILED_TRANSACTION)


def _is_open_in_mysql(connection: Any) -> bool:
    """Return whether a MySQL connection has an open transaction that may have written."""
    recorder = recorder_of(connection)
    if not (connection.settings_dict["AUTOCOMMIT"] or recorder.has_written):
        return False
    if not connection.autocommit and recorder.has_only_read:
        return False
    try:
        # Not every driver reports the state, but the server rejects this within a transaction.
        with connection.connection.cursor() as cursor:
            cursor.execute("SET TRANSACTION READ WRITE")
            cursor.execute("ROLLBACK")  # discards that setting
    except connection.Database.Error as error:
        return _MYSQL_TRANSACTION_IN_PROGRESS in error.args
    return False


def _is_open_in_oracle(connection: Any) -> bool:
    if connection.autocommit:
        return False
    with connection.connection.cursor() as cursor:  # a plain read begins no transaction
        cursor.execute("SELECT DBMS_TRANSACTION.LOCAL_TRANSACTION_ID FROM DUAL")
        return cursor.fetchone()[0] is not None


def _refuse_in_atomic(initial_depths: Mapping[str, int]) -> None:
    """Raise Misuse if a durable step would start inside a transaction that the job opened."""
    if any(
        depth > initial_depths.get(alias, 0) for alias, depth in _read_transaction_depths().items()
    ):
        detail = (
            "a step within `atomic` would be recorded as done even if the transaction is rolled"
            " back"
        )
        detail += ", which happens at every wait and retry; put the transaction into the step"
        raise Misuse(detail)


@contextmanager
def _reject_open_transactions(block_kind: str) -> Iterator[None]:
    """Roll back any transaction that the block leaves open, which later jobs would join.

    Raises:
        Misuse: the block has left a transaction open, and has not raised anything itself.
    """
    initial_depths = _read_transaction_depths()
    try:
        yield
    finally:
        open_connections = connections.all(initialized_only=True)
        open_aliases = [
            connection.alias
            for connection in open_connections
            if _roll_back(connection, initial_depths.get(connection.alias, 0))
        ]
    _raise_if_left_open(block_kind, open_aliases)


def _raise_if_left_open(block_kind: str, open_aliases: list[str]) -> None:
    if open_aliases:
        detail = f"the {block_kind} has left a transaction of the database {open_aliases[0]!r} open"
        detail += ", which is now rolled back. Its writes were discarded; use "
        detail += "`with transaction.atomic():` so that the transaction always ends"
        raise Misuse(detail)


def _roll_back(connection: Any, depth: int) -> bool:
    """Roll back the transactions nested deeper than `depth`; return whether any were open."""
    if _read_transaction_depth(connection) <= depth:
        return False
    for block in reversed(connection.atomic_blocks[depth:]):
        block.__exit__(Misuse, None, None)
    if _read_transaction_depth(connection) > depth:
        with connection.cursor() as cursor:
            cursor.execute("ROLLBACK")
    return True


@asynccontextmanager
async def _around_coroutine(*, is_test: bool) -> AsyncIterator[None]:
    """Give an async job its own connections, and reject transactions that it leaves open."""
    # As for a request under ASGI: the job's queries get their own thread and connection.
    async with ThreadSensitiveContext():
        if _list_pooled_aliases():
            await sync_to_async(_check_pools)()
        try:
            yield
        finally:
            open_aliases = await sync_to_async(_close_all)(is_test=is_test)
        _raise_if_left_open("job", open_aliases)


def _close_all(*, is_test: bool) -> list[str]:
    """Close this thread's connections; return the aliases that needed a rollback."""
    try:
        open_connections = connections.all(initialized_only=True)
        return [
            connection.alias
            for connection in open_connections
            if not (is_test and connection.in_atomic_block) and _roll_back(connection, 0)
        ]
    finally:
        connections.close_all()


def _prepare_connections() -> None:
    """Before a job, reset the query log and discard stale or broken connections."""
    reset_queries()
    _close_stale_connections()
    for connection in connections.all(initialized_only=True):
        if connection.connection is None or connection.in_atomic_block:
            continue
        if not connection.is_usable():  # a worker may be idle for hours, and the server ends it
            connection.close()
        # With other databases, the check after a job may have missed an open transaction.
        elif connection.vendor not in ("postgresql", "sqlite"):
            connection.rollback()
    _check_pools()


def _check_pools() -> None:
    """Replace dead connections in Django's pools, which all threads share."""
    for alias in _list_pooled_aliases():
        connection = connections[alias]
        if (
            connection.vendor == "postgresql" and not connection.pool.closed
        ):  # it opens at its first use
            connection.pool.check()


def _list_pooled_aliases() -> list[str]:
    return [
        alias for alias, settings in connections.settings.items() if settings["OPTIONS"].get("pool")
    ]


def _close_stale_connections() -> None:
    for connection in connections.all(initialized_only=True):
        if not connection.in_atomic_block:  # a test's transaction can enclose the job
            connection.close_if_unusable_or_obsolete()
