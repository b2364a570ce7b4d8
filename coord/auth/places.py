"""The internal keys for users and roles, which other requests cannot reach.

They sort after all other keys. Once there are users, a range that begins before them ends before
them, so "all keys" does not include them.
"""

from msgspec.structs import replace

from coord.protocol.frames import WatchCreate
from coord.protocol.requests import Compare, DeleteRange, Range, Txn, TxnOp

SYSTEM = b"\xff" * 16 + b"coord/"
"""Prefix of the internal keys."""

STAMP = SYSTEM + b"auth"
"""Whether log-ins are required; rewritten with every change of a user or role."""
PASSWORDS = SYSTEM + b"auth/password/"
"""Password data, one key per user, which no request may read; and one without a name, see
Policy.secret.
"""
ROLES = SYSTEM + b"auth/role/"
TOKENS = SYSTEM + b"auth/token/"
USERS = SYSTEM + b"auth/user/"

_FROM_KEY = b"\0"


def user_key(name: str) -> bytes:
    """Return the key of a user's record."""
    return USERS + name.encode()


def role_key(name: str) -> bytes:
    """Return the key of a role's record."""
    return ROLES + name.encode()


def password_key(name: str) -> bytes:
    """Return the key of a user's password data."""
    return PASSWORDS + name.encode()


def token_key(name: str) -> bytes:
    """Return the key of a named token's record."""
    return TOKENS + name.encode()


def is_system(key: bytes) -> bool:
    """Whether a key is internal."""
    return key.startswith(SYSTEM)


def whose(key: bytes) -> str:
    """Describe an internal key without its value, for example "user ann"."""
    kinds = {PASSWORDS: "password of", ROLES: "role", TOKENS: "token", USERS: "user"}
    for place, what in kinds.items():
        if key.startswith(place) and key != place:
            return f"{what} {key.removeprefix(place).decode(errors='backslashreplace')}"
    return ""


def narrowed[Ranged: (Range, DeleteRange, Compare, WatchCreate)](op: Ranged) -> Ranged:
    """Return a range request without the internal keys, unless it begins there."""
    end = op.range_end
    if end and op.key < SYSTEM and (end == _FROM_KEY or end > SYSTEM):
        return replace(op, range_end=SYSTEM)
    return op


def narrowed_txn(txn: Txn) -> Txn:
    """Return a transaction without the internal keys in its ranges, including nested ones."""
    return Txn(
        tuple(narrowed(compare) for compare in txn.compare),
        tuple(narrowed_op(op) for op in txn.success),
        tuple(narrowed_op(op) for op in txn.failure),
    )


def narrowed_op(op: TxnOp) -> TxnOp:
    """Return an operation without the internal keys."""
    if isinstance(op, Range):
        return narrowed(op)
    if isinstance(op, DeleteRange):
        return narrowed(op)
    return narrowed_txn(op) if isinstance(op, Txn) else op
