"""Lets the followers of a build take turns at a file or folder that they share."""

import asyncio
import os
import sys
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Self

if sys.platform != "win32":
    import fcntl

POLL_S = 0.05


class Turn:
    """Excludes the other followers of this machine from `path`. No file stays behind."""

    def __init__(self, path: Path) -> None:
        self.path = Path(os.path.abspath(path))  # a link at the end is itself replaced
        self._release = ExitStack()
        self._users = 0
        self._counting = threading.Lock()

    async def __aenter__(self) -> Self:
        # Not on a thread: those who wait could take all threads from the one whose turn it is.
        while not self._take():  # noqa: ASYNC110 - a waiting flock could not be given up
            await asyncio.sleep(POLL_S)
        self._users = 1
        return self

    async def __aexit__(self, *_: object) -> None:
        self._leave()

    @contextmanager
    def kept(self) -> Iterator[None]:
        """Keep the turn for a thread, which goes on when its task is cancelled."""
        with self._counting:
            if not self._users:
                raise InterruptedError("nobody waits for this result any more")
            self._users += 1
        try:
            yield
        finally:
            self._leave()

    def _leave(self) -> None:
        with self._counting:
            self._users -= 1
            if not self._users:
                self._release.close()

    def _take(self) -> bool:
        if sys.platform == "win32":
            return True
        lock = self.path.parent / f".{self.path.name}.lock"
        try:
            descriptor = os.open(lock, os.O_RDWR | os.O_CREAT, 0o666)
        except OSError as error:
            raise OSError(error.errno, error.strerror, str(self.path)) from error
        with ExitStack() as release, suppress(BlockingIOError, FileNotFoundError):
            release.callback(os.close, descriptor)
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
            if os.path.samestat(os.fstat(descriptor), lock.stat()):  # its holder deletes it
                release.callback(lock.unlink)
                self._release = release.pop_all()
                return True
        return False
