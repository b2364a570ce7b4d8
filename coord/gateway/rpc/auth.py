"""The service Auth, which manages the cluster's users and roles."""

from coord.auth.changes import change
from coord.auth.places import STAMP
from coord.auth.records import Stamp
from coord.errors import ErrorCode, Refused
from coord.gateway.caller import Caller
from coord.gateway.faults import Code, fault
from coord.gateway.messages import Message, authpb, etcdserverpb

rpc = etcdserverpb

_ACCESS = {0: "read", 1: "write", 2: "readwrite"}  # by permType


class Auth:
    """Calls `client.auth` with the permissions of the caller."""

    async def auth_enable(self, request: Message, caller: Caller) -> Message:
        """Require all clients to log in.

        `client.auth` requires that its caller is logged in as root. etcd's clients log in only once
        log-ins are required, so here it is enough that the user root exists.
        """
        try:
            await caller.client.auth.enable()
        except Refused as error:
            if error.code is not ErrorCode.LOCK_OUT:
                raise
            stamp = await caller.client.get(STAMP)
            wanted = change(stamp.kvs[0].mod_revision, Stamp(enabled=True))
            if not (await caller.client.txn(wanted.compare, wanted.success)).succeeded:
                raise  # users or roles were changed meanwhile: check again
        return rpc.AuthEnableResponse(header=caller.member.header_now())

    async def auth_disable(self, request: Message, caller: Caller) -> Message:
        """Stop requiring log-ins."""
        await caller.client.auth.disable()
        return rpc.AuthDisableResponse(header=caller.member.header_now())

    async def auth_status(self, request: Message, caller: Caller) -> Message:
        """Return whether log-ins are required."""
        status = await caller.client.auth.status()
        header = caller.member.header_now()
        return rpc.AuthStatusResponse(
            header=header, enabled=status.enabled, authRevision=max(status.revision, 1)
        )

    async def authenticate(self, request: Message, caller: Caller) -> Message:
        """Return a token for a user and a password."""
        token = await caller.log_in(request.name, request.password)
        return rpc.AuthenticateResponse(header=caller.member.header_now(), token=token)

    # --- users ---

    async def user_add(self, request: Message, caller: Caller) -> Message:
        """Make a user. An empty password means none: etcd's clients do not log in with it."""
        _check_name("user", request.name)
        if request.hashedPassword:
            raise fault(
                Code.UNIMPLEMENTED, "hashed passwords are not supported; send the plain password"
            )
        password = None if request.options.no_password else request.password or None
        await caller.client.auth.add_user(request.name, password)
        return rpc.AuthUserAddResponse(header=caller.member.header_now())

    async def user_get(self, request: Message, caller: Caller) -> Message:
        """Return a user's roles."""
        user = await caller.client.auth.user(request.name)
        return rpc.AuthUserGetResponse(header=caller.member.header_now(), roles=user.roles)

    async def user_list(self, request: Message, caller: Caller) -> Message:
        """List all users."""
        users = [user.name for user in await caller.client.auth.users()]
        return rpc.AuthUserListResponse(header=caller.member.header_now(), users=users)

    async def user_delete(self, request: Message, caller: Caller) -> Message:
        """Remove a user."""
        await caller.client.auth.remove_user(request.name)
        return rpc.AuthUserDeleteResponse(header=caller.member.header_now())

    async def user_change_password(self, request: Message, caller: Caller) -> Message:
        """Change a password."""
        if request.hashedPassword:
            raise fault(
                Code.UNIMPLEMENTED, "hashed passwords are not supported; send the plain password"
            )
        await caller.client.auth.set_password(request.name, request.password or None)
        return rpc.AuthUserChangePasswordResponse(header=caller.member.header_now())

    async def user_grant_role(self, request: Message, caller: Caller) -> Message:
        """Grant a role to a user."""
        await caller.client.auth.grant_role(request.user, request.role)
        return rpc.AuthUserGrantRoleResponse(header=caller.member.header_now())

    async def user_revoke_role(self, request: Message, caller: Caller) -> Message:
        """Revoke a role from a user."""
        await caller.client.auth.revoke_role(request.name, request.role)
        return rpc.AuthUserRevokeRoleResponse(header=caller.member.header_now())

    # --- roles ---

    async def role_add(self, request: Message, caller: Caller) -> Message:
        """Make a role."""
        _check_name("role", request.name)
        await caller.client.auth.add_role(request.name)
        return rpc.AuthRoleAddResponse(header=caller.member.header_now())

    async def role_get(self, request: Message, caller: Caller) -> Message:
        """Return the permissions of a role."""
        role = await caller.client.auth.role(request.role)
        allowed = [
            authpb.Permission(
                permType=int(permission.access), key=permission.key, range_end=permission.range_end
            )
            for permission in role.permissions
            if not permission.pattern  # etcd has no patterns, and their range allows too much
        ]
        return rpc.AuthRoleGetResponse(header=caller.member.header_now(), perm=allowed)

    async def role_list(self, request: Message, caller: Caller) -> Message:
        """List all roles."""
        roles = [role.name for role in await caller.client.auth.roles()]
        return rpc.AuthRoleListResponse(header=caller.member.header_now(), roles=roles)

    async def role_delete(self, request: Message, caller: Caller) -> Message:
        """Remove a role."""
        await caller.client.auth.remove_role(request.role)
        return rpc.AuthRoleDeleteResponse(header=caller.member.header_now())

    async def role_grant_permission(self, request: Message, caller: Caller) -> Message:
        """Grant a permission to a role."""
        given = request.perm
        if given.permType not in _ACCESS:
            raise fault(Code.INVALID_ARGUMENT, "invalid auth management")
        await caller.client.auth.grant_permission(
            request.name,
            _ACCESS[given.permType],
            given.key or b"\0",
            range_end=given.range_end or None,
        )
        return rpc.AuthRoleGrantPermissionResponse(header=caller.member.header_now())

    async def role_revoke_permission(self, request: Message, caller: Caller) -> Message:
        """Revoke a permission."""
        await caller.client.auth.revoke_permission(
            request.role, request.key or b"\0", range_end=request.range_end or None
        )
        return rpc.AuthRoleRevokePermissionResponse(header=caller.member.header_now())


def _check_name(kind: str, name: str) -> None:
    if not name:
        raise fault(Code.INVALID_ARGUMENT, f"{kind} name is empty")
