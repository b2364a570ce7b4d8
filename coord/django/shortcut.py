"""Enqueues the rows of the outbox right after their commit, so that they need not wait for a relay.

Django also calls back after a commit that does not contain a row: if `savepoint_rollback` has
undone it, or if PostgreSQL has rolled back instead, because a statement had failed. So the rows are
read back first. Those of one commit are read and enqueued together.

A request leaves its rows to the relay if the cluster does not respond within 0.25 s, or if a task
has a unique key or an order key. During an outage, only the first request in each process waits for
the cluster.
"""

import asyncio
import logging
import time
from collections.abc import Callable, Mapping
from functools import cache
from typing import Any
from weakref import WeakKeyDictionary

from django.db import connections, transaction

from coord.django.commits import on_commit, open_transaction
from coord.errors import CoordError, ErrorCode
from coord.workers.app.app import App
from coord.workers.jobs.job import JobId
from coord.workers.outbox.databases import execute
from coord.workers.outbox.outbox import enqueue_ahead
from coord.workers.outbox.rows import BATCH_ROWS, READ_COMMITTED, Row, Table, decode_selected_rows

SHORTCUT_S = 0.25  # the longest that a request waits for the cluster
PAUSE_S = 10.0  # after a failure, all rows are left to the relay for so long

Rows = Mapping[str, Row | None]
log = logging.getLogger("coord.django")


def take_shortcut(
    app: App,
    row_id: str,
    using: str,
    *,
    is_ordered: bool = False,
    then: Callable[[JobId | None], object] | None = None,
) -> None:
    """After the next commit, enqueue a row that it contains, if the cluster answers quickly.

    Args:
        app: the application.
        row_id: the id of the row.
        using: the alias of its database.
        is_ordered: leave it to the relay, which alone knows the order of commits.
        then: called if the row is known to be committed, with its job if that exists.
    """
    batch = _batches.get(connection := connections[using])
    if batch is None or not batch.takes(app):
        batch = _batches[connection] = _Batch(app, using)
    batch.ids[row_id] = is_ordered

    def committed() -> None:
        if row_id in (job_ids := batch.send()) and then is not None:
            then(job_ids[row_id])
        if is_ordered and (kit := app._kit_outboxes) is not None:
            kit.wake()

    if not app._is_borrowed:
        transaction.on_commit(committed, using, robust=True)
    elif open_transaction([using], skip_tests=True):
        on_commit(app, committed, using, robust=True)
    else:  # the transaction of a test does not count
        committed()


class _Batch:
    """Rows that one connection has added since its last commit; some may be rolled back."""

    def __init__(self, app: App, using: str) -> None:
        self.ids: dict[str, bool] = {}
        """Whether each is left to the relay."""
        self._app = app
        self._using = using
        self._committed: dict[str, JobId | None] | None = None

    def takes(self, app: App) -> bool:
        is_open = self._committed is None and len(self.ids) < BATCH_ROWS
        # A test may run only some of its callbacks, and the other rows must not follow them.
        return is_open and app is self._app and not app._is_borrowed

    def send(self) -> dict[str, JobId | None]:
        """Return the rows that are known to be committed, with their jobs; do the work once."""
        if self._committed is None:
            app = self._app
            self._committed = {}
            stored = _read(self._using, list(self.ids))
            self._committed = dict.fromkeys(stored)
            left = {row for row, is_ordered in self.ids.items() if is_ordered and row in stored}
            rows = {row: stored.get(row) for row in self.ids if row not in left}
            if rows and app._is_borrowed:  # a test must not depend on real time
                self._committed |= app.wait(_Breaker().attempt(app, rows))
            elif rows:
                self._committed |= app.wait(_breakers.setdefault(app, _Breaker()).send(app, rows))
        return self._committed


def _read(using: str, ids: list[str]) -> dict[str, Row]:
    connection = connections[using]
    statement = Table().read(len(ids))
    if connection.in_atomic_block or not _is_serializable(using):
        return decode_selected_rows(execute(connection, statement, ids))
    with transaction.atomic(using):
        execute(connection, READ_COMMITTED)
        return decode_selected_rows(execute(connection, statement, ids))


@cache
def _is_serializable(using: str) -> bool:
    """Whether even a read outside of `atomic` can make the transactions of others fail."""
    connection = connections[using]
    level = "current_setting('default_transaction_isolation')"
    is_postgres = connection.vendor == "postgresql"
    return bool(is_postgres and execute(connection, f"SELECT {level}")[0][0] == "serializable")


class _Breaker:
    """A circuit breaker for the cluster."""

    def __init__(self) -> None:
        self._open_until_s = 0.0
        self._tasks: set[asyncio.Task[dict[str, JobId]]] = set()

    async def send(self, app: App, rows: Rows) -> dict[str, JobId]:
        now_s = time.monotonic()
        if now_s < self._open_until_s:
            return {}
        is_probe = self._open_until_s > 0  # nobody waits again until one has succeeded
        task = asyncio.create_task(self.attempt(app, rows))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        await asyncio.wait((task,), timeout=0 if is_probe else SHORTCUT_S)
        if task.done():
            return task.result()
        self._open_until_s = now_s + PAUSE_S
        return {}

    async def attempt(self, app: App, rows: Rows) -> dict[str, JobId]:
        try:
            outcomes = await enqueue_ahead(await app.store(), rows)
        except CoordError as error:
            # A short program often ends, and closes its client, while this is under way.
            level = logging.INFO if error.code is ErrorCode.STOPPING else logging.WARNING
            log.log(
                level,
                "%d rows were not enqueued on commit, and are left to the relay: %s",
                len(rows),
                error,
            )
            self._open_until_s = time.monotonic() + PAUSE_S
            return {}
        self._open_until_s = 0.0
        for why in {outcome for outcome in outcomes.values() if not isinstance(outcome, JobId)}:
            log.warning(
                "rows were not enqueued on commit, and are left to the relay: %s", why
            )  # refused, as by a quota
        return {row: job_id for row, job_id in outcomes.items() if isinstance(job_id, JobId)}


_batches: WeakKeyDictionary[Any, _Batch] = WeakKeyDictionary()
_breakers: WeakKeyDictionary[App, _Breaker] = WeakKeyDictionary()
