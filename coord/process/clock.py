"""The only source of time for code that also runs in the simulator."""

import time
from typing import Protocol


class Clock(Protocol):
    """The clock of a node."""

    def now_ms(self) -> float:
        """Milliseconds since some fixed point; never goes back, not even over clock changes."""
        ...


class SystemClock:
    """The machine's monotonic clock."""

    def now_ms(self) -> float:
        """Return monotonic milliseconds."""
        return time.monotonic_ns() / 1e6


def unix_ms() -> int:
    """Return the machine's wall clock in milliseconds since 1970.

    It may jump, so it is only reported, to find machines with wrong clocks, and never used for
    decisions.
    """
    return time.time_ns() // 1_000_000


class ManualClock:
    """A clock that moves only when it is told to."""

    def __init__(self, now_ms: float = 0.0) -> None:
        self._now_ms = now_ms

    def now_ms(self) -> float:
        """Return the time last set."""
        return self._now_ms

    def advance(self, by_ms: float) -> None:
        """Advance the clock by `by_ms` milliseconds (not negative)."""
        assert by_ms >= 0
        self._now_ms += by_ms
