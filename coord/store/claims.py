"""Claims: keys that are renamed under a lease, and return when the lease ends.

The store remembers the original name of a claimed key. The key stays claimed through puts that keep
its lease. A put with another lease or none ends the claim, and the key becomes an ordinary one. A
delete also ends it: the work is done. Otherwise the key returns when the lease ends, with its
current value, its count of claims, and no lease.

A claimed key cannot be claimed again. A returning key never overwrites another one. If its original
name is in use, "~" and its claim's revision in 16 hex digits are appended, which sorts right after
that name.
"""

from bisect import bisect_left

from coord.errors import ErrorCode
from coord.protocol import limits
from coord.protocol.model import Cause, KeyValue
from coord.protocol.requests import Claim, ClaimReply, GiveBack, GiveBackReply
from coord.store.keyspace import Keyspace
from coord.store.lease_keys import in_order
from coord.store.rejection import Rejection
from coord.store.scan import next_bytes
from coord.store.spans import high_of, prefix_end

_SAFE_KEYS = 16  # so few claimed keys always fit into one answer
_PAUSE_KEYS = 4096  # claimed keys of an ending lease returned between two pauses
_BLOCK_KEYS = 256  # number of keys to check at a time, if the first ones were not all free


assert _SAFE_KEYS * (limits.KEY_BYTES_MAX + limits.VALUE_BYTES_MAX) <= limits.REPLY_BYTES_MAX


def claim(space: Keyspace, op: Claim) -> ClaimReply:
    """Move the first free keys of a prefix to another prefix, under a lease.

    Skipped are keys written by the same transaction, keys already claimed, and keys whose target
    exists or would have too long a name.

    Raises:
        Rejection: the lease does not exist or is full.
    """
    if op.lease not in space.leases.table:
        raise Rejection(ErrorCode.LEASE_NOT_FOUND, f"lease {op.lease}")
    revision = space.making
    taken: list[KeyValue] = []
    for source in _free_keys(space, op):
        before = space.remove(source, Cause.CLAIMED)
        target = op.target + source[len(op.source) :]
        made = KeyValue(
            target, before.value, revision, revision, 1, op.lease, before.claims + 1
        )  # fmt: skip
        space.write(made, Cause.CLAIMED, origin=source)
        taken.append(made)
    return ClaimReply(space.shown_revision, tuple(taken))


def _free_keys(space: Keyspace, op: Claim) -> list[bytes]:
    """Return the first keys of the source prefix that can be claimed, in order.

    There are fewer than requested if all of them would not fit into one answer.
    """
    free: list[bytes] = []
    low, high, want = op.source, high_of(prefix_end(op.source)), op.limit
    while True:
        keys = space.live.slice(low, high, want)
        free += [key for key in keys if _is_free(space, op, key)]
        if len(keys) < want or len(free) >= op.limit:
            return _fitting(space, free[: op.limit])
        low, want = next_bytes(keys[-1]), max(op.limit, _BLOCK_KEYS)


def _fitting(space: Keyspace, keys: list[bytes]) -> list[bytes]:
    if len(keys) <= _SAFE_KEYS:
        return keys
    left_bytes = limits.REPLY_BYTES_MAX
    for at, key in enumerate(keys):
        left_bytes -= limits.KEY_BYTES_MAX + len(space.latest[key].value)
        if left_bytes < 0:
            return keys[:at]
    return keys


def _is_free(space: Keyspace, op: Claim, key: bytes) -> bool:
    target = op.target + key[len(op.source) :]
    return (
        space.current(target) is None
        and key not in space.origins
        and space.latest[key].mod_revision != space.making
        and len(target) <= limits.KEY_BYTES_MAX
    )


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
    keys = in_order(space.keys_of(lease_id))
    begin = 0
    for number, at in enumerate(_claimed_among(space, lease_id, keys), 1):
        if number % _PAUSE_KEYS == 0:
            space.pause()
        if begin < at:
            space.remove_all(keys[begin:at], cause)
        _return(space, keys[at])
        begin = at + 1
    space.remove_all(keys[begin:] if begin else keys, cause)
    space.leases.drop(lease_id)


def _claimed_among(space: Keyspace, lease_id: int, keys: list[bytes]) -> list[int]:
    """Return the positions of the claimed ones among the sorted keys of a lease."""
    origins = space.origins
    if len(keys) <= len(origins):
        return [at for at, key in enumerate(keys) if key in origins]
    claimed = [key for key in origins if space.latest[key].lease == lease_id]
    return sorted([bisect_left(keys, key) for key in claimed])


def _return(space: Keyspace, key: bytes) -> None:
    origin = space.origins[key]
    before = space.remove(key, Cause.GIVEN_BACK)
    if space.current(origin) is not None:
        origin = _beside(space, origin, before.create_revision)
    revision = space.making
    back = KeyValue(origin, before.value, revision, revision, 1, 0, before.claims)
    space.write(back, Cause.GIVEN_BACK)


def _beside(space: Keyspace, origin: bytes, token: int) -> bytes:
    """Return a free name that sorts right after `origin`."""
    while True:
        suffix = b"~%016x" % token
        name = origin[: limits.KEY_BYTES_MAX - len(suffix)] + suffix
        if space.current(name) is None:
            return name
        token += 1
