"""Calls into an event loop from other threads, but never while the loop is being closed.

`call_soon_threadsafe` writes to a descriptor, which by then could belong to another file.
"""

import asyncio
from _thread import RLock
from collections.abc import Callable, Coroutine
from concurrent.futures import Future
from typing import Any

from coord.process import forks as process


class LoopCaller:
    """Passes calls to a loop. Its owner closes it before the loop."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._pid = process.pid
        self._is_closed = False
        self._calling = RLock()
        """Reentrant for the garbage collector, and real under gevent, as the threads are."""

    @property
    def is_open(self) -> bool:
        """Whether it takes calls. In a forked child, it does not."""
        return not self._is_closed and process.pid == self._pid and not self._loop.is_closed()

    def call_soon(self, callback: Callable[..., object], *args: object) -> bool:
        """Have `callback` called on the loop; return False instead if this is not open."""
        if not self.is_open:
            return False  # after a fork, a thread of the parent may hold the lock for ever
        with self._calling:
            if self._is_closed:
                return False
            self._loop.call_soon_threadsafe(callback, *args)
            return True

    def submit[R](self, work: Coroutine[Any, Any, R]) -> Future[R] | None:
        """Start a coroutine on the loop; close it and return None instead if this is not open.

        Cancelling the future wakes the loop, too, so pass that to `call_soon`.
        """
        if self.is_open:
            with self._calling:
                if not self._is_closed:
                    return asyncio.run_coroutine_threadsafe(work, self._loop)
        work.close()
        return None

    def close(self) -> None:
        """Take no more calls. When this returns, no thread is making one."""
        if self.is_open:
            with self._calling:
                self._is_closed = True
