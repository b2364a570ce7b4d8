"""Adds jobs and other operations to the transaction of a database.

`Pending.enqueue` reads its row back. With SQLAlchemy, it uses a connection from the engine's pool.
With Django, `psycopg` or a SQLite file, it opens a new connection with the same parameters. Without
a database, it waits for the relay, and raises `Unavailable` after 10 s, or immediately in the test
kit. It also raises this if reading the row fails, for example because `search_path` is set only in
the caller's session. In both cases, a committed row stays in the table for the relay.
"""

import asyncio
import re
import time
import uuid
from collections.abc import Coroutine, Iterator, Mapping, Sequence
from concurrent.futures import Future
from contextlib import closing, contextmanager
from datetime import date
from functools import partial
from typing import Any, Unpack
from zoneinfo import ZoneInfo

from attrs import evolve, field, frozen
lazy from sqlalchemy import event

from coord.client.concurrency.tasks import unless
from coord.errors import Misuse, Unavailable
from coord.workers.app.app import App
from coord.workers.app.schedules import call_or_pipeline_of
from coord.workers.child_protocol import PlainOutbox
from coord.workers.codecs.chain import run_without_blocking
from coord.workers.functions.call import Call, Sending
from coord.workers.functions.context import refuse_in_body
from coord.workers.functions.function import JobType
from coord.workers.functions.handle import AsyncJobHandle, JobHandle
from coord.workers.jobs.calls.new_job import NewJob
from coord.workers.jobs.calls.order import order_limit
from coord.workers.jobs.fields.names import check_name
from coord.workers.jobs.job import JobId
from coord.workers.jobs.operations.ids import read_row_jobs, wait_for_row_job
from coord.workers.jobs.store import JobStore
from coord.workers.outbox.connection import TIMEOUT_S, TimedConnection
from coord.workers.outbox.databases import (
    connector,
    database_name,
    database_of,
    database_of_async,
    dialect_of,
    execute,
    execute_async,
    is_async,
    is_local_engine,
    library_of,
    resolve_connection,
    resolve_connection_async,
)
from coord.workers.outbox.plain_databases import describe_database
from coord.workers.outbox.receipts import enqueue_rows
from coord.workers.outbox.restrictions import check_and_encode_row, operation_refusal
from coord.workers.outbox.rows import (
    READ_COMMITTED,
    TABLE,
    Row,
    Table,
    decode_selected_rows,
    encode_operation,
    keys_of,
    short_hash,
)
from coord.workers.outbox.transactions import Transaction, transaction_of
lazy from coord.workers.app import operations
lazy from coord.workers.jobs.waiting_rows import OutboxRead, RowFilter
lazy from coord.workers.outbox.checking import check_operation
lazy from coord.workers.outbox.reading import read_waiting_jobs
lazy from coord.workers.pipelines.spec import Pipeline
lazy from coord.workers.schedules.schedule import When
lazy from coord.workers.schedules.setting_types import ScheduleSettings

DJANGO_REPORTS = f"{TABLE}@django:"
"""How the `report_name` of Django's default outbox begins."""
_NO_TABLE = re.compile("no such table|does not exist|doesn't exist")
RELAY_WAIT_MS = 10_000  # for a row that cannot be read here; a relay polls each second


@frozen
class Pending[R]:
    """A job in an outbox.

    Attributes:
        id: the row ID. You can use it to look up the job for as long as the job is stored.
    """

    id: str
    _app: App = field(repr=False)
    _new: NewJob = field(repr=False)
    _returns: Any = field(repr=False)
    _time_us: int = field(default=0, repr=False)
    _table: Table = field(factory=Table, repr=False)
    _database: Any = field(default=None, repr=False)
    _follows_cancellation: bool = field(default=False, repr=False)

    async def enqueue_async(
        self, database: Any = None, *, read_row: bool = True
    ) -> AsyncJobHandle[R]:
        """Enqueue the job now if its row was committed, without waiting for the relay.

        The job is enqueued only once, even if you repeat this call or the relay also finds the row.

        Args:
            database: the database to read the row from, on a separate connection; as for `Relay`.
                By default, this is the database that the row was added to. coord can identify that
                for SQLAlchemy, Django, psycopg and SQLite files. With other drivers, this call
                waits up to 10 s for the relay to enqueue the row.
            read_row: pass False to skip the check that the row was committed. A successful commit
                is not proof: a savepoint rollback or a failed statement may have removed the row.

        Raises:
            Misuse: the row was not committed, or it has an order key, so that only the relay may
                enqueue it. Nothing was enqueued.
            CoordError: it may not be enqueued yet; the relay will do it if the row was committed.
        """
        database = self._choose_database(database, read_row=read_row)
        if database is None:
            return await self._enqueue_without_reading(assume_committed=not read_row)
        if not hasattr(database, "sync_engine"):
            # The test kit does not wait for threads, and Django refuses to run in an event loop.
            is_in_kit = self._app._is_borrowed and not str(database).startswith("django:")
            if is_in_kit or is_local_engine(database):
                return await self._enqueue(self._read_row(database))
            return await self._enqueue(await asyncio.to_thread(self._read_row, database))
        with _convert_driver_errors():
            async with asyncio.timeout(TIMEOUT_S), database.connect() as connection:
                if dialect_of(connection) != "sqlite":
                    await execute_async(connection, READ_COMMITTED)
                selected_rows = await execute_async(connection, self._table.read(1), [self.id])
        return await self._enqueue(self._decode(selected_rows))

    def enqueue(self, database: Any = None, *, read_row: bool = True) -> JobHandle[R]:
        """Enqueue the job now if its row was committed, without waiting for the relay.

        The job is enqueued only once, even if you repeat this call or the relay also finds the row.

        Args:
            database: the database to read the row from, on a separate connection; as for `Relay`.
                By default, this is the database that the row was added to. coord can identify that
                for SQLAlchemy, Django, psycopg and SQLite files. With other drivers, this call
                waits up to 10 s for the relay to enqueue the row.
            read_row: pass False to skip the check that the row was committed. A successful commit
                is not proof: a savepoint rollback or a failed statement may have removed the row.

        Raises:
            Misuse: the row was not committed, or it has an order key, so that only the relay may
                enqueue it. Nothing was enqueued.
            CoordError: it may not be enqueued yet; the relay will do it if the row was committed.
        """
        database = self._choose_database(database, read_row=read_row)
        if database is None:
            work = self._enqueue_without_reading(assume_committed=not read_row)
        else:
            work = self._enqueue(self._read_row(database))
        return JobHandle(self._app.wait, self._app.wait(work))

    def _choose_database(self, database: Any, *, read_row: bool) -> Any:
        """Return the database from which to read the row; None if it cannot or need not be read."""
        job = self._new.job
        if order_limit(job) or (job.unique and self._follows_cancellation):
            key = "an order key" if order_limit(job) else "a unique key after outbox.cancel"
            raise Misuse(f"only the relay can enqueue a row with {key}; call relay.wake() instead")
        return (self._database if database is None else database) if read_row else None

    def _read_row(self, database: Any) -> Row | None:
        """Read this job's row on a new connection; None if no committed row exists."""
        connect = connector(database)
        with _convert_driver_errors(), closing(connect()) as connection:
            if dialect_of(connection) != "sqlite":
                connection.commit()  # end any transaction that the connection's setup began
                execute(connection, READ_COMMITTED)
            return self._decode(execute(connection, self._table.read(1), [self.id]))

    def _decode(self, selected_rows: Sequence[Sequence[Any]]) -> Row | None:
        row = decode_selected_rows(selected_rows).get(self.id)
        return row if isinstance(row, Row) else None

    async def _enqueue_without_reading(self, *, assume_committed: bool) -> AsyncJobHandle[R]:
        """Enqueue the job if the caller guarantees the commit, or else wait for a relay."""
        if assume_committed:
            return await self._enqueue(Row(self.id, self._time_us, self._new))
        store = await self._app.store()
        timer = store.job_space.timer
        if self._app._is_borrowed:  # in the test kit, no time passes by itself
            job_id = (await read_row_jobs(store.job_space, [self.id])).get(self.id)
        else:
            deadline = timer.until(timer.now_unix_ms() + RELAY_WAIT_MS)
            job_id = await unless(deadline, wait_for_row_job(store.job_space, self.id), None)
        if job_id is None:
            raise Unavailable(
                f"no relay has enqueued the row {self.id}, and coord cannot identify its "
                "database from the connection; use enqueue(url), or read_row=False if "
                "you know that it was committed"
            )
        return self._make_handle(store, job_id)

    async def _enqueue(self, row: Row | None) -> AsyncJobHandle[R]:
        """Enqueue a committed row, or find its job if a relay was faster; else raise Misuse."""
        store = await self._app.store()
        job_id_or_reason = (await enqueue_ahead(store, {self.id: row})).get(self.id)
        if not isinstance(job_id_or_reason, JobId):
            detail = (
                job_id_or_reason or f"the row {self.id} was rolled back, or is not committed yet"
            )
            raise Misuse(detail)
        return self._make_handle(store, job_id_or_reason)

    def _make_handle(self, store: JobStore, job_id: JobId) -> AsyncJobHandle[R]:
        app = self._app
        return app._add_signal_check(
            AsyncJobHandle(store, job_id, self._returns, codecs=app.codecs)
        )


async def enqueue_ahead(store: JobStore, rows: Mapping[str, Row | None]) -> dict[str, JobId | str]:
    """Enqueue rows ahead of the relay; return their jobs, or why the cluster refuses them.

    The result omits uncommitted rows, and rows that follow a rejected row with the same key.

    Args:
        store: the jobs of the space.
        rows: what the database has under each id. If it has nothing, a relay may have been faster,
            and has then left a receipt before it deleted the row.

    Raises:
        CoordError: they may not be enqueued yet.
    """
    outcomes: dict[str, JobId | str] = {}
    if missing_ids := [row_id for row_id, row in rows.items() if row is None]:
        outcomes |= await read_row_jobs(store.job_space, missing_ids)
    if committed_rows := [row for row in rows.values() if row is not None]:
        outcomes |= await enqueue_rows(store, committed_rows, is_ahead=True)
    return outcomes


@contextmanager
def _convert_driver_errors() -> Iterator[None]:
    """Convert any error from reading a row to Unavailable."""
    try:
        yield
    except Exception as error:  # each driver has errors of its own
        raise Unavailable(f"the row cannot be read: {type(error).__name__}: {error}") from error


class Outbox:
    """A table from which a `Relay` enqueues jobs of an application.

    The methods accept a Django connection, a SQLAlchemy connection or session, or a connection from
    sqlite3, psycopg, PyMySQL or a similar driver. They never commit. Only `find` needs the cluster.

    The calls of a transaction take effect once each, in their order, if it commits. All but `add`
    first ask the cluster whether it would refuse them. They continue after 2 s without an answer.
    """

    _is_declared = True
    """False if the application does not rely on it until a relay has reported."""

    def __init__(self, app: App, table: str = TABLE, *, database: Any = None) -> None:
        """Create the outbox. This does not open a connection.

        Args:
            app: the application. Applications with different spaces can share a table.
            table: the table name, optionally as "schema.table".
            database: the database that has the table; as for `Relay`. If you set it, the test kit
                and every worker that imports this outbox run a relay. With None, you must run a
                relay yourself.

        Raises:
            Misuse: the name of the table is invalid.
        """
        self.app = app
        self.table = Table(table)
        app._outbox_tables.add(self.table.name)
        self.configure(database=database)

    def configure(self, *, database: Any) -> None:
        """Set or replace the database after creation, for example in an application factory.

        Args:
            database: a URL, a SQLAlchemy engine, or a function that returns a new connection.
                Workers relay the database that is set when they have imported the application.
        """
        self._database = database
        relayed_outboxes = self.app._outboxes
        if self in relayed_outboxes:
            relayed_outboxes.remove(self)
        is_same = [
            (each.table, each._database) == (self.table, database) for each in relayed_outboxes
        ]
        if any(is_same):
            relayed_outboxes[is_same.index(True)]._is_declared |= self._is_declared
        elif database is not None:
            relayed_outboxes.append(self)

    @property
    def _report_name(self) -> str:
        return report_name(self.table, self._database)

    def _describe(self) -> PlainOutbox | None:
        """Describe it for the relay of a worker; see `describe_database`."""
        database = describe_database(self._database)
        return PlainOutbox(self.table.name, self._report_name, database) if database else None

    def create_table(self, connection: Any) -> None:
        """Create or upgrade the table and, on PostgreSQL, its trigger."""
        connection = resolve_connection(
            _check_connection_kind(connection, "create_table"), self.table.name
        )
        for statement in self.table.create(dialect_of(connection)):
            execute(connection, statement)

    async def create_table_async(self, connection: Any) -> None:
        """Create the table on an async connection."""
        connection = await resolve_connection_async(
            _check_connection_kind(connection, "create_table_async"), self.table.name
        )
        for statement in self.table.create(dialect_of(connection)):
            await execute_async(connection, statement)

    def define_table(self, metadata: Any) -> Any:
        """Add the table to a SQLAlchemy `MetaData`, for Alembic and `create_all`; return it."""
        if (table := metadata.tables.get(self.table.name)) is None:
            table = self.table.for_sqlalchemy(metadata)
            event.listen(
                table, "after_create", lambda _, connection, **__: self.create_table(connection)
            )
        return table

    def add[R](self, connection: Any, call: Call[R], *, row_id: str = "") -> Pending[R]:
        """Add a job to the transaction of a connection. Delays count from now.

        The job is enqueued if, and only if, you commit. Keep the `id` of the returned object to
        find the job later. Use `add` with a blocking connection, and `add_async` with an async one.

        If you need the ID before this call, pass `row_id=uuid4().hex`. By default, one is
        generated.

        Raises:
            Misuse: the job is invalid, the connection does not match the method, or a durable
                function called this outside a step. Nothing was written.
            Exception: whatever a hook or the database raises.
        """
        refuse_in_body("this row of an outbox")
        original_connection = connection
        connection = resolve_connection(_check_connection_kind(connection, "add"), self.table.name)
        with Sending([call]).within(self.app.hooks) as calls:
            (new_job,) = self.app._new_jobs(calls)
            clock = self.table.clock(dialect_of(connection))
            with self._explaining_missing_table(connection):
                clock_rows = execute(connection, clock) if keys_of(new_job) else []
            transaction = transaction_of(connection)
            pending, text = self._build_row(new_job, call, clock_rows, row_id, transaction)
            time_us = pending._time_us if keys_of(new_job) else 0
            with self._explaining_missing_table(connection):
                execute(connection, *self._insert(connection, pending.id, text, time_us))
            transaction.note_job(self.app.places.space, pending.id, new_job)
        return self._finish_add(pending, original_connection, connection, database_of(connection))

    async def add_async[R](self, connection: Any, call: Call[R], *, row_id: str = "") -> Pending[R]:
        """Add a job to the transaction of a connection. Delays count from now.

        The job is enqueued if, and only if, you commit. Keep the `id` of the returned object to
        find the job later. Use `add` with a blocking connection, and `add_async` with an async one.

        If you need the ID before this call, pass `row_id=uuid4().hex`. By default, one is
        generated.

        Raises:
            Misuse: the job is invalid, the connection does not match the method, or a durable
                function called this outside a step. Nothing was written.
            Exception: whatever a hook or the database raises.
        """
        refuse_in_body("this row of an outbox")
        original_connection = connection
        connection = await resolve_connection_async(
            _check_connection_kind(connection, "add_async"), self.table.name
        )
        with Sending([call]).within(self.app.hooks) as calls:
            (new_job,) = await self.app._new_jobs_async(calls)
            clock = self.table.clock(dialect_of(connection))
            with self._explaining_missing_table(connection):
                clock_rows = await execute_async(connection, clock) if keys_of(new_job) else []
            # Checking its keys decodes the arguments. The test kit waits for no thread.
            codecs = self.app.codecs if keys_of(new_job) and not self.app._is_borrowed else None
            transaction = transaction_of(connection)
            pending, text = await run_without_blocking(
                codecs, partial(self._build_row, new_job, call, clock_rows, row_id, transaction)
            )
            time_us = pending._time_us if keys_of(new_job) else 0
            with self._explaining_missing_table(connection):
                await execute_async(
                    connection, *self._insert(connection, pending.id, text, time_us)
                )
            transaction.note_job(self.app.places.space, pending.id, new_job)
        return self._finish_add(
            pending, original_connection, connection, await database_of_async(connection)
        )

    def start(
        self,
        connection: Any,
        pipeline: Pipeline,
        once: str = "",
        *,
        due: date | None = None,
        params: Mapping[str, object] | None = None,
    ) -> str:
        """Start a pipeline if the transaction commits; see `PipelineStore.start`.

        Returns:
            The row ID, which `app.pipelines` accepts in place of the pipeline's ID.

        Raises:
            Misuse, Refused: as for `PipelineStore.start`. Misuse is also raised if the outbox
                is restricted. Nothing was written.
            Exception: whatever a hook or the database raises.
        """
        building = operations.start_pipeline(self.app, pipeline, once, due, params)
        return self._add_operation(connection, "start", building)

    async def start_async(
        self,
        connection: Any,
        pipeline: Pipeline,
        once: str = "",
        *,
        due: date | None = None,
        params: Mapping[str, object] | None = None,
    ) -> str:
        """Start a pipeline if the transaction commits; see `PipelineStore.start`.

        Returns:
            The row ID, which `app.pipelines` accepts in place of the pipeline's ID.

        Raises:
            Misuse, Refused: as for `PipelineStore.start`. Misuse is also raised if the outbox
                is restricted. Nothing was written.
            Exception: whatever a hook or the database raises.
        """
        building = operations.start_pipeline(self.app, pipeline, once, due, params)
        return await self._add_operation_async(connection, "start_async", building)

    def signal(
        self,
        connection: Any,
        job: str | Call[Any],
        name: str,
        value: object = None,
        *,
        by: str = "",
        idempotency_key: str | None = None,
    ) -> str:
        """Signal a durable function if the transaction commits; see `JobHandle.signal`.

        `job` is the ID of a job or of its row. With a call, this works like `App.signal_or_start`.

        Returns:
            The row ID, by which you can look up the job that got the signal.

        Raises:
            Misuse, Refused: as for those methods. Misuse is also raised if the outbox
                is restricted. Nothing was written.
            Exception: whatever a hook or the database raises.
        """
        building = self._build_signal(job, name, value, by, idempotency_key)
        return self._add_operation(connection, "signal", building)

    async def signal_async(
        self,
        connection: Any,
        job: str | Call[Any],
        name: str,
        value: object = None,
        *,
        by: str = "",
        idempotency_key: str | None = None,
    ) -> str:
        """Signal a durable function if the transaction commits; see `JobHandle.signal`.

        `job` is the ID of a job or of its row. With a call, this works like `App.signal_or_start`.

        Returns:
            The row ID, by which you can look up the job that got the signal.

        Raises:
            Misuse, Refused: as for those methods. Misuse is also raised if the outbox
                is restricted. Nothing was written.
            Exception: whatever a hook or the database raises.
        """
        building = self._build_signal(job, name, value, by, idempotency_key)
        return await self._add_operation_async(connection, "signal_async", building)

    def cancel(
        self, connection: Any, job: str, reason: str = "", *, now: bool = False, by: str = ""
    ) -> None:
        """Cancel a job if the transaction commits; see `JobStore.cancel`.

        `job` is the ID of a job or of its row. The job can still start until a relay has applied
        the cancellation. Nothing happens if the job has ended, or its result has expired.

        Raises:
            Misuse: the ID is malformed, or the outbox is restricted. Nothing was written.
            Refused: a worker of an earlier release is running. Nothing was written.
            Exception: whatever the database raises.
        """
        self._add_operation(
            connection, "cancel", operations.cancel_job(job, reason, now=now, by=by)
        )

    async def cancel_async(
        self, connection: Any, job: str, reason: str = "", *, now: bool = False, by: str = ""
    ) -> None:
        """Cancel a job if the transaction commits; see `JobStore.cancel`.

        `job` is the ID of a job or of its row. The job can still start until a relay has applied
        the cancellation. Nothing happens if the job has ended, or its result has expired.

        Raises:
            Misuse: the ID is malformed, or the outbox is restricted. Nothing was written.
            Refused: a worker of an earlier release is running. Nothing was written.
            Exception: whatever the database raises.
        """
        building = operations.cancel_job(job, reason, now=now, by=by)
        await self._add_operation_async(connection, "cancel_async", building)

    def signal_pipeline(
        self,
        connection: Any,
        pipeline: str,
        name: str,
        message: str = "",
        by: str = "",
        *,
        if_retries: int | None = None,
    ) -> None:
        """Signal or approve a pipeline if the transaction commits; see `PipelineStore.signal`.

        Raises:
            Misuse, Refused: as for `PipelineStore.signal`. Misuse is also raised if the outbox
                is restricted. Nothing was written.
            Exception: whatever a hook or the database raises.
        """
        building = operations.signal_pipeline(
            self.app, pipeline, name, message=message, by=by, if_retries=if_retries
        )
        self._add_operation(connection, "signal_pipeline", building)

    async def signal_pipeline_async(
        self,
        connection: Any,
        pipeline: str,
        name: str,
        message: str = "",
        by: str = "",
        *,
        if_retries: int | None = None,
    ) -> None:
        """Signal or approve a pipeline if the transaction commits; see `PipelineStore.signal`.

        Raises:
            Misuse, Refused: as for `PipelineStore.signal`. Misuse is also raised if the outbox
                is restricted. Nothing was written.
            Exception: whatever a hook or the database raises.
        """
        building = operations.signal_pipeline(
            self.app, pipeline, name, message=message, by=by, if_retries=if_retries
        )
        await self._add_operation_async(connection, "signal_pipeline_async", building)

    def schedule(
        self,
        connection: Any,
        name: str,
        when: When | None,
        call: Call[Any] | JobType[..., Any] | Pipeline | None = None,
        *,
        zone: str | ZoneInfo = "UTC",
        by: str = "",
        why: str = "",
        **settings: Unpack[ScheduleSettings],
    ) -> None:
        """Create, change or remove a schedule if the transaction commits; see `App.schedule`.

        With None for `when`, the schedule is removed if it exists, and `call` is not needed.
        Otherwise it replaces manual edits. A manual pause is changed only if you pass `paused`.

        Raises:
            Misuse, Refused: as for `App.schedule`. Misuse is also raised if the outbox
                is restricted. Nothing was written.
            Exception: whatever a hook or the database raises.
        """
        building = self._build_schedule(name, when, call, str(zone), by, why, **settings)
        self._add_operation(connection, "schedule", building)

    async def schedule_async(
        self,
        connection: Any,
        name: str,
        when: When | None,
        call: Call[Any] | JobType[..., Any] | Pipeline | None = None,
        *,
        zone: str | ZoneInfo = "UTC",
        by: str = "",
        why: str = "",
        **settings: Unpack[ScheduleSettings],
    ) -> None:
        """Create, change or remove a schedule if the transaction commits; see `App.schedule`.

        With None for `when`, the schedule is removed if it exists, and `call` is not needed.
        Otherwise it replaces manual edits. A manual pause is changed only if you pass `paused`.

        Raises:
            Misuse, Refused: as for `App.schedule`. Misuse is also raised if the outbox
                is restricted. Nothing was written.
            Exception: whatever a hook or the database raises.
        """
        building = self._build_schedule(name, when, call, str(zone), by, why, **settings)
        await self._add_operation_async(connection, "schedule_async", building)

    async def find_async(self, row: str) -> JobId | None:
        """Look up a job by its row ID (see `Pending`); None if it has not been enqueued yet."""
        return (await read_row_jobs((await self.app.store()).job_space, [row])).get(row)

    def find(self, row: str) -> JobId | None:
        """Look up a job by its row ID (see `Pending`); None if it has not been enqueued yet."""
        return self.app.wait(self.find_async(row))

    def _has_row(self, row_id: str) -> bool:
        """Tell whether a committed row is in the table; raise Unavailable if it cannot be read."""
        with _convert_driver_errors():
            connection = TimedConnection(connector(self._database), TIMEOUT_S, Future())
            with closing(connection):
                connection.begin()
                space = short_hash(self.app.places.space)
                rows = connection.execute(self.table.read_one, [row_id, space])
                connection.commit()
        return bool(rows)

    def _read_waiting(self, wanted: RowFilter, database: Any = None) -> OutboxRead:
        """Find the selected jobs in the table; by default, in the outbox's own database."""
        database = self._database if database is None else database
        name = report_name(self.table, database)
        try:
            connection = TimedConnection(connector(database), TIMEOUT_S, Future())
            return OutboxRead(name, read_waiting_jobs(self.app, self.table, connection, wanted))
        except Exception as error:  # noqa: BLE001 - each driver has errors of its own
            if not self._is_declared and self._is_missing_table(error):
                return OutboxRead(name)
            return OutboxRead(name, failure=f"{type(error).__name__}: {_first_line(error)}")

    def _is_missing_table(self, error: Exception) -> bool:
        message = _first_line(error)
        return bool(_NO_TABLE.search(message)) and self.table.name.lower() in message.lower()

    def _finish_add[R](
        self, pending: Pending[R], original_connection: Any, connection: Any, database: Any
    ) -> Pending[R]:
        """Tell the test kit about a new row, and return `pending` with its database set."""
        if (kit := self.app._kit_outboxes) is not None:
            kit.note_row(self, original_connection, connection, database, pending.id)
        return evolve(pending, database=database)

    def _build_row[R](
        self,
        new_job: NewJob,
        call: Call[R],
        clock_rows: Sequence[Sequence[int]],
        row_id: str,
        transaction: Transaction,
    ) -> tuple[Pending[R], str]:
        """Validate a job, and return its `Pending` and the text of its row.

        `clock_rows` is the result of `Table.clock`. If it is empty, this machine's clock is used.
        """
        row = row_id or uuid.uuid4().hex
        time_us = clock_rows[0][0] if clock_rows else time.time_ns() // 1000
        is_keyed = transaction.has_keys
        text = check_and_encode_row(self.app, row, new_job, transaction.id, is_keyed=is_keyed)
        transaction.has_keys |= bool(keys_of(new_job))
        pending: Pending[R] = Pending(
            id=row,
            app=self.app,
            new=new_job,
            returns=call.returns,
            time_us=time_us,
            table=self.table,
            follows_cancellation=transaction.has_cancellation,
        )
        return pending, text

    def _insert(
        self, connection: Any, row_id: str, text: str, time_us: int = 0
    ) -> tuple[str, Sequence[object]]:
        """Return the statement and values that insert a row; by default, at the database's time."""
        dialect = dialect_of(connection)
        if dialect == "sqlite":
            time_us = time_us or time.time_ns() // 1000
        return self.table.add(dialect, row_id, text, time_us)

    @contextmanager
    def _explaining_missing_table(self, connection: Any) -> Iterator[None]:
        """Turn the driver's error for a missing table into Misuse, which names the remedy."""
        try:
            yield
        except Exception as error:  # each driver has errors of its own
            if not self._is_missing_table(error):
                raise
            remedy = "call outbox.create_table(connection), or run `coord outbox create`"
            if library_of(connection) == "django":
                option = "" if connection.alias == "default" else f" --database {connection.alias}"
                remedy = f"run `python manage.py migrate{option}`"
            raise Misuse(f"the database has no table {self.table.name}; {remedy}") from error

    def _add_operation(
        self, connection: Any, method: str, building: Coroutine[Any, Any, operations.Operation]
    ) -> str:
        """Build, check and insert an operation; return the ID of its row."""
        with closing(building):  # in case it is not run
            refuse_in_body("this row of an outbox")
            _check_connection_kind(connection, method)
            operation = self.app.wait(self._check(building))
        return self._write_operation(connection, operation)

    def _write_operation(
        self, given: Any, operation: operations.Operation, row_id: str = ""
    ) -> str:
        connection = resolve_connection(given, self.table.name)
        row_id = row_id or uuid.uuid4().hex
        with self._explaining_missing_table(connection):
            if dialect_of(connection) == "sqlite":
                execute(connection, self.table.clock("sqlite"))
            text = self._encode_operation(connection, row_id, operation)
            execute(connection, *self._insert(connection, row_id, text))
        if (kit := self.app._kit_outboxes) is not None:
            kit.note_row(self, given, connection, database_of(connection), row_id)
        return row_id

    async def _add_operation_async(
        self, given: Any, method: str, building: Coroutine[Any, Any, operations.Operation]
    ) -> str:
        with closing(building):  # in case it is not run
            refuse_in_body("this row of an outbox")
            _check_connection_kind(given, method)
            operation = await self._check(building)
        connection = await resolve_connection_async(given, self.table.name)
        row_id = uuid.uuid4().hex
        with self._explaining_missing_table(connection):
            if dialect_of(connection) == "sqlite":
                await execute_async(connection, self.table.clock("sqlite"))
            text = self._encode_operation(connection, row_id, operation)
            await execute_async(connection, *self._insert(connection, row_id, text))
        if (kit := self.app._kit_outboxes) is not None:
            kit.note_row(self, given, connection, await database_of_async(connection), row_id)
        return row_id

    async def _check(
        self, building: Coroutine[Any, Any, operations.Operation]
    ) -> operations.Operation:
        """Return a new operation, unless a relay or the cluster is known to refuse it."""
        operation = await building
        if reason := operation_refusal(self.app, uuid.uuid4().hex, operation):
            raise Misuse(reason)
        return await check_operation(self.app, operation)

    def _encode_operation(
        self, connection: Any, row_id: str, operation: operations.Operation
    ) -> str:
        transaction = transaction_of(connection)
        transaction.has_keys = True
        transaction.has_cancellation |= isinstance(operation, operations.CancelJob)
        transaction.note_job(self.app.places.space, row_id, operation.new_job)
        return encode_operation(operation, self.app.places.space, transaction.id)

    async def _build_signal(
        self, job: Any, name: str, value: object, by: str, idempotency_key: str | None
    ) -> operations.Operation:
        if isinstance(job, Call):
            self.app._check_signalled(job, name)
            return await self.app._build_signal_or_start(job, name, value, by, idempotency_key)
        return await self.app._build_signal(job, name, value, by, idempotency_key)

    async def _build_schedule(
        self, name: str, when: When | None, call: Any, zone: str, by: str, why: str, **settings: Any
    ) -> operations.Operation:
        if when is None:
            return operations.SaveSchedule(name=check_name("schedule", name), by=by, why=why)
        built = self.app._build_schedule(name, when, call_or_pipeline_of(call), zone, settings)
        return operations.save_schedule(self.app, *built, by, why or settings.get("note", ""))


def _first_line(error: Exception) -> str:
    """Return the message of a driver's error. SQLAlchemy adds lines with the whole statement."""
    return str(error).partition("\n")[0]


def report_name(table: Table, database: Any) -> str:
    """Return the name under which relays report on a table; it has no password."""
    return "@".join(filter(None, (table.name, database_name(database))))


def _check_connection_kind(connection: Any, method: str) -> Any:
    """Return the connection, or raise Misuse unless it and `method` are both sync or async.

    With the wrong kind of connection, the method would silently write nothing.
    """
    if is_async(connection) is not method.endswith("_async"):
        correct_call = (
            f"await {method}_async" if is_async(connection) else method.removesuffix("_async")
        )
        raise Misuse(f"{type(connection).__name__} needs {correct_call}()")
    return connection
