"""Adds jobs to the transaction of a database."""

import time
import uuid
from typing import Any, Generic, TypeVar

from attrs import field, frozen

from coord.errors import ErrorCode, Misuse
from coord.workers.app.call import Call, Sending
from coord.workers.app.handle import AsyncJobHandle, JobHandle
from coord.workers.facade.app import App
from coord.workers.jobs.checks import check_job
from coord.workers.jobs.job import JobId
from coord.workers.jobs.new_job import NewJob
from coord.workers.outbox.databases import dialect_of, execute, execute_async, is_async
from coord.workers.outbox.receipts import enqueue_rows, receipts_of
from coord.workers.outbox.rows import TABLE, Table, encode_row

R = TypeVar("R")


@frozen
class Pending(Generic[R]):
    """A job in an outbox.

    Attributes:
        id: the id of its row, for `Outbox.find`.
    """

    id: str
    _app: App = field(repr=False)
    _new: NewJob = field(repr=False)
    _returns: Any = field(repr=False)

    async def enqueue_async(self) -> AsyncJobHandle[R]:
        """Enqueue it now, without waiting for the relay. Call this only after the commit.

        It is still enqueued once, however often this is called and whatever the relay does.

        Raises:
            CoordError: it may not be enqueued yet; the relay will do it.
        """
        store = await self._app.store()
        found = (await enqueue_rows(store, {self.id: self._new}))[self.id]
        if not isinstance(found, JobId):
            raise Misuse(found, ErrorCode.INVALID_OPTION)
        return AsyncJobHandle(store, found, self._returns, codecs=self._app.codecs)

    def enqueue(self) -> JobHandle[R]:
        """Enqueue it now, blocking; see `enqueue_async`."""
        return JobHandle(self._app.wait, self._app.wait(self.enqueue_async()))


class Outbox:
    """A table from which a `Relay` enqueues jobs of an application.

    A connection is one of sqlite3, psycopg, PyMySQL or a similar driver, one of Django, or a
    connection or session of SQLAlchemy. Nothing here commits, or needs the cluster, except `find`.
    """

    def __init__(self, app: App, table: str = TABLE) -> None:
        """Each space needs a table of its own."""
        self.app = app
        self.table = Table(table)

    def create_table(self, connection: Any) -> None:
        """Create the table, unless it exists."""
        for statement in self.table.create(dialect_of(_of_kind(connection, "create_table"))):
            execute(connection, statement)

    async def create_table_async(self, connection: Any) -> None:
        """Create the table on an async connection."""
        for statement in self.table.create(dialect_of(_of_kind(connection, "create_table_async"))):
            await execute_async(connection, statement)

    def add(self, connection: Any, call: Call[R]) -> Pending[R]:
        """Add a job to the transaction of a connection. Delays count from now.

        Raises:
            Misuse: the job could never be enqueued, or this is no blocking connection; nothing was
                written.
            Exception: whatever a hook or the database raises.
        """
        _of_kind(connection, "add")
        with Sending([call]).within(self.app.hooks) as calls:
            pending, values = self._row(self.app.new_jobs(calls)[0], call)
            execute(connection, self.table.insert, values)
        return pending

    async def add_async(self, connection: Any, call: Call[R]) -> Pending[R]:
        """Add a job to the transaction of an async connection; see `add`."""
        _of_kind(connection, "add_async")
        with Sending([call]).within(self.app.hooks) as calls:
            pending, values = self._row((await self.app.new_jobs_async(calls))[0], call)
            await execute_async(connection, self.table.insert, values)
        return pending

    async def find_async(self, row: str) -> JobId | None:
        """Return the job for the id of a row; None before it is enqueued, and a day afterwards."""
        return (await receipts_of(await self.app.store(), [row])).get(row)

    def find(self, row: str) -> JobId | None:
        """Return the job for the id of a row, blocking; see `find_async`."""
        return self.app.wait(self.find_async(row))

    def _row(self, new: NewJob, call: Call[R]) -> tuple[Pending[R], tuple[str, int, str]]:
        check_job(new.job)
        pending: Pending[R] = Pending(uuid.uuid4().hex, self.app, new, call.returns)
        return pending, (pending.id, time.time_ns() // 1000, encode_row(new))


def _of_kind(connection: Any, method: str) -> Any:
    """Refuse the method for the other kind of connection, which would silently write nothing."""
    if is_async(connection) is not method.endswith("_async"):
        other = f"await {method}_async" if is_async(connection) else method.removesuffix("_async")
        raise Misuse(f"{type(connection).__name__} needs {other}()", ErrorCode.INVALID_OPTION)
    return connection
