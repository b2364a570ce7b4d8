"""Builds the transactions that change users and roles."""

from coord.auth.places import STAMP
from coord.auth.records import Stamp, stamps
from coord.protocol.requests import Compare, CompareResult, CompareTarget, DeleteRange, Put, Txn


def change(seen_revision: int, stamp: Stamp, *ops: Put | DeleteRange) -> Txn:
    """Return a transaction that succeeds only if users and roles have not changed.

    Args:
        seen_revision: the revision of places.STAMP when it was read; 0: it did not exist.
        stamp: the new value of the stamp.
        ops: the changes of keys listed in coord.auth.places.
    """
    unchanged = Compare(STAMP, CompareTarget.MOD, CompareResult.EQUAL, seen_revision)
    return Txn((unchanged,), (*ops, Put(STAMP, stamps.encode(stamp))))
