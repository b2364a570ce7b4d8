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
from functools import lru_cache
from typing import Any
from weakref import WeakKeyDictionary

from attrs import define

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
    """

    id: str
    has_keys: bool = False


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
    return _of_sqlalchemy.setdefault(root, _begin(EXACT_TRANSACTION))


def _begin(kind: str) -> Transaction:
    return Transaction(kind + secrets.token_hex(8)[1:])


@lru_cache(_CONNECTIONS_MAX)  # by address, because some connections allow no weak reference
def _of_driver(pid: int, address: int) -> Transaction:
    return _begin(WHOLE_CONNECTION)


def _of_django(connection: Any) -> Transaction:
    """Return the same transaction until the next commit. A rollback leaves no rows to confuse."""
    # The transaction that wraps a test does not count.
    block = next((each for each in connection.atomic_blocks if not each._from_testcase), None)
    if block is None and (connection.in_atomic_block or connection.get_autocommit()):
        return _begin(EXACT_TRANSACTION)
    if not hasattr(connection, "coord_transactions"):
        commit = connection.commit
        transactions = connection.coord_transactions = {}

        def commit_and_forget() -> None:  # Django has no hook for every commit
            transactions.clear()
            commit()

        connection.commit = commit_and_forget
    current: dict[object, Transaction] = connection.coord_transactions
    outermost = block if connection.commit_on_exit else None  # None for manual commits
    if outermost not in current:
        current.clear()
        current[outermost] = _begin(EXACT_TRANSACTION)
    return current[outermost]
