"""The stored records of users and roles, each the value of one key.

New fields are only added at the end, with a default, because members of several versions read them.
"""

import shlex
from collections.abc import Iterable
from enum import IntEnum

import msgspec

from coord.protocol.codec import Codec

ROOT = "root"
"""The role that permits everything, and the user that is needed before log-ins can be required."""


class Access(IntEnum):
    """The kinds of permissions, with etcd's numbers."""

    READ = 0
    WRITE = 1
    READWRITE = 2


class Permission(msgspec.Struct, frozen=True, array_like=True):
    r"""Access to one key, or to those of [key, range_end); b"\0" there means "from key on".

    A `pattern` narrows it to requests for single keys that match as a whole, where `*` stands for
    any bytes but `/`. A sequenced put is matched without its number.
    """

    access: Access
    key: bytes
    range_end: bytes = b""
    pattern: bytes = b""

    @property
    def place(self) -> tuple[bytes, bytes, bytes]:
        """What identifies it in a role; a grant for the same place replaces it."""
        return self.key, self.range_end, self.pattern


class RoleRecipe(msgspec.Struct, frozen=True, omit_defaults=True):
    """How a ready-made role was made, so that a later version can make it again.

    Members do not act on it; see `coord.workers.roles.renewal`.

    Attributes:
        kind, space, queues, schedules, isolated: the options of `coord role add --like`.
        version: the version of coord that has last applied it.
        granted: the permissions that were added by hand.
        revoked: the permissions of the recipe that were removed or replaced by hand.
    """

    kind: str
    space: bytes
    queues: tuple[str, ...] = ()
    schedules: tuple[str, ...] = ()
    isolated: bool = False
    version: str = ""
    granted: tuple[Permission, ...] = ()
    revoked: tuple[Permission, ...] = ()

    @property
    def options(self) -> str:
        """It as the options of `coord role add`."""
        words = ["--like", self.kind, "--space", self.space.decode(errors="backslashreplace")]
        words += [*("--queue", queue) for queue in self.queues]
        words += [*("--schedule", name) for name in self.schedules]
        if self.kind == "enqueuer" and self.queues:
            words.append("--isolated" if self.isolated else "--no-isolated")
        return shlex.join(words)


class Role(msgspec.Struct, frozen=True, array_like=True):
    """The permissions of a role.

    Those with a pattern are kept apart, so that an older version, which would take them for their
    whole range, does not see them.
    """

    permissions: tuple[Permission, ...] = ()
    patterned: tuple[Permission, ...] = ()
    recipe: RoleRecipe | None = None

    @classmethod
    def of(cls, permissions: Iterable[Permission], recipe: RoleRecipe | None = None) -> Role:
        """Return the role with these permissions."""
        given = sorted(permissions, key=lambda permission: permission.place)
        plain = tuple(permission for permission in given if not permission.pattern)
        return cls(plain, tuple(permission for permission in given if permission.pattern), recipe)

    def edited(self, place: tuple[bytes, bytes, bytes], *given: Permission) -> Role:
        """Return it with other permissions for one place, and with that noted in its recipe."""
        permissions = (
            *(permission for permission in self.granted if permission.place != place),
            *given,
        )
        if (recipe := self.recipe) is None:
            return Role.of(permissions)
        ready_made = [permission for permission in self.granted if permission not in recipe.granted]
        original = [
            permission for permission in (*ready_made, *recipe.revoked) if permission.place == place
        ]
        granted = [permission for permission in recipe.granted if permission.place != place]
        revoked = [permission for permission in recipe.revoked if permission.place != place]
        if list(given) != original:
            granted = [*granted, *given]
            revoked = [*revoked, *original]
        recipe = msgspec.structs.replace(recipe, granted=tuple(granted), revoked=tuple(revoked))
        return Role.of(permissions, recipe)

    @property
    def granted(self) -> tuple[Permission, ...]:
        """The permissions of both kinds."""
        return self.permissions + self.patterned


class User(msgspec.Struct, frozen=True, array_like=True):
    """A person or program that may log in.

    `edition` gets a new random value when the user is created and when the password changes, which
    ends earlier log-ins.
    """

    roles: tuple[str, ...] = ()
    edition: int = 0


class Verifier(msgspec.Struct, frozen=True, array_like=True):
    """The data for checking a password; it does not allow to log in. See coord.auth.scram."""

    salt: bytes
    iterations: int
    stored_key: bytes
    server_key: bytes


class NamedToken(msgspec.Struct, frozen=True, array_like=True):
    """A token that logs in as `user` for as long as that has this `edition`."""

    user: str
    edition: int
    verifier: Verifier


class Stamp(msgspec.Struct, frozen=True, array_like=True):
    """Whether requests need a log-in."""

    enabled: bool = False


roles: Codec[Role] = Codec(Role)
users: Codec[User] = Codec(User)
verifiers: Codec[Verifier] = Codec(Verifier)
stamps: Codec[Stamp] = Codec(Stamp)
named_tokens: Codec[NamedToken] = Codec(NamedToken)
