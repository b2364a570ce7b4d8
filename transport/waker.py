"""A descriptor with which one thread wakes another.

A closed descriptor's number is soon reused, so a late wakeup could write into another file. So
users hold a reference to the descriptor's owner, and it is closed when the last reference is
dropped. This needs no lock, so finalizers and signal handlers may wake too.
"""

import contextlib
import os
import select
import sys
import weakref
from collections.abc import Callable

_ONE = (1).to_bytes(8, sys.byteorder)  # an eventfd takes exactly 8 bytes
_READ_BYTES = 4096


class _Descriptors:
    """Two descriptors, perhaps the same, that are closed with the last reference to this object."""

    def __init__(self, reading: int, writing: int) -> None:
        self.reading = reading
        self.writing = writing

    def ring(self) -> None:
        with contextlib.suppress(BlockingIOError):  # full, so it is readable
            os.write(self.writing, _ONE)

    def __del__(self, close: Callable[[int], None] = os.close) -> None:
        for descriptor in {self.reading, self.writing}:
            close(descriptor)  # bound early, because `os` may be gone at shutdown


def _open_descriptors() -> _Descriptors:
    if sys.platform == "linux" and hasattr(os, "eventfd"):
        event = os.eventfd(0, os.EFD_NONBLOCK | os.EFD_CLOEXEC)
        return _Descriptors(event, event)
    pipe = _Descriptors(*os.pipe())
    os.set_blocking(pipe.reading, False)
    os.set_blocking(pipe.writing, False)
    return pipe


class Waker:
    """Wakes the thread that waits for its descriptor.

    Any thread may call any method at any time; after `close`, they do nothing. It is also closed in
    a forked child, which would otherwise wake its parent.
    """

    def __init__(self) -> None:
        self._descriptors: _Descriptors | None = _open_descriptors()
        _all_wakers.add(self)

    @property
    def descriptor(self) -> int:
        """The descriptor to wait for, which is readable after `ring`; -1 if it is closed."""
        descriptors = self._descriptors
        return -1 if descriptors is None else descriptors.reading

    def ring(self) -> None:
        """Make the descriptor readable."""
        if (descriptors := self._descriptors) is not None:
            descriptors.ring()

    def hush(self) -> None:
        """Make the descriptor unreadable again."""
        if (descriptors := self._descriptors) is not None:
            with contextlib.suppress(BlockingIOError):  # another thread was faster
                os.read(descriptors.reading, _READ_BYTES)

    def wait(self, timeout_s: float | None) -> bool:
        """Wait for `ring`, and reset it. Return False if the time has passed, or it is closed."""
        if (descriptors := self._descriptors) is None:
            return False
        poller = select.poll()
        poller.register(descriptors.reading, select.POLLIN)
        if not poller.poll(None if timeout_s is None else timeout_s * 1000):
            return False
        self.hush()
        return self._descriptors is not None

    def close(self) -> None:
        """End all waits, and release the descriptor as soon as no thread uses it any more."""
        # Mark it as closed first, so that a woken thread does not wait again.
        descriptors = self._descriptors
        self._descriptors = None
        if descriptors is not None:
            descriptors.ring()


_all_wakers: weakref.WeakSet[Waker] = weakref.WeakSet()


def _close_inherited() -> None:
    # Close now: later, the child may have reused these descriptor numbers.
    for waker in list(_all_wakers):
        waker._descriptors = None


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_close_inherited)


def new_waker() -> Waker:
    """Return a waker."""
    return Waker()
