"""Claims: keys that are renamed under a lease, and return when the lease ends.

The store remembers the original name of a claimed key. The key stays claimed through puts that keep
its lease. A put with another lease or none ends the claim, and the key becomes an ordinary one. A
delete also ends it: the work is done. Otherwise the key returns when the lease ends, with its
current value, its count of claims, and no lease.

A claimed key cannot be claimed again. A returning key never overwrites another one. If its original
name is in use, "~" and its claim's revision in 16 hex digits are appended, which sorts right after
that name.

A claim skips keys written by the same transaction, and keys whose target exists or would have too
long a name. It takes fewer than asked if they would not fit into one answer.
"""

from bisect import bisect_left
from collections.abc import Iterator

from coord.errors import ErrorCode
from coord.protocol import limits
from coord.protocol.model import Cause, KeyValue
from coord.protocol.requests import Claim, ClaimReply, GiveBack, GiveBackReply
from coord.store.mvcc.keyspace import Keyspace
from coord.store.mvcc.lease_keys import in_order
from coord.store.rejection import Rejection
from coord.store.scan import next_bytes
from coord.store.spans import high_of, prefix_end

_KV_BYTES_MAX = limits.KEY_BYTES_MAX + limits.VALUE_BYTES_MAX  # a key with its value
_PAUSE_KEYS = 4096  # how many claims of an ending lease are returned between two pauses
_CLAIMED = Cause.CLAIMED  # the members of an enum are slow to look up
_BISECTED_SHARE = 4  # search by bisection if a lease has this many times more keys than claims
_BLOCK_KEYS = 256  # number of keys to check at a time, if the first ones were not all free


def claim(space: Keyspace, op: Claim) -> ClaimReply:
    """Move the first free keys of a prefix to another prefix, under a lease.

    Skipped are keys written by the same transaction, keys already claimed, and keys whose target
    exists or would have too long a name.

    Raises:
        Rejection: the lease does not exist or is full.
    """
    if op.lease not in space.leases.table:
        raise Rejection(ErrorCode.LEASE_NOT_FOUND, f"lease {op.lease}")
    free = _free_keys(space, op)
    if not free:
        return ClaimReply(space.shown_revision, ())
    sources = [kv.key for kv in free]
    prefix_length = len(op.source)
    claimed = space.move(
        sources, [op.target + key[prefix_length:] for key in sources], op.lease, _CLAIMED
    )
    space.account.charge_answer(claimed)
    return ClaimReply(space.shown_revision, tuple(claimed))


def _free_keys(space: Keyspace, op: Claim) -> list[KeyValue]:
    """Return the first keys of the source prefix that can be claimed, in order.

    There are fewer than requested if all of them would not fit into one answer.
    """
    free: list[KeyValue] = []
    low = op.source
    high = high_of(prefix_end(op.source))
    block_size = op.limit
    current = space.current
    origins = space.origins
    pending_revision = space.making
    target = op.target
    prefix_length = len(op.source)
    key_bytes_max = limits.KEY_BYTES_MAX - len(target) + prefix_length
    while True:
        kvs = space.first(low, high, block_size)
        is_any_taken = space.has_any([target + kv.key[prefix_length:] for kv in kvs])
        free += [
            kv
            for kv in kvs
            if not (is_any_taken and current(target + kv.key[prefix_length:]))
            and kv.key not in origins
            and kv.mod_revision != pending_revision
            and len(kv.key) <= key_bytes_max
        ]
        if len(kvs) < block_size or len(free) >= op.limit:
            return _trim_to_reply(free[: op.limit], space.account.reply_bytes)
        space.account.charge_keys(len(kvs))
        space.meter.spend(len(kvs))
        low = next_bytes(kvs[-1].key)
        block_size = max(op.limit, _BLOCK_KEYS)


def _trim_to_reply(kvs: list[KeyValue], left_bytes: int) -> list[KeyValue]:
    if len(kvs) * _KV_BYTES_MAX <= left_bytes:
        return kvs
    for index, kv in enumerate(kvs):
        left_bytes -= limits.KEY_BYTES_MAX + len(kv.value)
        if left_bytes < 0:
            return kvs[:index]
    return kvs


def give_back(space: Keyspace, op: GiveBack) -> GiveBackReply:
    """Return a claimed key to its old name, if the claim with this token is still valid."""
    kv = space.current(op.key)
    if kv is None or op.key not in space.origins or kv.create_revision != op.create_revision:
        return GiveBackReply(space.shown_revision, moved=False)
    _return(space, op.key)
    return GiveBackReply(space.shown_revision, moved=True)


def end_lease(space: Keyspace, lease_id: int, cause: Cause) -> None:
    """End a lease: claimed keys return, and the others are deleted with `cause`.

    This happens in the pending revision, in key order, and removes the lease.
    """
    if _has_claims(space, lease_id):
        _end_with_claims(space, lease_id, cause)
    else:
        space.remove_leased(lease_id, space.unpacked_keys_of(lease_id), b"", None, cause)
    space.leases.drop(lease_id)


def _has_claims(space: Keyspace, lease_id: int) -> bool:
    keys = space.unpacked_keys_of(lease_id)
    origins = space.origins
    if len(keys) <= len(origins):
        return not origins.keys().isdisjoint(keys)
    return any(space.latest[key].lease == lease_id for key in origins)


def _end_with_claims(space: Keyspace, lease_id: int, cause: Cause) -> None:
    keys = in_order(space.unpacked_keys_of(lease_id))
    if lease_id in space.packed.lease_counts:
        _end_with_packed(space, lease_id, keys, cause)
        return
    next_index = 0
    for start, stop in _consecutive_ranges(_claimed_among(space, lease_id, keys)):
        space.remove_leased(lease_id, keys[next_index:start], b"", None, cause)
        _return_all(space, keys[start:stop])
        space.meter.spend(stop - start)
        next_index = stop
    space.remove_leased(lease_id, keys[next_index:], b"", None, cause)


def _end_with_packed(space: Keyspace, lease_id: int, keys: list[bytes], cause: Cause) -> None:
    """Return the claims among `keys` one by one, because packed keys may lie between any two."""
    next_index = 0
    low = b""
    for index in _claimed_among(space, lease_id, keys):
        space.remove_leased(lease_id, keys[next_index:index], low, keys[index], cause)
        _return(space, keys[index])
        next_index = index + 1
        low = keys[index]
    space.remove_leased(lease_id, keys[next_index:], low, None, cause)


def _claimed_among(space: Keyspace, lease_id: int, keys: list[bytes]) -> list[int]:
    """Return the positions of the claimed ones among the sorted keys of a lease."""
    origins = space.origins
    if len(keys) <= _BISECTED_SHARE * len(origins):
        return [index for index, key in enumerate(keys) if key in origins]
    claimed = [key for key in origins if space.latest[key].lease == lease_id]
    return sorted([bisect_left(keys, key) for key in claimed])


def _consecutive_ranges(positions: list[int]) -> Iterator[tuple[int, int]]:
    """Yield consecutive positions as [start, stop), at most _PAUSE_KEYS together."""
    start = 0
    for index in range(1, len(positions) + 1):
        if (
            index == len(positions)
            or positions[index] != positions[index - 1] + 1
            or index - start == _PAUSE_KEYS
        ):
            yield positions[start], positions[index - 1] + 1
            start = index


def _return_all(space: Keyspace, keys: list[bytes]) -> None:
    """Return claimed keys in ascending order: together, unless some need another name."""
    origins = [space.origins[key] for key in keys]
    if len(set(origins)) == len(keys) and not space.has_any(origins):
        space.move(keys, origins, 0, Cause.GIVEN_BACK)
    else:
        for key in keys:
            _return(space, key)


def _return(space: Keyspace, key: bytes) -> None:
    origin = space.origins[key]
    before = space.remove(key, Cause.GIVEN_BACK)
    if space.current(origin) is not None:
        origin = _next_free_name(space, origin, before.create_revision)
    revision = space.making
    returned = KeyValue(origin, before.value, revision, revision, 1, 0, before.claims)
    space.write(returned, Cause.GIVEN_BACK)


def _next_free_name(space: Keyspace, origin: bytes, token: int) -> bytes:
    """Return a free name that sorts right after `origin`."""
    while True:
        suffix = b"~%016x" % token
        name = origin[: limits.KEY_BYTES_MAX - len(suffix)] + suffix
        if space.current(name) is None:
            return name
        token += 1
