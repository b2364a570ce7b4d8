"""Lets one child try the code after an edit, so that a mistake in it is printed once."""

import asyncio

AGAIN_S = 60.0  # without an edit, since the cause may be a package or a server


class EditGate:
    """Holds back the start of children while the application is not known to import.

    Attributes:
        is_untried: whether no child has imported it since the last edit or failure.
    """

    def __init__(self) -> None:
        self.is_untried = False
        self._has_seen_edit = False
        self._open = asyncio.Event()
        self._open.set()
        self._again: asyncio.TimerHandle | None = None

    async def passed(self) -> None:
        """Return when a child may start."""
        while not self._open.is_set():
            await self._open.wait()
        if self.is_untried:
            self._close()

    def on_edit(self) -> None:
        """Let the next child try."""
        self.is_untried = self._has_seen_edit = True
        self._open.set()

    def on_loaded(self) -> None:
        """Let all children start."""
        self.is_untried = False
        self._open.set()

    def on_failed(self) -> None:
        """Wait for the next edit; a worker that is never edited goes on trying."""
        if self._has_seen_edit and not self.is_untried:
            self.is_untried = True
            self._close()

    def on_lost(self) -> None:
        """Let the next child try: one that was killed has found no mistake in the code."""
        self._open.set()

    def _close(self) -> None:
        self._open.clear()
        if self._again is not None:
            self._again.cancel()
        self._again = asyncio.get_running_loop().call_later(AGAIN_S, self._open.set)
