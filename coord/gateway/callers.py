"""The callers of the gateway: one cluster client per login, with the permissions of its user.

A request without a token uses a client without a log-in: the gateway has no permissions of its own.
The tokens are the cluster's (coord.auth.tokens), so every gateway accepts those of all others.
"""

import asyncio
import contextlib
import hmac
import secrets
import time
from collections.abc import Callable, Coroutine, Mapping

import attrs

from coord.aio import Client
from coord.auth import tokens
from coord.errors import CoordError, ErrorCode, Misuse, Refused
from coord.gateway.caller import Caller
from coord.gateway.faults import Code, Fault, fault, fault_of
from coord.gateway.member import Member

IDLE_S = 300.0  # then the client of a log-in is closed; its token remains valid
TOKEN_S = 86_400.0  # lifetime of a token
USERS_MAX = 20_000  # log-ins in use, each with its own connections: twice the users of a cluster
_CHECKS_MAX = 100  # log-ins that are checked at the same time; the others wait
_LOGGED_OUT = {ErrorCode.LOG_IN_FAILED, ErrorCode.LOG_IN_NEEDED}

Connect = Callable[..., Client]
"""Makes a client from the arguments `user` and `password`, or `token`, of `coord.connect`."""


@attrs.define(eq=False)
class _LogIn:
    """A log-in in use. The password is empty if another gateway has checked it."""

    token: str = attrs.field(repr=False)
    caller: Caller
    ends_s: float
    password: str = attrs.field(default="", repr=False)
    used_s: float = attrs.field(factory=time.monotonic)

    @property
    def is_idle(self) -> bool:
        """Whether it was not used for some time."""
        return not self.caller.long_calls and self.used_s < time.monotonic() - IDLE_S


class Callers:
    """The users of this gateway."""

    def __init__(
        self,
        nobody: Client,
        member: Member,
        connect: Connect,
        certified: Mapping[str, Client] | None = None,
    ) -> None:
        """Create it without logged-in users.

        Args:
            nobody: the client for requests without a log-in.
            member: the member named in answers.
            connect: creates clients for users.
            certified: the clients of users who log in by certificate, by name.
        """
        self._nobody = Caller(nobody, member, self.log_in)
        self._certified = {
            name: Caller(client, member, self.log_in) for name, client in (certified or {}).items()
        }
        self._member = member
        self._connect = connect
        self._by_token: dict[str, _LogIn] = {}
        self._by_name: dict[str, _LogIn] = {}  # those whose password was checked here
        self._checks: dict[tuple[str, ...], asyncio.Task[_LogIn]] = {}
        self._checking = asyncio.Semaphore(_CHECKS_MAX)
        self._closing: set[asyncio.Future[None]] = set()

    async def find(self, token: str, common_name: str = "") -> Caller:
        """Return the caller as `of` does, after checking a new token with the cluster.

        Raises:
            Fault: as `of`; or the cluster does not answer.
        """
        bare = token.removeprefix("Bearer ")
        if token and bare not in self._by_token:
            await self._once((bare,), lambda: self._check_token(bare))
        return self.of(token, common_name)

    def of(self, token: str, common_name: str = "") -> Caller:
        """Return the caller for a token; else for a verified certificate; else the anonymous one.

        Raises:
            Fault: the token is not in use here or has expired, so the client must log in again.
        """
        if not token:
            if common_name in self._certified:
                return self._certified[common_name]
            if self._nobody.client.user:
                words = (
                    "the gateway's certificate belongs to a user; give the gateway a certificate "
                    "whose common name is not a user name"
                )
                raise fault(Code.PERMISSION_DENIED, words)
            return self._nobody
        login = self._by_token.get(token.removeprefix("Bearer "))
        now_s = time.monotonic()
        if login is None or now_s > login.ends_s:
            raise invalid_token()  # its streams go on; the client is closed once it is idle
        login.used_s = now_s
        return login.caller

    async def log_in(self, name: str, password: str) -> str:
        """Check a password with the cluster, and return a token for the user.

        Raises:
            Fault: the password is wrong, or log-ins are not required.
        """
        login = self._by_name.get(name)
        is_known = (
            login is not None
            and login.ends_s - time.monotonic() > TOKEN_S / 2
            and hmac.compare_digest(login.password.encode(), password.encode())
            and await _is_let_in(login.caller.client)
        )
        if login is None or not is_known:
            login = await self._once((name, password), lambda: self._check(name, password))
        login.used_s = time.monotonic()
        return login.token

    async def _once(
        self, what: tuple[str, ...], check: Callable[[], Coroutine[object, object, _LogIn]]
    ) -> _LogIn:
        """Share a check among all requests that need it: hashing a password takes a while."""

        async def in_turn() -> _LogIn:
            async with self._checking:
                return await check()

        checking = self._checks.get(what)
        if checking is None:
            for log_in in [login for login in self._by_token.values() if login.is_idle]:
                self._forget(log_in)
            if len(self._by_token) + len(self._checks) >= USERS_MAX:
                raise fault(Code.RESOURCE_EXHAUSTED, "too many requests")
            checking = self._checks[what] = asyncio.create_task(in_turn())
            checking.add_done_callback(lambda _: self._checks.pop(what))
        await asyncio.wait({checking})
        return checking.result()

    async def _check(self, name: str, password: str) -> _LogIn:
        client = self._connect(user=name, password=password)
        try:
            if not await _is_let_in(client):
                words = "authentication failed, invalid user ID or password"
                raise fault(Code.INVALID_ARGUMENT, words)
            if not client.user:
                raise fault(Code.FAILED_PRECONDITION, "authentication is not enabled")
            token = await _token_of(client)
            known = self._by_token.get(token)  # another gateway has checked the password before
            if known is None:
                known = await self._added(token, client)
            else:
                await client.close()
        except BaseException:
            await client.close()
            raise
        known.password = password
        self._by_name[name] = known
        return known

    async def _check_token(self, token: str) -> _LogIn:
        try:
            client = self._connect(token=token)
        except Misuse:
            raise invalid_token() from None
        try:
            if not await _is_let_in(client):
                raise invalid_token()
            return await self._added(token, client)
        except BaseException:
            await client.close()
            raise

    async def _added(self, token: str, client: Client) -> _LogIn:
        lasts_s = TOKEN_S
        try:
            # Every response header needs the data of the member.
            status = await self._member.status(client)
        except CoordError as error:
            if error.code is not ErrorCode.PERMISSION_DENIED:  # a user without roles
                raise fault_of(error) from error
        else:
            with contextlib.suppress(Misuse):
                lasts_s = (tokens.parse(token).expires_ms - status.cluster_time_ms) / 1000
        caller = Caller(client, self._member, self.log_in)
        log_in = self._by_token[token] = _LogIn(token, caller, time.monotonic() + lasts_s)
        return log_in

    def _forget(self, log_in: _LogIn) -> None:
        del self._by_token[log_in.token]
        client = log_in.caller.client
        if self._by_name.get(client.user) is log_in:
            del self._by_name[client.user]
        closing = asyncio.ensure_future(client.close())
        self._closing.add(closing)
        closing.add_done_callback(self._closing.discard)

    async def close(self) -> None:
        """Log everybody out."""
        for check in self._checks.values():
            check.cancel()
        await asyncio.gather(*self._checks.values(), return_exceptions=True)
        for log_in in list(self._by_token.values()):
            self._forget(log_in)
        await asyncio.gather(*self._closing)


def invalid_token() -> Fault:
    """Return the error that makes a client log in again."""
    return fault(Code.UNAUTHENTICATED, "invalid auth token")


def fault_for(error: Fault | CoordError, token: str) -> Fault:
    """Return the answer to a failed request that came with `token`, which may be empty."""
    if isinstance(error, Fault):
        return error
    return invalid_token() if token and error.code in _LOGGED_OUT else fault_of(error)


async def _is_let_in(client: Client) -> bool:
    """Send a request, to check whether the client is logged in.

    Raises:
        Fault: the cluster does not answer.
    """
    try:
        await client.get(b"\0", count_only=True)
    except CoordError as error:
        if error.code in _LOGGED_OUT:
            return False
        if error.code is not ErrorCode.PERMISSION_DENIED:
            raise fault_of(error) from error
    return True


async def _token_of(client: Client) -> str:
    """Return a token for all gateways; if the member is too old for that, one for this gateway."""
    try:
        return await client.token(ttl=TOKEN_S)
    except Refused as error:
        if error.code is not ErrorCode.NOT_SUPPORTED:
            raise fault_of(error) from error
        return secrets.token_urlsafe()
