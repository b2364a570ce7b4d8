"""The sessions of logged-in users. Each has a client that is logged in to the cluster as this user.

Requests without a session use a client that is not logged in. It may do what the cluster allows
everybody: everything if there are no users, otherwise nothing. The console itself has no
permissions that it could pass on.

Every console of a cluster accepts a browser's session. Its cookie is a temporary token that is
bound to a lease. Requests renew that lease, and a logout revokes it.

If the cluster cannot grant a lease at login, the session is valid on one console only, and that
console logs a warning.
"""

import asyncio
import logging
import secrets
import time
from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager, nullcontext
from typing import Protocol, cast

from attrs import define

from coord.auth.tokens import Token
from coord.client.client import Client
from coord.errors import CoordError, ErrorCode, Misuse, Refused, Unavailable
from coord.workers.console.bulk_actions import BulkActions
from coord.workers.console.console import Console
from coord.workers.jobs.interfaces import user_of
from coord.workers.jobs.store import JobStore

AGE_S = 12 * 3600.0  # maximum length of a session
IDLE_S = 3600.0  # a session ends after this time without a request; open pages send requests
SESSIONS_MAX = 2_000  # including pending logins; each session has its own connections
LOG_INS_MAX = 8  # simultaneous logins; others wait
WRONG_S = 1.0  # delay after a wrong password, against guessing
TEMPORARY_S = 60.0  # how long a temporary token's login is reused; only a login checks its expiry
RENEW_S = 2.0  # between renewals of a session's lease, which also reveal a logout elsewhere
LEASE_TIMEOUT_S = 2.0  # so that the console still answers while the cluster has no leader
_TOKEN_SLACK = 1.05  # a token is valid up to a twentieth longer than requested

log = logging.getLogger("coord.workers")


class OpenJobs(Protocol):
    """Connects to the cluster."""

    def __call__(
        self, user: str, password: str, token: str | None = None
    ) -> AbstractAsyncContextManager[JobStore]:
        """Open a job store with a password or a token; with neither, without a login."""


@define(eq=False)
class _Bearer:
    """The shared login of a token. `users` counts its requests, plus one while it is cached."""

    session: asyncio.Task[str]
    timeout: asyncio.TimerHandle
    users: int = 1


@define(eq=False)
class _Session:
    console: Console
    connection: AsyncExitStack
    started_s: float
    used_s: float
    timeout: asyncio.TimerHandle | None = None
    lease: int = 0
    renew_at_s: float = 0.0

    @property
    def client(self) -> Client:
        return cast(Client, self.console.jobs.client)


class Sessions:
    """All sessions of this console; an asynchronous context manager."""

    def __init__(self, open_jobs: OpenJobs) -> None:
        self._open_jobs = open_jobs
        self._connection = AsyncExitStack()
        self._sessions: dict[str, _Session] = {}
        self._bearers: dict[Token, _Bearer] = {}
        self._pending_logins = 0
        self._login_slots = asyncio.Semaphore(LOG_INS_MAX)
        self._closing: set[asyncio.Task[None]] = set()
        self.bulk_actions = BulkActions()
        self.anonymous: Console
        """The console for requests without a session."""

    async def __aenter__(self) -> Sessions:
        jobs = await self._connection.enter_async_context(self._open_jobs("", ""))
        self.anonymous = Console.of(jobs)
        return self

    async def __aexit__(self, *_: object) -> None:
        self.stop()
        await asyncio.gather(*self._closing, self.bulk_actions.wait(self.anonymous.jobs.job_space))
        await self._connection.aclose()

    def stop(self) -> None:
        """Close this console's sessions, and end all bulk actions and live updates."""
        self.bulk_actions.stop()
        for bearer in list(self._bearers):
            self._retire(bearer)
        for token in list(self._sessions):
            self.log_out(token)
        self.anonymous.stop()

    def of(self, token: str) -> Console:
        """Return the console of a session, or the anonymous one if the session does not exist.

        Raises:
            Refused: the anonymous client has a user, because the console's certificate belongs to
                one. Anybody could then act as this user.
        """
        if (console := self.find(token)) is not None:
            return console
        if user := self.anonymous.cluster_user:
            raise Refused(_format_certificate_error(user), ErrorCode.PERMISSION_DENIED)
        return self.anonymous

    def find(self, token: str) -> Console | None:
        """Return the console of a session, or None. This counts as a use of the session."""
        session = self._sessions.get(token)
        if session is None:
            return None
        session.used_s = time.monotonic()
        return session.console

    async def log_in(self, user: str, password: str) -> str:
        """Log in to the cluster, and return the token of a new session.

        Raises:
            Misuse: the user or the password is empty.
            Refused: LOG_IN_FAILED; or the cluster has no users, or the user has no role.
            Unavailable: there are too many sessions, or the cluster does not answer.
        """
        if not user or not password:
            raise Misuse("user and password are required")
        token = await self._admit_login(user, password)
        try:
            token = await self._share_session(token)
        except CoordError as error:
            log.warning("the login of %s is valid only on this console: %s", user, error)
        finally:
            if token in self._sessions:
                self._check_timeout(token)
        return token

    async def _share_session(self, local_token: str) -> str:
        """Replace a new session's token with one that all consoles accept, and return it."""
        session = self._sessions[local_token]
        lease = 1 + secrets.randbelow(2**53 - 1)  # any user who guessed it could revoke it
        await session.client.grant(ttl=IDLE_S, lease=lease)
        token = await session.client.token(ttl=AGE_S / _TOKEN_SLACK, lease=lease)
        session.lease = lease
        if self._sessions.pop(local_token, None):  # otherwise the console is stopping
            self._sessions[token] = session
        return token

    async def renew(self, token: str) -> None:
        """Keep a session alive on all consoles, or close it if it has ended on another one."""
        session = self._sessions.get(token)
        if session is None or not session.lease or time.monotonic() < session.renew_at_s:
            return
        session.renew_at_s = time.monotonic() + RENEW_S
        try:
            reply = await session.client.keep_alive(session.lease, timeout=LEASE_TIMEOUT_S)
        except CoordError as error:  # the request itself reports an outage or a new password
            log.debug("cannot renew a session: %s", error)
            session.renew_at_s = time.monotonic() + RENEW_S
            return
        if not reply.ttl_ms:
            self._close_login(token)

    async def revoke(self, token: str) -> None:
        """End a session on all consoles; does nothing if it does not exist."""
        session = self._sessions.get(token)
        try:
            if session is not None and session.lease:
                await session.client.revoke(session.lease)
        except CoordError as error:
            log.warning("cannot revoke a session, which ends once it is idle: %s", error)
        finally:
            self._close_login(token)

    def _close_login(self, token: str) -> None:
        """Close a session, and those with the same cookie that streams have kept open."""
        lease = self._sessions[token].lease if token in self._sessions else 0
        for other_token, session in list(self._sessions.items()):
            if other_token == token or (lease and session.lease == lease):
                self.log_out(other_token)

    @asynccontextmanager
    async def bearing(self, token: Token, *, is_cookie: bool = False) -> AsyncIterator[str]:
        """Yield a session for a token of the cluster, which concurrent requests share.

        The token's lease is renewed and revoked only if `is_cookie`. The lease of any other token
        belongs to a program, which may use it for its locks.

        Raises:
            Refused, Unavailable: see `log_in`.
        """
        if (bearer := self._bearers.get(token)) is None:
            reuse_s = TEMPORARY_S if token.expires_ms else IDLE_S
            bearer = self._bearers[token] = _Bearer(
                asyncio.create_task(self._admit_login("", "", token.text), name="console log-in"),
                asyncio.get_running_loop().call_later(reuse_s, self._retire, token),
            )
        bearer.users += 1
        session = ""
        try:
            session = await asyncio.shield(bearer.session)
            if is_cookie and session in self._sessions:
                self._sessions[session].lease = token.lease
            yield session
        finally:
            if session not in self._sessions and self._bearers.get(token) is bearer:
                self._retire(token)
            self._release(bearer)

    def _retire(self, token: Token) -> None:
        """Remove a token's login from the cache, so that the next request logs in again."""
        bearer = self._bearers.pop(token)
        bearer.timeout.cancel()
        self._release(bearer)

    def _release(self, bearer: _Bearer) -> None:
        """Drop one reference to a shared login, and close the login after the last one."""
        bearer.users -= 1
        if bearer.users:
            return
        if not bearer.session.done():
            bearer.session.cancel()
        elif not bearer.session.cancelled() and bearer.session.exception() is None:
            self.log_out(bearer.session.result())

    async def _admit_login(self, user: str, password: str, bearer: str | None = None) -> str:
        """Log in within the limits on sessions and concurrent logins; return the token."""
        if len(self._sessions) + self._pending_logins >= SESSIONS_MAX:
            raise Unavailable(
                f"at most {SESSIONS_MAX} users can be logged in", ErrorCode.TOO_MANY_REQUESTS
            )
        self._pending_logins += 1
        try:
            # Tokens cannot be guessed, so they need not wait behind the delays for wrong passwords.
            async with nullcontext() if bearer else self._login_slots:
                return await self._verify_and_start(user, password, bearer)
        finally:
            self._pending_logins -= 1

    async def _verify_and_start(self, user: str, password: str, bearer: str | None) -> str:
        """Start a session unless the certificate has a user; delay after a wrong password."""
        try:
            # If the console's certificate belonged to a user, the cluster would not check the
            # password.
            if owner := await _read_certificate_user(self.anonymous):
                raise Refused(_format_certificate_error(owner), ErrorCode.PERMISSION_DENIED)
            return await self._start_session(user, password, bearer)
        except Refused as error:
            if error.code is ErrorCode.LOG_IN_FAILED and not bearer:
                await asyncio.sleep(WRONG_S)
            raise

    async def _start_session(self, user: str, password: str, bearer: str | None) -> str:
        """Connect with the credentials, register the session, and return its local token."""
        async with AsyncExitStack() as connection:
            opening = self._open_jobs("", "", bearer) if bearer else self._open_jobs(user, password)
            jobs = await connection.enter_async_context(opening)
            if not await user_of(jobs.client) and not bearer:
                raise Refused("this cluster has no users; reload the page")
            now_s = time.monotonic()
            session = _Session(Console.of(jobs), connection.pop_all(), now_s, now_s)
        token = secrets.token_urlsafe(32)
        self._sessions[token] = session
        return token

    def log_out(self, token: str) -> None:
        """Close a session on this console, with the live updates of its pages, if it exists."""
        session = self._sessions.pop(token, None)
        if session is None:
            return
        if session.timeout is not None:
            session.timeout.cancel()
        session.console.stop()
        closing = asyncio.create_task(self._disconnect(session), name="console log-out")
        self._closing.add(closing)
        closing.add_done_callback(self._closing.discard)

    async def _disconnect(self, session: _Session) -> None:
        """Close the connection of an ended session, once its bulk actions have finished."""
        async with session.connection:
            await self.bulk_actions.wait(session.console.jobs.job_space)
            session.console.stop()  # they may have started a watch again

    def _check_timeout(self, token: str) -> None:
        """End a session if it has expired, or else schedule the next check."""
        session = self._sessions[token]
        remaining_s = min(session.started_s + AGE_S, session.used_s + IDLE_S) - time.monotonic()
        if remaining_s <= 0:
            self.log_out(token)
            return
        loop = asyncio.get_running_loop()
        session.timeout = loop.call_later(remaining_s, self._check_timeout, token)


async def _read_certificate_user(anonymous: Console) -> str:
    """Return the user to whom the console's certificate belongs; "" if to none."""
    try:
        return await user_of(anonymous.jobs.client)
    except CoordError as error:
        if error.code is ErrorCode.LOG_IN_NEEDED:
            return ""
        raise


def _format_certificate_error(user: str) -> str:
    return f"the console's certificate belongs to user {user}; it must not belong to any user"
