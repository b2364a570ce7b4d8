"""The clock of recipes and jobs: the current time, and waits until a later one.

Times are in Unix milliseconds, because scheduled times are shared between processes and outlive
them. Everything that waits gets a Timer, so that tests and the simulator can control the time.

A wall clock may be set while somebody waits. WallTimer reads it again every `RECHECK_S` seconds, so
a change is noticed after that time at the latest.
"""

import time
from typing import Protocol
lazy import asyncio

lazy from coord.client.clock import boot_s

RECHECK_S = 10.0


class Timer(Protocol):
    """A clock with a method to wait."""

    def now_unix_ms(self) -> int:
        """Return the current time."""
        ...

    async def until(self, unix_ms: int) -> None:
        """Return once `now_unix_ms()` is at least `unix_ms`, never earlier."""
        ...


class WallTimer:
    """The wall clock of this machine."""

    def now_unix_ms(self) -> int:
        """Return the current time."""
        return int(self._shown_ms())

    async def until(self, unix_ms: int) -> None:
        """Wait until the clock reaches `unix_ms`."""
        while True:
            left_ms = unix_ms - self._shown_ms()
            if left_ms <= 0:
                return
            await asyncio.sleep(min(left_ms / 1000, RECHECK_S))

    def _shown_ms(self) -> float:
        return time.time_ns() / 1e6


class SteadyTimer(WallTimer):
    """The clock of this machine; once corrected, it ignores changes of the wall clock.

    A wall clock that is wrong, or is set while the process runs, thus makes nothing fall due.
    """

    def __init__(self) -> None:
        self._ahead_of_boot_ms: float | None = None

    def put_right(self, ahead_ms: int) -> None:
        """Correct the clock.

        Args:
            ahead_ms: how far the wall clock is ahead of the right time now; negative if it is
                behind.
        """
        self._ahead_of_boot_ms = super()._shown_ms() - ahead_ms - boot_s() * 1000

    def _shown_ms(self) -> float:
        if self._ahead_of_boot_ms is None:
            return super()._shown_ms()
        return self._ahead_of_boot_ms + boot_s() * 1000
