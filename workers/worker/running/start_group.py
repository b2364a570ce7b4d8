"""Lets instant jobs whose starts must be recorded share the log entries of their writes.

The start of such a job is recorded when a slot is free for it, never earlier; see `claim_records`.
Jobs that start together end within moments of each other, but not at the same time. If each end
caused a write, a backlog would need a log entry for almost every job. So the worker delays its
writes until the whole group has ended. One entry then has the group's outcomes, the starts of the
next group, and the next claim.
"""

import asyncio
from collections.abc import Callable, Iterable

from coord.workers.worker.held_job import HeldJob

DELAY_S_MAX = 0.02  # in case a job of the group turns out not to be instant


class StartGroup:
    """The running jobs for which the worker delays its records, outcomes and claims."""

    def __init__(self) -> None:
        self._running: set[HeldJob] = set()
        self._end_handle: asyncio.Handle | None = None
        self._listeners: list[Callable[[], None]] = []
        self._has_ended = asyncio.Event()
        self._has_ended.set()

    def on_end(self, listener: Callable[[], None]) -> None:
        """Call `listener` whenever a delay ends."""
        self._listeners.append(listener)

    def is_running(self) -> bool:
        """Tell whether writes are to be delayed."""
        return self._end_handle is not None

    async def wait(self) -> None:
        """Wait until the current delay, if any, has ended."""
        await self._has_ended.wait()

    def add(self, jobs: Iterable[HeldJob]) -> None:
        """Add jobs that have just started. They do not extend a delay that has begun."""
        self._running.update(jobs)
        if self._running and self._end_handle is None:
            self._has_ended.clear()
            self._end_handle = asyncio.get_running_loop().call_later(DELAY_S_MAX, self._end)

    def remove(self, jobs: Iterable[HeldJob]) -> None:
        """Remove jobs that have ended. After the last, the delay ends with this loop iteration."""
        if self._running and self._end_handle is not None:
            self._running.difference_update(jobs)
            if not self._running:
                self._end_handle.cancel()
                self._end_handle = asyncio.get_running_loop().call_soon(self._end)

    def _end(self) -> None:
        self._end_handle = None
        self._running.clear()
        # The listeners send after two loop iterations. `wait` returns in the same iteration, so
        # that the client packs all writes into one message.
        asyncio.get_running_loop().call_soon(self._has_ended.set)
        for listener in self._listeners:
            listener()
