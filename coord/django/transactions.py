"""Enqueues tasks and jobs together with the commit of a transaction."""

import logging
from functools import partial
from typing import Any

from django.db import DEFAULT_DB_ALIAS, connections, migrations, transaction

from coord.django import framework
from coord.django.backend import Backend
from coord.errors import CoordError
from coord.workers.app.function import JobType
from coord.workers.outbox.databases import dialect_of
from coord.workers.outbox.outbox import Outbox, Pending
from coord.workers.outbox.rows import TABLE, Table

log = logging.getLogger("coord.django")


def enqueue_on_commit(task: Any, /, *args: Any, using: str | None = None, **kwargs: Any) -> None:
    """Enqueue a task or a job function when the transaction of the database `using` commits.

    Outside of `atomic`, that is now. The job is lost if the process dies right after the commit, or
    the cluster is down then; `enqueue_in_transaction` has no such gap.

    Raises:
        BadArguments, TypeError: the arguments do not fit; this is raised now.
    """
    if isinstance(task, JobType):
        enqueue = partial(task.app.enqueue, task.call(*args, **kwargs))
    else:  # with a copy of the arguments as they are now
        plain = framework.normalize_json
        enqueue = partial(task.enqueue, *plain(list(args)), **plain(kwargs))
    transaction.on_commit(enqueue, using)


def enqueue_in_transaction(
    task: Any, /, *args: Any, using: str | None = None, **kwargs: Any
) -> Pending[Any] | None:
    """Enqueue a task or a job function if, and only if, the transaction of `using` commits.

    A row is written to the outbox, and the job is enqueued after the commit. If that fails, the
    relay (`manage.py coord_relay`) does it; it also deletes the rows.

    Returns:
        The row. None for a task of another backend, as in tests: it is enqueued on commit.

    Raises:
        BadArguments, TypeError, Misuse: the job could never be enqueued; nothing was written.
    """
    backend = None if isinstance(task, JobType) else task.get_backend()
    if backend is None:
        app, call = task.app, task.call(*args, **kwargs)
    elif isinstance(backend, Backend):
        app, call = backend.app, backend.call_of(task, args, kwargs)
    else:
        enqueue_on_commit(task, *args, using=using, **kwargs)
        return None
    pending = Outbox(app).add(connections[using or DEFAULT_DB_ALIAS], call)

    def enqueue() -> None:
        try:
            job_id = pending.enqueue().id
        except CoordError as error:
            log.warning("%s is left to the relay: %s", call.name, error)
            return
        if backend is not None:
            backend.enqueued(task, call, job_id)

    transaction.on_commit(enqueue, using, robust=True)
    return pending


def create_outbox(table: str = TABLE) -> Any:
    """Return the operation of a migration that creates the table of an outbox."""

    def create(apps: object, editor: Any) -> None:
        for statement in Table(table).create(dialect_of(editor.connection)):
            editor.execute(statement)

    def drop(apps: object, editor: Any) -> None:
        editor.execute(f"DROP TABLE {Table(table).name}")

    return migrations.RunPython(create, drop, atomic=False)
