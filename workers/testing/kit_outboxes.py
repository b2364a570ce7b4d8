"""Relays the outboxes of a test kit: with the code of `Relay`, but only when the kit runs.

An outbox counts if the application names its database, or starts a relay for it. Only the rows
that were added within the kit are taken, since a test may share its table with real jobs. They are
read where they were written, if the connection tells that: many tests have a database of their own.

Otherwise they are read from the relay's database. On exit, the kit deletes its remaining rows, so
that no real worker runs them. A transaction that wraps the whole test is ignored: a row is relayed
after its `atomic` block has ended or its session has committed.
"""

import asyncio
import logging
from collections.abc import Callable, Coroutine, Hashable, Iterator
from functools import partial
from typing import Any

from attrs import Factory, define
lazy from sqlalchemy import event

from coord.errors import Misuse
from coord.workers.app.app import App
from coord.workers.jobs.store import JobStore
from coord.workers.jobs.waiting_rows import OutboxRead, RowFilter
from coord.workers.outbox.connection import TimedConnection
from coord.workers.outbox.databases import dialect_of, find_joined_session, is_async, library_of
from coord.workers.outbox.outbox import Outbox
from coord.workers.outbox.reading import read_waiting_jobs
from coord.workers.outbox.receipts import shorten_receipts
from coord.workers.outbox.relay import Relay
from coord.workers.outbox.rows import BATCH_ROWS, Table

_ALL_ROWS = 2**31 - 1
_WRAPPED = (
    "the kit cannot read the rows that an async session has added within an outer transaction, so"
    " their jobs would never run; use a separate test database, and commit in the test"
)

log = logging.getLogger("coord.workers")


@define
class _Written:
    """A table to which the test has added rows.

    Attributes:
        database: where it is; None if the connection does not tell.
        django: the connection, if it is one of Django.
        ids: the rows that have not been relayed; some may be rolled back.
        outer: the transaction of SQLAlchemy that the sessions of these rows have joined, if any.
        connection: the connection of that transaction.
        released: the rows whose session has committed, which does not end that transaction.
        blocks: for Django, the `atomic` in which each row was added; see `_find_outer_atomic`.
    """

    outbox: Outbox
    database: Any
    django: Any
    outer: Any = None
    connection: Any = None
    ids: set[str] = Factory(set)
    released: set[str] = Factory(set)
    blocks: dict[str, object] = Factory(dict)

    @property
    def is_wrapped(self) -> bool:
        """Whether only the test's own connection of SQLAlchemy sees the rows."""
        return self.outer is not None and bool(self.outer.is_active)

    def ready(self) -> set[str]:
        """Return the rows whose transaction has ended, ignoring one that wraps the whole test."""
        if self.is_wrapped:
            return self.ids & self.released
        if (block := _find_outer_atomic(self.django)) is None:
            return self.ids
        if self.django.needs_rollback:
            return set()
        return {row for row in self.ids if self.blocks[row] != block}


class KitOutboxes:
    """The outboxes of one kit.

    Attributes:
        has_news: whether rows were added or committed since the last `take`.
    """

    def __init__(
        self, app: App, store: JobStore, run_if_eager: Callable[[], Coroutine[Any, Any, None]]
    ) -> None:
        self.has_news = False
        self._app = app
        self._store = store
        self._run_if_eager = run_if_eager
        self._started: dict[Table, Any] = dict(app._relays.values())
        self._written: dict[Hashable, _Written] = {}
        self._relay_lock = asyncio.Lock()

    def note_relay(self, table: Table, database: Any) -> None:
        """Stand in for a relay that the test starts."""
        self._started[table] = database

    def note_row(
        self, outbox: Outbox, given: Any, connection: Any, database: Any, row: str
    ) -> None:
        """Note a row that was added to `given`, through `connection`, and may yet be committed."""
        django = connection if library_of(connection) == "django" else None
        database_key = repr(database.args) if isinstance(database, partial) else django or database
        written = _Written(outbox, database, django)
        if (session := find_joined_session(given, connection)) is not None:
            written.outer = getattr(connection, "sync_connection", connection).get_transaction()
            written.connection = connection
        written = self._written.setdefault((outbox.table, database_key, written.outer), written)
        written.ids.add(row)
        if django is not None:
            written.blocks[row] = _find_outer_atomic(django)
        if session is not None:
            self._release_at_commit(session, written, row)
        self.has_news = True

    def _release_at_commit(self, session: Any, written: _Written, row: str) -> None:
        """Mark a row as released when the session commits its current transaction."""
        transaction = session.get_transaction()

        def on_commit(_: object) -> None:
            if session.get_transaction() is transaction and not session.in_nested_transaction():
                written.released.add(row)
                self.has_news = True

        event.listen(session, "after_commit", on_commit)

    def wake(self) -> None:
        """After a commit, run an eager kit; not in a coroutine, which cannot wait here."""
        if asyncio._get_running_loop() is None:
            self._app.wait(self._run_if_eager())

    async def take(self) -> bool:
        """Enqueue the committed rows and delete them; return whether there were any.

        Raises:
            Misuse: only an async connection of the test could read them.
            Exception: whatever the database raises.
        """
        async with self._relay_lock:
            self.has_news = False
            relayed_count = 0
            for relay in self._iter_relays():
                await relay.run_on(self._store)
                relayed_count += relay.relayed
            return relayed_count > 0

    async def read_waiting(self, wanted: RowFilter) -> list[OutboxRead]:
        """Find the selected jobs among the committed rows that the test has added."""
        return [relay._read_waiting(wanted) for relay in self._iter_relays()]

    def _iter_relays(self) -> Iterator[_KitRelay]:
        """Yield a relay for each table that has committed rows of the test."""
        databases = {
            outbox.table: outbox._database for outbox in self._app._outboxes
        } | self._started
        for written in list(self._written.values()):
            if written.outbox.table in databases and written.ready():
                yield _KitRelay(written, databases[written.outbox.table])

    async def clear(self) -> None:
        """Relay the remaining rows, so that they do not reach the next test or a real worker."""
        try:
            await self.take()
        except Exception as error:  # noqa: BLE001 - the test may have dropped its database
            log.info("could not delete the test's outbox rows: %s", error)


class _KitRelay(Relay):
    """Awaits the store where a real relay blocks, since both run in the kit's event loop."""

    def __init__(self, written: _Written, declared_database: Any) -> None:
        super().__init__(
            written.outbox, declared_database if written.database is None else written.database
        )
        self._written = written

    async def run_on(self, store: JobStore) -> None:
        """Enqueue the test's committed rows into `store` and delete them, like `run_once`."""
        connection = self._new_connection()
        try:
            while not self._contended_ids and (rows := self._take(connection)) is not None:
                jobs = self._settle(connection, rows, await self._enqueue_known(store, rows))
                connection.commit()
                self.relayed += len(jobs)
                # Otherwise a rollback may bring them back, and they must be deleted again.
                if (
                    not self._written.is_wrapped
                    and _find_outer_atomic(self._written.django) is None
                ):
                    self._written.ids -= {row.id for row, _ in jobs}
                await shorten_receipts(store, jobs, self._receipts_ms)
        finally:
            connection.close()

    def _read_waiting(self, wanted: RowFilter) -> OutboxRead:
        jobs = read_waiting_jobs(self._app, self._table, self._new_connection(), wanted)
        ready_ids = self._written.ready()
        return OutboxRead(self._name, {row: new for row, new in jobs.items() if row in ready_ids})

    def _lock_oldest_rows(
        self, connection: TimedConnection, dialect: str, now_us: int
    ) -> list[Any]:
        due_rows = connection.execute(self._table.take(dialect, _ALL_ROWS), [now_us, self._space])
        ready_ids = self._written.ready()
        return [row for row in due_rows if row[0] in ready_ids][:BATCH_ROWS]

    def _now_us(self) -> int:
        return self._app.timer.now_unix_ms() * 1000

    def _new_connection(self) -> TimedConnection:
        """Return a connection that sees the test's rows, borrowing the test's if needed."""
        django = self._written.django
        limits = (self._timeout_s, self._stopping)
        if self._written.is_wrapped:
            if is_async(self._written.connection):
                raise Misuse(_WRAPPED)
            return _BorrowedConnection(lambda: self._written.connection, *limits, in_place=True)
        if django is None:
            return TimedConnection(self._connect, *limits, in_place=True)
        if django.connection is not None and (django.in_atomic_block or django.autocommit):
            return _BorrowedConnection(lambda: django.connection, *limits, in_place=True)
        return super()._new_connection()  # in a thread: Django does not connect in an event loop


class _BorrowedConnection(TimedConnection):
    """The test's own connection, which alone sees the rows. Its transaction stays open."""

    def call(self, work: Callable[[Any], Any]) -> Any:
        """Call a function with the test's connection, in this thread."""
        return work(self._connect())

    def begin(self) -> str:
        """Begin nothing, and return the dialect."""
        return dialect_of(self._connect())

    def commit(self) -> None:
        """Do nothing, because the test owns the transaction."""

    def close(self) -> None:
        """Do nothing, because the test owns the connection."""


def _find_outer_atomic(django: Any) -> object:
    """Identify the outermost `atomic` that is not one with which Django wraps a test; or None."""
    for depth, block in enumerate(django.atomic_blocks if django is not None else ()):
        if not block._from_testcase:
            return block, django.savepoint_ids[:depth]  # a decorator uses its block again
    return None
