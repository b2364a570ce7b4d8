"""Leader latch: takes part in an election while the program runs, and reports each change.

Guarantee: as for `coord.recipes.election`, at most one latch of a prefix leads, in order of
arrival. If the session is lost or the cluster cannot be reached, the latch takes part again under a
new session. `leadership` becomes None as soon as this process can know that it no longer leads.

What breaks it: acting on a callback, or on a `leadership` read earlier, without `guard()` or token.
Callbacks run on the event loop, so they must be short. An exception from one ends the latch.

Cost: as for an election, with one session for each latch. Not for: leading only once; use
`Election.campaign`.
"""

import asyncio
from collections.abc import Callable
from types import TracebackType
from typing import Self

from coord.aliases import Duration, to_ms
from coord.client import ops
from coord.client.ops import Text
from coord.errors import ErrorCode, MaybeDone, Misuse, Unavailable
from coord.recipes.election import Election, Leadership
from coord.recipes.errors import SessionLost
from coord.recipes.parts.interfaces import KeptLease, SessionStore
from coord.recipes.parts.waits import pause_before_retry

RETRY_S = 0.2


class Latch:
    """Use as `async with Latch(client, "office/", "worker-7") as latch`.

    Args:
        client: sends the requests.
        prefix: the prefix of the election, as for `Election`.
        value: the value proclaimed while leading.
        ttl_ms: time to live of the session in milliseconds. If this process dies, another leads
            after this time at the latest.
        on_leading: called with the new leadership each time this latch begins to lead.
        on_ended: called when a leadership has ended.
    """

    def __init__(
        self,
        client: SessionStore,
        prefix: Text,
        value: Text = b"",
        *,
        ttl: Duration | None = None,
        ttl_ms: int = 10_000,
        on_leading: Callable[[Leadership], object] | None = None,
        on_ended: Callable[[], object] | None = None,
    ) -> None:
        ttl_ms = to_ms("ttl", ttl, ttl_ms, 10_000)
        self._client = client
        self._election = Election(client, prefix)
        self._value = ops.text_bytes(value)
        self._ttl_ms = ttl_ms
        self._on_leading = on_leading
        self._on_ended = on_ended
        self._session: KeptLease | None = None
        self._leadership: Leadership | None = None
        self._leads = asyncio.Event()
        self._campaign_task: asyncio.Task[None] | None = None

    @property
    def leadership(self) -> Leadership | None:
        """The leadership, if this latch leads as far as this process can know, else None."""
        if self._session is None or self._session.lost.is_set():
            return None
        return self._leadership

    async def wait(self) -> Leadership:
        """Wait until this latch leads.

        Raises:
            Misuse: the latch was not entered, or is closed.
            Unavailable: the client was closed.
            Exception: any error of a callback.
        """
        while True:
            if self._campaign_task is None:
                raise Misuse("the latch is not open", ErrorCode.INVALID_OPTION)
            if self._campaign_task.done():
                self._campaign_task.result()
            leadership = self.leadership
            if leadership is not None:
                return leadership
            if self._leads.is_set():
                # The leadership is lost, and the background task has yet to notice.
                await asyncio.sleep(0)
                continue
            leads = asyncio.ensure_future(self._leads.wait())
            try:
                await asyncio.wait(
                    (leads, self._campaign_task), return_when=asyncio.FIRST_COMPLETED
                )
            finally:
                leads.cancel()

    async def __aenter__(self) -> Self:
        if self._campaign_task is not None:
            raise Misuse("the latch is open already", ErrorCode.INVALID_OPTION)
        self._campaign_task = asyncio.create_task(self._stand_for_ever(), name="leader latch")
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        task, self._campaign_task = self._campaign_task, None
        assert task is not None
        task.cancel()
        await asyncio.wait((task,))
        if not task.cancelled() and error is None:
            task.result()

    async def _stand_for_ever(self) -> None:
        while True:
            try:
                async with self._client.session(self._ttl_ms) as session:
                    await self._stand(session)
            except SessionLost:
                continue
            except (Unavailable, MaybeDone) as error:
                await pause_before_retry(error, RETRY_S)

    async def _stand(self, session: KeptLease) -> None:
        leadership = await self._election.campaign(session, self._value)
        self._session, self._leadership = session, leadership
        self._leads.set()
        try:
            if self._on_leading is not None:
                self._on_leading(leadership)
            await leadership.ended()
        finally:
            self._session = self._leadership = None
            self._leads.clear()
            if self._on_ended is not None:
                self._on_ended()
