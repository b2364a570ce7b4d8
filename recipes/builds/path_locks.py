"""Lets one process of a machine at a time change a path, by locking the file `.NAME.lock`."""

import asyncio
import os
from _thread import RLock
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Self

from coord.recipes.builds.file_locks import FileLock

POLL_S = 0.05


def lock_of(path: Path) -> Path:
    """Return the file that must be locked to change `path`."""
    return path.parent / f".{path.name}.lock"


class PathLock:
    """Excludes the other followers of this machine from `path`. No file stays behind."""

    def __init__(self, path: Path) -> None:
        self.path = Path(os.path.abspath(path))  # a link at the end is itself replaced
        self._lock: FileLock | None = None
        self._users = 0
        self._counting = RLock()  # gevent does not replace this one

    async def __aenter__(self) -> Self:
        while not self._take():  # noqa: ASYNC110 - a waiting flock could not be given up
            await asyncio.sleep(POLL_S)
        self._users = 1
        return self

    async def __aexit__(self, *_: object) -> None:
        self._leave()

    @contextmanager
    def kept(self) -> Iterator[None]:
        """Keep the lock for a thread, which continues when its task is cancelled."""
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
            if not self._users and self._lock is not None:
                self._lock.delete()

    def _take(self) -> bool:
        try:
            self._lock = FileLock.take(lock_of(self.path))
        except OSError as error:
            raise OSError(error.errno, error.strerror, str(self.path)) from error
        return self._lock is not None
