"""Records whether a Django connection to MySQL has written since its last commit or rollback.

Without autocommit, a read also opens a transaction, and the server tells only privileged users
whether that transaction has written.
"""

import re
from collections.abc import Callable
from functools import cache, partial
from typing import Any

lazy from django.db.backends.signals import connection_created

_COMMENTS = r"(?:\s|/\*.*?\*/|(?:--|#)[^\n]*)*+"
_RETURNS_WRITTEN_ROWS = re.compile(rf"(?is){_COMMENTS}(INSERT|UPDATE|DELETE|REPLACE)\b")
_SELECT = re.compile(rf"(?is){_COMMENTS}\(*SELECT\b")
_MAY_END_TRANSACTION = re.compile(
    rf"(?is){_COMMENTS}(COMMIT|ROLLBACK(?!\s+(WORK\s+)?TO\b)|BEGIN|START|CALL|LOCK|UNLOCK"
    r"|ALTER|CREATE|DROP|RENAME|TRUNCATE|ANALYZE|OPTIMIZE|REPAIR|CHECK|FLUSH|GRANT|REVOKE)\b"
    r"(?!\s+TEMPORARY\b)"
)


class WriteRecorder:
    """An execute wrapper for one connection.

    Attributes:
        has_written: whether a statement of the current transaction has changed rows.
        has_only_read: whether all its statements were SELECTs; None before the first.
    """

    def __init__(self, connection: Any) -> None:
        self.has_written = False
        self.has_only_read: bool | None = None
        connection.execute_wrappers.insert(0, self)  # `execute_wrapper` removes the last one
        connection.commit = partial(self._end_transaction, connection.commit)
        connection.rollback = partial(self._end_transaction, connection.rollback)

    def __call__(
        self, execute: Callable[..., Any], sql: Any, params: Any, many: bool, context: Any
    ) -> Any:
        """Run a statement, and record its effect."""
        result = execute(sql, params, many, context)
        cursor = context["cursor"]
        text = sql.decode(errors="replace") if isinstance(sql, bytes) else str(sql)
        if context["connection"].autocommit:
            self.reset()
            return result
        self.has_only_read = self.has_only_read is not False and bool(_SELECT.match(text))
        if _MAY_END_TRANSACTION.match(text):
            self.has_written = False
        elif cursor.rowcount > 0 and (not cursor.description or _RETURNS_WRITTEN_ROWS.match(text)):
            self.has_written = True
        return result

    def reset(self) -> None:
        """Forget the statements of a transaction that has ended."""
        self.has_written = False
        self.has_only_read = None

    def _end_transaction(self, end: Callable[[], None]) -> None:
        end()
        self.reset()


def recorder_of(connection: Any) -> WriteRecorder:
    """Return the recorder of a connection, which is installed on first use."""
    for wrapper in connection.execute_wrappers:
        if isinstance(wrapper, WriteRecorder):
            return wrapper
    return WriteRecorder(connection)


@cache
def record_new_connections() -> None:
    """Install a recorder in each MySQL connection that opens from now on."""
    connection_created.connect(_on_connected)


def _on_connected(connection: Any, **_: object) -> None:
    if connection.vendor == "mysql":
        recorder_of(connection).reset()
