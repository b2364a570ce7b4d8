"""A clock that includes time during which the machine is suspended, and an alarm based on it.

Leases expire during a suspension, so their holders must include that time. Timers of event loops do
not. On Linux and macOS, the alarm fires as soon as the machine resumes after its time. On Windows,
all clocks go on anyway.
"""

import contextlib
import math
import os
import select
import sys
import time
from collections.abc import Callable
from functools import partial
lazy import asyncio
lazy import ctypes

from coord.process import forks as process

boot_s: Callable[[], float] = time.monotonic
"""Returns seconds since the machine was started, suspensions included; it never goes back."""

if sys.platform == "darwin":
    from coord.transport.kqueue import Kqueue

    boot_s = partial(time.clock_gettime, time.CLOCK_MONOTONIC_RAW)
    _NOTE_MACH_CONTINUOUS_TIME = 0x80  # of sys/event.h: the timer goes on during sleep

    class _Timer:
        """A descriptor that becomes readable at a time of `boot_s`; OSError if there is none."""

        def __init__(self) -> None:
            if not hasattr(select, "kqueue"):
                raise OSError("kqueue is not available after gevent's monkey patching")
            self._queue = Kqueue()
            self.descriptor = self._queue.fileno()
            self.close = self._queue.close

        def set(self, at_s: float) -> None:
            after_ms = max(math.ceil(1000 * (at_s - boot_s())), 1)
            flags = select.KQ_EV_ADD | select.KQ_EV_ONESHOT
            timer = select.kevent(
                0, select.KQ_FILTER_TIMER, flags, _NOTE_MACH_CONTINUOUS_TIME, after_ms
            )
            self._queue.control([timer], 0)

        def has_expired(self) -> bool:
            return bool(self._queue.poll(0))

else:
    if sys.platform == "linux":
        boot_s = partial(time.clock_gettime, time.CLOCK_BOOTTIME)
    _TFD_TIMER_ABSTIME = 1

    class _Timer:
        """A descriptor that becomes readable at a time of `boot_s`; OSError if there is none."""

        def __init__(self) -> None:
            self.descriptor = -1
            self._times = ctypes.c_long * 4
            if sys.platform == "linux":
                self._libc = ctypes.CDLL(None)
                flags = os.O_NONBLOCK | os.O_CLOEXEC
                self.descriptor = self._libc.timerfd_create(time.CLOCK_BOOTTIME, flags)
            if self.descriptor < 0:
                raise OSError("no timerfd")

        def set(self, at_s: float) -> None:
            second, rest = divmod(max(at_s, 0.001), 1)
            # struct itimerspec: the interval, then the time; each in seconds and nanoseconds.
            times = self._times(0, 0, int(second), int(rest * 1e9))
            self._libc.timerfd_settime(self.descriptor, _TFD_TIMER_ABSTIME, times, None)

        def has_expired(self) -> bool:
            try:
                return bool(os.read(self.descriptor, 8))
            except BlockingIOError:
                return False  # changed meanwhile

        def close(self) -> None:
            os.close(self.descriptor)


class Alarm:
    """Calls back on an event loop when `boot_s` shows a time."""

    def __init__(self, loop: asyncio.AbstractEventLoop, ring: Callable[[], None]) -> None:
        self._loop = loop
        self._ring = ring
        self._pid = process.pid
        self._timer: _Timer | None = None
        with contextlib.suppress(OSError):  # then the next timer of the loop notices
            self._timer = _Timer()
        if self._timer is not None:
            loop.add_reader(self._timer.descriptor, self._rung, self._timer)

    def set(self, at_s: float) -> None:
        """Set the alarm to `at_s`, replacing the previous time."""
        if self._timer is not None:
            self._timer.set(at_s)

    def close(self) -> None:
        """Stop calling back."""
        if self._timer is not None:
            self._loop.remove_reader(self._timer.descriptor)
            self._timer.close()
            self._timer = None

    def _rung(self, timer: _Timer) -> None:
        # A forked process shares the descriptor, whose alarm belongs to the parent.
        if process.pid == self._pid and timer.has_expired():
            self._ring()
