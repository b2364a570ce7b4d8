"""Runs transactions: one list of operations if all compares are true, else the other.

As in etcd, all compares, including nested ones, are evaluated before any operation runs. The
operations then run in order and see each other's writes. If one fails, the whole transaction has no
effect.
"""

from collections.abc import Callable, Mapping
from operator import attrgetter, eq, gt, lt, ne
from typing import Any

from msgspec.structs import replace

from coord.errors import ErrorCode
from coord.protocol import limits
from coord.protocol.model import KeyValue
from coord.protocol.requests import (
    Claim,
    Compare,
    CompareResult,
    CompareTarget,
    DeleteRange,
    GiveBack,
    Put,
    Range,
    RangeReply,
    Txn,
    TxnOp,
    TxnOpReply,
    TxnReply,
)
from coord.store.claims import claim, give_back
from coord.store.edits import delete, put
from coord.store.keyspace import Keyspace
from coord.store.ranges import read_range
from coord.store.rejection import Rejection
from coord.store.scan import next_bytes
from coord.store.sizes import check_bytes, reply_bytes
from coord.store.spans import high_of

_NOTHING = KeyValue(b"", b"", 0, 0, 0)
_BLOCK_KEYS = 64
_VALUE = CompareTarget.VALUE
_FIELDS = {
    CompareTarget.VERSION: attrgetter("version"),
    CompareTarget.CREATE: attrgetter("create_revision"),
    CompareTarget.MOD: attrgetter("mod_revision"),
    CompareTarget.VALUE: attrgetter("value"),
    CompareTarget.LEASE: attrgetter("lease"),
}
_RELATIONS: dict[CompareResult, Callable[[Any, Any], bool]] = {
    CompareResult.EQUAL: eq,
    CompareResult.GREATER: gt,
    CompareResult.LESS: lt,
    CompareResult.NOT_EQUAL: ne,
}


Handlers = Mapping[type[TxnOp], Callable[[Keyspace, Any], TxnOpReply]]


def run_txn(space: Keyspace, op: Txn, handlers: Handlers | None = None) -> TxnReply:
    """Run a transaction; the caller commits, or rolls back.

    Args:
        space: the keys.
        op: the transaction.
        handlers: functions for operations that differ from those of log entries.

    Raises:
        Rejection: an operation fails, the transaction is nested too deeply, a compare's value has
            the wrong type, or the answers together are too large.
    """
    path: list[bool] = []
    _choose(space, op, path, 1)
    run = _Run(space, path, handlers or _HANDLERS)
    succeeded, replies = run.branch(op)
    return TxnReply(space.shown_revision, succeeded, replies)


def _choose(space: Keyspace, op: Txn, path: list[bool], depth: int) -> None:
    """Evaluate the compares of the selected branches, depth first, into `path`."""
    if depth > limits.TXN_DEPTH_MAX:
        raise Rejection(ErrorCode.TOO_MANY_OPS, f"nested deeper than {limits.TXN_DEPTH_MAX}")
    succeeded = True
    for compare in op.compare:
        if not _holds(space, compare):
            succeeded = False
            break
    path.append(succeeded)
    for each in op.success if succeeded else op.failure:
        if type(each) is Txn:
            _choose(space, each, path, depth + 1)


class _Run:
    """Runs the selected branches; the size limit applies to all answers together."""

    def __init__(self, space: Keyspace, path: list[bool], handlers: Handlers) -> None:
        self._space = space
        self._path = iter(path)
        self._handlers = handlers
        self._size_bytes = 0

    def branch(self, op: Txn) -> tuple[bool, tuple[TxnOpReply, ...]]:
        """Run the selected branch of a transaction; return which one it was, and the replies."""
        succeeded = next(self._path)
        space, handlers = self._space, self._handlers
        replies: list[TxnOpReply] = []
        each: Any
        for each in op.success if succeeded else op.failure:
            kind = type(each)
            if kind is Txn:
                nested, inner = self.branch(each)
                replies.append(TxnReply(space.shown_revision, nested, inner))
                continue
            reply = handlers[kind](space, each)
            replies.append(reply)
            if (kind is not Put and kind is not DeleteRange) or each.prev_kv:
                self._size_bytes += reply_bytes(reply)
                check_bytes(self._size_bytes)
        return succeeded, tuple(replies)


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


def _holds(space: Keyspace, compare: Compare) -> bool:
    """Whether a compare is true, for every key of its range if it has one."""
    if (type(compare.value) is bytes) is not (compare.target is _VALUE):
        raise Rejection(ErrorCode.INVALID_OPTION, wrong_value_type(compare))
    if not compare.range_end:
        kv = space.current(compare.key)
        return _relates(compare, kv)
    low, high = compare.key, high_of(compare.range_end)
    kvs = space.first(low, high, _BLOCK_KEYS)
    if not kvs:
        return _relates(compare, None)
    # In blocks, because a compare that fails at the first key must not list a million keys.
    while all(_relates(compare, kv) for kv in kvs):
        if len(kvs) < _BLOCK_KEYS:
            return True
        kvs = space.first(next_bytes(kvs[-1].key), high, _BLOCK_KEYS)
    return False


def wrong_value_type(compare: Compare) -> str:
    """Return the error for a compare with a value of the wrong type."""
    allowed = "bytes" if compare.target is CompareTarget.VALUE else "an int"
    given = type(compare.value).__name__
    return f"compare of {compare.target.name} with a value of type {given}; it must be {allowed}"


def _relates(compare: Compare, kv: KeyValue | None) -> bool:
    """Whether a field has the required relation; a missing key has zeros and no value."""
    if kv is None:
        if compare.target is _VALUE:
            return False
        kv = _NOTHING
    return _RELATIONS[compare.result](_FIELDS[compare.target](kv), compare.value)
