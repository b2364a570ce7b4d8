"""A clock that includes time during which the machine is suspended, and an alarm based on it.

Leases expire during a suspension, so their holders must include that time. Timers of event loops do
not. The alarm fires as soon as the machine resumes after its time. It needs Linux; elsewhere, the
next timer of the loop notices.
"""

import asyncio
import ctypes
import os
import time
from collections.abc import Callable
from functools import partial

from coord.process import forks as process

_BOOTTIME: int | None = getattr(time, "CLOCK_BOOTTIME", None)
_TFD_TIMER_ABSTIME = 1


boot_s: Callable[[], float] = (
    time.monotonic if _BOOTTIME is None else partial(time.clock_gettime, _BOOTTIME)
)
"""Returns seconds since the machine was started, suspensions included; it never goes back."""


class Alarm:
    """Calls back on an event loop when `boot_s` shows a time."""

    def __init__(self, loop: asyncio.AbstractEventLoop, ring: Callable[[], None]) -> None:
        self._loop = loop
        self._ring = ring
        self._descriptor = -1
        self._pid = process.pid
        if _BOOTTIME is not None:
            self._libc = ctypes.CDLL(None, use_errno=True)
            flags = os.O_NONBLOCK | os.O_CLOEXEC
            self._descriptor = self._libc.timerfd_create(_BOOTTIME, flags)
        if self._descriptor >= 0:
            loop.add_reader(self._descriptor, self._rung)

    def set(self, at_s: float) -> None:
        """Set the alarm to `at_s`, replacing the previous time."""
        if self._descriptor < 0:
            return
        second, rest = divmod(max(at_s, 0.001), 1)
        # struct itimerspec: the interval, then the time; each in seconds and nanoseconds.
        times = (ctypes.c_long * 4)(0, 0, int(second), int(rest * 1e9))
        self._libc.timerfd_settime(self._descriptor, _TFD_TIMER_ABSTIME, times, None)

    def close(self) -> None:
        """Stop calling back."""
        if self._descriptor >= 0:
            self._loop.remove_reader(self._descriptor)
            os.close(self._descriptor)
            self._descriptor = -1

    def _rung(self) -> None:
        if process.pid != self._pid:
            return  # a forked process shares the descriptor, whose alarm belongs to the parent
        try:
            os.read(self._descriptor, 8)
        except BlockingIOError:
            return  # changed meanwhile
        self._ring()
