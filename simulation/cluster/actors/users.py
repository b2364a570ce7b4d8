"""Users for a cluster under test, with passwords that are fast to hash."""

import functools

from coord.auth import scram
from coord.auth.changes import change
from coord.auth.places import PASSWORDS, STAMP, password_key, role_key, user_key
from coord.auth.records import ROOT, Permission, Role, Stamp, User, roles, users, verifiers
from coord.client.blocking import Client
from coord.errors import ErrorCode, Refused
from coord.protocol.requests import DeleteRange, Put, Txn
from coord.testing.local_cluster import wait_for

ITERATIONS = 4096
ROOT_PASSWORD = "root's own"


def password_of(name: str) -> str:
    """Return the password of a user in the simulator."""
    return f"{name}'s own"


@functools.cache
def hashed(password: str, salt: bytes, iterations: int) -> bytes:
    """Return scram.salted(), cached, because unknown users cost as much as known ones."""
    return scram.salted(password, salt, iterations)


def verifier_op(name: str, password: str, salt: bytes) -> Put:
    """Return the credentials of a user with a password."""
    salted = hashed(password, salt, ITERATIONS)
    kept = scram.verifier(salted, salt, ITERATIONS)
    return Put(password_key(name), verifiers.encode(kept))


def user_ops(
    name: str, password: str, *permissions: Permission, edition: int = 1, salt: bytes = bytes(16)
) -> tuple[Put | DeleteRange, ...]:
    """Return the operations that create or replace a user, with a role of the same name.

    Args:
        name: name of the user; "root" has all permissions.
        password: its password.
        permissions: those of the role.
        edition: a different one ends earlier log-ins.
        salt: salt of the password.
    """
    return (
        Put(user_key(name), users.encode(User((name,), edition))),
        verifier_op(name, password, salt),
        *(() if name == ROOT else (Put(role_key(name), roles.encode(Role.of(permissions))),)),
    )


def users_on(seen_revision: int = 0, *ops: Put | DeleteRange) -> Txn:
    """Return the operations that create root and other users, and require log-ins from then on."""
    secret = Put(PASSWORDS, b"secret of a test")
    return change(seen_revision, Stamp(True), secret, *user_ops(ROOT, ROOT_PASSWORD), *ops)


def apply_change(client: Client, txn: Txn) -> None:
    """Send a change of users; repeat it while the leader has not heard from all members yet."""

    def is_done() -> bool:
        try:
            return client.txn(txn.compare, txn.success, txn.failure).succeeded
        except Refused as error:
            if error.code is not ErrorCode.MEMBERS_TOO_OLD:
                raise
            return False

    wait_for(is_done, 15.0, lambda: "the leader has not heard from every member")


def users_off(seen_revision: int) -> Txn:
    """Return the operations that end the need to log in."""
    return change(seen_revision, Stamp(False))


__all__ = ["ROOT_PASSWORD", "STAMP", "apply_change", "user_ops", "users_off", "users_on"]
