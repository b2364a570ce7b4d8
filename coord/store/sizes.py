"""Computes the size of answers, and refuses those that are too large."""

from collections.abc import Sequence

from coord.errors import ErrorCode
from coord.protocol import limits
from coord.protocol.model import KeyValue
from coord.protocol.requests import (
    ClaimReply,
    DeleteReply,
    ErrorReply,
    LeaseTimeToLiveReply,
    LogReply,
    PutReply,
    RangeReply,
    Reply,
    SnapshotPartReply,
    TxnReply,
)
from coord.store.rejection import Rejection

OBJECT_BYTES = 250  # overhead in memory of a key in an answer; members must agree on it
_KEY_VALUE_BYTES = 48  # maximum overhead of a key: revisions, version, lease, headers
_KEY_BYTES = 3
_ANSWER_BYTES = 32
_ONE_KEY_BYTES = _ANSWER_BYTES + _KEY_VALUE_BYTES


def kvs_bytes(kvs: Sequence[KeyValue]) -> int:
    """Return the bytes of keys and values."""
    return sum([len(kv.key) + len(kv.value) for kv in kvs])


def memory_bytes(reply: Reply) -> int:
    """Return the memory of the keys and values in the answer to a write, with nested ones."""
    if type(reply) is TxnReply:
        return sum(map(memory_bytes, reply.replies))
    kvs = _kvs_of(reply)
    return kvs_bytes(kvs) + OBJECT_BYTES * len(kvs) if kvs else 0


def reply_bytes(reply: Reply) -> int:
    """Return the size of the keys and values in a reply, without nested ones."""
    return kvs_bytes(_kvs_of(reply))


def _kvs_of(reply: Reply) -> Sequence[KeyValue]:
    if type(reply) is RangeReply or type(reply) is ClaimReply:
        return reply.kvs
    if type(reply) is DeleteReply:
        return reply.prev_kvs
    if type(reply) is PutReply and reply.prev_kv is not None:
        return (reply.prev_kv,)
    return ()


def answer_bytes(reply: Reply) -> int:
    """Return the approximate size of an answer, including nested ones."""
    if type(reply) is RangeReply:
        if len(reply.kvs) == 1:  # the usual answer
            return _ONE_KEY_BYTES + len(reply.kvs[0].key) + len(reply.kvs[0].value)
        return _ANSWER_BYTES + kvs_bytes(reply.kvs) + _KEY_VALUE_BYTES * len(reply.kvs)
    if type(reply) is DeleteReply:
        kvs = reply.prev_kvs
        return _ANSWER_BYTES + (kvs_bytes(kvs) + _KEY_VALUE_BYTES * len(kvs) if kvs else 0)
    if type(reply) is PutReply:
        kv = reply.prev_kv
        return _ANSWER_BYTES if kv is None else 2 * _ANSWER_BYTES + len(kv.value)
    if type(reply) is TxnReply:
        return _ANSWER_BYTES + sum(map(answer_bytes, reply.replies))
    if type(reply) is ClaimReply:
        return _ANSWER_BYTES + kvs_bytes(reply.kvs) + _KEY_VALUE_BYTES * len(reply.kvs)
    if type(reply) is SnapshotPartReply:
        return _ANSWER_BYTES + len(reply.chunk)
    if type(reply) is LogReply:
        return _ANSWER_BYTES + sum(map(len, reply.payloads)) + _KEY_BYTES * len(reply.payloads)
    if type(reply) is LeaseTimeToLiveReply:
        return _ANSWER_BYTES + sum(map(len, reply.keys)) + _KEY_BYTES * len(reply.keys)
    if type(reply) is ErrorReply:
        return _ANSWER_BYTES + len(reply.detail)
    return _ANSWER_BYTES


def check_count(count: int, what: str = "keys") -> None:
    """Refuse an answer with too many items.

    Raises:
        Rejection: there are more than RANGE_LIMIT_MAX.
    """
    if count > limits.RANGE_LIMIT_MAX:
        detail = f"{count} {what}; at most {limits.RANGE_LIMIT_MAX} in one answer"
        raise Rejection(ErrorCode.REPLY_TOO_LARGE, detail)


def check_bytes(size_bytes: int) -> None:
    """Refuse an answer that is too large.

    Raises:
        Rejection: there are more than REPLY_BYTES_MAX.
    """
    if size_bytes > limits.REPLY_BYTES_MAX:
        detail = f"{size_bytes} bytes; at most {limits.REPLY_BYTES_MAX} in one answer"
        raise Rejection(ErrorCode.REPLY_TOO_LARGE, detail)
