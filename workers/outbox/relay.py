"""Moves the rows of an outbox to the cluster.

Time limits, with the default `timeout` of 10 s:

- If connecting or a statement takes longer, the relay logs a warning and reconnects.
- If a relay freezes during a batch, PostgreSQL or MySQL ends its transaction after twice that time.
- If the cluster does not answer for twice that time, the relay rolls back and tries again. On
  SQLite, it holds no lock while it waits for the cluster.
- After TERM or `stop()`, it stops within a few seconds, even if nothing responds.

The limits do not remain set on connections that return to the application's pool.

A relay never enqueues rows of another space. If such rows wait for more than a minute, it logs a
warning, and reports them as set aside.

A strict application's row may have an undeclared key, as after a release has changed one. The relay
gives it the order key that its function now declares. Any other such key applies only within the
row's queue.
"""

import asyncio
import logging
import threading
import time
from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterator, Sequence
from concurrent.futures import Future, InvalidStateError
from contextlib import closing, contextmanager, suppress
from functools import partial
from itertools import accumulate
from typing import Any, Self

from attrs import frozen
from msgspec.structs import replace

from coord.aliases import Duration, to_ms, to_seconds
from coord.errors import CoordError, ErrorCode, MaybeDone, Misuse
from coord.process.one_release import ReleaseChanged
from coord.protocol.limits import MIB
from coord.workers.doctor.relays import REPORT_S, RelayReport, write_report
from coord.workers.functions.catalog import read_catalog
from coord.workers.jobs.job import DAY_MS, JobId
from coord.workers.jobs.store import JobStore
from coord.workers.outbox.applying import apply_rows
from coord.workers.outbox.connection import GRACE_S, IDLE_FACTOR, TIMEOUT_S, TimedConnection
from coord.workers.outbox.databases import connector, execute, identify_database, is_local_engine
from coord.workers.outbox.outbox import DJANGO_REPORTS, Outbox, report_name
from coord.workers.outbox.reading import with_cancelled_jobs
from coord.workers.outbox.receipts import shorten_receipts
from coord.workers.outbox.restrictions import operation_refusal, refusal, with_allowed_keys
from coord.workers.outbox.rows import (
    BATCH_ROWS,
    NEVER_US,
    AnyRow,
    Applied,
    FinalRefusal,
    OperationRow,
    Outcome,
    Row,
    decode_any_row,
    is_exact,
    keys_of,
    short_hash,
    split_keys,
)
lazy from coord.workers.jobs.waiting_rows import OutboxRead, RowFilter

BATCH_BYTES = 8 * MIB
ASIDE_S = 60.0  # until a rejected row is retried; a new release may know its job
STUCK_S = 2.0  # how long rows are postponed behind a row that another relay keeps locked
OTHER_SPACE = "it is for another space, whose relay has not taken it"
_OTHER_RELEASE = (
    "; if an earlier release allows it, run `coord outbox relay --once` with that release"
)
_OUTDATED = (
    "the trigger of %s is outdated: it can make commits fail. As the table's owner, run "
    "`coord outbox create`, or `manage.py migrate` in Django; the application can keep "
    "running"
)
_NOT_RELAYED = (
    "%s has overdue rows of another space (%d), which this relay cannot enqueue; run "
    "`coord outbox relay -A MODULE DATABASE` with the application that has added them"
)
_UNKNOWN_FUNCTION = "no job function named {!r}"
_ERROR_CHARS_MAX = 1_000

log = logging.getLogger("coord.workers")


@frozen
class Waiting:
    """A count of waiting rows, the oldest one's age, and why they were set aside, or ""."""

    reason: str
    rows: int
    oldest_s: float


class Relay:
    """Enqueues the rows of an outbox, and deletes them. Any number may run at the same time.

    Use it as a context manager to run it in a background thread. While a test kit is active, the
    kit relays the rows instead, each time it runs jobs.

    Attributes:
        relayed: the number of rows that it has deleted.
    """

    def __init__(
        self,
        outbox: Outbox,
        database: Any = None,
        *,
        every: Duration | None = None,
        receipts: Duration | None = None,
        timeout: Duration | None = None,
    ) -> None:
        """Create the relay. This does not open a connection.

        Args:
            outbox: the application and the table.
            database: a URL such as "postgresql://host/shop", "mysql://…", "sqlite:///shop.db" or
                "django:ALIAS"; a URL or engine of SQLAlchemy, also an async one; or a function that
                returns a new blocking connection. None: the database that the outbox names.
            every: how long to wait after finding no rows, or after an error. The relay polls,
                because database notifications would slow down all commits.
            receipts: how long to remember a deleted row. If a database restore brings the row back
                within this time, it is not enqueued again.
            timeout: how long connecting and each statement may take; by default 10 s. After twice
                that time without a statement, the server ends the relay's transaction.

        Raises:
            Misuse: `database` is none of these, its library is not installed, or `timeout` is not
                above 0.
        """
        every_s = to_seconds("every", every, 1.0)
        receipts_ms = to_ms("receipts", receipts, DAY_MS)
        self._timeout_s: float = to_seconds("timeout", timeout, TIMEOUT_S)
        if not 0 < self._timeout_s <= DAY_MS / 1000:
            raise Misuse("timeout must be more than 0, and at most a day")
        self.relayed = 0
        self._app = outbox.app
        self._table = outbox.table
        self._outbox = outbox
        database = self._database = outbox._database if database is None else database
        self._connect = connector(database)
        self._in_place = is_local_engine(database)
        self._every_s = every_s
        self._receipts_ms = receipts_ms
        self._name = report_name(self._table, database)
        self._next_report_s = 0.0
        self._has_checked_table = False
        self._database_id = ""
        self._has_warned_of_other_spaces = False
        self._contended_ids: set[str] = set()
        """The rows of the last batch that waited for another relay."""
        self._ahead_ids: set[str] = set()
        """The rows of the last batch that had been enqueued before."""
        self._deleted: list[tuple[AnyRow, JobId | Applied]] = []
        """The rows of the last batch, if their receipts are not shortened yet."""
        self._is_in_backlog = False
        """Whether the last batch was full of rows that nobody had enqueued, as the next may be."""
        self._taken_count = 0
        """How many rows were due for the last batch, up to BATCH_ROWS."""
        self._published_names: set[str] = set()
        """The job functions of the space's workers, as last read."""
        self._connection: TimedConnection | None = None
        self._woken = threading.Event()
        self._stopping = Future[None]()
        self._shorten_wait: Callable[[], object] = int
        """Shortens the current wait for the cluster. `int` serves as a no-op."""
        self._thread: threading.Thread | None = None
        self._running: threading.Thread | None = None

    def run_once(self) -> int:
        """Enqueue all rows that are there now, and return their number.

        Raises:
            Exception: the database or the cluster failed. The remaining rows stay in the table, and
                no row is enqueued twice.
        """
        initial_count = self.relayed
        try:
            while not self._is_stopping and self._relay_batch():
                if self._thread is not None:  # a backlog may take long
                    self._report()
            if self._deleted:
                with _logging_long_receipts(len(self._deleted)):
                    self._call_cluster(self._shorten_receipts)
        finally:
            if self._thread is None:
                self._disconnect()
        return self.relayed - initial_count

    def run(self) -> None:
        """Relay rows until `stop` is called. After an error, log it and retry."""
        self._thread = threading.current_thread()
        failure = ""
        self._note_start()
        while not self._is_stopping:
            self._woken.clear()
            if self._is_paused_for_kit:
                self._disconnect()
                self._woken.wait(self._every_s)
                continue
            try:
                self.run_once()
            except ReleaseChanged:
                raise  # only a new process can continue
            except Exception as error:  # noqa: BLE001 - each driver has errors of its own
                previous = failure
                failure = f"{type(error).__name__}: {error}"
                # A lasting error is logged once. SQLAlchemy adds lines with the time of the query.
                if failure.partition("\n")[0] != previous.partition("\n")[0]:
                    next_action = "stops" if self._stopping.done() else "will reconnect"
                    name = self._table.name
                    log.warning(
                        "cannot enqueue the rows of %s: %s; the relay %s",
                        name,
                        failure,
                        next_action,
                    )
            else:
                if failure:
                    log.warning("the relay of %s has recovered", self._table.name)
                failure = ""
            if not self._is_stopping:
                self._report(failure.partition(":")[0])
                self._woken.wait(self._every_s)
        self._disconnect()
        self._app._relays.pop(self, None)
        self._thread = None

    def wake(self) -> None:
        """Make `run` check for rows immediately, for example after a commit."""
        self._woken.set()
        if (kit := self._app._kit_outboxes) is not None:
            kit.wake()

    def stop(self) -> None:
        """Make `run` return after the current batch, or within seconds if that is stalled."""
        with suppress(InvalidStateError):  # it was stopped before
            self._stopping.set_result(None)
        self._shorten_wait()
        self._woken.set()

    def create_table(self) -> None:
        """Create the table, or bring an existing one up to date."""
        self._run_on_new_connection(self._outbox.create_table)

    def waiting(self) -> list[Waiting]:
        """Summarize the waiting rows by reason. Rows of other spaces count only if overdue."""
        rows = self._run_on_new_connection(
            lambda connection: execute(connection, self._table.summary, [self._space])
        )
        now_s = time.time()
        return [
            Waiting(
                (reason or "") if is_own_space else OTHER_SPACE, count, now_s - created_us / 1e6
            )
            for is_own_space, reason, count, created_us in rows
            if is_own_space or (not reason and now_s - created_us / 1e6 > ASIDE_S)
        ]

    def __enter__(self) -> Self:
        self._stopping = Future()
        self._note_start()
        if not self._app._is_borrowed:
            self._running = threading.Thread(target=self.run, name="outbox relay", daemon=True)
            self._running.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()
        thread = self._running
        self._running = None
        if thread is not None:
            thread.join()
        self._app._relays.pop(self, None)

    def _read_waiting(self, wanted: RowFilter) -> OutboxRead:
        return self._outbox._read_waiting(wanted, self._database)

    def _note_start(self) -> None:
        """Register this relay with the application, and with the test kit if one is active."""
        self._app._relays[self] = self._table, self._database
        if (kit := self._app._kit_outboxes) is not None:
            kit.note_relay(self._table, self._database)

    @property
    def _is_paused_for_kit(self) -> bool:
        """Whether the relay's thread must pause, because it would race with the test kit."""
        return self._thread is not None and self._app._is_borrowed

    @property
    def _is_stopping(self) -> bool:
        return self._stopping.done()

    @property
    def _space(self) -> str:
        """The hash by which rows name the application's space."""
        return short_hash(self._app.places.space)

    def _report(self, failure: str = "", *, is_single: bool = False) -> None:
        """Write the table's backlog and any failure to the cluster, at most once per REPORT_S."""
        if time.monotonic() < self._next_report_s or self._is_paused_for_kit:
            return
        try:
            groups = self.waiting()
        except Exception as error:  # noqa: BLE001 - each driver has errors of its own
            groups = []
            failure = type(error).__name__
        else:
            self._warn_of_other_spaces(groups)
        report = RelayReport(
            self._name,
            self._app.timer.now_unix_ms(),
            rows=sum(group.rows for group in groups),
            set_aside=sum(group.rows for group in groups if group.reason),
            oldest_ms=round(1000 * max((group.oldest_s for group in groups), default=0)),
            failure=failure,
            database=self._identify_database(),
        )
        try:
            self._call_cluster(partial(write_report, is_single=is_single), report)
        except CoordError as error:  # `coord doctor` tells of missing reports
            log.info("the relay of %s cannot report its status: %s", self._name, error)
        self._next_report_s = time.monotonic() + REPORT_S

    def _identify_database(self) -> str:
        """Return the ID by which programs see that their Django database is relayed, or ""."""
        is_open_to_all = self._app.outbox_queues is None
        if not self._database_id and is_open_to_all and self._name.startswith(DJANGO_REPORTS):
            try:
                self._database_id = self._run_on_new_connection(identify_database)
            except Exception as error:  # noqa: BLE001 - each driver has errors of its own
                log.info("the relay of %s cannot identify its database: %s", self._name, error)
        return self._database_id

    def _warn_of_other_spaces(self, waiting: Sequence[Waiting]) -> None:
        """Warn of overdue rows that need another relay, once until they are gone."""
        count = sum(group.rows for group in waiting if group.reason == OTHER_SPACE)
        if count and not self._has_warned_of_other_spaces:
            log.warning(_NOT_RELAYED, self._table.name, count)
        self._has_warned_of_other_spaces = count > 0

    def _run_on_new_connection(self, work: Callable[[Any], Any]) -> Any:
        """Call `work` in a transaction on a separate connection, and return its result."""
        with closing(self._new_connection()) as connection:
            connection.begin()
            return_value = connection.call(work)
            connection.commit()
            return return_value

    def _new_connection(self) -> TimedConnection:
        # Programs may ask a relay that has stopped what is left.
        stopping = Future[None]() if self._is_stopping and not self._thread else self._stopping
        return TimedConnection(self._connect, self._timeout_s, stopping, in_place=self._in_place)

    def _retry_postponed(self) -> None:
        """Immediately retry the rows that are set aside, or that wait behind such rows.

        A running relay postpones a rejected row each time it becomes due. A single run, for example
        with another release, would therefore never see the row.
        """
        postponed = self._run_on_new_connection(
            lambda connection: execute(connection, self._table.postponed, [self._space])
        )
        for start in range(0, len(postponed), BATCH_ROWS):
            self._relay_batch([row_id for (row_id,) in postponed[start : start + BATCH_ROWS]])

    def _relay_batch(self, retry_ids: Sequence[str] = ()) -> bool:
        """Relay one batch in a transaction; return whether to start the next immediately."""
        try:
            if self._connection is None:
                self._connection = self._new_connection()
            jobs = self._enqueue_and_delete(self._connection, retry_ids)
            self._connection.commit()
        except BaseException:
            self._disconnect()  # this rolls the transaction back
            raise
        if jobs:
            self.relayed += len(jobs)
            self._deleted = jobs
        self._is_in_backlog = self._taken_count == BATCH_ROWS and not self._ahead_ids
        # If writers enqueue their own rows, nobody waits for the relay. It then saves work by
        # deleting the rows of a whole interval together.
        has_only_deleted = jobs and len(self._ahead_ids) == self._taken_count < BATCH_ROWS
        return jobs is not None and not self._contended_ids and not has_only_deleted

    def _enqueue_and_delete(
        self, connection: TimedConnection, retry_ids: Sequence[str]
    ) -> list[tuple[AnyRow, JobId | Applied]] | None:
        """Enqueue the oldest rows and delete them; return their jobs, None without any row."""
        if (rows := self._take(connection, retry_ids)) is None:
            return None
        return self._settle(connection, rows, self._call_cluster(self._enqueue_and_shorten, rows))

    async def _enqueue_and_shorten(self, store: JobStore, rows: list[AnyRow]) -> dict[str, Outcome]:
        """Enqueue a batch, while the cluster shortens the receipts of the previous one."""
        shortening = asyncio.create_task(self._shorten_receipts(store))
        try:
            outcomes = await self._enqueue_known(store, rows)
            await shortening
        finally:
            shortening.cancel()
        return outcomes

    async def _shorten_receipts(self, store: JobStore) -> None:
        """Shorten the receipts of the rows that were deleted last. A failure is only logged."""
        deleted = self._deleted
        self._deleted = []
        if deleted:
            with _logging_long_receipts(len(deleted)):
                await store.job_space.leases.retrying(
                    lambda: shorten_receipts(store, deleted, self._receipts_ms)
                )

    async def _enqueue_known(self, store: JobStore, rows: list[AnyRow]) -> dict[str, Outcome]:
        """Like `apply_rows`, but reject the rows whose function no application of the space has.

        Applications can share a table, and any of their relays may take a row.
        """
        functions = {row.id: row.new.job.name for row in rows if isinstance(row, Row)}
        names = {*functions.values()} - self._published_names
        if unknown_names := {name for name in names if not self._app._find(name)}:
            releases = (await read_catalog(store.client, store.places)).published
            self._published_names = {*release.functions for release in releases}
            unknown_names -= self._published_names
        rejected = {
            row_id: _UNKNOWN_FUNCTION.format(name)
            for row_id, name in functions.items()
            if name in unknown_names
        }
        self._ahead_ids = set()
        return await apply_rows(
            store, rows, rejected, self._ahead_ids, expects_receipts=not self._is_in_backlog
        )

    def _take(
        self, connection: TimedConnection, retry_ids: Sequence[str] = ()
    ) -> list[AnyRow] | None:
        """Lock the oldest rows, and return those that may be enqueued; None without any row."""
        table = self._table
        dialect = connection.begin()
        now_us = self._now_us()
        if dialect == "postgresql" and not self._has_checked_table:
            if connection.execute(table.outdated_trigger):
                log.warning(_OUTDATED, table.name)
            self._has_checked_table = True
        # Make the rows due in this transaction, or another relay could postpone them again.
        if retry_ids:
            connection.execute_all(partial(table.postpone, ids=retry_ids, retry_us=0))
        locked_rows = self._lock_oldest_rows(connection, dialect, now_us)
        self._taken_count = len(locked_rows)
        if not locked_rows or self._is_paused_for_kit:  # a kit may have been entered meanwhile
            return None
        rows = []
        invalid = {}
        for row_id, time_us, text in self._read_texts(connection, locked_rows):
            row_or_reason = self._decode_and_check(row_id, time_us, text)
            if not isinstance(row_or_reason, str):
                rows.append(row_or_reason)
            else:
                invalid[row_id] = row_or_reason
        self._set_aside(connection, invalid, now_us)
        rows = self._select_unblocked_rows(connection, rows, now_us)
        rows = with_cancelled_jobs(table, connection, rows)
        if dialect == "sqlite":  # its one lock would hold up all writers while the cluster is down
            connection.commit()
        return rows

    def _lock_oldest_rows(
        self, connection: TimedConnection, dialect: str, now_us: int
    ) -> list[Any]:
        """Lock the rows for a batch, and return them as `Table.take` selects them."""
        return connection.execute(self._table.take(dialect, BATCH_ROWS), [now_us, self._space])

    def _read_texts(
        self, connection: TimedConnection, locked_rows: list[Any]
    ) -> list[tuple[str, int, str]]:
        """Return the ID, time and text of rows until they add up to BATCH_BYTES; at least one."""
        offsets = accumulate((size for _, _, size, _ in locked_rows), initial=0)
        fitting = [
            row for row, offset in zip(locked_rows, offsets, strict=False) if offset < BATCH_BYTES
        ]
        large_ids = [row_id for row_id, _, _, text in fitting if text is None]
        large_rows = (
            connection.execute(self._table.read(len(large_ids)), large_ids) if large_ids else []
        )
        large_texts = {row_id: text for row_id, _, text in large_rows}
        return [
            (row_id, time_us, large_texts.get(row_id, text))
            for row_id, time_us, _, text in fitting
            if text is not None or row_id in large_texts  # on SQLite, a relay may have deleted it
        ]

    def _settle(
        self, connection: TimedConnection, rows: list[AnyRow], outcomes: dict[str, Outcome]
    ) -> list[tuple[AnyRow, JobId | Applied]]:
        """Delete and return the applied rows, and set aside the rejected rows."""
        applied = []
        refused = {}
        for row in rows:
            outcome = outcomes.get(row.id)
            if isinstance(outcome, JobId | Applied):
                applied.append((row, outcome))
            elif outcome is not None:
                refused[row.id] = outcome
        self._set_aside(connection, refused, self._now_us())
        if applied:
            connection.execute_all(partial(self._table.delete, ids=[row.id for row, _ in applied]))
        return applied

    def _now_us(self) -> int:
        return time.time_ns() // 1000

    def _select_unblocked_rows(
        self, connection: TimedConnection, rows: list[AnyRow], now_us: int
    ) -> list[AnyRow]:
        """Return the rows that need not wait for an earlier one of their key or transaction.

        Rows behind one that is set aside are postponed with it, if it holds them up; see
        `applying`. Rows behind one that another relay has locked are left to that relay at first,
        and then postponed, so that others can pass.
        """
        previously_contended = self._contended_ids
        self._contended_ids = set()
        if not self._has_predecessors(connection, rows):
            return rows
        predecessors = self._read_predecessors(connection, rows)
        soon_us = now_us + int(STUCK_S * 1e6)
        unblocked = []
        postponed = defaultdict[int, list[str]](list)
        for row in rows:
            waits_for_all = isinstance(row, OperationRow) and is_exact(row.transaction)
            names = (*row.keys, *filter(None, [row.transaction]))
            retry_times = [
                retry_at_us
                for name in names
                for retry_at_us, earlier_us in predecessors[name].items()
                if earlier_us < row.time_us
                and (name != row.transaction or waits_for_all or retry_at_us <= soon_us)
            ]
            if not retry_times:
                unblocked.append(row)
                continue
            for name in names:
                predecessors[name].setdefault(max(retry_times), row.time_us)
            if max(retry_times) > now_us:
                postponed[max(retry_times)].append(row.id)
            elif row.id in previously_contended:
                postponed[soon_us].append(row.id)
            else:
                self._contended_ids.add(row.id)
        for retry_us, ids in postponed.items():
            connection.execute_all(partial(self._table.postpone, ids=ids, retry_us=retry_us))
        return unblocked

    def _has_predecessors(self, connection: TimedConnection, rows: list[AnyRow]) -> bool:
        """Tell whether any earlier row is outside a batch. Usually, none is."""
        if not rows:
            return False
        query = self._table.older(len(rows) + 1)
        older_ids = {
            row_id for (row_id,) in connection.execute(query, [rows[-1].time_us, self._space])
        }
        return not older_ids <= {row.id for row in rows}

    def _read_predecessors(
        self, connection: TimedConnection, rows: list[AnyRow]
    ) -> defaultdict[str, dict[int, int]]:
        """Find the earlier rows outside a batch, by their keys and transactions.

        For each retry time of such rows, the result has the creation time of the first.
        """
        found = []
        table = self._table
        ids = [row.id for row in rows]
        values = [rows[-1].time_us, self._space, *ids]
        if any(row.keys for row in rows):
            for keys, time_us, retry_us in connection.execute(table.predecessors(len(ids)), values):
                found += [(key, retry_us, time_us) for key in split_keys(keys)]
        if transactions := sorted({row.transaction for row in rows} - {""}):
            query = table.earlier_calls(len(ids), len(transactions))
            found += map(tuple, connection.execute(query, [*values, *transactions]))
        predecessors = defaultdict[str, dict[int, int]](dict)
        for name, retry_us, time_us in found:
            predecessors[name][retry_us] = min(time_us, predecessors[name].get(retry_us, time_us))
        return predecessors

    def _set_aside(self, connection: TimedConnection, reasons: dict[str, str], now_us: int) -> None:
        """Store why each row was rejected, and postpone it by ASIDE_S unless that is final."""
        for row, reason in reasons.items():
            text = reason[:_ERROR_CHARS_MAX].encode("ascii", "backslashreplace").decode()
            retry_us = NEVER_US if isinstance(reason, FinalRefusal) else now_us + int(ASIDE_S * 1e6)
            connection.execute(self._table.set_aside, (retry_us, text, row))
        for reason in dict.fromkeys(reasons.values()):
            log.warning("rows of %s are set aside: %.1000s", self._table.name, reason)

    def _decode_and_check(self, row_id: str, time_us: int, text: str) -> AnyRow | str:
        """Return a row as it will be enqueued, or why it cannot be enqueued."""
        row = decode_any_row(row_id, time_us, text)
        if row is None:
            return "it is not a job"
        if isinstance(row, OperationRow):
            return operation_refusal(self._app, row_id, row.operation) or row
        written = row.new
        new_job = written
        if refusal(self._app, row_id, written):
            new_job = with_allowed_keys(self._app, written)
            if reason := refusal(self._app, row_id, new_job):
                return reason + _OTHER_RELEASE
        if self._app.outbox_queues is not None and not self._app._find(new_job.job.name):
            return _UNKNOWN_FUNCTION.format(new_job.job.name)
        return (
            row if new_job is written else replace(row, new=new_job, written_keys=keys_of(written))
        )

    def _scan(self) -> Iterator[tuple[AnyRow, str]]:
        """Yield each valid row, and why this relay would set it aside. Locks nothing."""
        last_id = ""
        while page := self._run_on_new_connection(
            partial(
                execute, statement=self._table.read_after(BATCH_ROWS), values=[last_id, self._space]
            )
        ):
            for last_id, _, text in page:
                if (row := decode_any_row(last_id, 0, text)) is not None:
                    checked = self._decode_and_check(last_id, 0, text)
                    yield row, checked if isinstance(checked, str) else ""

    def _call_cluster[R](self, work: Callable[..., Awaitable[R]], *args: object) -> R:
        """Run a coroutine function that takes the job store first, and is safe to repeat.

        It ends before the server would end the transaction, and soon after `stop`.
        """
        # A thread that started before a test kit must never use the kit's cluster.
        connections = self._app._own_connections if self._thread else None

        async def run() -> R:
            loop = asyncio.get_running_loop()

            def shorten() -> None:
                with suppress(RuntimeError):  # the work has ended meanwhile
                    timeout.reschedule(min(timeout.when() or 0, loop.time() + GRACE_S))

            try:
                async with asyncio.timeout(IDLE_FACTOR * self._timeout_s) as timeout:
                    self._shorten_wait = lambda: (
                        loop.is_closed() or loop.call_soon_threadsafe(shorten)
                    )
                    if self._is_stopping:
                        shorten()
                    store = await (connections or self._app).store()
                    return await store.job_space.leases.retrying(lambda: work(store, *args))
            except TimeoutError:
                raise MaybeDone("the cluster has not answered", ErrorCode.TIMED_OUT) from None
            finally:
                self._shorten_wait = int

        return (connections or self._app).wait(run())

    def _disconnect(self) -> None:
        connection = self._connection
        self._connection = None
        if connection is not None:
            connection.close()


@contextmanager
def _logging_long_receipts(count: int) -> Iterator[None]:
    try:
        yield
    except CoordError as error:
        log.warning("%d receipts are kept longer than needed: %s", count, error)
