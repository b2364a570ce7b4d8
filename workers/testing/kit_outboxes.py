"""Relays the outboxes of a test kit: with the code of `Relay`, but only when the kit runs.

An outbox counts if the application names its database, or starts a relay for it. Only the rows
that were added within the kit are taken, since a test may share its table with real jobs. They are
read where they were written, if the connection tells that: many tests have a database of their own.
"""

import asyncio
import logging
from collections.abc import Callable, Coroutine, Hashable
from functools import partial
from typing import Any

from attrs import Factory, define

from coord.workers.facade.app import App
from coord.workers.jobs.store import JobStore
from coord.workers.outbox.connection import TimedConnection
from coord.workers.outbox.databases import dialect_of, library_of
from coord.workers.outbox.outbox import Outbox
from coord.workers.outbox.receipts import enqueue_rows, shorten_receipts
from coord.workers.outbox.relay import Relay
from coord.workers.outbox.rows import BATCH_ROWS, Table

_ALL_ROWS = 2**31 - 1

log = logging.getLogger("coord.workers")


@define
class _Written:
    """A table to which the test has added rows.

    Attributes:
        database: where it is; None if the connection does not tell.
        django: the connection, if it is one of Django.
        ids: the rows that have not been relayed; some may be rolled back.
    """

    outbox: Outbox
    database: Any
    django: Any
    ids: set[str] = Factory(set)


class KitOutboxes:
    """The outboxes of one kit.

    Attributes:
        has_news: whether rows were added since the last look.
    """

    def __init__(
        self, app: App, store: JobStore, run_if_eager: Callable[[], Coroutine[Any, Any, None]]
    ) -> None:
        self.has_news = False
        self._app, self._store, self._run_if_eager = app, store, run_if_eager
        self._started: dict[Table, Any] = dict(app._relays.values())
        self._written: dict[Hashable, _Written] = {}
        self._taking = asyncio.Lock()

    def note_relay(self, table: Table, database: Any) -> None:
        """Stand in for a relay that the test starts."""
        self._started[table] = database

    def note_row(self, outbox: Outbox, connection: Any, database: Any, row: str) -> None:
        """Note a row that the test or a job has added, and may yet commit."""
        django = connection if library_of(connection) == "django" else None
        place = repr(database.args) if isinstance(database, partial) else django or database
        written = _Written(outbox, database, django)
        self._written.setdefault((outbox.table, place), written).ids.add(row)
        self.has_news = True

    def wake(self) -> None:
        """After a commit, run an eager kit; not in a coroutine, which cannot wait here."""
        if asyncio._get_running_loop() is None:
            self._app.wait(self._run_if_eager())

    async def take(self) -> bool:
        """Enqueue the committed rows and delete them; return whether there were any.

        Raises:
            Exception: whatever the database raises.
        """
        named = {each.table: each._database for each in self._app._outboxes} | self._started
        async with self._taking:
            self.has_news, taken = False, 0
            for each in list(self._written.values()):
                if each.ids and each.outbox.table in named and not _is_in_atomic(each.django):
                    relay = _KitRelay(each, named[each.outbox.table])
                    await relay.run_on(self._store)
                    taken += relay.relayed
            return taken > 0

    async def clear(self) -> None:
        """Take what is left, or it would reach the next test, or a real worker."""
        try:
            await self.take()
        except Exception as error:  # noqa: BLE001 - the test may have dropped its database
            log.info("the outbox is not emptied: %s", error)


class _KitRelay(Relay):
    """Awaits the store where a real relay blocks, since both run in the kit's event loop."""

    def __init__(self, written: _Written, named: Any) -> None:
        super().__init__(written.outbox, named if written.database is None else written.database)
        self._written = written

    async def run_on(self, store: JobStore) -> None:
        """Do what `run_once` does."""
        connection = self._new_connection()
        try:
            while not self._left and (rows := self._take(connection)) is not None:
                jobs = self._settle(connection, rows, await enqueue_rows(store, rows))
                connection.commit()
                self.relayed += len(jobs)
                self._written.ids -= {row.id for row, _ in jobs}
                await shorten_receipts(store, jobs, self._receipts_ms)
        finally:
            connection.close()

    def _oldest(self, connection: TimedConnection, dialect: str, now_us: int) -> list[Any]:
        due = connection.execute(self._table.take(dialect, _ALL_ROWS), [now_us, self._space])
        return [each for each in due if each[0] in self._written.ids][:BATCH_ROWS]

    def _now_us(self) -> int:
        return self._app.timer.now_unix_ms() * 1000

    def _new_connection(self) -> TimedConnection:
        django, limits = self._written.django, (self._timeout_s, self._stopping)
        if django is None:
            return TimedConnection(self._connect, *limits, in_place=True)
        if django.connection is not None and (django.in_atomic_block or django.autocommit):
            return _Lent(lambda: django.connection, *limits, in_place=True)
        return super()._new_connection()  # in a thread: Django does not connect in an event loop


class _Lent(TimedConnection):
    """The connection of a test of Django, whose transaction must go on; only it sees its rows."""

    def call(self, work: Callable[[Any], Any]) -> Any:
        """See TimedConnection."""
        return work(self._connect())

    def begin(self) -> str:
        """Begin nothing, and return the dialect."""
        return dialect_of(self._connect())

    def commit(self) -> None:
        """Leave that to the test."""

    def close(self) -> None:
        """Leave that to the test."""


def _is_in_atomic(django: Any) -> bool:
    """Tell whether a connection is in another `atomic` than that with which Django wraps a test."""
    return django is not None and not all(each._from_testcase for each in django.atomic_blocks)
