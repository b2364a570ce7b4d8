"""The event loop and the process that a client belongs to."""

import asyncio

from coord.process import forks as process


class Binding:
    """Where a client was started. The other parts of its driver share this object.

    Invariant: both attributes exist from the first start on. They change only if that start fails.
    """

    loop: asyncio.AbstractEventLoop
    pid: int

    def bind(self) -> None:
        """Adopt the running event loop and this process."""
        self.loop = asyncio.get_running_loop()
        self.pid = process.pid
