"""Runs transactions: one list of operations if all compares are true, else the other.

As in etcd, all compares, including nested ones, are evaluated before any operation runs. The
operations then run in order and see each other's writes. If one fails, the whole transaction has no
effect.
"""

from collections.abc import Callable, Iterator, Mapping
from itertools import islice
from typing import Any

from msgspec.structs import replace

from coord.errors import ErrorCode
from coord.protocol import limits
from coord.protocol.expansion import expand
from coord.protocol.requests import (
    Claim,
    DeleteRange,
    ForEach,
    GiveBack,
    Put,
    Range,
    RangeReply,
    Txn,
    TxnOp,
    TxnOpReply,
    TxnReply,
)
from coord.store.mvcc.keyspace import Keyspace
from coord.store.operations.claims import claim, give_back
from coord.store.operations.columns import apply_columns
from coord.store.operations.compares import fences_hold, holds
from coord.store.operations.edits import delete, put
from coord.store.operations.ranges import read_range
from coord.store.rejection import Rejection

_OPERATION_WORK = 2

Handlers = Mapping[type[TxnOp], Callable[[Keyspace, Any], TxnOpReply]]


def run_txn(space: Keyspace, op: Txn, handlers: Handlers | None = None) -> TxnReply:
    """Run a transaction; the caller commits, or rolls back.

    Args:
        space: the keys.
        op: the transaction.
        handlers: functions for operations that differ from those of log entries.

    Raises:
        Rejection: an operation fails, the transaction is nested too deeply, a compare's value has
            the wrong type, or it exceeds the budget.
    """
    path: list[bool] = []
    _choose(space, op, path, 1)
    return _run(space, op, iter(path), handlers or _HANDLERS)


def _choose(space: Keyspace, op: Txn, path: list[bool], depth: int) -> None:
    """Evaluate the compares of the selected branches, depth first, into `path`."""
    if depth > limits.TXN_DEPTH_MAX:
        raise _too_deep()
    succeeded = True
    for compare in op.compare:
        if not holds(space, compare):
            succeeded = False
            break
    path.append(succeeded)
    for step in op.success if succeeded else op.failure:
        if type(step) is Txn:
            _choose(space, step, path, depth + 1)
        elif type(step) is ForEach:
            if depth + 1 + bool(step.items) > limits.TXN_DEPTH_MAX:
                raise _too_deep()
            path += fences_hold(space, step)


def _too_deep() -> Rejection:
    return Rejection(ErrorCode.TOO_MANY_OPS, f"nested deeper than {limits.TXN_DEPTH_MAX}")


def _run(space: Keyspace, op: Txn, path: Iterator[bool], handlers: Handlers) -> TxnReply:
    """Run the branches that `path` selects."""
    succeeded = next(path)
    replies: list[TxnOpReply] = []
    for step in op.success if succeeded else op.failure:
        if type(step) is Txn:
            replies.append(_run(space, step, path, handlers))
        elif type(step) is ForEach:
            replies.append(_run_rows(space, step, list(islice(path, len(step.items)))))
        else:
            replies.append(handlers[type(step)](space, step))
    space.meter.spend(_OPERATION_WORK * (len(op.compare) + len(replies)))
    return TxnReply(space.shown_revision, succeeded, tuple(replies))


def _run_rows(space: Keyspace, op: ForEach, held: list[bool]) -> TxnReply:
    """Run the rows whose fences have held."""
    if all(held) and (reply := apply_columns(space, op)):
        return reply
    reply = _run(space, expand(op), iter((True, *held)), _HANDLERS)
    return replace(reply, replies=() if op.items else reply.replies[:1]) if all(held) else reply


def _read(space: Keyspace, op: Range) -> RangeReply:
    """Read a range, with the options that members of every version know.

    The answers to writes are part of the replicated state.
    """
    return read_range(space, replace(op, value_prefix=b"") if op.value_prefix else op)


_HANDLERS: Handlers = {
    Put: put,
    DeleteRange: delete,
    Range: _read,
    Claim: claim,
    GiveBack: give_back,
}
