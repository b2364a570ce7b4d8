"""Moves the rows of an outbox to the cluster."""

import logging
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from itertools import accumulate
from typing import Any, Self

from attrs import frozen

from coord.aliases import Duration, to_ms, to_seconds
from coord.errors import CoordError
from coord.protocol.limits import MIB
from coord.workers.jobs.job import DAY_MS, JobId
from coord.workers.jobs.new_job import NewJob
from coord.workers.outbox.databases import connector, dialect_of, execute
from coord.workers.outbox.outbox import Outbox
from coord.workers.outbox.receipts import enqueue_rows, shorten_receipts
from coord.workers.outbox.rows import decode_row

BATCH_ROWS = 500  # with their receipts, they fit into one transaction of the cluster
BATCH_BYTES = 8 * MIB
ASIDE_S = 60.0  # then a row is tried again: a new release may know its job
_ERROR_CHARS_MAX = 1_000

log = logging.getLogger("coord.workers")


@frozen
class Waiting:
    """Rows that have not been enqueued: why they were set aside ("" if not), and the oldest."""

    reason: str
    rows: int
    oldest_s: float


class Relay:
    """Enqueues the rows of an outbox, and deletes them. Any number may run at the same time.

    In a `with` block, it runs in a thread.

    Attributes:
        relayed: the number of rows that it has deleted.
    """

    def __init__(
        self,
        outbox: Outbox,
        database: Any,
        *,
        every: Duration | None = None,
        every_s: float = 1.0,
        receipts: Duration | None = None,
        receipts_ms: int = DAY_MS,
    ) -> None:
        """Prepare; nothing is opened.

        Args:
            outbox: the application and the table.
            database: a URL such as "postgresql://host/shop", "mysql://…", "sqlite:///shop.db" or
                "django:ALIAS"; an engine of SQLAlchemy; or a function that returns a new blocking
                connection.
            every: the pause after finding no row, or after an error. A database cannot tell of a
                commit without slowing all commits down.
            receipts: for so long after its deletion, a restored row is not enqueued again.

        Raises:
            Misuse: `database` is none of these, or its library is not installed.
        """
        every_s = to_seconds("every", every, every_s, 1.0)
        receipts_ms = to_ms("receipts", receipts, receipts_ms, DAY_MS)
        self.relayed = 0
        self._app, self._table = outbox.app, outbox.table
        self._outbox = outbox
        self._connect = connector(database)
        self._every_s, self._receipts_ms = every_s, receipts_ms
        self._connection: Any = None
        self._woken = threading.Event()
        self._is_stopping = False
        self._thread: threading.Thread | None = None

    def run_once(self) -> int:
        """Enqueue all rows that are there now, and return their number.

        Raises:
            Exception: the database or the cluster has failed; rows remain, and are enqueued once.
        """
        before = self.relayed
        try:
            while not self._is_stopping and self._relay_some():
                continue
        finally:
            if self._thread is None:
                self._disconnect()
        return self.relayed - before

    def run(self) -> None:
        """Relay until `stop` is called. Errors are logged, and the work is tried again."""
        self._thread, failure = threading.current_thread(), ""
        while not self._is_stopping:
            self._woken.clear()
            try:
                self.run_once()
            except Exception as error:  # noqa: BLE001 - each driver has errors of its own
                previous, failure = failure, f"{type(error).__name__}: {error}"
                if failure != previous:  # a lasting error is logged once
                    log.warning("the rows of %s wait: %s", self._table.name, failure)
            else:
                if failure:
                    log.warning("the rows of %s are enqueued again", self._table.name)
                failure = ""
            if not self._is_stopping:
                self._woken.wait(self._every_s)
        self._disconnect()
        self._thread = None

    def wake(self) -> None:
        """Let `run` look now, as after a commit."""
        self._woken.set()

    def stop(self) -> None:
        """Let `run` return after the present batch."""
        self._is_stopping = True
        self._woken.set()

    def create_table(self) -> None:
        """Create the table, unless it exists."""
        self._alone(self._outbox.create_table)

    def waiting(self) -> list[Waiting]:
        """Return what is in the table, by reason."""
        rows = self._alone(lambda connection: execute(connection, self._table.summary))
        return [Waiting(why or "", count, time.time() - us / 1e6) for why, count, us in rows]

    def __enter__(self) -> Self:
        self._is_stopping = False
        self._running = threading.Thread(target=self.run, name="outbox relay", daemon=True)
        self._running.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()
        self._running.join()

    def _alone(self, work: Callable[[Any], Any]) -> Any:
        """Do work in a transaction of its own connection, beside a relay that runs."""
        connection = self._connect()
        try:
            found = work(connection)
            connection.commit()
            return found
        finally:
            connection.close()

    def _relay_some(self) -> bool:
        """Relay a batch in one transaction, and return whether there was one."""
        try:
            if self._connection is None:
                self._connection = self._connect()
                if dialect_of(self._connection) == "mysql":
                    # Otherwise its locks would also cover the gaps, and hold up the writers.
                    level = "SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED"
                    execute(self._connection, level)
                    self._connection.commit()
            jobs = self._batch(self._connection)
            self._connection.commit()
        except BaseException:
            self._disconnect()  # which rolls back
            raise
        if jobs:
            self.relayed += len(jobs)
            try:
                self._app.wait(self._shorten(jobs))
            except CoordError as error:
                log.warning("%d receipts are kept longer than needed: %s", len(jobs), error)
        return jobs is not None

    def _batch(self, connection: Any) -> dict[str, JobId] | None:
        """Enqueue the oldest rows and delete them; return their jobs, None without any row."""
        table, now_us = self._table, time.time_ns() // 1000
        sizes = execute(connection, table.take(dialect_of(connection), BATCH_ROWS), [now_us])
        before = accumulate((size for _, size in sizes), initial=0)
        ids = [row for (row, _), sum_ in zip(sizes, before, strict=False) if sum_ < BATCH_BYTES]
        if not ids:
            return None
        read = {
            row: self._job(text) for row, text in execute(connection, table.read(len(ids)), ids)
        }
        news = {row: new for row, new in read.items() if isinstance(new, NewJob)}
        done = {**read, **(self._app.wait(self._enqueue(news)) if news else {})}
        jobs = {row: found for row, found in done.items() if isinstance(found, JobId)}
        if jobs:
            execute(connection, table.delete(len(jobs)), list(jobs))
        reasons = {row: str(why)[:_ERROR_CHARS_MAX] for row, why in done.items() if row not in jobs}
        for row, why in reasons.items():
            text = why.encode("ascii", "backslashreplace").decode()
            execute(connection, table.set_aside, (now_us + int(ASIDE_S * 1e6), text, row))
        for why in dict.fromkeys(reasons.values()):
            log.warning("rows of %s are set aside: %s", table.name, why)
        return jobs

    def _job(self, text: str) -> NewJob | str:
        """Return the job of a row, or why it cannot be enqueued."""
        new = decode_row(text)
        if new is None:
            return "it is not a job"
        return new if self._app.find(new.job.name) else f"no job function named {new.job.name!r}"

    async def _enqueue(self, news: dict[str, NewJob]) -> dict[str, JobId | str]:
        return await enqueue_rows(await self._app.store(), news)

    async def _shorten(self, jobs: dict[str, JobId]) -> None:
        await shorten_receipts(await self._app.store(), jobs, self._receipts_ms)

    def _disconnect(self) -> None:
        connection, self._connection = self._connection, None
        if connection is not None:
            with suppress(Exception):  # it is broken, and the error that broke it is raised
                connection.close()
