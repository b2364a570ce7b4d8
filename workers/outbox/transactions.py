"""Tells which rows belong to one transaction, so that relays can keep the order of their calls.

Django and SQLAlchemy show where a transaction begins. A plain driver does not, so its rows get
the ID of their connection, which `Table.add` lets the database refine:

- PostgreSQL has an ID for each transaction.
- On SQLite, a transaction is known to have ended once a relay has handled its rows, or another
  connection has added one. Until then, the next transaction of its connection shares its ID.
- MySQL does not tell, so all rows of the connection count as one transaction, and the ID says so.
"""

import os
import secrets
from collections.abc import Callable
from functools import lru_cache, partial
from typing import Any
from weakref import WeakKeyDictionary, ref

from attrs import define

from coord.workers.jobs.calls.new_job import NewJob
from coord.workers.jobs.queries.uncommitted import UncommittedJobs
from coord.workers.outbox.databases import library_of
from coord.workers.outbox.rows import EXACT_TRANSACTION, WHOLE_CONNECTION

_CONNECTIONS_MAX = 1024


@define
class Transaction:
    """The rows that were added to one transaction.

    Attributes:
        id: 16 characters, which each of the rows contains.
        has_keys: whether a row has a key. On PostgreSQL, such a row gets the time of the commit.
            All later rows then need that time too, or they would be sorted before it.
        has_cancellation: whether a row cancels a job. A later job must not overtake that row, or it
            could join the old job through a unique key, and be cancelled with it.
        jobs: its jobs, for the caller's cancellations; None if coord cannot tell when it ends.
    """

    id: str
    has_keys: bool = False
    has_cancellation: bool = False
    jobs: UncommittedJobs | None = None

    def note_job(self, space: bytes, row_id: str, new: NewJob | None) -> None:
        """Let the caller's cancellations find a job until the transaction ends."""
        if self.jobs is not None and new is not None:
            self.jobs.add(space, row_id, new)


_of_sqlalchemy: WeakKeyDictionary[Any, Transaction] = WeakKeyDictionary()


def transaction_of(connection: Any) -> Transaction:
    """Return the transaction that the next statement of a connection belongs to."""
    library = library_of(connection)
    if library == "django":
        return _of_django(connection)
    if library != "sqlalchemy":
        return _of_driver(os.getpid(), id(connection))
    connection = getattr(connection, "sync_connection", connection)
    root = connection.get_transaction() or connection.begin()  # as the statement would
    if root not in _of_sqlalchemy:
        weak_root = ref(root)
        _of_sqlalchemy[root] = _begin(
            EXACT_TRANSACTION, lambda: getattr(weak_root(), "is_active", False)
        )
    return _of_sqlalchemy[root]


def _begin(kind: str, is_open: Callable[[], bool] | None = None) -> Transaction:
    jobs = UncommittedJobs(is_open) if is_open else None
    return Transaction(kind + secrets.token_hex(8)[1:], jobs=jobs)


@lru_cache(_CONNECTIONS_MAX)  # by address, because some connections allow no weak reference
def _of_driver(pid: int, address: int) -> Transaction:
    return _begin(WHOLE_CONNECTION)


def _of_django(connection: Any) -> Transaction:
    """Return the same transaction until the next commit or rollback."""
    # The transaction that wraps a test does not count.
    block = next((each for each in connection.atomic_blocks if not each._from_testcase), None)
    if block is None and (connection.in_atomic_block or connection.get_autocommit()):
        return _begin(EXACT_TRANSACTION)
    if not hasattr(connection, "coord_transactions"):
        transactions = connection.coord_transactions = {}

        def forget_and_end(end: Callable[[], None]) -> None:  # Django has no hook for every end
            transactions.clear()
            end()

        connection.commit = partial(forget_and_end, connection.commit)
        connection.rollback = partial(forget_and_end, connection.rollback)
    current: dict[object, Transaction] = connection.coord_transactions
    outermost = block if connection.commit_on_exit else None  # None for manual commits
    if outermost not in current:
        current.clear()
        current[outermost] = _begin(
            EXACT_TRANSACTION, lambda: outermost is None or outermost in connection.atomic_blocks
        )
    return current[outermost]
