"""A session: a lease that is renewed in the background, on asyncio."""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Generator
from types import TracebackType
from typing import Any, Protocol

from coord.client.concurrency.callbacks import check_callback
from coord.errors import CoordError, ErrorCode, Misuse, error_from
from coord.process import forks as process
from coord.protocol.requests import LeaseGrantReply, LeaseKeepAliveReply, LeaseRevokeReply

log = logging.getLogger("coord")


class LeaseClient(Protocol):
    """The methods of a client that a session uses."""

    async def grant(
        self, *, ttl: float, lease: int = 0, timeout: float | None = None
    ) -> LeaseGrantReply:
        """Make a lease."""
        ...

    async def revoke(self, lease: int, *, timeout: float | None = None) -> LeaseRevokeReply:
        """End a lease."""
        ...

    async def keep_alive(self, lease: int, *, timeout: float | None = None) -> LeaseKeepAliveReply:
        """Renew a lease once."""
        ...

    def _start_renewing(
        self, session: Session, sent_ms: float, lose: Callable[[], None]
    ) -> None: ...

    def _release(self, session: Session) -> None: ...

    def _has_ended(self, lease: int) -> bool: ...

    def _sure_for_ms(self, lease: int) -> float: ...

    def _now_ms(self) -> float: ...


class Lost(asyncio.Event):
    """Set once a session has ended.

    `is_set` also checks the clock, so it is right even in a process that was just resumed. `wait`
    returns in the next iteration of the event loop.
    """

    def __init__(self, has_ended: Callable[[], bool], explain: Callable[[], str] = str) -> None:
        super().__init__()
        self._explain = explain
        self._cause = ""
        self._has_ended = has_ended

    def is_set(self) -> bool:
        """Tell whether the session has ended."""
        return super().is_set() or self._has_ended()

    def set(self) -> None:
        """Note the end of the session, and its cause while that is known."""
        if not super().is_set():
            self._cause = self._explain()
        super().set()

    @property
    def cause(self) -> str:
        """If the session has ended during a block of its event loop, a text about that; else ""."""
        if super().is_set():
            return self._cause
        return self._explain() if self._has_ended() else ""


class Session:
    """A lease that is renewed until it is closed or lost. Created by `Client.session`.

    Keys put with `lease` are deleted when the session ends. `lost` is set as soon as the cluster
    reports that the lease has ended. It is set at the latest when the time to live has passed on
    the local monotonic clock since the last successful renewal was *sent*. With equal clock rates,
    that is never later than the cluster ends the lease. Code that relies on the session must stop
    then. A `patient` session is lost only when the cluster says so.

    If your code blocks the event loop, a background thread renews the lease for up to
    `max_blocked`. If the session is lost anyway, `lost.cause` reports that the loop was blocked.

    Use as `async with client.session() as session`, or `session = await client.session()`.

    A program that will restart within the time to live can call `suspend` instead of `close`. It
    can then resume the session by its lease ID, and keeps everything that the session holds.
    """

    CLOSE_TIMEOUT_MS = 1_000

    def __init__(
        self,
        client: LeaseClient,
        ttl_ms: int,
        lease: int,
        on_lost: Callable[[], None] | None,
        resume: bool = False,
        blocked_ms_max: float = 0.0,
        patient: bool = False,
    ) -> None:
        if resume and lease <= 0:
            raise Misuse("to resume a session, give its lease")
        check_callback("on_lost", on_lost)
        self._client = client
        self._on_lost = on_lost
        self._open = False
        self._resume = resume
        self.ttl_ms = ttl_ms
        self.lease = lease
        self.blocked_ms_max = blocked_ms_max
        self.patient = patient
        self._explain: Callable[[], str] = str  # set by the client that renews the lease
        self._before_close: Callable[[], Awaitable[None]] | None = None  # set by a recipe
        self._pid = process.pid
        self.lost = Lost(
            lambda: self._open and (self._is_inherited or client._has_ended(self.lease)),
            lambda: "it belongs to the parent process" if self._is_inherited else self._explain(),
        )
        self.shares: dict[bytes, Any] = {}
        """State that recipes keep about keys shared by tasks of this session."""

    @property
    def _is_inherited(self) -> bool:
        return self._pid != process.pid

    @property
    def sure_for_ms(self) -> float:
        """How many more milliseconds the lease is guaranteed to last.

        At 0, the lease of a `patient` session may or may not still exist.
        """
        return self._client._sure_for_ms(self.lease)

    def __await__(self) -> Generator[object, None, Session]:
        return self._start().__await__()

    async def __aenter__(self) -> Session:
        return await self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        await self.close()

    async def _start(self) -> Session:
        if self._open or self.lost.is_set():
            return self
        # Before the request: the cluster starts counting later, so the lease ends here first.
        sent_ms = self._client._now_ms()
        granted = await self._granted()
        self.lease = granted.lease
        self.ttl_ms = granted.ttl_ms
        self._open = True
        self._pid = process.pid
        self._client._start_renewing(self, sent_ms, self._lose)
        return self

    async def _granted(self) -> LeaseGrantReply | LeaseKeepAliveReply:
        if not self._resume:
            return await self._client.grant(ttl=self.ttl_ms / 1000, lease=self.lease)
        renewed = await self._client.keep_alive(self.lease)
        if renewed.ttl_ms <= 0:
            raise error_from(ErrorCode.LEASE_NOT_FOUND, f"lease {self.lease:016x} has ended")
        return renewed

    def suspend(self) -> None:
        """Stop renewing without revoking the lease, which ends unless it is resumed in time.

        No effect if already suspended or ended.
        """
        if self._open:
            self._open = False
            self._client._release(self)

    async def close(self) -> None:
        """Stop renewing and revoke the lease, which deletes its keys immediately.

        If the cluster cannot be reached within a second, the lease expires by itself. No effect if
        already closed or lost.
        """
        await self._prepare_close()
        await self._revoke()

    async def _prepare_close(self) -> None:
        if self._before_close is not None and not self._is_inherited:
            await self._before_close()

    async def _revoke(self) -> None:
        if not self._open or self._is_inherited:
            return
        self._open = False
        self._client._release(self)
        try:
            await self._client.revoke(self.lease, timeout=self.CLOSE_TIMEOUT_MS / 1000)
        except CoordError:
            # Unreachable or already ended: in both cases, the lease ends by itself.
            return

    def _lose(self) -> None:
        if not self._open:
            return
        self._open = False
        self._client._release(self)
        self.lost.set()
        # A program that only holds a lock would else never hear why its guard fails.
        if self.blocked_ms_max and self.lost.cause:
            log.warning("a session was lost: %s", self.lost.cause)
        if self._on_lost is not None:
            self._on_lost()
