"""A Timer for tests, whose time only changes when a test calls `advance`."""

import asyncio
import heapq
import itertools

START_UNIX_MS = 1_700_000_000_000


class HandTimer:
    """Starts at `unix_ms`; `advance` changes the time and wakes the tasks that wait for it."""

    def __init__(self, unix_ms: int = START_UNIX_MS) -> None:
        self._now_unix_ms = unix_ms
        self._waiters: list[tuple[int, int, asyncio.Future[None]]] = []
        self._numbers = itertools.count()

    def now_unix_ms(self) -> int:
        """Return the current time."""
        return self._now_unix_ms

    async def until(self, unix_ms: int) -> None:
        """Return when the time is at least `unix_ms`."""
        while self._now_unix_ms < unix_ms:
            wakeup = asyncio.get_running_loop().create_future()
            heapq.heappush(self._waiters, (unix_ms, next(self._numbers), wakeup))
            await wakeup

    @property
    def soonest_unix_ms(self) -> int | None:
        """The earliest time that a task waits for; None if no task waits."""
        self._drop_cancelled_waiters()
        return self._waiters[0][0] if self._waiters else None

    def advance(self, by_ms: int) -> None:
        """Advance the clock, and wake the waiters whose time has come, earliest first.

        Args:
            by_ms: 0 or more.
        """
        assert by_ms >= 0, "the clock cannot move backwards"
        self._now_unix_ms += by_ms
        while (soonest := self.soonest_unix_ms) is not None and soonest <= self._now_unix_ms:
            heapq.heappop(self._waiters)[2].set_result(None)

    def _drop_cancelled_waiters(self) -> None:
        while self._waiters and self._waiters[0][2].done():
            heapq.heappop(self._waiters)
