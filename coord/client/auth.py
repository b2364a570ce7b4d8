"""`client.auth`: manages users, roles and permissions.

Each change is one transaction on keys that only these calls write (coord.auth.places), and is
repeated after a conflict. The rules are those of etcd: before log-ins can be required, the user
root with the role root must exist, and it cannot be removed while they are.
"""

import asyncio
import secrets
from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import Protocol, cast

import attrs
import msgspec
from msgspec.structs import replace

from coord.auth import scram
from coord.auth.changes import change
from coord.auth.names import normal_name
from coord.auth.places import (
    PASSWORDS,
    ROLES,
    STAMP,
    SYSTEM,
    TOKENS,
    USERS,
    password_key,
    role_key,
    token_key,
    user_key,
)
from coord.auth.records import (
    ROOT,
    Access,
    NamedToken,
    Permission,
    Role,
    RoleRecipe,
    Stamp,
    User,
    named_tokens,
    roles,
    stamps,
    users,
    verifiers,
)
from coord.auth.tokens import issue_named
from coord.client import ops
from coord.client.ops import Text
from coord.client.passwords import iterations_for
from coord.errors import ErrorCode, Refused, error_from
from coord.protocol import limits
from coord.protocol.model import KeyValue
from coord.protocol.requests import (
    Compare,
    DeleteRange,
    Put,
    Range,
    RangeReply,
    Txn,
    TxnOp,
    TxnReply,
)

TRIES_MAX = 100  # retries after conflicts
_MEET_S = 3.0  # every member introduces itself to the others once a second
_MEET_PAUSE_S = 0.2
SECRET_BYTES = 32
TOKENS_MAX = 1_000  # members read all of them after each change
_STRIPPED_AT_ONCE = limits.TXN_OPS_MAX - 2  # users that lose a role in one transaction
_ACCESS = {access.name.lower(): access for access in Access}

_PROVE = "to enable authentication, you must be logged in as root; nothing was changed"

Edits = list[Put | DeleteRange]


class Transactions(Protocol):
    """The methods of a client that are used here."""

    async def txn(
        self,
        compare: Iterable[Compare] = (),
        success: Iterable[TxnOp] = (),
        failure: Iterable[TxnOp] = (),
    ) -> TxnReply:
        """See `coord.aio.Client.txn`."""
        ...

    async def get(self, key: Text) -> RangeReply:
        """See `coord.aio.Client.get`."""
        ...


@attrs.frozen
class AuthStatus:
    """Whether login is required, and the revision of the last change to users and roles."""

    enabled: bool
    revision: int


@attrs.frozen
class UserInfo:
    """A user and the names of its roles."""

    name: str
    roles: tuple[str, ...]


@attrs.frozen
class RoleInfo:
    """A role and its permissions.

    The role `root` permits everything. For a built-in role, `recipe` records how its permissions
    were generated.
    """

    name: str
    permissions: tuple[Permission, ...]
    recipe: RoleRecipe | None = None


@attrs.frozen
class TokenInfo:
    """A named token; it is no longer valid if its user was removed or has a new password."""

    name: str
    user: str
    is_valid: bool


class _Seen(msgspec.Struct, frozen=True):
    """The stored state on which a change is based."""

    revision: int
    stamp: Stamp
    replies: Sequence[RangeReply]

    def first(self, at: int) -> KeyValue | None:
        """Return the key found by a read."""
        return self.replies[at].kvs[0] if self.replies[at].kvs else None


class Auth:
    """Manages the users and roles of a cluster. Available as `client.auth`.

    User and role names have 1 to 128 characters. A cluster can have up to 10,000 users and roles in
    total. While authentication is enabled, you need the role root to change or list them, but every
    user can read their own record. Changes take effect immediately, including on open connections
    and watches.

    Any change can raise:

    * Refused: USER_NOT_FOUND, ROLE_NOT_FOUND and similar codes; PERMISSION_DENIED without the role
      root,
    * Misuse: an invalid name,
    * MaybeDone, if the answer was lost: check before you retry.
    """

    def __init__(self, client: Transactions, prove: Callable[[], Awaitable[str]]) -> None:
        """Use the given client; `prove` logs in and returns the user, or "" without one."""
        self._client = client
        self._prove = prove

    # --- users ---

    async def add_user(self, name: str, password: str | None, roles: Iterable[str] = ()) -> None:
        """Create a user.

        Args:
            name: 1 to 128 characters; a certificate with this common name also logs this user in.
            password: None for a user that logs in only with a certificate.
            roles: initial roles.

        Raises:
            Refused: USER_EXISTS, ROLE_NOT_FOUND.
        """
        name = normal_name("user", name)
        given = tuple(sorted({normal_name("role", role) for role in roles}))
        edits = await _password_edits(name, password)

        def added(seen: _Seen) -> Edits:
            if seen.first(2) is not None:
                raise error_from(ErrorCode.USER_EXISTS, name)
            _check_count(seen)
            for at, role in enumerate(given, 3):
                _check_role(role, seen.first(at))
            return [*edits, Put(user_key(name), users.encode(User(given, new_edition())))]

        await self._change([*_COUNTS, Range(user_key(name)), *map(_role_read, given)], added)

    async def set_password(self, name: str, password: str | None) -> None:
        """Change a user's password, and log the user out.

        With None, the user can log in only with a certificate.

        Raises:
            Refused: USER_NOT_FOUND; LOCK_OUT if you remove root's password while authentication is
                enabled.
        """
        name = normal_name("user", name)
        edits = await _password_edits(name, password)

        def changed(seen: _Seen) -> Edits:
            if password is None:
                _protect_root(
                    seen, name == ROOT, "root needs a password while authentication is enabled"
                )
            user = replace(_user(name, seen.first(0)), edition=new_edition())
            return [*edits, Put(user_key(name), users.encode(user))]

        await self._change([Range(user_key(name))], changed)

    async def remove_user(self, name: str) -> None:
        """Delete a user and log it out.

        Raises:
            Refused: USER_NOT_FOUND; LOCK_OUT for root while authentication is enabled.
        """
        name = normal_name("user", name)

        def removed(seen: _Seen) -> Edits:
            _protect_root(
                seen, name == ROOT, "root cannot be deleted while authentication is enabled"
            )
            _user(name, seen.first(0))
            return [DeleteRange(user_key(name)), DeleteRange(password_key(name))]

        await self._change([Range(user_key(name))], removed)

    async def grant_role(self, user: str, role: str) -> None:
        """Grant a role to a user; no effect if the user already has it.

        Raises:
            Refused: USER_NOT_FOUND, ROLE_NOT_FOUND.
        """
        user = normal_name("user", user)
        role = normal_name("role", role)

        def granted(seen: _Seen) -> Edits:
            user_record = _user(user, seen.first(0))
            _check_role(role, seen.first(1))
            if role in user_record.roles:
                return []
            user_record = replace(user_record, roles=tuple(sorted((*user_record.roles, role))))
            return [Put(user_key(user), users.encode(user_record))]

        await self._change([Range(user_key(user)), _role_read(role)], granted)

    async def revoke_role(self, user: str, role: str) -> None:
        """Revoke a role from a user.

        Raises:
            Refused: USER_NOT_FOUND, ROLE_NOT_GRANTED; LOCK_OUT if you revoke the role root from the
                user root while authentication is enabled.
        """
        user = normal_name("user", user)
        role = normal_name("role", role)

        def revoked(seen: _Seen) -> Edits:
            _protect_root(
                seen,
                user == role == ROOT,
                "root needs the role root while authentication is enabled",
            )
            user_record = _user(user, seen.first(0))
            if role not in user_record.roles:
                raise error_from(ErrorCode.ROLE_NOT_GRANTED, f"{user} does not have {role}")
            return [_without(role, user_key(user), user_record)]

        await self._change([Range(user_key(user))], revoked)

    async def users(self) -> tuple[UserInfo, ...]:
        """Return all users, sorted by name."""
        (reply,) = await self._read([ops.get(USERS, prefix=True)])
        return tuple(
            UserInfo(kv.key.removeprefix(USERS).decode(), users.decode(kv.value).roles)
            for kv in reply.kvs
        )

    async def user(self, name: str) -> UserInfo:
        """Return one user.

        Raises Refused (USER_NOT_FOUND) if the user does not exist.
        """
        name = normal_name("user", name)
        reply = await self._client.get(user_key(name))
        return UserInfo(name, _user(name, reply.kvs[0] if reply.kvs else None).roles)

    # --- named tokens ---

    async def add_token(self, name: str, user: str) -> str:
        """Create a token that logs in as a user, and return it. The cluster stores only its hash.

        It is valid until it is revoked, or its user is removed or gets a new password.

        Raises:
            Refused: USER_NOT_FOUND; the name is taken, or there are 1,000 tokens.
        """
        name = normal_name("token", name)
        user = normal_name("user", user)
        token, verifier = issue_named(user, name, secrets.token_bytes(SECRET_BYTES))

        def added(seen: _Seen) -> Edits:
            record = NamedToken(user, _user(user, seen.first(0)).edition, verifier)
            if seen.first(1) is not None:
                raise Refused(f"token {name!r} exists; revoke it, or choose another name")
            if seen.replies[2].count >= TOKENS_MAX:
                raise Refused(
                    f"the limit of {TOKENS_MAX} tokens has been reached; revoke some first"
                )
            return [Put(token_key(name), named_tokens.encode(record))]

        count = ops.get(TOKENS, prefix=True, count_only=True)
        await self._change([Range(user_key(user)), Range(token_key(name)), count], added)
        return token.text

    async def revoke_token(self, name: str) -> None:
        """Delete a named token, and log out the clients that use it.

        Raises:
            Refused: there is no token of this name.
        """
        name = normal_name("token", name)

        def revoked(seen: _Seen) -> Edits:
            if seen.first(0) is None:
                raise Refused(f"there is no token {name!r}; see `coord token list`")
            return [DeleteRange(token_key(name))]

        await self._change([Range(token_key(name))], revoked)

    async def tokens(self) -> tuple[TokenInfo, ...]:
        """Return all named tokens sorted by name, without their secrets."""
        stored, owners = await self._read([ops.get(at, prefix=True) for at in (TOKENS, USERS)])
        editions = {kv.key: users.decode(kv.value).edition for kv in owners.kvs}
        tokens_by_name = {
            kv.key.removeprefix(TOKENS): named_tokens.decode(kv.value) for kv in stored.kvs
        }
        return tuple(
            TokenInfo(
                name.decode(), token.user, editions.get(user_key(token.user)) == token.edition
            )
            for name, token in tokens_by_name.items()
        )

    # --- roles ---

    async def add_role(
        self,
        name: str,
        permissions: Iterable[Permission] = (),
        *,
        replace: bool = False,
        recipe: RoleRecipe | None = None,
    ) -> None:
        """Create a role.

        Args:
            name: 1 to 128 characters.
            permissions: initial permissions; see `permission`.
            replace: if the role exists, give it exactly these permissions; its users keep it.
            recipe: how the permissions were generated; used by `coord role renew`.

        Raises:
            Refused: ROLE_EXISTS.
        """
        name = normal_name("role", name)
        given = Role.of(permissions, recipe)

        def added(seen: _Seen) -> Edits:
            if seen.first(2) is None:
                _check_count(seen)
            elif not replace:
                raise error_from(ErrorCode.ROLE_EXISTS, name)
            return [Put(role_key(name), roles.encode(given))]

        await self._change([*_COUNTS, _role_read(name)], added)

    async def update_role(self, name: str, update: Callable[[RoleInfo], RoleInfo]) -> None:
        """Give a role the permissions and the recipe that `update` returns for it.

        If users or roles change meanwhile, `update` is called again, so no change is lost.

        Raises:
            Refused: ROLE_NOT_FOUND.
        """
        name = normal_name("role", name)

        def updated(seen: _Seen) -> Edits:
            role_record = _role(name, seen.first(0))
            wanted = update(RoleInfo(name, role_record.granted, role_record.recipe))
            after = Role.of(wanted.permissions, wanted.recipe)
            return [] if after == role_record else [Put(role_key(name), roles.encode(after))]

        await self._change([_role_read(name)], updated)

    async def remove_role(self, name: str) -> None:
        """Delete a role, and revoke it from all users.

        With more than a thousand users, this takes several transactions; the role itself is deleted
        last.

        Raises:
            Refused: ROLE_NOT_FOUND; LOCK_OUT for root while authentication is enabled.
        """
        name = normal_name("role", name)
        left = True

        def removed(seen: _Seen) -> Edits:
            nonlocal left
            _protect_root(
                seen,
                name == ROOT,
                "the role root cannot be deleted while authentication is enabled",
            )
            if seen.first(0) is None:
                raise error_from(ErrorCode.ROLE_NOT_FOUND, name)
            user_records = [(kv.key, users.decode(kv.value)) for kv in seen.replies[1].kvs]
            losing: Edits = [
                _without(name, key, user) for key, user in user_records if name in user.roles
            ]
            left = len(losing) > _STRIPPED_AT_ONCE
            return losing[:_STRIPPED_AT_ONCE] if left else [*losing, DeleteRange(role_key(name))]

        while left:
            await self._change([_role_read(name), ops.get(USERS, prefix=True)], removed)

    async def grant_permission(
        self,
        role: str,
        access: str | Access,
        key: Text,
        *,
        range_end: Text | None = None,
        prefix: bool = False,
        from_key: bool = False,
        pattern: Text = b"",
    ) -> None:
        """Set the permission of a role for a key or a range.

        Args:
            role: its name.
            access: "read", "write" or "readwrite".
            key: the key, or the start of the range; see `coord.aio.Client.get`.
            range_end: as in `get`.
            prefix: as in `get`.
            from_key: as in `get`.
            pattern: allow only requests for single keys of the range that match it as a whole;
                `*` matches any bytes except `/`.

        Raises:
            Refused: ROLE_NOT_FOUND.
        """
        role = normal_name("role", role)
        given = permission(
            access, key, range_end=range_end, prefix=prefix, from_key=from_key, pattern=pattern
        )

        def granted(seen: _Seen) -> Edits:
            role_record = _role(role, seen.first(0))
            after = role_record.edited(given.place, given)
            return [] if after == role_record else [Put(role_key(role), roles.encode(after))]

        await self._change([_role_read(role)], granted)

    async def revoke_permission(
        self,
        role: str,
        key: Text,
        *,
        range_end: Text | None = None,
        prefix: bool = False,
        from_key: bool = False,
        pattern: Text = b"",
    ) -> None:
        """Revoke a permission, identified by its key or range and its pattern as granted.

        Raises:
            Refused: ROLE_NOT_FOUND, PERMISSION_NOT_GRANTED.
        """
        role = normal_name("role", role)
        place = (*ops.key_range(key, range_end, prefix, from_key), _pattern(pattern))

        def revoked(seen: _Seen) -> Edits:
            role_record = _role(role, seen.first(0))
            if all(permission.place != place for permission in role_record.granted):
                raise error_from(ErrorCode.PERMISSION_NOT_GRANTED, role)
            return [Put(role_key(role), roles.encode(role_record.edited(place)))]

        await self._change([_role_read(role)], revoked)

    async def roles(self) -> tuple[RoleInfo, ...]:
        """Return all roles sorted by name, including root, which always exists."""
        (reply,) = await self._read([ops.get(ROLES, prefix=True)])
        kvs_by_name = {kv.key.removeprefix(ROLES).decode(): kv for kv in reply.kvs}
        return tuple(_info(name, kv) for name, kv in kvs_by_name.items())

    async def role(self, name: str) -> RoleInfo:
        """Return one role. Raises Refused (ROLE_NOT_FOUND) if it does not exist."""
        name = normal_name("role", name)
        reply = await self._client.get(role_key(name))
        return _info(name, reply.kvs[0] if reply.kvs else None)

    async def permissions(self, user: str) -> tuple[Permission, ...]:
        """Return the permissions of all roles of a user.

        Raises Refused (USER_NOT_FOUND) if the user does not exist.
        """
        permissions: list[Permission] = []
        for name in (await self.user(user)).roles:
            kvs = (await self._client.get(role_key(name))).kvs
            if kvs or name == ROOT:  # a deleted role allows nothing
                permissions += _info(name, kvs[0] if kvs else None).permissions
        return tuple(permissions)

    # --- log-ins ---

    async def enable(self) -> None:
        """Require all clients to log in.

        To avoid locking everybody out, this client must itself be logged in with the role root, by
        password or certificate.

        Raises:
            Refused: ROOT_NOT_FOUND, ROOT_NOT_READY; LOCK_OUT if this client does not have the role
                root.
        """
        await self._change([Range(user_key(ROOT))], _check_root)
        caller = await self._log_in()

        def enabled(seen: _Seen) -> Edits | None:
            _check_root(seen)
            own = seen.first(1)
            if not caller or own is None or ROOT not in users.decode(own.value).roles:
                raise error_from(ErrorCode.LOCK_OUT, _PROVE)
            return None if seen.stamp.enabled else []

        reads = [Range(user_key(ROOT)), Range(user_key(caller or ROOT))]
        await self._change(reads, enabled, Stamp(True))

    async def _log_in(self) -> str:
        try:
            return await self._prove()
        except Refused as error:
            if error.code is not ErrorCode.LOG_IN_NEEDED:
                raise
            _, _, how = str(error).partition(": ")
            raise error_from(ErrorCode.LOCK_OUT, f"{_PROVE}: {how}") from None

    async def disable(self) -> None:
        """Stop requiring login, which gives every client full access. Users and roles are kept."""
        await self._change([], lambda seen: [] if seen.stamp.enabled else None, Stamp(False))

    async def status(self) -> AuthStatus:
        """Return whether login is required."""
        reply = await self._client.get(STAMP)
        if not reply.kvs:
            return AuthStatus(False, 0)
        return AuthStatus(stamps.decode(reply.kvs[0].value).enabled, reply.kvs[0].mod_revision)

    # --- how ---

    async def _read(self, reads: Iterable[Range]) -> Sequence[RangeReply]:
        reply = await self._client.txn(success=reads)
        return cast("Sequence[RangeReply]", reply.replies)

    async def _change(
        self,
        reads: Sequence[Range],
        decide: Callable[[_Seen], Edits | None],
        stamp: Stamp | None = None,
    ) -> None:
        """Read, decide and write; repeat after a conflict.

        Args:
            reads: the keys that the decision needs.
            decide: returns the keys to write and delete; None for no change.
            stamp: new value of the stamp; None: unchanged.
        """
        for _ in range(TRIES_MAX):
            stamped, *replies = await self._read([Range(STAMP), *reads])
            revision = stamped.kvs[0].mod_revision if stamped.kvs else 0
            now = stamps.decode(stamped.kvs[0].value) if stamped.kvs else Stamp()
            edits = decide(_Seen(revision, now, replies))
            if edits is None or (not edits and stamp is None):
                return
            if not revision:
                edits.append(Put(PASSWORDS, secrets.token_bytes(SECRET_BYTES)))
            request = change(revision, stamp or now, *edits)
            if await self._write(request):
                return
        detail = "other clients kept changing users and roles at the same time; try again"
        raise error_from(ErrorCode.TOO_MANY_REQUESTS, detail)

    async def _write(self, request: Txn) -> bool:
        """Send a change, again while a new leader has not heard from every member yet."""
        loop = asyncio.get_running_loop()
        end_s = loop.time() + _MEET_S
        while True:
            try:
                return (await self._client.txn(request.compare, request.success)).succeeded
            except Refused as error:
                if error.code is not ErrorCode.MEMBERS_TOO_OLD or loop.time() > end_s:
                    raise
            await asyncio.sleep(_MEET_PAUSE_S)


def permission(
    access: str | Access,
    key: Text,
    *,
    range_end: Text | None = None,
    prefix: bool = False,
    from_key: bool = False,
    pattern: Text = b"",
) -> Permission:
    """Return a permission for `Auth.add_role`; see `Auth.grant_permission` for the arguments."""
    kind = _ACCESS.get(access.lower()) if isinstance(access, str) else access
    if not isinstance(kind, Access):
        detail = f"invalid access {access!r:.100}; use one of {', '.join(_ACCESS)}"
        raise error_from(ErrorCode.INVALID_OPTION, detail)
    start, end = ops.key_range(key, range_end, prefix, from_key)
    if start >= SYSTEM:
        detail = "permissions cannot include the cluster's internal keys; use the role root"
        raise error_from(ErrorCode.INVALID_OPTION, detail)
    if end and end != ops.FROM_KEY_END and end <= start:
        detail = f"the range from {start!r:.100} to {end!r:.100} is empty"
        raise error_from(ErrorCode.INVALID_OPTION, detail)
    return Permission(kind, start, end, _pattern(pattern))


def _pattern(pattern: Text) -> bytes:
    return ops.key_bytes(pattern) if pattern else b""


_COUNTS = tuple(ops.get(place, prefix=True, count_only=True) for place in (USERS, ROLES))


async def _password_edits(name: str, password: str | None) -> Edits:
    """Return the stored form of a password, computed on another thread because it is slow."""
    if password is None:
        return [DeleteRange(password_key(name))]
    if not password:
        raise error_from(ErrorCode.INVALID_OPTION, "the password is empty")
    return [Put(password_key(name), await asyncio.to_thread(kept_password, password))]


def kept_password(password: str) -> bytes:
    """Return the stored form of a password. This is slow unless the password is generated."""
    salt = secrets.token_bytes(scram.SALT_BYTES)
    iterations = iterations_for(password)
    salted = scram.salted(password, salt, iterations)
    return verifiers.encode(scram.verifier(salted, salt, iterations))


def new_edition() -> int:
    """Return a new value for `User.edition`, which ends the user's logins."""
    return secrets.randbits(62) + 1


def _check_count(seen: _Seen) -> None:
    count = seen.replies[0].count + seen.replies[1].count
    if count >= limits.USERS_MAX:
        detail = f"{count} users and roles; the maximum is {limits.USERS_MAX}"
        raise error_from(ErrorCode.INVALID_OPTION, detail)


def _check_role(name: str, kv: KeyValue | None) -> None:
    if kv is None and name != ROOT:
        raise error_from(ErrorCode.ROLE_NOT_FOUND, name)


def _check_root(seen: _Seen) -> None:
    root = seen.first(0)
    if root is None:
        raise error_from(
            ErrorCode.ROOT_NOT_FOUND, "create the user root and grant it the role root"
        )
    if ROOT not in users.decode(root.value).roles:
        raise error_from(ErrorCode.ROOT_NOT_READY)


def _protect_root(seen: _Seen, is_root: bool, why: str) -> None:
    if is_root and seen.stamp.enabled:
        raise error_from(ErrorCode.LOCK_OUT, why)


def _user(name: str, kv: KeyValue | None) -> User:
    if kv is None:
        raise error_from(ErrorCode.USER_NOT_FOUND, name)
    return users.decode(kv.value)


def _role(name: str, kv: KeyValue | None) -> Role:
    if kv is None:
        raise error_from(ErrorCode.ROLE_NOT_FOUND, name)
    return roles.decode(kv.value)


def _info(name: str, kv: KeyValue | None) -> RoleInfo:
    if name == ROOT:
        return RoleInfo(name, (Permission(Access.READWRITE, b"\0", ops.FROM_KEY_END),))
    role_record = _role(name, kv)
    return RoleInfo(name, role_record.granted, role_record.recipe)


def _role_read(name: str) -> Range:
    return Range(role_key(name))


def _without(role: str, key: bytes, user: User) -> Put:
    kept = tuple(other_role for other_role in user.roles if other_role != role)
    return Put(key, users.encode(replace(user, roles=kept)))
