"""The permissions needed by each kind of request.

Requests without a rule are allowed only for root.

A rule returns the missing permission, such as "read access to 'app/x'", or an empty string. The
check applies to the request as it would be executed: see places.narrowed.
"""

from collections.abc import Callable, Collection
from typing import Any

from coord.auth.permission_set import PermissionSet, sequence_span, span_of
from coord.auth.places import (
    PASSWORDS,
    STAMP,
    SYSTEM,
    is_system,
    narrowed,
)
from coord.protocol.expansion import expand
from coord.protocol.frames import WatchCreate
from coord.protocol.requests import (
    ChangeMembers,
    Claim,
    CloseWriter,
    Compact,
    Compare,
    DeleteRange,
    ForEach,
    GiveBack,
    HashSlice,
    HashState,
    Invalid,
    LeaseGrant,
    LeaseKeepAlive,
    LeaseList,
    LeaseRevoke,
    LeaseTimeToLive,
    ListMembers,
    OpenWriter,
    Put,
    Range,
    ReadLog,
    SetAlarm,
    SnapshotNext,
    Status,
    TransferLeader,
    Txn,
)

KeysOf = Callable[[int], Collection[bytes]]
"""Returns the keys attached to a lease, which the user must be allowed to write."""

_SHOWN_BYTES = 60
_PASSWORDS_END = PASSWORDS[:-1] + b"0"
_HIDDEN = "passwords cannot be read"
_BY_ITSELF = "users and roles are changed by a transaction that also writes the stamp"


def missing(permissions: PermissionSet, op: Any, keys_of: KeysOf) -> str:
    """Return the missing permission for a request; empty if it is allowed.

    Args:
        permissions: the user's.
        op: any request.
        keys_of: returns the keys of a lease.
    """
    if type(op) is Put and not (op.lease or op.prev_kv or op.sequence or op.same_sequence):
        return "" if permissions.may_write(op.key, op.key + b"\0") else _lacks("write", op.key)
    rule = RULES.get(type(op))
    if rule is None:
        return "" if permissions.is_root else f"the role root, for {type(op).__name__}"
    return rule(permissions, op, keys_of)


# --- keys ---------------------------------------------------------------------------------------


def _read(permissions: PermissionSet, key: bytes, range_end: bytes) -> str:
    low, high = span_of(key, range_end)
    if high > PASSWORDS and low < _PASSWORDS_END:
        return _HIDDEN
    return "" if permissions.may_read(low, high) else _lacks("read", key, range_end)


def _write(permissions: PermissionSet, key: bytes, range_end: bytes = b"") -> str:
    low, high = span_of(key, range_end)
    return "" if permissions.may_write(low, high) else _lacks("write", key, range_end)


def _put(permissions: PermissionSet, op: Put, keys_of: KeysOf) -> str:
    if op.sequence or op.same_sequence:
        lacking = "" if permissions.may_append(op.key) else _lacks("write", *sequence_span(op.key))
        if op.claimed_from and not lacking:
            lacking = _write(permissions, *sequence_span(op.claimed_from))
    else:
        lacking = _write(permissions, op.key)
    if op.prev_kv and not lacking:
        lacking = _read(permissions, op.key, b"")
    return lacking or (_lease(permissions, op.lease, keys_of) if op.lease else "")


def _delete(permissions: PermissionSet, op: DeleteRange, _keys_of: KeysOf) -> str:
    op = narrowed(op)
    lacking = _write(permissions, op.key, op.range_end)
    if op.prev_kv and not lacking:
        lacking = _read(permissions, op.key, op.range_end)
    return lacking


def _range(permissions: PermissionSet, op: Any, _keys_of: KeysOf) -> str:
    op = narrowed(op)
    return _read(permissions, op.key, op.range_end)


def _txn(permissions: PermissionSet, op: Txn, keys_of: KeysOf) -> str:
    for compare in op.compare:
        if lacking := _range(permissions, compare, keys_of):
            return lacking
    for step in (*op.success, *op.failure):
        if lacking := missing(permissions, step, keys_of):
            return lacking
    return ""


def _for_each(permissions: PermissionSet, op: ForEach, keys_of: KeysOf) -> str:
    return "" if permissions.is_root else _txn(permissions, expand(op), keys_of)


def _claim(permissions: PermissionSet, op: Claim, keys_of: KeysOf) -> str:
    for prefix in (op.source, op.target):
        if SYSTEM.startswith(prefix):
            return f"a longer prefix than {_shown(prefix)}"
        if lacking := _write(permissions, prefix, _end(prefix)):
            return lacking
    return _read(permissions, op.source, _end(op.source)) or _lease(permissions, op.lease, keys_of)


def _give_back(permissions: PermissionSet, op: GiveBack, _keys_of: KeysOf) -> str:
    return _write(permissions, op.key)


# --- leases and the rest ------------------------------------------------------------------------


def _lease(permissions: PermissionSet, lease: int, keys_of: KeysOf) -> str:
    """Ending a lease deletes its keys, so the user must be allowed to write all of them."""
    if permissions.is_root:
        return ""
    for key in keys_of(lease):
        if lacking := _write(permissions, key):
            if _read(permissions, key, b""):  # the request did not name it, so the refusal must not
                return "write access to all keys of the lease"
            return f"{lacking}, which is attached to the same lease"
    return ""


def _revoke(permissions: PermissionSet, op: LeaseRevoke, keys_of: KeysOf) -> str:
    return _anything(permissions, op, keys_of) or _lease(permissions, op.lease, keys_of)


def _time_to_live(permissions: PermissionSet, op: LeaseTimeToLive, keys_of: KeysOf) -> str:
    if op.keys and not permissions.is_root:
        for key in keys_of(op.lease):
            if _read(permissions, key, b""):
                return "read access to all keys of the lease"
    return _anything(permissions, op, keys_of)


def _anything(permissions: PermissionSet, _op: object, _keys_of: KeysOf) -> str:
    """Allow every user who has a role."""
    return "" if permissions.is_any else "a role"


def _all_keys(permissions: PermissionSet, _op: object, _keys_of: KeysOf) -> str:
    return "" if permissions.may_read(b"", SYSTEM) else "read access to all keys"


def _hash_slice(permissions: PermissionSet, op: HashSlice, keys_of: KeysOf) -> str:
    rule = _anything if op.sealed else _all_keys
    return rule(permissions, op, keys_of)


def _root(permissions: PermissionSet, op: object, _keys_of: KeysOf) -> str:
    return "" if permissions.is_root else f"the role root, for {type(op).__name__}"


def _nothing(_permissions: PermissionSet, _op: object, _keys_of: KeysOf) -> str:
    """Require no permission at all."""
    return ""


RULES: dict[type, Callable[[PermissionSet, Any, KeysOf], str]] = {
    Put: _put,
    DeleteRange: _delete,
    Range: _range,
    Compare: _range,
    WatchCreate: _range,
    Txn: _txn,
    ForEach: _for_each,
    Claim: _claim,
    GiveBack: _give_back,
    LeaseRevoke: _revoke,
    LeaseTimeToLive: _time_to_live,
    LeaseGrant: _anything,
    LeaseKeepAlive: _anything,
    OpenWriter: _nothing,  # otherwise, the reason could not be reported
    CloseWriter: _nothing,
    Status: _anything,
    ListMembers: _anything,
    LeaseList: _all_keys,
    HashState: _all_keys,
    HashSlice: _hash_slice,
    Compact: _root,
    SetAlarm: _root,
    SnapshotNext: _root,
    ReadLog: _root,
    TransferLeader: _root,
    ChangeMembers: _root,
    Invalid: _nothing,  # a placeholder that only contains an error
}


# --- changes of users and roles -----------------------------------------------------------------


def touches_system(op: Any) -> bool:
    """Whether a write affects an internal key."""
    if isinstance(op, Txn):
        return any(map(touches_system, (*op.success, *op.failure)))
    if isinstance(op, Put | DeleteRange | GiveBack):
        return is_system(op.key) or (isinstance(op, Put) and is_system(op.claimed_from))
    return isinstance(op, Claim) and (is_system(op.source) or is_system(op.target))


def wrong_change(op: Any) -> str:
    """Return why a write of internal keys is not allowed; empty if it is.

    The change must also write the key STAMP, which tells every node to reload users and roles.
    """
    if not touches_system(op):
        return ""
    if not isinstance(op, Txn) or any(map(touches_system, op.failure)):
        return _BY_ITSELF
    for step in op.success:
        if touches_system(step) and not isinstance(step, Put | DeleteRange):
            return _BY_ITSELF
        if isinstance(step, Put) and is_system(step.key) and (step.sequence or step.lease):
            return _BY_ITSELF
        if isinstance(step, Put | DeleteRange) and step.prev_kv and is_system(step.key):
            return _HIDDEN
    is_stamped = any(isinstance(step, Put) and step.key == STAMP for step in op.success)
    return "" if is_stamped else _BY_ITSELF


# --- messages -----------------------------------------------------------------------------------


def _end(prefix: bytes) -> bytes:
    """Return the range end that covers all keys with this prefix."""
    stem = prefix.rstrip(b"\xff")
    return stem[:-1] + bytes((stem[-1] + 1,)) if stem else b"\0"


def _lacks(verb: str, key: bytes, range_end: bytes = b"") -> str:
    if is_system(key):
        return f"the role root, to {verb} users and roles"
    if not range_end:
        return f"{verb} access to {_shown(key)}"
    if range_end == _end(key):
        return f"{verb} access to the prefix {_shown(key)}"
    return f"{verb} access to the range from {_shown(key)} to {_shown(range_end)}"


def _shown(key: bytes) -> str:
    text = key[:_SHOWN_BYTES].decode(errors="backslashreplace")
    return repr(text + ("…" if len(key) > _SHOWN_BYTES else ""))
