"""Lets the followers of a build take turns at a file or folder that they share.

A turn is the lock on `.NAME.lock`. While its holder only waits for a transfer, `.NAME.lent` exists,
and whoever locks that may read the target. Nobody changes the target before that file is gone.
"""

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
    """Excludes the other followers of this machine from `path`. No file stays behind.

    With `borrows`, it only reads, and need not wait for the end of a turn that lends the target.
    """

    def __init__(self, path: Path, *, borrows: bool = False) -> None:
        self.path = Path(os.path.abspath(path))  # a link at the end is itself replaced
        self.is_borrowed = False
        self.had_result = False
        """The result last saved in this turn was there already, so others may be using it."""
        self._borrows = borrows
        self._lent = self.path.parent / f".{self.path.name}.lent"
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

    def lend(self) -> None:
        """Let others read the target until `recall`."""
        if sys.platform != "win32":
            self._lent.touch()

    def recall(self, given_up: threading.Event) -> None:
        """Block until the target is no longer lent; InterruptedError if `given_up` is set first."""
        while not self._end_loan():
            if given_up.wait(POLL_S):
                raise InterruptedError("nobody waits for this result any more")

    def _end_loan(self) -> bool:
        with ExitStack() as release:
            if self._lock(self._lent, release):
                self._lent.unlink()
        return not self._lent.exists()

    def _leave(self) -> None:
        with self._counting:
            self._users -= 1
            if not self._users:
                self._release.close()

    def _take(self) -> bool:
        if sys.platform == "win32":
            return True
        lock = self.path.parent / f".{self.path.name}.lock"
        with ExitStack() as release:
            if self._lock(lock, release, os.O_CREAT):
                release.callback(lock.unlink)
                is_taken = self._end_loan()  # of a follower that was killed or gave up
            else:
                is_taken = self.is_borrowed = self._borrows and self._lock(self._lent, release)
            if is_taken:
                self._release = release.pop_all()
        return is_taken

    def _lock(self, lock: Path, release: ExitStack, create: int = 0) -> bool:
        if sys.platform == "win32":
            return False
        try:
            descriptor = os.open(lock, os.O_RDWR | create, 0o666)
        except OSError as error:
            if isinstance(error, FileNotFoundError) and not create:
                return False
            raise OSError(error.errno, error.strerror, str(self.path)) from error
        release.callback(os.close, descriptor)
        with suppress(BlockingIOError, FileNotFoundError):
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
            release.callback(fcntl.flock, descriptor, fcntl.LOCK_UN)  # a fork may have it open too
            return os.path.samestat(os.fstat(descriptor), lock.stat())  # its holder deletes it
        return False
