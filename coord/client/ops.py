"""Builds requests from arguments: keys and values as bytes, prefixes as ranges.

Every function returns a request or raises Misuse. Nothing is sent. The same functions build the
operations of a transaction:

    client.txn(compare=[ops.missing("lock")], success=[ops.put("lock", "me", lease=lease)])

Only the store checks what depends on its state, such as whether a lease exists.
"""

from collections.abc import Iterable
from typing import Literal

import msgspec

from coord.aliases import Duration, milliseconds, refuses_bare_ms
from coord.client.put_observer import put_observer
from coord.errors import ErrorCode, Misuse, error_from
from coord.protocol import limits
from coord.protocol.requests import (
    Claim,
    Compare,
    CompareResult,
    CompareTarget,
    DeleteRange,
    ForEach,
    GiveBack,
    LeaseGrant,
    Put,
    Range,
    ReadOp,
    SortOrder,
    SortTarget,
    Txn,
    TxnOp,
    WriteOp,
)
lazy from coord.protocol.expansion import expansion_bytes

Text = str | bytes
"""A key or value as an argument; str is encoded as UTF-8."""

Relation = Literal["==", "!=", "<", ">"]

_RELATIONS: dict[str, CompareResult] = {
    "==": CompareResult.EQUAL,
    "!=": CompareResult.NOT_EQUAL,
    "<": CompareResult.LESS,
    ">": CompareResult.GREATER,
}
_NOT_GIVEN = 0  # compared by identity, because 0.0 is equal to it and must be refused
_ID_MAX = 2**63 - 1
_FIELDS_BYTES = 24  # the other fields of a put, and the lengths
_PARTS_MAX = limits.REQUEST_BYTES_MAX // 4  # no part is encoded in fewer bytes
_READ_BYTES_MAX = limits.FRAME_BYTES_MAX - limits.KIB  # the rest is for the frame's header
_encoder = msgspec.msgpack.Encoder()
FROM_KEY_END = b"\0"
"""The range end for an unlimited range."""


def key_bytes(key: Text) -> bytes:
    """Return `key` as bytes.

    Raises:
        Misuse: empty, too long, or neither str nor bytes.
    """
    encoded = text_bytes(key)
    if not encoded:
        raise error_from(ErrorCode.EMPTY_KEY)
    if len(encoded) > limits.KEY_BYTES_MAX:
        raise error_from(
            ErrorCode.KEY_TOO_LARGE, f"{len(encoded)} bytes; the maximum is {limits.KEY_BYTES_MAX}"
        )
    return encoded


def text_bytes(text: Text) -> bytes:
    """Return str as UTF-8 and bytes-like objects as bytes; raise Misuse for other types."""
    if type(text) is bytes:
        return text
    if isinstance(text, str):
        try:
            return text.encode()
        except UnicodeEncodeError:
            detail = f"{text!r:.200} cannot be encoded as UTF-8; pass bytes instead"
            raise Misuse(detail) from None
    if isinstance(text, (bytes, bytearray, memoryview)):
        return bytes(text)
    raise Misuse(f"expected str or bytes, got {type(text).__name__}")


def prefix_end(prefix: bytes) -> bytes:
    """Return the end of the range of all keys that start with `prefix`."""
    stripped = prefix.rstrip(b"\xff")
    if not stripped:
        return FROM_KEY_END
    return stripped[:-1] + bytes((stripped[-1] + 1,))


def key_after(key: bytes) -> bytes:
    """Return the smallest key after `key`, where the next page of a range begins."""
    return key + b"\0" if len(key) < limits.KEY_BYTES_MAX else prefix_end(key)


def key_range(
    key: Text, range_end: Text | None, prefix: bool, from_key: bool
) -> tuple[bytes, bytes]:
    """Return (key, range_end) for a key, a prefix, a range, or all keys from a key on.

    An empty `key` with `prefix` or `from_key` means the whole store.

    Raises:
        Misuse: more than one of `range_end`, `prefix` and `from_key`; a bad key; an empty range.
    """
    if range_end is None and not prefix and not from_key:
        return key_bytes(key), b""
    if (range_end is not None) + prefix + from_key > 1:
        raise error_from(
            ErrorCode.INVALID_OPTION, "range_end, prefix and from_key are mutually exclusive"
        )
    start = key_bytes(key) if key or range_end is not None else b"\0"
    if from_key or not key:
        return start, FROM_KEY_END
    if prefix:
        return start, prefix_end(start)
    assert range_end is not None
    end = text_bytes(range_end)
    if len(end) > limits.KEY_BYTES_MAX + 1:
        raise error_from(ErrorCode.KEY_TOO_LARGE, f"range_end of {len(end)} bytes")
    return start, end


def put(
    key: Text,
    value: Text = b"",
    *,
    lease: int = 0,
    prev_kv: bool = False,
    ignore_value: bool = False,
    ignore_lease: bool = False,
    sequence: bool = False,
    same_sequence: bool = False,
    claimed_from: Text = b"",
) -> Put:
    """Build a put; see `Client.put`, and `Put` for the last two options."""
    key = key_bytes(key)
    if type(value) is not bytes:
        value = text_bytes(value)
    if len(value) > limits.VALUE_BYTES_MAX:
        raise error_from(
            ErrorCode.VALUE_TOO_LARGE,
            f"{len(value)} bytes; the maximum is {limits.VALUE_BYTES_MAX}",
        )
    if lease != 0:
        natural(lease=lease)
    if ignore_value and value:
        raise error_from(ErrorCode.VALUE_PROVIDED)
    if ignore_lease and lease:
        raise error_from(ErrorCode.LEASE_PROVIDED)
    if claimed_from:
        claimed_from = key_bytes(claimed_from)
    if (observe := put_observer.get()) is not None:
        observe(key, value)
    return Put(
        key, value, lease, prev_kv, ignore_value, ignore_lease, sequence, same_sequence,
        claimed_from or b"",
    )  # fmt: skip


def get(
    key: Text,
    *,
    range_end: Text | None = None,
    prefix: bool = False,
    from_key: bool = False,
    limit: int = 0,
    revision: int = 0,
    sort_order: SortOrder = SortOrder.NONE,
    sort_target: SortTarget = SortTarget.KEY,
    keys_only: bool = False,
    count_only: bool = False,
    min_mod_revision: int = 0,
    max_mod_revision: int = 0,
    min_create_revision: int = 0,
    max_create_revision: int = 0,
    value_prefix: Text = b"",
) -> Range:
    """Build a read; see `Client.get` for the meaning of the options.

    In a transaction that writes, `value_prefix` has no effect.
    """
    start, end = key_range(key, range_end, prefix, from_key)
    beginning = value_prefix if type(value_prefix) is bytes else text_bytes(value_prefix)
    if len(beginning) > limits.KEY_BYTES_MAX:
        detail = f"value_prefix has {len(beginning)} bytes; the maximum is {limits.KEY_BYTES_MAX}"
        raise error_from(ErrorCode.INVALID_OPTION, detail)
    if beginning and (keys_only or count_only):
        detail = "value_prefix cannot be combined with keys_only or count_only"
        raise error_from(ErrorCode.INVALID_OPTION, detail)
    # Most reads give no number, and the check takes as long as all the rest.
    if limit is not _NOT_GIVEN or revision is not _NOT_GIVEN:
        natural(limit=limit, revision=revision)
    if min_mod_revision is not _NOT_GIVEN or max_mod_revision is not _NOT_GIVEN:
        natural(min_mod_revision=min_mod_revision, max_mod_revision=max_mod_revision)
    if min_create_revision is not _NOT_GIVEN or max_create_revision is not _NOT_GIVEN:
        natural(min_create_revision=min_create_revision, max_create_revision=max_create_revision)
    return Range(
        start,
        end,
        limit,
        revision,
        sort_order,
        sort_target,
        keys_only,
        count_only,
        min_mod_revision,
        max_mod_revision,
        min_create_revision,
        max_create_revision,
        value_prefix=beginning,
    )


def delete(
    key: Text,
    *,
    range_end: Text | None = None,
    prefix: bool = False,
    from_key: bool = False,
    prev_kv: bool = False,
) -> DeleteRange:
    """Build a delete; see `Client.delete`."""
    start, end = key_range(key, range_end, prefix, from_key)
    return DeleteRange(start, end, prev_kv)


def claim(source: Text, target: Text, lease: int, limit: int = 1) -> Claim:
    """Build a claim of the first `limit` keys under `source`; see `Client.claim`."""
    if not 1 <= lease <= _ID_MAX:
        raise error_from(ErrorCode.INVALID_OPTION, f"a claim needs a lease, got {lease}")
    if not 1 <= limit <= limits.CLAIM_KEYS_MAX:
        raise error_from(
            ErrorCode.INVALID_OPTION,
            f"limit must be from 1 to {limits.CLAIM_KEYS_MAX}, got {limit}",
        )
    return Claim(key_bytes(source), key_bytes(target), lease, limit)


def claimed(source: Text) -> Range:
    """Build a read of the key that was claimed from `source`, wherever it is now.

    Use it in a transaction that only reads. The answer is a ClaimReply with that key, or none. If
    `source` was written and claimed again, there are several, oldest claim first. Nodes of older
    versions answer with a RangeReply, which has no meaning here.
    """
    return Range(key_bytes(source), claimed=True)


def give_back(key: Text, create_revision: int) -> GiveBack:
    """Build the operation that returns a claimed key; see `Client.give_back`."""
    natural(create_revision=create_revision)
    return GiveBack(key_bytes(key), create_revision)


def txn(
    compare: Iterable[Compare] = (),
    success: Iterable[TxnOp] = (),
    failure: Iterable[TxnOp] = (),
) -> Txn:
    """Build a transaction, nested ones included; see `Client.txn`."""
    built = Txn(tuple(compare), tuple(success), tuple(failure))
    for part in (built.compare, built.success, built.failure):
        if len(part) > limits.TXN_OPS_MAX:
            raise error_from(
                ErrorCode.TOO_MANY_OPS, f"got {len(part)}; the maximum is {limits.TXN_OPS_MAX}"
            )
    for condition in built.compare:
        if not isinstance(condition, Compare):
            raise _wrong_kind("compare", condition)
    for operation in (*built.success, *built.failure):
        if not isinstance(operation, (Put, DeleteRange, Range, Txn, Claim, GiveBack, ForEach)):
            raise _wrong_kind("operation", operation)
    return built


@refuses_bare_ms("ttl")
def grant(*, ttl: Duration, lease: int = 0) -> LeaseGrant:
    """Build a lease grant; see `Client.grant`."""
    ttl_ms = milliseconds("ttl", ttl)
    if not ttl_ms >= 1:
        raise error_from(ErrorCode.INVALID_OPTION, f"ttl must be more than 0, got {ttl!r}")
    if ttl_ms > limits.LEASE_TTL_MS_MAX:
        raise error_from(
            ErrorCode.LEASE_TTL_TOO_LARGE, f"{ttl_ms} ms; the maximum is {limits.LEASE_TTL_MS_MAX}"
        )
    natural(lease=lease)
    return LeaseGrant(ttl_ms, lease)


def check_nesting(request: Txn) -> None:
    """Check the depth and size of a transaction before it is processed recursively.

    Raises:
        Misuse: it is nested too deeply, or has more parts than any request has room for.
    """
    level = [request]
    parts = 0
    for _ in range(limits.TXN_DEPTH_MAX):
        inner: list[Txn] = []
        for nested_txn in level:
            steps = (*nested_txn.success, *nested_txn.failure)
            parts += len(nested_txn.compare) + len(steps)
            if parts > _PARTS_MAX:
                detail = f"more than {_PARTS_MAX} compares and operations; split the transaction"
                raise error_from(ErrorCode.REQUEST_TOO_LARGE, detail)
            if Txn in map(type, steps):
                inner += [op for op in steps if type(op) is Txn]
        if not inner:
            return
        level = inner
    raise error_from(ErrorCode.TOO_MANY_OPS, f"nested deeper than {limits.TXN_DEPTH_MAX}")


def check_read(request: ReadOp) -> None:
    """Check that a read can be sent.

    Raises:
        Misuse: it cannot be encoded, or does not fit into a message.
    """
    if (encoded_bytes := encodable_bytes(request)) > _READ_BYTES_MAX:
        detail = f"{encoded_bytes} bytes; the maximum for a read is {_READ_BYTES_MAX}"
        raise error_from(ErrorCode.REQUEST_TOO_LARGE, detail)


def is_read_only(request: Txn) -> bool:
    """Whether both branches of a transaction only read, so that it needs no log entry."""
    return all(
        isinstance(operation, Range) or (isinstance(operation, Txn) and is_read_only(operation))
        for operation in (*request.success, *request.failure)
    )


def size_bytes(request: WriteOp) -> int:
    """Return the approximate size of `request` in a frame, with each ForEach expanded.

    Raises:
        Misuse: the transaction is too large, or has a value that cannot be encoded.
    """
    if type(request) is Put:
        return len(request.key) + len(request.value) + _FIELDS_BYTES
    encoded_bytes = encodable_bytes(request) + expansion_bytes((request,))
    if type(request) is Txn and encoded_bytes > limits.REQUEST_BYTES_MAX:
        raise error_from(
            ErrorCode.REQUEST_TOO_LARGE,
            f"{encoded_bytes} bytes; the maximum is {limits.REQUEST_BYTES_MAX}",
        )
    return encoded_bytes


def encodable_bytes(request: WriteOp | ReadOp) -> int:
    """Return the encoded size of `request`.

    Raises:
        Misuse: it cannot be encoded, for example because of a number with more than 64 bits.
            Otherwise it would block the other requests of its frame.
    """
    try:
        return len(_encoder.encode(request))
    except (OverflowError, TypeError, ValueError, RecursionError) as error:
        detail = f"{type(request).__name__} cannot be sent: {error}"
        raise error_from(ErrorCode.INVALID_OPTION, detail) from None


# --- conditions of a transaction ----------------------------------------------------------------


def version(key: Text, relation: Relation, number: int) -> Compare:
    """Compare the number of writes to `key` since its creation; 0 if it does not exist."""
    return _compare(key, CompareTarget.VERSION, relation, number)


def created(key: Text, relation: Relation, revision: int) -> Compare:
    """Compare the revision that created `key`; 0 if it does not exist."""
    return _compare(key, CompareTarget.CREATE, relation, revision)


def modified(key: Text, relation: Relation, revision: int) -> Compare:
    """Compare the revision that last wrote `key`; 0 if it does not exist."""
    return _compare(key, CompareTarget.MOD, relation, revision)


def leased(key: Text, relation: Relation, lease: int) -> Compare:
    """Compare the lease of `key`; 0 for none."""
    return _compare(key, CompareTarget.LEASE, relation, lease)


def value(key: Text, relation: Relation, value: Text) -> Compare:
    """Compare the value of `key`; false if it does not exist."""
    return _compare(key, CompareTarget.VALUE, relation, text_bytes(value))


def exists(key: Text) -> Compare:
    """Require that `key` exists."""
    return created(key, ">", 0)


def missing(key: Text, *, prefix: bool = False) -> Compare:
    """Require that `key` does not exist; with `prefix`, that no key begins with it."""
    compare = created(key, "==", 0)
    if not prefix:
        return compare
    return msgspec.structs.replace(compare, range_end=prefix_end(compare.key))


def count(prefix: Text, relation: Relation, number: int) -> Compare:
    """Compare the number of keys that begin with `prefix`."""
    compare = _compare(prefix, CompareTarget.COUNT, relation, number)
    return msgspec.structs.replace(compare, range_end=prefix_end(compare.key))


def total(prefix: Text, relation: Relation, number: int) -> Compare:
    """Like `count`, but sum the numbers at the end of the values.

    The number is the value's trailing decimal digits, at most 18. A key without one counts as in
    `count`. The store has to read every key under the prefix.
    """
    return msgspec.structs.replace(count(prefix, relation, number), target=CompareTarget.SUM)


def _compare(key: Text, target: CompareTarget, relation: str, value: bytes | int) -> Compare:
    result = _RELATIONS.get(relation)
    if result is None:
        raise error_from(
            ErrorCode.INVALID_OPTION, f"invalid relation {relation!r}; use one of == != < >"
        )
    if type(value) is not bytes and (not isinstance(value, int) or abs(value) > _ID_MAX):
        detail = (
            f"{target.name.lower()} must be a whole number of at most 63 bits, got {value!r:.100}"
        )
        raise error_from(ErrorCode.INVALID_OPTION, detail)
    return Compare(key_bytes(key), target, result, value)


def natural(**numbers: object) -> None:
    """Check counts and ids.

    Raises:
        Misuse: one is not an int from 0 to 2**63 - 1; the message has its argument name.
    """
    for name, number in numbers.items():
        if not isinstance(number, int) or not 0 <= number <= _ID_MAX:
            detail = f"{name} must be a whole number from 0 to 2**63 - 1, got {number!r:.100}"
            raise error_from(ErrorCode.INVALID_OPTION, detail)


def _wrong_kind(place: str, argument: object) -> Misuse:
    return Misuse(f"{type(argument).__name__} is not a {place} of a transaction; use coord.ops")
