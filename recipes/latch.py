"""Leader latch: takes part in an election while the program runs, and reports each change.

Guarantee: as for `coord.recipes.election`, at most one latch of a prefix leads, in order of
arrival. If the session is lost or the cluster cannot be reached, the latch takes part again under a
new session. `leadership` becomes None as soon as this process can know that it no longer leads.

What breaks it: acting on a callback, or on a `leadership` read earlier, without `guard()` or token.
Callbacks run on the event loop, so they must be short. After an exception from `on_leading`, the
latch gives way to the next in line.

Cost: as for an election, with one session and one watch for each latch. Not for: leading only once;
use `Election.campaign`.
"""

import asyncio
import logging
from collections.abc import Callable
from types import TracebackType
from typing import Self

from coord.aliases import Duration, to_ms
from coord.client import ops
from coord.client.ops import Text
from coord.errors import CoordError, ErrorCode, MaybeDone, Misuse, Unavailable
from coord.process import forks as process
from coord.recipes.election import Election, Leadership
from coord.recipes.errors import SessionLost
from coord.recipes.parts.interfaces import KeptLease, SessionStore
from coord.recipes.parts.waits import pause_before_retry
from coord.recipes.view import View

RETRY_S = 0.2
AFTER_ERROR_S = 1.0

log = logging.getLogger("coord")


class Latch(View):
    """Use as `async with Latch(client, "office/", "worker-7") as latch`.

    Args:
        client: sends the requests.
        prefix: the prefix of the election, as for `Election`.
        value: the value proclaimed while leading.
        ttl_ms: time to live of the session in milliseconds. If this process dies, another leads
            after this time at the latest.
        on_leading: called with the new leadership each time this latch begins to lead.
        on_ended: called when a leadership has ended.
        stop_on_error: an exception from a callback ends the latch, and is raised by `wait` and at
            the end of the block. By default, it is logged and the latch takes part again.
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
        stop_on_error: bool = False,
    ) -> None:
        ttl_ms = to_ms("ttl", ttl, ttl_ms, 10_000)
        # A key that nobody writes: the line itself would wake every candidate at each change.
        super().__init__(client, ops.key_bytes(prefix) + b"-", prefix=False)
        self._label = f"Latch of {prefix!r}"
        self._stops_on_error = stop_on_error
        self._client = client
        self._election = Election(client, prefix)
        self._value = ops.text_bytes(value)
        self._ttl_ms = ttl_ms
        self._on_leading = on_leading
        self._on_ended = on_ended
        self._session: KeptLease | None = None
        self._leadership: Leadership | None = None
        self._end: CoordError | None = None
        self._leads = asyncio.Event()
        self._campaign_task: asyncio.Task[None] | None = None

    @property
    def leadership(self) -> Leadership | None:
        """The leadership, if this latch leads as far as this process can know, else None."""
        self._notice_fork()
        if self._session is None or self._session.lost.is_set():
            return None
        return self._leadership

    async def wait(self) -> Leadership:
        """Wait until this latch leads.

        Raises:
            Misuse: the latch was not entered, or is closed.
            Unavailable: the client was closed.
            Exception: with `stop_on_error`, any error of a callback.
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
        self._end = None
        self._mirror._assume({})
        self._start(None)
        self._campaign()
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        task, self._campaign_task = self._campaign_task, None
        assert task is not None
        if self._task_pid == process.pid:
            task.cancel()
        await super().__aexit__(kind, error, trace)
        if self._task_pid == process.pid:
            await asyncio.wait((task,))
            if not task.cancelled() and error is None:
                task.result()

    def _campaign(self) -> None:
        self._campaign_task = asyncio.create_task(self._stand_for_ever(), name="leader latch")
        self._campaign_task.add_done_callback(self._left)

    def _left(self, task: asyncio.Task[None]) -> None:
        error = None if task.cancelled() else task.exception()
        if error is not None and getattr(error, "code", None) is not ErrorCode.STOPPING:
            self._end = Unavailable(f"it takes no part any more: {error!r}")
            self._report()

    def _why_stale(self) -> CoordError | None:
        return self._end or super()._why_stale()

    def _forked(self) -> None:
        """Become a candidate of its own; the parent keeps its place."""
        self._session = self._leadership = None
        self._leads = asyncio.Event()
        self._campaign()

    async def _stand_for_ever(self) -> None:
        while True:
            try:
                async with self._client.session(self._ttl_ms) as session:
                    has_led = await self._stand(session)
                if not has_led:
                    await asyncio.sleep(AFTER_ERROR_S)
            except SessionLost:
                continue
            except (Unavailable, MaybeDone) as error:
                await pause_before_retry(error, RETRY_S)

    async def _stand(self, session: KeptLease) -> bool:
        """Lead once. Return False if `on_leading` has failed."""
        leadership = await self._election.campaign(session, self._value)
        self._session, self._leadership = session, leadership
        self._leads.set()
        try:
            if not self._call(self._on_leading, leadership):
                return False
            await leadership.ended()
            return True
        finally:
            self._session = self._leadership = None
            self._leads.clear()
            self._call(self._on_ended)

    def _call(self, callback: Callable[..., object] | None, *arguments: object) -> bool:
        try:
            if callback is not None:
                callback(*arguments)
        except Exception:
            if self._stops_on_error:
                raise
            log.exception("a callback of %s has failed; it takes part again", self._label)
            return False
        return True
