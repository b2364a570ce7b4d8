"""Enqueues tasks and jobs together with the commit of a transaction."""

import logging
from functools import partial
from typing import Any, cast
from weakref import WeakSet

from django.db import DEFAULT_DB_ALIAS, connections, migrations, transaction
from django.utils.json import normalize_json

from coord.django.backend import Backend, coord_backends
from coord.django.deferred_jobs import has_order
from coord.django.rollbacks import unless_undone
from coord.django.shortcut import take_shortcut
from coord.errors import Misuse
from coord.workers.app.app import App
from coord.workers.functions.call import Call
from coord.workers.functions.function import JobType
from coord.workers.jobs.admission.quota_guard import accepted_work
from coord.workers.outbox.databases import DIALECTS
from coord.workers.outbox.outbox import Outbox, Pending
from coord.workers.outbox.rows import TABLE, Table

log = logging.getLogger("coord.django")
_checked_apps: WeakSet[App] = WeakSet()


def enqueue_on_commit(task: Any, /, *args: Any, using: str | None = None, **kwargs: Any) -> None:
    """Enqueue a task or a job function when the transaction of the database `using` commits.

    Outside `atomic`, the job is enqueued immediately. The job is lost if the process dies right
    after the commit, or if the cluster is down at that moment. Use `enqueue_in_transaction` to
    avoid this risk.

    Raises:
        BadArguments, TypeError: the arguments are invalid. This is raised by this call, before the
            commit.
        Misuse: it is neither a task nor a job function.
    """
    _check_task(task, "enqueue_on_commit")
    if isinstance(task, JobType):
        enqueue = partial(task.app.enqueue, task.call(*args, **kwargs))
    else:  # with a copy of the arguments as they are now
        if isinstance(backend := task.get_backend(), Backend):
            backend.check_arguments(task, args, kwargs)
        enqueue = partial(task.enqueue, *normalize_json(list(args)), **normalize_json(kwargs))
    transaction.on_commit(unless_undone(accepted_work()(enqueue), using), using)


def enqueue_in_transaction(
    task: Any, /, *args: Any, using: str | None = None, **kwargs: Any
) -> Pending[Any] | None:
    """Enqueue a task or a job function if, and only if, the transaction of `using` commits.

    This writes a row to the outbox, and tries to enqueue the job right after the commit. If that
    fails or is slow, the relay enqueues the job. The relay also deletes the row.

    Returns:
        The outbox row. None if the task uses another backend, as is common in tests. Such a task is
        enqueued on commit.

    Raises:
        BadArguments, TypeError, Misuse: the job could never be enqueued; nothing was written.
    """
    _check_task(task, "enqueue_in_transaction")
    using = using or DEFAULT_DB_ALIAS
    if isinstance(task, JobType):
        app = cast("App", task.app)
        call = task.call(*args, **kwargs)
        _warn_if_no_relay_is_known(app, task.name, using)
        pending = Outbox(app).add(connections[using], call)
        if connections[using].in_atomic_block or not has_order(call.options):
            take_shortcut(app, pending.id, using, is_ordered=has_order(call.options))
        return pending
    if isinstance(backend := task.get_backend(), Backend):
        return backend.add_to_outbox(task, args, kwargs, using)[0]
    enqueue_on_commit(task, *args, using=using, **kwargs)
    return None


def _warn_if_no_relay_is_known(app: App, name: str, using: str) -> None:
    """Warn once if the backends' relays ignore the rows of an application that has no outbox.

    This is not an error, because another process may relay them.
    """
    if app._outboxes or app._relays or app in _checked_apps:
        return
    _checked_apps.add(app)
    backends = coord_backends()
    if backends and all(backend.app.places != app.places for backend in backends):
        log.warning(
            "job %s belongs to an App in another space, whose rows coord_worker and coord_relay"
            " do not relay; unless you run a relay for that App, add"
            ' Outbox(app, database="django:%s") next to it',
            name,
            using,
        )


def _check_task(task: object, method: str) -> None:
    if not isinstance(task, JobType) and not hasattr(task, "get_backend"):
        name = task.name if isinstance(task, Call) else "function"
        detail = f"{method} takes a task or a job function, not a {type(task).__name__}"
        raise Misuse(f"{detail}; write {method}({name}, *arguments)")


def create_outbox(table: str = TABLE) -> Any:
    """Return a migration operation that creates or updates an outbox table."""

    def create(apps: object, editor: Any) -> None:
        if editor.connection.vendor in DIALECTS:  # others can still use the rest of coord
            for statement in Table(table).create(editor.connection.vendor):
                editor.execute(statement)

    def drop(apps: object, editor: Any) -> None:
        if editor.connection.vendor in DIALECTS:
            editor.execute(f"DROP TABLE IF EXISTS {Table(table).name}")

    return migrations.RunPython(create, drop, atomic=False)
