"""The users and roles used by a node, read from the store."""

from collections.abc import Iterable

import attrs

from coord.auth.permission_set import NOBODY, PermissionSet, permissions_of_roles
from coord.auth.places import PASSWORDS, ROLES, STAMP, TOKENS, USERS
from coord.auth.records import (
    NamedToken,
    Role,
    User,
    Verifier,
    named_tokens,
    roles,
    stamps,
    users,
    verifiers,
)
from coord.auth.scram import unknown_user
from coord.errors import ProtocolError
from coord.protocol.model import KeyValue


@attrs.frozen
class Identity:
    """The user of a log-in; without a name: not logged in."""

    name: str = ""
    edition: int = 0
    address: str = attrs.field(default="", eq=False)
    """Where the client connects from; set only for requests that are audited."""
    token: NamedToken | None = attrs.field(default=None, eq=False, repr=False)
    """The named token of the log-in; only the member with the connection knows it."""


ANONYMOUS = Identity()

EVERYBODY = PermissionSet((), is_root=True)
"""Everybody's permissions while log-ins are not required."""


class Policy:
    """All permissions at one revision. Unreadable records grant nothing."""

    def __init__(self, kvs: Iterable[KeyValue] = ()) -> None:
        """Read the keys from places.STAMP on; without any, everybody may do everything."""
        self.exists = False
        """Whether any user was ever created."""
        self.is_on = False
        """Whether requests need a log-in."""
        self.unreadable: list[bytes] = []
        """Keys with values that this version cannot read."""
        self._users: dict[str, User] = {}
        self._roles: dict[str, Role] = {}
        self._verifiers: dict[str, Verifier] = {}
        self._tokens: dict[str, NamedToken] = {}
        self.secret = b""
        """Random bytes that are stored with the first user or role, and never change."""
        self._permissions: dict[str, PermissionSet] = {}
        for kv in kvs:
            self._take(kv)
        self._unrevoked = frozenset(self._tokens.values())

    def _take(self, kv: KeyValue) -> None:
        key = kv.key
        value = kv.value
        try:
            if key == STAMP:
                self.exists = True
                self.is_on = True  # if it cannot be read
                self.is_on = stamps.decode(value).enabled
            elif key == PASSWORDS:
                self.secret = value
            elif key.startswith(PASSWORDS):
                self._verifiers[key[len(PASSWORDS) :].decode()] = verifiers.decode(value)
            elif key.startswith(ROLES):
                self._roles[key[len(ROLES) :].decode()] = roles.decode(value)
            elif key.startswith(TOKENS):
                self._tokens[key[len(TOKENS) :].decode()] = named_tokens.decode(value)
            elif key.startswith(USERS):
                self._users[key[len(USERS) :].decode()] = users.decode(value)
        except ProtocolError, UnicodeDecodeError:
            self.unreadable.append(key)

    def edition(self, name: str) -> int | None:
        """Return the edition of a user, None if it does not exist."""
        user = self._users.get(name)
        return None if user is None else user.edition

    def roles_of(self, name: str) -> tuple[str, ...]:
        """Return the names of a user's roles."""
        user = self._users.get(name)
        return () if user is None else user.roles

    def knows(self, identity: Identity) -> bool:
        """Whether a log-in is valid: its user is still the same, and its token is not revoked."""
        if identity.token is not None and identity.token not in self._unrevoked:
            return False
        return self.edition(identity.name) == identity.edition

    def token(self, user: str, name: str) -> NamedToken | None:
        """Return a named token; None unless it is valid for this user."""
        token = self._tokens.get(name)
        is_valid = token and (token.user, token.edition) == (user, self.edition(user))
        return token if is_valid else None

    def permissions(self, identity: Identity) -> PermissionSet:
        """Return what a login may do now; nothing if its user was deleted or created again."""
        if not self.is_on:
            return EVERYBODY
        name = identity.name
        user = self._users.get(name)
        if user is None or user.edition != identity.edition:
            return NOBODY
        permissions = self._permissions.get(name)
        if permissions is None:
            permissions = self._permissions[name] = permissions_of_roles(user.roles, self._roles)
        return permissions

    def verifier(self, name: str) -> Verifier:
        """Return the data for checking a password; without one, data that never matches."""
        return self._verifiers.get(name) or unknown_user(self.secret, name)


def requires_log_ins(stamp: bytes) -> bool:
    """Whether a stored stamp requires log-ins; one that cannot be read does."""
    try:
        return stamps.decode(stamp).enabled
    except ProtocolError:
        return True
