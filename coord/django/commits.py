"""Enqueues a call when a transaction commits: from memory, or through the outbox."""

import asyncio
import logging
import time
from collections.abc import Callable, Sequence
from functools import cache
from typing import Any
from weakref import WeakKeyDictionary

from django.core.signals import request_finished
from django.db import connections, transaction

from coord.django.rollbacks import unless_undone
from coord.errors import CoordError, ErrorCode, Misuse, Refused
from coord.workers.app.call import Call, Sending
from coord.workers.facade.app import App
from coord.workers.jobs.checks import check_job
from coord.workers.jobs.job import DAY_MS, JobId
from coord.workers.jobs.quota_guard import accepted_work
from coord.workers.outbox.databases import execute
from coord.workers.outbox.outbox import enqueue_ahead
from coord.workers.outbox.receipts import enqueue_rows, lookup_ms
from coord.workers.outbox.rows import Row, Table, stored_row

SHORTCUT_S = 0.25  # the longest that a request waits for the cluster
PAUSE_S = 10.0  # after a failure, all rows are left to the relay for so long
_LATEST_US = 1 << 62  # what has just been committed gives way to no row of an outbox

log = logging.getLogger("coord.django")


def open_transaction(aliases: Sequence[str], *, skip_tests: bool = False) -> str | None:
    """Return the first of some databases that is within `atomic`, perhaps not that of a test."""
    for alias in aliases:
        blocks = connections[alias].atomic_blocks
        if any(not (skip_tests and each._from_testcase) for each in blocks):
            return alias
    return None


def on_commit(app: App, work: Callable[[], object], using: str, *, robust: bool = False) -> None:
    """Like `transaction.on_commit`, unless undone; in the kit, the end of a request commits."""
    # In the kit once, although the test may run the callbacks too.
    work = unless_undone(cache(work) if app.is_borrowed else work, using)
    if app.is_borrowed:
        vars(work)["coord_app"] = app
        request_finished.connect(_commit_request)
    transaction.on_commit(work, using, robust=robust)


def _commit_request(**_: object) -> None:
    """Run our callbacks that only the transaction of a test holds back."""
    for connection in connections.all(initialized_only=True):
        if open_transaction([connection.alias], skip_tests=True) is None:
            for work in [each[1] for each in connection.run_on_commit]:
                if isinstance(app := getattr(work, "coord_app", None), App) and app.is_borrowed:
                    work()


def enqueue_at_commit(app: App, call: Call[Any], row_id: str, using: str) -> None:
    """Enqueue a call after the commit, with a receipt by which `row_id` leads to its job."""
    with Sending([call]).within(app.hooks) as calls:
        (new,) = app.new_jobs(calls)
    check_job(new.job)

    async def enqueue() -> None:
        row, kept_ms = Row(row_id, _LATEST_US, new), DAY_MS + lookup_ms(new)
        with accepted_work():
            found = (await enqueue_rows(await app.store(), [row], kept_ms=kept_ms))[row_id]
        if not isinstance(found, JobId):
            raise Refused(found)

    on_commit(app, lambda: app.wait(enqueue()), using)


class _Shortcut:
    """A circuit breaker for enqueuing committed rows ahead of the relay."""

    def __init__(self) -> None:
        self._open_until_s = 0.0
        self._tasks: set[asyncio.Task[JobId | None]] = set()

    async def enqueue(self, app: App, row_id: str, row: Row | None) -> JobId | None:
        now_s = time.monotonic()
        if now_s < self._open_until_s:
            return None
        is_probe = self._open_until_s > 0  # nobody waits again until one has succeeded
        task = asyncio.create_task(self.attempt(app, row_id, row))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        await asyncio.wait((task,), timeout=0 if is_probe else SHORTCUT_S)
        if task.done():
            return task.result()
        self._open_until_s = now_s + PAUSE_S
        return None

    async def attempt(self, app: App, row_id: str, row: Row | None) -> JobId | None:
        try:
            job_id = await enqueue_ahead(await app.store(), row_id, row)
        except CoordError as error:
            # A short program often ends, and closes its client, while this is under way.
            level = logging.INFO if error.code is ErrorCode.STOPPING else logging.WARNING
            log.log(level, "the row %s is left to the relay: %s", row_id, error)
            is_up = isinstance(error, Misuse)  # only this row was refused, as by a quota
            self._open_until_s = 0.0 if is_up else time.monotonic() + PAUSE_S
            return None
        self._open_until_s = 0.0
        return job_id


_shortcuts: WeakKeyDictionary[App, _Shortcut] = WeakKeyDictionary()


def take_shortcut(
    app: App, row_id: str, using: str, *, is_ordered: bool = False
) -> tuple[bool, JobId | None]:
    """After a commit, enqueue what the database has of a row, if the cluster answers quickly.

    Django also calls back after a commit that does not contain the row: if `savepoint_rollback` has
    undone it, or if PostgreSQL has rolled back instead, because a statement had failed.

    Args:
        app: the application.
        row_id: the id of the row.
        using: the alias of its database.
        is_ordered: leave it to the relay, which alone knows the order of commits.

    Returns:
        Whether the row is known to be committed, and its job if that exists.
    """
    row = stored_row(execute(connections[using], Table().read(1), [row_id]))
    if row is not None and is_ordered:
        return True, None
    if app.is_borrowed:  # a test must not depend on real time
        job_id = app.wait(_Shortcut().attempt(app, row_id, row))
    else:
        job_id = app.wait(_shortcuts.setdefault(app, _Shortcut()).enqueue(app, row_id, row))
    return row is not None or job_id is not None, job_id
