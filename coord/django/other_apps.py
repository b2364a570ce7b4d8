"""Makes the calls of a plain `App` follow Django's transactions, like those of a backend.

An `App` with the cluster and the space of a backend enqueues as that backend does. Any other `App`
uses the outbox if it declares one, or once a relay of its space has reported on the same database.
Its workers run that relay if they use this Django project.

Without such a report, nobody may ever read the rows, so the `App` enqueues on commit. If the
cluster is down, its call raises before the commit. So only the few transactions that are open when
an outage begins have to wait for its end.
"""

from collections.abc import Sequence
from typing import Any

from asgiref.sync import AsyncToSync
from django.apps import apps
from django.conf import settings
from django.db import DatabaseError, connections, transaction

from coord.django.commits import find_other_transaction, open_transaction
from coord.django.databases import databases_of, mode_of
from coord.django.deferred_jobs import choose_database, defer, defer_to_commit, follows_rows
from coord.django.shortcut import wait_for_left_signals
from coord.django.sync_thread import call_on_sync_thread
from coord.workers.app.app import App
from coord.workers.app.django_setup import BuildOperation
from coord.workers.doctor.relays import read_reports
from coord.workers.functions.call import Call
from coord.workers.functions.handle import AsyncJobHandle
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.outbox.databases import identify_database
from coord.workers.outbox.outbox import Outbox
from coord.workers.outbox.rows import TABLE
lazy from coord.django.backend import coord_backends  # it needs a framework for tasks

_DJANGO = "django:"


class _ImpliedOutbox(Outbox):
    """An outbox that workers relay, but that the application has not declared."""

    _is_declared = False
    is_relayed = False


def enqueue_with_transaction(app: App, calls: Sequence[Call[Any]]) -> list[AsyncJobHandle[Any]]:
    """Attach calls to the open transaction, and return their handles; [] without one."""
    if (route := _choose_route(app, calls)) is None:
        return []
    if route[0] == "on_commit":
        app.wait(_check_cluster(app))
    return [defer(app, call, *route, waits_for_cluster=True) for call in calls]


def defer_operation(app: App, build: BuildOperation) -> str:
    """Attach an operation to the open transaction, and return its row's ID; "" without one."""
    if route := _choose_route(app, ()):
        return defer_to_commit(app, build, *route)
    wait_for_left_signals(app)
    return ""


async def _check_cluster(app: App) -> None:
    """Raise during an outage, while the transaction can still be rolled back with its jobs."""
    store = await app.store()
    with if_permitted():  # a refusal is an answer too
        await store.client.get(app.places.workers, count_only=True)


async def enqueue_with_transaction_async(
    app: App, calls: Sequence[Call[Any]]
) -> list[AsyncJobHandle[Any]]:
    """Like `enqueue_with_transaction`, on an event loop."""
    # Any outbox may have rows that must go first.
    if _has_sync_caller() or (follows_rows(calls) and _choose_mode(app)[0] == "outbox"):
        return await call_on_sync_thread(enqueue_with_transaction, app, calls)
    return []


async def defer_operation_async(app: App, build: BuildOperation) -> str:
    """Like `defer_operation`, on an event loop."""
    return await call_on_sync_thread(app._defer, build) if _has_sync_caller() else ""


def _has_sync_caller() -> bool:
    """Tell whether a coroutine runs for synchronous code, which alone can open a transaction."""
    return getattr(AsyncToSync.executors, "current", None) is not None


def share_outboxes(app: App) -> None:
    """Declare the outboxes that an application can use, so that its workers relay them."""
    mode, databases = _undeclared_mode(app)
    kind = _ImpliedOutbox if _find_backend(app) is None else Outbox
    is_declared = kind is _ImpliedOutbox and _relayed_databases(app)
    for alias in databases if mode == "outbox" and not is_declared else ():
        kind(app, database=_DJANGO + alias)


def _choose_route(app: App, calls: Sequence[Call[Any]]) -> tuple[str, str] | None:
    """Return the mode and the database for calls; None to make them immediately."""
    mode, databases = _choose_mode(app)
    if (using := choose_database(mode, databases, calls)) is None:
        return None
    share_outboxes(app)
    if using in _relayed_databases(app) or _is_known_to_be_relayed(app, using):
        return "outbox", using
    is_open = open_transaction([using], skip_tests=True) or find_other_transaction([using])
    return ("on_commit", using) if is_open else None


def _is_known_to_be_relayed(app: App, using: str) -> bool:
    """Tell whether a relay of the application's space has reported on a database.

    A positive answer is kept, so that later calls do not need the cluster.
    """
    implied = (outbox for outbox in app._outboxes if isinstance(outbox, _ImpliedOutbox))
    outbox = next((outbox for outbox in implied if outbox._database == _DJANGO + using), None)
    if outbox is None or app._is_borrowed:
        return False
    if not outbox.is_relayed and (relayed_ids := app.wait(_read_relayed_ids(app))):
        try:
            with transaction.atomic(using):  # a failed query would end the caller's transaction
                outbox.is_relayed = identify_database(connections[using]) in relayed_ids
        except DatabaseError:  # it has no migrations, so no relay has identified it
            return False
    return outbox.is_relayed


async def _read_relayed_ids(app: App) -> set[str]:
    with if_permitted():
        return {report.database for report in await read_reports(await app.store())} - {""}
    return set()


def _choose_mode(app: App) -> tuple[str, Sequence[str]]:
    """Return how an application enqueues at best, and the databases that it follows."""
    if relayed := _relayed_databases(app):
        return "outbox", tuple(dict.fromkeys((*relayed, *databases_of({}))))
    return _undeclared_mode(app)


def _undeclared_mode(app: App) -> tuple[str, Sequence[str]]:
    """Return the mode and databases of the backend in an application's space, or the defaults."""
    backend = _find_backend(app)
    options = {} if backend is None else backend.options
    mode = mode_of(options)
    # A restricted relay would set rows aside that can be enqueued directly.
    relaying_apps = (app,) if backend is None else (app, backend.app)
    is_restricted = any(each.outbox_queues is not None for each in relaying_apps)
    if mode == "outbox" and (is_restricted or not apps.is_installed("coord.django")):
        mode = "on_commit"
    return mode, databases_of(options)


def _relayed_databases(app: App) -> list[str]:
    """Return the aliases of the databases whose default outbox the application has declared."""
    databases = (
        str(outbox._database)
        for outbox in app._outboxes
        if outbox.table.name == TABLE and outbox._is_declared
    )
    return [name.removeprefix(_DJANGO) for name in databases if name.startswith(_DJANGO)]


def _find_backend(app: App) -> Any:
    """Return the backend that has an application's cluster and space; None if there is none."""
    if not (getattr(settings, "TASKS", None) and apps.is_installed("coord.django")):
        return None
    for backend in coord_backends():
        if (backend.app.places, backend.app.endpoints) == (app.places, app.endpoints):
            return backend
    return None
