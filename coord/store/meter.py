"""Counts the work of this member's store, and pauses long operations for heartbeats.

The numbers depend on what is packed, so no answer may depend on them; budget.py has those that all
members agree on.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager

PAUSE_WORK = 4096  # between two pauses: a few milliseconds


def no_pause() -> None:
    """Continue without a pause."""


class Meter:
    """The cost of a store's operations so far."""

    __slots__ = ("_paused_at", "pause", "peak_bytes", "work")

    def __init__(self) -> None:
        self.work = 0
        """Keys visited and blocks opened, in units of about a microsecond."""
        self.peak_bytes = 0
        """The most that one read has gathered of keys and values."""
        self.pause: Callable[[], None] = no_pause
        """That of the running entry or read; see `Store.apply`."""
        self._paused_at = 0

    @contextmanager
    def pausing(self, pause: Callable[[], None]) -> Iterator[None]:
        """Use `pause` within the block, as for a slice of a snapshot.

        Such a slice is short, unless it has to pass many keys that were deleted meanwhile.
        """
        self.pause = pause
        try:
            yield
        finally:
            self.pause = no_pause

    def spend(self, work: int) -> None:
        """Count work, and pause if there has been enough of it."""
        self.work += work
        if self.work - self._paused_at >= PAUSE_WORK:
            self._paused_at = self.work
            self.pause()
