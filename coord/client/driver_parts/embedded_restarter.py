"""Restarts the embedded store, which may have stopped with the service that started it."""

import asyncio
from collections.abc import Callable

from coord.client.config.embedded import EmbeddedPlace, start_if_gone
from coord.client.driver_parts.binding import Binding
from coord.errors import CoordError

_PAUSE_S = 0.1  # interval for checking whether the embedded store must be started
_PAUSE_S_MAX = 10.0  # the same interval if it cannot start


class EmbeddedRestarter:
    """Starts the embedded store for as long as `is_stranded` says that the client has no node.

    Invariants: at most one task does so, and `fault` is empty while there is none.

    Attributes:
        fault: why the store could not be started. Waiting requests report it at their deadline.
    """

    def __init__(self, binding: Binding, is_stranded: Callable[[], bool]) -> None:
        self._binding = binding
        self._is_stranded = is_stranded
        self._place: EmbeddedPlace | None = None
        self._task: asyncio.Task[None] | None = None
        self.fault = ""

    def enable(self, place: EmbeddedPlace) -> None:
        """Note that the client uses the embedded store in this place."""
        self._place = place

    def restart_if_stranded(self) -> None:
        """Begin to restart the store in the background, if the client has lost it."""
        if self._place is not None and self._task is None and self._is_stranded():
            self._task = self._binding.loop.create_task(self._restart(self._place))
            self._task.add_done_callback(self._on_task_done)

    def close(self) -> None:
        """Cancel a restart."""
        if self._task is not None:
            self._task.cancel()

    async def _restart(self, place: EmbeddedPlace) -> None:
        pause_s = _PAUSE_S
        while self._is_stranded():
            try:
                await asyncio.to_thread(start_if_gone, place)
            except (CoordError, OSError) as error:
                self.fault = str(error)
                pause_s = min(4 * pause_s, _PAUSE_S_MAX)
            except RuntimeError as error:
                if "shutdown" not in str(error):
                    raise
                # This program is ending, and starts no threads any more.
                self._place = None
                return
            await asyncio.sleep(pause_s)

    def _on_task_done(self, _task: asyncio.Task[None]) -> None:
        self._task = None
        self.fault = ""
