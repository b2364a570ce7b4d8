"""The poller in which a node's loop waits for its connections or for other threads.

The parts of the transport register their descriptors here. wait() calls them on the loop's thread
when a descriptor is ready, and every few milliseconds for timeouts.
"""

import math
import os
import select
import sys
import time
from collections.abc import Callable
from operator import attrgetter
from typing import Any, Protocol

from coord.transport import kqueue
from coord.transport.kqueue import READABLE as READABLE
from coord.transport.kqueue import WRITABLE as WRITABLE
from coord.transport.unpatched import unpatched
from coord.transport.waker import Waker, new_waker

_TEND_MS = 10.0
_has_arrived = attrgetter("has_arrived")
_yield = getattr(os, "sched_yield", lambda: None)

OnReady = Callable[[int], bool | None]
"""Called with the events of a descriptor, as poll flags.

Returns True if they mean nothing to the owner of the poller, unless a part now `has_arrived`.
"""


def monotonic_ms() -> float:
    """Return the time used by the transport."""
    return time.monotonic() * 1000


class Pollable(Protocol):
    """A part of the transport that wait() calls."""

    @property
    def has_arrived(self) -> bool:
        """Whether received data is waiting, so that wait() must not sleep."""
        ...

    def flush(self) -> None:
        """Send what was queued."""
        ...

    def tend(self, now_ms: float) -> None:
        """Do periodic work: reconnect, send heartbeats, close silent connections."""
        ...


class _Poll:
    """Implements the interface of epoll with poll."""

    def __init__(self) -> None:
        self._inner = select.poll()
        self.register = self._inner.register
        self.modify = self._inner.modify
        self.unregister = self._inner.unregister

    def poll(self, timeout_s: float) -> list[tuple[int, int]]:
        return self._inner.poll(math.ceil(timeout_s * 1000))

    def fileno(self) -> int:
        return -1  # there is no one descriptor to wait for

    def close(self) -> None:
        pass


def _system_poller() -> Any:
    """Return epoll, or its like; gevent takes both epoll and kqueue away from `select`."""
    if sys.platform == "linux":
        return (unpatched(select, "epoll") or _Poll)()
    else:
        return kqueue.Kqueue() if hasattr(select, "kqueue") else _Poll()


class Poller:
    """Waits for descriptors. wait() and the registering are for one thread; wake() for any."""

    def __init__(self) -> None:
        self._inner = _system_poller()
        self._on_ready: dict[int, OnReady] = {}
        self._parts: list[Pollable] = []
        self._next_tend_ms = 0.0
        self._is_closed = False
        self.round = 0
        """How often wait() was called."""
        self._waker: Waker = new_waker()
        self._rung = False
        self.add(self._waker.descriptor, self._hush)

    @property
    def fileno(self) -> int:
        """A descriptor that is readable while wait() has work."""
        return int(self._inner.fileno())

    def add(self, descriptor: int, on_ready: OnReady, writes: bool = False) -> None:
        """Watch a descriptor for reading, and with `writes` also for writing.

        Raises:
            OSError: the system's limit is reached; nothing was changed.
        """
        self._inner.register(descriptor, READABLE | WRITABLE if writes else READABLE)
        self._on_ready[descriptor] = on_ready

    def watch_room(self, descriptor: int, writes: bool) -> None:
        """Start or stop watching a descriptor for writing."""
        self._inner.modify(descriptor, READABLE | WRITABLE if writes else READABLE)

    def remove(self, descriptor: int) -> None:
        """Stop watching a descriptor; to be called before it is closed."""
        if self._on_ready.pop(descriptor, None) is not None:
            self._inner.unregister(descriptor)

    def tend(self, part: Pollable) -> None:
        """Add a part of the transport."""
        self._parts.append(part)

    def forget(self, part: Pollable) -> None:
        """Remove a part of the transport; may be called again."""
        if part in self._parts:
            self._parts.remove(part)

    def wait(self, timeout_ms: float, look_ms: float = 0.0) -> bool:
        """Wait until data has arrived, wake() was called, or the timeout has passed.

        It first sends queued data. It may return early without a reason.

        Args:
            timeout_ms: 0 does not wait; rounded up to whole milliseconds.
            look_ms: how long to poll before sleeping, while yielding to other threads of this
                processor. Waking a sleeping processor takes longer than an answer from a peer.

        Returns:
            False if the transport has handled all that came by itself, as it does heartbeats.
        """
        self.round += 1
        for part in self._parts:
            part.flush()
        now_ms = monotonic_ms()
        if now_ms >= self._next_tend_ms:
            self._next_tend_ms = now_ms + _TEND_MS
            for part in self._parts:
                part.tend(now_ms)
        poll = self._inner.poll
        if timeout_ms <= 0 or any(map(_has_arrived, self._parts)):
            ready = poll(0)
        else:
            ready = self._spin(min(look_ms, timeout_ms)) if look_ms > 0 else []
            ready = ready or poll(math.ceil(timeout_ms) / 1000)
        on_ready = self._on_ready
        is_for_owner = not ready
        for descriptor, state in ready:
            callback = on_ready.get(descriptor)
            if callback is None or not callback(state):  # an earlier one may have removed it
                is_for_owner = True
        return is_for_owner or any(map(_has_arrived, self._parts))

    def _spin(self, duration_ms: float) -> list[tuple[int, int]]:
        poll = self._inner.poll
        until_s = time.perf_counter() + duration_ms / 1000
        while True:
            ready: list[tuple[int, int]] = poll(0)
            if ready or time.perf_counter() >= until_s:
                return ready
            _yield()

    def wake(self) -> None:
        """Make wait() return now or at its next call. Callable from any thread."""
        if not self._rung:
            self._rung = True
            self._waker.ring()

    def _hush(self, _state: int) -> None:
        self._waker.hush()
        # From now on, the next wake() signals again. Work queued before a wake() that found this
        # flag set is read after wait() returns.
        self._rung = False

    def close(self) -> None:
        """Release the descriptors; may be called again. From then on, wake() does nothing."""
        if not self._is_closed:
            self._is_closed = True
            self._inner.close()
            self._waker.close()
