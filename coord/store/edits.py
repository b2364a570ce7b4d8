"""Put and delete, with every option of etcd's.

The changes are recorded in the keyspace. The caller commits them, alone or with the rest of a
transaction.
"""

from coord.errors import ErrorCode
from coord.protocol.model import Cause, KeyValue
from coord.protocol.requests import DeleteRange, DeleteReply, Put, PutReply
from coord.store.keyspace import Keyspace
from coord.store.rejection import Rejection
from coord.store.sizes import check_bytes, check_count, kvs_bytes
from coord.store.spans import high_of

SEQUENCE_BYTES = 20  # what a sequenced put appends: 16 hex digits of revision, 4 of place
_PLACES_MAX = 0xFFFF


def put(space: Keyspace, op: Put) -> PutReply:
    """Write one key.

    Raises:
        Rejection: the lease does not exist or is full, or an option requires the key to exist.
    """
    key = op.key
    if op.sequence:
        key += _sequence(space)
    elif op.same_sequence:
        key = _same_sequence(space, key)
    if op.lease and op.lease not in space.leases.table:
        raise Rejection(ErrorCode.LEASE_NOT_FOUND, f"lease {op.lease}")
    before = space.current(key)
    revision = space.making
    if before is None:
        if op.ignore_value or op.ignore_lease:
            option = "ignore_value" if op.ignore_value else "ignore_lease"
            raise Rejection(ErrorCode.KEY_NOT_FOUND, f"{option} keeps what the key has")
        kv = KeyValue(key, op.value, revision, revision, 1, op.lease)
    else:
        kv = KeyValue(
            before.key,
            before.value if op.ignore_value else op.value,
            before.create_revision,
            revision,
            before.version + 1,
            before.lease if op.ignore_lease else op.lease,
            before.claims,
        )
    if op.claimed_from:
        _write_claimed(space, op, kv)
    else:
        space.write(kv, Cause.WRITTEN)
    return PutReply(revision, before if op.prev_kv else None, _made(op, key))


def _sequence(space: Keyspace) -> bytes:
    place = len(space.pending)
    if place > _PLACES_MAX:
        detail = f"a sequenced put after {place} changes; at most {_PLACES_MAX}"
        raise Rejection(ErrorCode.TOO_MANY_OPS, detail)
    space.sequenced = b"%016x%04x" % (space.making, place)
    return space.sequenced


def _same_sequence(space: Keyspace, prefix: bytes) -> bytes:
    if not space.sequenced:
        detail = "same_sequence without a sequenced put before it in the transaction"
        raise Rejection(ErrorCode.INVALID_OPTION, detail)
    key = prefix + space.sequenced
    before = space.current(key)
    if before is not None and before.mod_revision == space.making:
        raise Rejection(ErrorCode.DUPLICATE_KEY, f"{key!r} is put twice")
    return key


def _write_claimed(space: Keyspace, op: Put, kv: KeyValue) -> None:
    """Create a key that is already claimed, as if it had been claimed from its proper prefix."""
    revision = kv.mod_revision
    claimed = KeyValue(kv.key, kv.value, revision, revision, 1, kv.lease, claims=1)
    space.write(claimed, Cause.CLAIMED, origin=op.claimed_from + space.sequenced)


def _made(op: Put, key: bytes) -> bytes:
    """Return the key that the store created, if any."""
    return key if op.sequence or op.same_sequence else b""


def delete(space: Keyspace, op: DeleteRange) -> DeleteReply:
    """Delete a key or a range.

    Raises:
        Rejection: the deleted keys were requested and do not fit into one answer.
    """
    gone: list[KeyValue] = []
    if not op.range_end:
        if space.current(op.key) is not None:
            gone = [space.remove(op.key, Cause.DELETED)]
        count = len(gone)
    else:
        high = high_of(op.range_end)
        if op.prev_kv:
            check_count(space.live.count(op.key, high))
            gone = [space.latest[key] for key in space.live.slice(op.key, high)]
            check_bytes(kvs_bytes(gone))
        count = space.remove_range(op.key, high)
    return DeleteReply(space.shown_revision, count, tuple(gone) if op.prev_kv else ())
