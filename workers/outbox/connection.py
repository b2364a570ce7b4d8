"""A database connection for a relay, with a timeout on every call.

No driver has timeouts for everything that can hang, and we cannot set any for a user's connect
function. The connection therefore lives in its own thread, which is abandoned if it does not
answer. The server gets timeouts too, because only the server can release the locks of a relay that
is frozen or disconnected.
"""

import logging
import socket
import threading
from collections.abc import Callable, Sequence
from concurrent.futures import FIRST_COMPLETED, Future, wait
from contextlib import suppress
from contextvars import copy_context
from math import ceil
from queue import SimpleQueue
from typing import Any

from coord.workers.outbox.databases import Connect, descriptor_of, dialect_of, discard, execute
from coord.workers.outbox.rows import READ_COMMITTED, Statement

TIMEOUT_S = 10.0
GRACE_S = 2.0  # for work in progress when a relay is stopped
IDLE_FACTOR = 2  # a transaction may be idle for this multiple of the statement timeout
# Only for this transaction, because the session may be that of a pool. TCP's limit is for a server
# that is blocked while it sends rows.
_POSTGRES_LIMITS = (
    "SELECT set_config(name, ms, true) FROM (VALUES ('statement_timeout', '{0}'),"
    " ('idle_in_transaction_session_timeout', '{1}'), ('tcp_user_timeout', '{1}'))"
    " AS limits (name, ms) WHERE current_setting(name, true) IS NOT NULL"
)
_MYSQL_LIMITS = ("innodb_lock_wait_timeout", "wait_timeout", "net_write_timeout")

log = logging.getLogger("coord.workers")


class TimedConnection:
    """A connection that opens on first use. After any error, only `close` may be called.

    Every method but `close` raises TimeoutError if the database has not answered within
    `timeout_s`, or within GRACE_S once `stopping` is done. With `in_place`, it has no thread and no
    such limit.
    """

    def __init__(
        self, connect: Connect, timeout_s: float, stopping: Future[None], *, in_place: bool = False
    ) -> None:
        self._connect = connect
        self._timeout_s = timeout_s
        self._stopping = stopping
        self._connection: Any = None
        self._descriptor: int | None = None
        """A duplicate of the socket's descriptor, whose own number is reused once it is closed."""
        self._descriptor_lock = threading.Lock()
        self._calls: SimpleQueue[tuple[Callable[[], Any], Future[Any]] | None] = SimpleQueue()
        self._restore_statement = ""
        """The statement that restores the original timeouts of a MySQL session."""
        self._is_abandoned = False
        self._closed = Future[None]()
        self._in_place = in_place
        if not in_place:
            run = copy_context().run
            threading.Thread(None, run, "outbox database", (self._serve,), daemon=True).start()

    def call[R](self, work: Callable[[Any], R]) -> R:
        """Call a function with the driver's connection."""
        if self._in_place:
            return work(self._ensure_connected())
        future = Future[R]()
        self._calls.put((lambda: work(self._ensure_connected()), future))
        try:
            self._wait(future)
        except BaseException:
            self._abandon()
            raise
        return future.result()

    def execute(self, statement: str, values: Sequence[object] = ()) -> list[Sequence[Any]]:
        """Run a statement with ? for its values, and return the rows that it selects."""
        return self.call(lambda connection: execute(connection, statement, values))

    def execute_all(self, write: Callable[[str], list[Statement]]) -> None:
        """Run the statements that `write` returns for the database's dialect."""
        for statement, values in write(self.call(dialect_of)):
            self.execute(statement, values)

    def begin(self) -> str:
        """Begin a transaction that the server ends if it pauses too long; return the dialect."""
        return self.call(self._begin)

    def commit(self) -> None:
        """End the transaction."""
        self.call(self._commit)

    def close(self) -> None:
        """Roll back and disconnect."""
        self._calls.put(None)
        if self._in_place:
            self._serve()
        elif not self._is_abandoned:
            with suppress(TimeoutError):  # the thread is left to end by itself
                self._wait(self._closed)

    def _wait(self, future: Future[Any]) -> None:
        """Wait for a future; raise TimeoutError after the timeout, or soon after a stop."""
        wait((future, self._stopping), self._timeout_s, FIRST_COMPLETED)
        if not future.done() and self._stopping.done():
            if not wait((future,), GRACE_S).done:
                raise TimeoutError("the relay was stopped before the database had answered")
        elif not future.done():
            raise TimeoutError(f"the database has not answered for {self._timeout_s:g} s")

    def _abandon(self) -> None:
        """Cut the connection, which lets the driver return, so that the thread can end."""
        with self._descriptor_lock, suppress(OSError):  # it may have been cut from the other end
            self._is_abandoned = True
            if self._descriptor is not None:
                with socket.socket(fileno=socket.dup(self._descriptor)) as connection_socket:
                    connection_socket.shutdown(socket.SHUT_RDWR)

    # --- in the connection's thread ---------------------------------------------------------

    def _serve(self) -> None:
        """Run the queued calls until `close`, and then close the driver's connection."""
        while call := self._calls.get():
            work, future = call
            try:
                future.set_result(work())
            except BaseException as error:  # noqa: BLE001 - the caller raises it
                future.set_exception(error)
        # Forget the descriptor first. Otherwise `_abandon` could shut down a connection that a pool
        # has already given to someone else.
        with self._descriptor_lock:
            descriptor = self._descriptor
            self._descriptor = None
        if descriptor is not None:
            socket.close(descriptor)
        try:
            if self._is_abandoned or self._restore_statement:
                discard(self._connection)
            if self._connection is not None:
                self._connection.close()
        except Exception as error:  # noqa: BLE001 - it is broken, and what broke it was raised
            log.debug("a connection of the relay was not closed cleanly: %s", error)
        finally:
            self._closed.set_result(None)

    def _ensure_connected(self) -> Any:
        if self._connection is None:
            self._connection = self._connect()
            with self._descriptor_lock:
                if (descriptor := descriptor_of(self._connection)) is not None:
                    self._descriptor = socket.dup(descriptor)
            self._connection.commit()  # end any transaction that the connection's setup began
        if self._is_abandoned:
            raise TimeoutError
        return self._connection

    def _begin(self, connection: Any) -> str:
        """Set the transaction's isolation level and server timeouts; return the dialect."""
        dialect = dialect_of(connection)
        limit_s = self._timeout_s
        idle_s = IDLE_FACTOR * limit_s
        if dialect != "sqlite":
            execute(connection, READ_COMMITTED)
        if dialect == "postgresql":
            execute(connection, _POSTGRES_LIMITS.format(ceil(limit_s * 1e3), ceil(idle_s * 1e3)))
        elif dialect == "mysql":  # MySQL has no per-transaction settings
            (original_limits,) = execute(connection, f"SELECT @@{', @@'.join(_MYSQL_LIMITS)}")
            self._restore_statement = _build_mysql_timeout_statement(*original_limits)
            execute(connection, _build_mysql_timeout_statement(limit_s, idle_s, idle_s))
        return dialect

    def _commit(self, connection: Any) -> None:
        if self._restore_statement:
            execute(connection, self._restore_statement)
            self._restore_statement = ""
        connection.commit()


def _build_mysql_timeout_statement(*seconds: float) -> str:
    pairs = zip(_MYSQL_LIMITS, seconds, strict=True)
    return "SET " + ", ".join(f"SESSION {name} = {ceil(value)}" for name, value in pairs)
