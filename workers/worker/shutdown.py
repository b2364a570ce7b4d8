"""Stops a worker after its jobs, within a grace period, or immediately.

The first TERM or Ctrl-C lets running jobs finish within the grace period. The second one, or QUIT,
kills them and returns them to the queue. The third ends the process immediately: its children die
with it, its lease expires, and the cluster returns its jobs to the queue.
"""

import asyncio
import os
import signal
from enum import IntEnum

# This many signals still leave time to return jobs. They are counted, because two signals that are
# sent together can arrive in any order.
INSISTING = 2


class Urgency(IntEnum):
    """What happens to running jobs."""

    NONE = 0  #: continue
    DRAIN = 1  #: claim no more jobs; running ones may finish, however long that takes
    STOP = 2  #: the same within the grace time; then interrupt the rest and return them
    NOW = 3  #: kill all and return them


class Shutdown:
    """How urgently a worker has to end; the urgency only increases."""

    def __init__(self) -> None:
        self.urgency = Urgency.NONE
        self._changed = asyncio.Event()

    def request(self, urgency: Urgency) -> None:
        """Raise the urgency; no effect if it is already as high."""
        if urgency > self.urgency:
            self.urgency = urgency
            self._changed.set()
            self._changed = asyncio.Event()

    async def at_least(self, urgency: Urgency) -> None:
        """Wait until the urgency is at least this high."""
        while self.urgency < urgency:
            await self._changed.wait()


def shut_down_on_signals(shutdown: Shutdown) -> None:
    """Let signals end a worker; call this in a running event loop of the main thread."""
    signal_count = 0

    def on_signal(number: signal.Signals) -> None:
        nonlocal signal_count
        signal_count += 1
        if signal_count > INSISTING:
            os._exit(128 + number)
        is_urgent = number is signal.SIGQUIT or signal_count == INSISTING
        shutdown.request(Urgency.NOW if is_urgent else Urgency.STOP)

    loop = asyncio.get_running_loop()
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGQUIT):
        loop.add_signal_handler(number, on_signal, number)
