"""Expands a `ForEach` into the equivalent ordinary transaction.

Permission and memory checks use this expansion.
"""

from collections.abc import Iterable, Iterator

from coord.protocol.limits import TXN_DEPTH_MAX
from coord.protocol.requests import (
    Compare,
    CompareResult,
    DeleteRange,
    ForEach,
    Put,
    PutReply,
    Reply,
    Txn,
    TxnOp,
    TxnReply,
    WriteOp,
)

_OP_BYTES = 32  # maximum size of an encoded operation or compare, without key and value
_SEQUENCE_DIGITS = 4  # the last hexadecimal digits of a sequenced key


def expand(op: ForEach) -> Txn:
    """Return the transaction with the same effect."""
    if not op.items:  # each row inserts new keys, which share one sequence number
        puts = (
            Put(
                column.prefix,
                column.value(row),
                column.lease,
                sequence=column_index == 0,
                same_sequence=column_index > 0,
            )
            for row in range(op.rows)
            for column_index, column in enumerate(op.columns)
        )
        return Txn((), tuple(puts))
    return Txn((), tuple(_fenced_row(op, row) for row in range(op.rows)))


def _fenced_row(op: ForEach, row: int) -> Txn:
    """Return the edits of one row, on condition that its first key matches the row's fence."""
    item = op.items[row]
    fence = Compare(op.columns[0].prefix + item, op.target, CompareResult.EQUAL, op.fences[row])
    edits = (
        DeleteRange(column.prefix + item)
        if column.delete
        else Put(column.prefix + item, column.value(row), column.lease)
        for column in op.columns
    )
    return Txn((fence,), tuple(edits))


def expand_all[Op: WriteOp | TxnOp](op: Op) -> Op | Txn:
    """Return an operation with each ForEach in it expanded."""
    if isinstance(op, Txn):
        success, failure = (tuple(map(expand_all, branch)) for branch in (op.success, op.failure))
        return Txn(op.compare, success, failure)
    return expand(op) if isinstance(op, ForEach) else op


def expansion_bytes(ops: Iterable[WriteOp | TxnOp], depth: int = 0) -> int:
    """Return by how much expanding may lengthen the encoding; 0 only if there is no ForEach."""
    size_bytes = 0
    for op in ops:
        if type(op) is Txn and depth < TXN_DEPTH_MAX:
            size_bytes += expansion_bytes(op.success + op.failure, depth + 1)
        elif type(op) is ForEach:
            columns = (*op.columns, op.columns[0]) if op.items else op.columns
            size_bytes += op.rows * sum([len(column.prefix) + _OP_BYTES for column in columns])
            size_bytes += len(op.columns) * sum(map(len, op.items))
    return size_bytes


def rows_done(op: ForEach, reply: Reply) -> list[bool]:
    """Return for each item whether its fence held, from the reply to `op` or to its expansion."""
    assert isinstance(reply, TxnReply)
    done = [isinstance(row_reply, TxnReply) and row_reply.succeeded for row_reply in reply.replies]
    return done or [True] * op.rows


def sequenced_keys(op: ForEach, reply: Reply) -> Iterator[bytes]:
    """Return the new keys of the first column, from the reply to `op` or to its expansion."""
    assert isinstance(reply, TxnReply)
    first = reply.replies[0]
    width = len(op.columns)
    assert isinstance(first, PutReply)
    key_prefix = first.key[:-_SEQUENCE_DIGITS]
    start = int(first.key[-_SEQUENCE_DIGITS:], 16)
    return (
        b"%b%04x" % (key_prefix, number) for number in range(start, start + width * op.rows, width)
    )
