"""Makes the jobs of a plain `App` follow Django's transactions, like those of a backend.

An `App` with the cluster and the space of a backend enqueues as that backend does. Any other `App`
enqueues on commit, unless it declares an outbox, because no worker would relay its rows. If the
cluster is down, its call raises before the commit. So only the few transactions that are open when
an outage begins have to wait for its end.
"""

from collections.abc import Sequence
from typing import Any

from asgiref.sync import AsyncToSync
from django.apps import apps
from django.conf import settings

from coord.django.databases import databases_of, mode_of
from coord.django.deferred_jobs import choose_database, defer
from coord.django.sync_thread import call_on_sync_thread
from coord.workers.app.app import App
from coord.workers.functions.call import Call
from coord.workers.functions.handle import AsyncJobHandle
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.outbox.outbox import Outbox
from coord.workers.outbox.rows import TABLE
lazy from coord.django.backend import coord_backends  # it needs a framework for tasks

_DJANGO = "django:"


def enqueue_with_transaction(app: App, calls: Sequence[Call[Any]]) -> list[AsyncJobHandle[Any]]:
    """Attach calls to the open transaction, and return their handles; [] without one."""
    mode, databases = _choose_mode(app)
    using = choose_database(mode, databases, calls)
    if using is None:
        return []
    share_outboxes(app)
    mode = "outbox" if using in _relayed_databases(app) else "on_commit"
    if mode == "on_commit":
        app.wait(_check_cluster(app))
    return [defer(app, call, mode, using, waits_for_cluster=True) for call in calls]


async def _check_cluster(app: App) -> None:
    """Raise during an outage, while the transaction can still be rolled back with its jobs."""
    store = await app.store()
    with if_permitted():  # a refusal is an answer too
        await store.client.get(app.places.workers, count_only=True)


async def enqueue_with_transaction_async(
    app: App, calls: Sequence[Call[Any]]
) -> list[AsyncJobHandle[Any]]:
    """Like `enqueue_with_transaction`, on an event loop."""
    # Only synchronous code opens transactions. Any outbox may have rows that must go first.
    has_sync_caller = getattr(AsyncToSync.executors, "current", None) is not None
    if not has_sync_caller and _choose_mode(app)[0] != "outbox":
        return []
    return await call_on_sync_thread(enqueue_with_transaction, app, calls)


def share_outboxes(app: App) -> None:
    """Declare the outboxes that an application shares with a backend, so its workers relay them."""
    mode, databases = _mode_of_backend(app)
    for alias in databases if mode == "outbox" else ():
        Outbox(app, database=_DJANGO + alias)


def _choose_mode(app: App) -> tuple[str, Sequence[str]]:
    """Return how an application enqueues, and the databases whose transactions it follows."""
    if relayed := _relayed_databases(app):
        return "outbox", tuple(dict.fromkeys((*relayed, *databases_of({}))))
    return _mode_of_backend(app)


def _mode_of_backend(app: App) -> tuple[str, Sequence[str]]:
    """Return the mode and databases of the backend in an application's space, or the defaults."""
    for backend in _backends():
        other = backend.app
        if (other.places, other.endpoints) == (app.places, app.endpoints):
            mode = mode_of(backend.options)
            # A restricted relay would set the rows of the other application aside.
            is_restricted = other.outbox_queues is not None or app.outbox_queues is not None
            mode = "on_commit" if mode == "outbox" and is_restricted else mode
            return mode, databases_of(backend.options)
    return "on_commit", databases_of({})


def _relayed_databases(app: App) -> list[str]:
    """Return the aliases of the databases whose default outbox the application has declared."""
    databases = (str(outbox._database) for outbox in app._outboxes if outbox.table.name == TABLE)
    return [name.removeprefix(_DJANGO) for name in databases if name.startswith(_DJANGO)]


def _backends() -> list[Any]:
    if not (getattr(settings, "TASKS", None) and apps.is_installed("coord.django")):
        return []
    return coord_backends()
