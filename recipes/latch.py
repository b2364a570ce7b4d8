"""Leader latch: takes part in an election while the program runs, and reports each change.

docs/recipes/latch.md has the guarantees and caveats.

Cost: as for an election, with one session and one watch for each latch. Not for: leading only once;
use `Election.campaign`.
"""

import asyncio
import logging
from collections.abc import Callable
from contextlib import suppress
from types import TracebackType
from typing import Self

from coord.aliases import Duration, to_ms
from coord.client import ops
from coord.client.concurrency.callbacks import check_callback
from coord.client.concurrency.tasks import first_of
from coord.client.ops import Text
from coord.errors import Misuse
from coord.process import forks as process
from coord.recipes.election import Election, Leadership
from coord.recipes.errors import SessionLost
from coord.recipes.parts.interfaces import KeptLease, SessionStore
from coord.recipes.parts.line import enter, lease_name
from coord.recipes.view import View

AFTER_ERROR_S = 1.0

log = logging.getLogger("coord")


class Latch(View):
    """Takes part in a leader election in the background.

    Use as `async with Latch(client, "office/", "worker-7") as latch`.

    Args:
        client: sends the requests.
        prefix: the prefix of the election, as for `Election`.
        value: the value that observers see while this latch is the leader.
        ttl: time to live of the session. If this process dies, another leads after this time at the
            latest.
        on_leading: called with the new leadership each time this latch begins to lead. An
            `async def` may run for as long as it leads, and is cancelled when that ends.
        on_ended: called when a leadership has ended; an `async def` is awaited.
        stop_on_error: an exception from a callback ends the latch, and is raised by `wait` and at
            the end of the block. By default, it is logged and the latch rejoins the election.
    """

    def __init__(
        self,
        client: SessionStore,
        prefix: Text,
        value: Text = b"",
        *,
        ttl: Duration | None = None,
        on_leading: Callable[[Leadership], object] | None = None,
        on_ended: Callable[[], object] | None = None,
        stop_on_error: bool = False,
    ) -> None:
        ttl_ms = to_ms("ttl", ttl, 10_000)
        check_callback("on_leading", on_leading, may_be_async=True)
        check_callback("on_ended", on_ended, may_be_async=True)
        self._prefix = ops.key_bytes(prefix)
        # A key that nobody writes: the line itself would wake every candidate at each change.
        super().__init__(client, self._prefix + b"-", prefix=False)
        self._label = f"Latch of {prefix!r}"
        self._stops_on_error = stop_on_error
        self._client = client
        self._election = Election(client, prefix)
        self._value = ops.text_bytes(value)
        self._ttl_ms = ttl_ms
        self._on_leading = on_leading
        self._on_ended = on_ended
        self._leadership: Leadership | None = None
        self._fatal: Exception | None = None  # of a callback
        self._campaigning = self._add_background_loop(self._stand)

    @property
    def leadership(self) -> Leadership | None:
        """The current leadership, or None if this latch is not known to be the leader."""
        self._notice_fork()
        leadership = self._leadership
        return None if leadership is None or leadership.has_ended() else leadership

    async def wait(self) -> Leadership:
        """Wait until this latch is the leader.

        Raises:
            Misuse: the latch was not entered, or is closed.
            Unavailable: the client was closed.
            Exception: with `stop_on_error`, any error of a callback.
        """
        while (leadership := self.leadership) is None:
            try:
                await self.until(lambda: self.leadership is not None)
            except Misuse:
                if self._fatal is None:
                    raise
            if self._fatal is not None:
                raise self._fatal
        return leadership

    async def __aenter__(self) -> Self:
        if self._task is not None:
            raise Misuse("the latch is open already; enter it only once at a time")
        self._fatal = None
        self._mirror._assume({})
        self._start(None)
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        task = self._task
        await super().__aexit__(kind, error, trace)
        if task is not None and self._task_pid == process.pid and error is None:
            if self._fatal is not None:
                raise self._fatal
            if not task.cancelled():
                task.result()

    def _forked(self) -> None:
        """The parent keeps its place."""
        self._leadership = None

    async def _stand(self) -> None:
        """Take part under one session."""
        await self._until_candidate()
        is_well = True
        with suppress(SessionLost):
            async with self._client.session(ttl=self._ttl_ms / 1000) as session:
                if self._campaigning.error is not None:  # a campaign tells nothing until it is won
                    key = self._prefix + lease_name(session.lease)
                    await enter(self._client, session, key, self._value, [ops.get(key)])
                    self._campaigning.works()
                is_well = await self._lead(session)
        if not is_well:
            await asyncio.sleep(AFTER_ERROR_S)

    async def _lead(self, session: KeptLease) -> bool:
        """Lead once. Return False if `on_leading` has failed."""
        leadership = await self._election.campaign(session, self._value)

        async def unless_it_fails() -> None:
            self._leadership = leadership
            if await self._call(self._on_leading, leadership):
                await asyncio.Event().wait()

        try:
            await first_of(unless_it_fails(), leadership.ended())
            return leadership.has_ended()
        finally:
            self._leadership = None
            leadership._is_over = True
            await self._call(self._on_ended)

    async def _call(self, callback: Callable[..., object] | None, *arguments: object) -> bool:
        """Run a callback to its end, and return whether it has succeeded."""
        try:
            running = None if callback is None else self._calls.call(callback, *arguments)
            self._wake()
            if running is not None:
                await running
        except Exception as error:
            self._leadership = None
            if self._stops_on_error:
                self._fatal = error
                raise Misuse(f"a callback has failed: {error!r}", code=None) from error
            log.exception(
                "a callback of %s has failed; the latch rejoins the election", self._label
            )
            return False
        return True
