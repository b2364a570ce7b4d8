"""Schedules the flushes and the ticks of a client's core on its event loop."""

import asyncio
from collections.abc import Callable

from coord.client.driver_parts.binding import Binding
from coord.client.sans_io.core import TICK_MS
from coord.client.sans_io.packets import NEVER_MS
from coord.transport.beat import TIMER_ERROR_MS

_BLOCK_MS = 200.0  # a timer that is later than this shows a blocked loop


class FlushSchedule:
    """Calls `flush` at the end of a loop iteration, or after the core has lingered.

    Invariant: at most one linger timer is pending.

    Attributes:
        scheduled_pid: the process in which a flush is scheduled for this iteration; 0 for none.
            With this instead of a flag, one comparison per request also detects a fork.
    """

    def __init__(self, binding: Binding, flush: Callable[[], None]) -> None:
        self._binding = binding
        self._flush = flush
        self._linger: asyncio.TimerHandle | None = None
        self.scheduled_pid = 0

    def flush_soon(self) -> None:
        """Flush at the end of this loop iteration."""
        self.scheduled_pid = self._binding.pid
        self._binding.loop.call_soon(self._on_iteration_end)

    def flush_after(self, delay_ms: float) -> None:
        """Flush after a delay, unless a linger timer is already pending."""
        if self._linger is None:
            self._linger = self._binding.loop.call_later(delay_ms / 1000.0, self._on_linger_end)

    def close(self) -> None:
        """Cancel the linger timer."""
        if self._linger is not None:
            self._linger.cancel()

    def _on_iteration_end(self) -> None:
        self.scheduled_pid = 0
        self._flush()

    def _on_linger_end(self) -> None:
        self._linger = None
        self._flush()


class TickTimer:
    """The timer for the core's next tick. Its delays show when the event loop was blocked.

    Invariant: `due_ms` is NEVER_MS exactly if there is no timer.

    Attributes:
        due_ms: when the timer is due. The watchdog reads this from its own thread.
        last_block_ms: from when to when a timer was last overdue for long.
    """

    def __init__(self, binding: Binding, tick: Callable[[], None]) -> None:
        """Create a timer that calls `tick`, which must call `note_fired`."""
        self._binding = binding
        self._tick = tick
        self._timer: asyncio.TimerHandle | None = None
        self.due_ms = NEVER_MS
        self.last_block_ms = (0.0, 0.0)

    def fire_by(self, at_ms: float, now_ms: float) -> None:
        """Set the timer to `at_ms`, unless it is due earlier."""
        if at_ms < self.due_ms:
            if self._timer is not None:
                self._timer.cancel()
            # What was overdue before the timer was set does not show a blocked loop.
            self.due_ms = max(at_ms, now_ms)
            self._timer = self._binding.loop.call_later(delay_s(at_ms - now_ms), self._tick)

    def note_fired(self, now_ms: float) -> None:
        """Forget the timer, and remember if it was very late."""
        if now_ms - self.due_ms > _BLOCK_MS:
            self.last_block_ms = (self.due_ms, now_ms)
        self._timer = None
        self.due_ms = NEVER_MS

    def close(self) -> None:
        """Cancel the timer."""
        if self._timer is not None:
            self._timer.cancel()


def delay_s(due_in_ms: float) -> float:
    """Return the delay for a timer. An idle client would wake twice if its timer fired early."""
    margin_ms = TIMER_ERROR_MS if due_in_ms > 2 * TICK_MS else 0.0
    return max(due_in_ms + margin_ms, 0.0) / 1000.0
