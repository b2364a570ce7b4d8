"""Applies the rows of the outbox right after their commit, so that they need not wait for a relay.

Django also calls back after a commit that does not contain a row: if `savepoint_rollback` has
undone it, or if PostgreSQL has rolled back instead, because a statement had failed. So the rows are
read back first. Those of one commit are read and enqueued together.

A request leaves its rows to the relay if the cluster does not respond within 0.25 s, or if a task
has a unique key or an order key. The later rows of its transaction then follow through the relay.
During an outage, only the first request in each process waits for the cluster.

A call that a restricted outbox refuses is made after the commit. It first waits up to 10 s for the
relay to enqueue the earlier jobs of its transaction. A start, a signal or a change of a schedule
outside a transaction waits as long for a signal or change that its connection left to the relay.
"""

import asyncio
import logging
import time
from collections.abc import Callable, Iterable, Sequence
from functools import cache
from itertools import groupby, takewhile
from typing import Any
from weakref import WeakKeyDictionary

from attrs import frozen
from django.db import connections, transaction

from coord.django.commits import is_forbidden, on_commit, open_transaction, wait_for_relay
from coord.errors import CoordError, ErrorCode
from coord.workers.app.app import App
from coord.workers.jobs.job import JobId
from coord.workers.jobs.store import JobStore
from coord.workers.outbox.applying import applied_rows, apply_operation
from coord.workers.outbox.databases import execute
from coord.workers.outbox.outbox import enqueue_ahead
from coord.workers.outbox.rows import (
    BATCH_ROWS,
    READ_COMMITTED,
    AnyRow,
    OperationRow,
    Outcome,
    Row,
    Table,
    decode_selected_rows,
    is_applied,
    short_hash,
)
from coord.workers.outbox.transactions import transaction_of
lazy from coord.workers.app.operations import SignalJob, SignalOrStart

SHORTCUT_S = 0.25  # the longest that a request waits for the cluster
PAUSE_S = 10.0  # after a failure, all rows are left to the relay for so long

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
    batch.ids[row_id] = is_ordered or transaction_of(connection).has_cancellation

    def committed() -> None:
        if row_id in (job_ids := batch.send()) and then is not None:
            then(job_ids[row_id])
        if not job_ids.get(row_id) and (kit := app._kit_outboxes) is not None:
            kit.wake()

    if not app._is_borrowed:
        transaction.on_commit(committed, using, robust=True)
    elif open_transaction([using], skip_tests=True):
        on_commit(app, committed, using, robust=True)
    else:  # the transaction of a test does not count
        committed()


def end_batch(using: str) -> None:
    """Keep later rows from being applied before a callback that is added now."""
    _batches.pop(connections[using], None)


def pop_last_left_row(app: App, using: str, transaction_id: str) -> str:
    """Return the ID of the last row that a commit has left to the relay, only once; or ""."""
    connection = connections[using]
    is_same = _left_to_relay.get(connection) == (app, transaction_id)
    return _last_left_ids.pop(connection, "") if is_same else ""


def wait_for_left_signals(app: App) -> None:
    """Keep an immediate call from overtaking the signals and changes that this thread committed."""
    for connection in connections.all(initialized_only=True):
        left_app, row_id = _left_signals.get(connection, (None, ""))
        if left_app is not app or is_forbidden(connection.alias):
            continue
        # The table is asked first, because the row's receipt may have expired since.
        is_waiting = _select(connection.alias, Table().read(1), [row_id])
        if is_waiting and not app.wait(wait_for_relay(app, row_id)):
            log.warning(
                "later calls can overtake the outbox row %s; see `coord outbox status`", row_id
            )
        del _left_signals[connection]


@frozen
class _Committed:
    """What a commit contains.

    Attributes:
        rows: the rows to apply, in order.
        missing_ids: rows that were rolled back, or that a relay has already deleted.
        earlier_ids: other rows that must have been applied before any operation is.
    """

    rows: Sequence[AnyRow]
    missing_ids: Sequence[str]
    earlier_ids: Sequence[str]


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
            self._committed = {}
            stored = decode_selected_rows(
                _select(self._using, Table().read(len(self.ids)), self.ids)
            )
            self._committed = dict.fromkeys(stored)
            outcomes = self._apply(stored)
            self._committed |= {row: job for row, job in outcomes.items() if isinstance(job, JobId)}
        return self._committed

    def _apply(self, stored: dict[str, AnyRow]) -> dict[str, Outcome]:
        """Apply the committed rows up to the first that is left to the relay."""
        app = self._app
        connection = connections[self._using]
        left = _left_to_relay.get(connection, (None, None))
        in_order = [stored[row_id] for row_id in self.ids if row_id in stored]
        rows = list(
            takewhile(lambda row: not self.ids[row.id] and (app, row.transaction) != left, in_order)
        )
        missing_ids = [row_id for row_id in self.ids if row_id not in stored]
        outcomes: dict[str, Outcome] = {}
        if rows or missing_ids:
            committed = _Committed(rows, missing_ids, self._find_earlier_rows(rows))
            if app._is_borrowed:  # a test must not depend on real time
                outcomes = app.wait(_Breaker().attempt(app, committed))
            else:
                outcomes = app.wait(_breakers.setdefault(app, _Breaker()).send(app, committed))
        if any(row.id not in outcomes for row in in_order):
            _left_to_relay[connection] = app, in_order[-1].transaction
            _last_left_ids[connection] = in_order[-1].id
        for row in in_order:
            if row.id not in outcomes and _must_not_be_overtaken(row):
                _left_signals[connection] = app, row.id
        return outcomes

    def _find_earlier_rows(self, rows: Sequence[AnyRow]) -> list[str]:
        """Return the other rows that the operations among these rows must not overtake."""
        if not (operations := [row for row in rows if isinstance(row, OperationRow)]):
            return []
        keys = sorted({*row.keys for row in operations})
        last = operations[-1]
        values = [last.time_us, short_hash(self._app.places.space), *self.ids, last.transaction]
        query = Table().related(len(self.ids), len(keys))
        return [row_id for (row_id,) in _select(self._using, query, [*values, *keys])]


def _must_not_be_overtaken(row: AnyRow) -> bool:
    """Tell whether a row signals a job or changes a schedule, where the order of calls matters."""
    if not isinstance(row, OperationRow):
        return False
    return (
        isinstance(row.operation, SignalJob | SignalOrStart) or row.operation.changed_schedule != ""
    )


async def _apply(store: JobStore, committed: _Committed) -> dict[str, Outcome]:
    """Apply rows in order, and stop before any would overtake a row that is still waiting."""
    outcomes: dict[str, Outcome] = {}
    if committed.missing_ids:
        outcomes |= await enqueue_ahead(store, dict.fromkeys(committed.missing_ids))
    earlier_ids = committed.earlier_ids
    is_behind = len(earlier_ids) == BATCH_ROWS or (
        earlier_ids and len(await applied_rows(store, earlier_ids)) < len(earlier_ids)
    )
    for _, neighbours in groupby(committed.rows, lambda row: isinstance(row, Row) or row.id):
        rows = list(neighbours)
        if not isinstance(rows[0], OperationRow):
            outcomes |= await enqueue_ahead(store, {r.id: r for r in rows if isinstance(r, Row)})
        elif not is_behind:
            outcomes[rows[0].id] = await apply_operation(store, rows[0])
        if not all(is_applied(outcomes.get(row.id)) for row in rows):
            break
    return outcomes


def _select(using: str, statement: str, values: Iterable[object]) -> list[Sequence[Any]]:
    connection = connections[using]
    if connection.in_atomic_block or not _is_serializable(using):
        return execute(connection, statement, list(values))
    with transaction.atomic(using):
        execute(connection, READ_COMMITTED)
        return execute(connection, statement, list(values))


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
        self._tasks: set[asyncio.Task[dict[str, Outcome]]] = set()

    async def send(self, app: App, rows: _Committed) -> dict[str, Outcome]:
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

    async def attempt(self, app: App, rows: _Committed) -> dict[str, Outcome]:
        try:
            outcomes = await _apply(await app.store(), rows)
        except CoordError as error:
            # A short program often ends, and closes its client, while this is under way.
            level = logging.INFO if error.code is ErrorCode.STOPPING else logging.WARNING
            log.log(
                level,
                "%d rows were not enqueued on commit, and are left to the relay: %s",
                len(rows.rows),
                error,
            )
            self._open_until_s = time.monotonic() + PAUSE_S
            return {}
        self._open_until_s = 0.0
        for why in {outcome for outcome in outcomes.values() if not is_applied(outcome)}:
            log.warning(
                "rows were not enqueued on commit, and are left to the relay: %s", why
            )  # refused, as by a quota
        return {row: outcome for row, outcome in outcomes.items() if is_applied(outcome)}


_batches: WeakKeyDictionary[Any, _Batch] = WeakKeyDictionary()
_left_to_relay: WeakKeyDictionary[Any, tuple[App, str]] = WeakKeyDictionary()
"""For each connection, the last transaction that had a row which only the relay could apply."""
_last_left_ids: WeakKeyDictionary[Any, str] = WeakKeyDictionary()
_left_signals: WeakKeyDictionary[Any, tuple[App, str]] = WeakKeyDictionary()
_breakers: WeakKeyDictionary[App, _Breaker] = WeakKeyDictionary()
