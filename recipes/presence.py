"""Presence: a key that exists while its owner lives, and is created again after a loss.

docs/recipes/presence.md has the guarantees and caveats.

Cost: a lease, a put and a watch at the start, and a renewal every third of the time to live.
"""

import asyncio
import logging
from types import TracebackType
from typing import Self

from coord.aliases import Duration, to_ms
from coord.client import ops
from coord.client.ops import Text
from coord.client.retrying import RETRY_S, is_closed, pause_before_retry
from coord.errors import CoordError, ErrorCode, MaybeDone, Unavailable
from coord.protocol.requests import RangeReply
from coord.recipes.errors import SessionLost, session_ends, session_lost
from coord.recipes.mirror import FIRST_READ_S
from coord.recipes.parts.background_loop import BackgroundLoop
from coord.recipes.parts.interfaces import KeptLease, SessionStore
from coord.recipes.parts.liveness import liveness_session
from coord.recipes.parts.waits import until_gone, while_kept

log = logging.getLogger("coord")


class Presence:
    """Keeps a key in the store while this process is alive and inside the block.

    Use as `async with Presence(client, "members/me", "10.0.0.7:80") as presence`.

    Entering returns once the key exists, or raises the error of the first attempt; see `patient`.
    After later errors, it tries again and sets `error`.
    """

    def __init__(
        self,
        client: SessionStore,
        key: Text,
        value: Text = b"",
        *,
        ttl: Duration | None = None,
        exclusive: bool = False,
    ) -> None:
        ttl_ms = to_ms("ttl", ttl, 10_000)
        self._client = client
        self._value = ops.text_bytes(value)
        self._ttl_ms = ttl_ms
        self._exclusive = exclusive
        self._is_patient = self._is_entering = False
        self._here = asyncio.Event()
        self._task: asyncio.Task[None] | None = None
        self._session: KeptLease | None = None
        self.key: bytes = ops.key_bytes(key)
        self.appearances = 0
        """How often the key was written: 1 at first, and one more after each loss."""
        self._background_loop = BackgroundLoop(changed=self._changed)

    @property
    def error(self) -> CoordError | None:
        """Why the key could not be written yet, or None if it exists."""
        return self._background_loop.error

    @property
    def is_here(self) -> bool:
        """Whether the key exists, as far as this process knows."""
        session = self._session
        return self._here.is_set() and session is not None and not session.lost.is_set()

    @property
    def lease(self) -> int:
        """The lease of the key, or 0 while it does not exist."""
        return self._session.lease if self._session is not None and self.is_here else 0

    def patient(self) -> Self:
        """Let `async with` succeed while the cluster is unreachable, and return this presence.

        The block then starts after at most two seconds with `error` set, and the key is written as
        soon as possible. The same happens if another owner still has an exclusive key, so await
        `here` before any work that relies on the key.
        """
        self._is_patient = True
        return self

    async def __aenter__(self) -> Self:
        self._task = asyncio.create_task(self._stay(), name=f"presence {self.key!r}")
        self._is_entering = True
        here = asyncio.create_task(self._here.wait())
        try:
            await asyncio.wait(
                (self._task, here),
                timeout=FIRST_READ_S if self._is_patient else None,
                return_when=asyncio.FIRST_COMPLETED,
            )
        except asyncio.CancelledError:
            await self._leave()
            raise
        finally:
            self._is_entering = False
            here.cancel()
        if self._task.done():
            self._task.result()
        elif self._is_patient and not self._here.is_set() and self.error is None:
            self._background_loop.fails(
                Unavailable("no member has answered yet, or the key is taken")
            )
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        await self._leave()

    async def here(self) -> None:
        """Wait until the key exists."""
        await self._here.wait()

    async def update(self, value: Text) -> bool:
        """Change the value. One round trip.

        Returns:
            Whether it is already visible. If not, because the lease was just lost, it is written
            with the next lease.

        Raises:
            Misuse: the value is invalid; the old one stays.
        """
        self._value = ops.put(self.key, value).value
        lease = self.lease
        if not lease:
            return False
        try:
            reply = await self._client.txn(
                compare=[ops.leased(self.key, "==", lease)],
                success=[ops.put(self.key, self._value, lease=lease)],
            )
        except MaybeDone:
            return False
        return reply.succeeded

    async def _leave(self) -> None:
        assert self._task is not None
        self._task.cancel()
        await asyncio.wait((self._task,))
        self._here.clear()

    async def _stay(self) -> None:
        try:
            await self._background_loop.repeat(self._under_a_session)
        except CoordError as error:
            self._background_loop.error = error
            if self._is_entering and not self.appearances:
                raise
            if not is_closed(error):
                log.warning("stopped trying to write the key %r: %s", self.key, error)

    async def _under_a_session(self) -> None:
        try:
            async with liveness_session(self._client, self._ttl_ms) as session:
                await self._keep(session)
        except SessionLost as error:
            self._background_loop.fails(error)  # and begin again at once
        finally:
            self._here.clear()

    async def _keep(self, session: KeptLease) -> None:
        """Keep the key in the store until the session ends."""
        written = await self._appear(session, overwrites=not self._exclusive)
        await while_kept(session, self._restore(session, written))

    def _changed(self) -> None:
        if (error := self._background_loop.error) is None:
            return
        if not (self.appearances or self._is_patient):
            raise error  # to the program that enters
        if self._background_loop.failures == 1:
            log.warning(
                "the key %r may have been deleted and will be written again: %s", self.key, error
            )

    async def _restore(self, session: KeptLease, written: int) -> None:
        """Write the key again whenever it is deleted after the revision `written`."""
        while True:
            try:
                await until_gone(self._client, self.key, written, written)
            except CoordError as error:
                # The key does not depend on its watch, so the lease must not end with it.
                is_denied = error.code is ErrorCode.PERMISSION_DENIED
                await pause_before_retry(error, self._ttl_ms / 1000 if is_denied else RETRY_S)
                continue
            self._here.clear()
            written = await self._appear(session, overwrites=False)

    async def _appear(self, session: KeptLease, *, overwrites: bool) -> int:
        """Write the key, and return the revision."""
        self._session = session
        while True:
            value = self._value
            try:
                with session_ends(session):
                    written = await self._put(session, value, overwrites)
            except MaybeDone:
                # Writing it twice does no harm while the session has its lease.
                if session.lost.is_set():
                    raise session_lost(session) from None
                continue
            if value == self._value:
                break
        self._note_here()
        return written

    def _note_here(self) -> None:
        self._background_loop.works()
        self.appearances += 1
        self._here.set()

    async def _put(self, session: KeptLease, value: bytes, overwrites: bool) -> int:
        if overwrites:
            return (await self._client.put(self.key, value, lease=session.lease)).revision
        put = ops.put(self.key, value, lease=session.lease)
        while True:
            reply = await self._client.txn(
                compare=[ops.missing(self.key)],
                success=[put],
                failure=[
                    ops.get(self.key),
                    # The key exists with this session's lease if only the answer to an earlier
                    # attempt was lost.
                    ops.txn([ops.leased(self.key, "==", session.lease)], [put]),
                ],
            )
            if reply.succeeded:
                return reply.revision
            range_reply = reply.replies[0]
            assert isinstance(range_reply, RangeReply)
            other = range_reply.kvs[0]
            if other.lease == session.lease:
                return reply.revision
            gone = until_gone(self._client, self.key, other.create_revision, reply.revision)
            await while_kept(session, gone)
