"""File locks between the processes of one machine. The kernel releases those of a dead process.

Only the holder of an exclusive lock may delete its file. On Windows, every lock is granted.
"""

import os
import sys
import weakref
from pathlib import Path
from typing import Self

if sys.platform != "win32":
    import fcntl


class FileLock:
    """A held lock. It ends with `release`, with its `with` block, or when it is collected.

    A forked child inherits shared locks, but no exclusive ones.
    """

    def __init__(self, path: Path, descriptor: int) -> None:
        self.path = path
        self._close = weakref.finalize(self, os.close, descriptor)
        self._close.atexit = False

    @classmethod
    def take(cls, path: Path, *, shared: bool = False, create: bool = True) -> Self | None:
        """Lock a file without waiting. Return None if it is locked or has just been deleted."""
        try:
            descriptor = os.open(path, os.O_RDWR | (os.O_CREAT if create else 0), 0o666)
        except FileNotFoundError:
            if create:
                raise
            return None
        if sys.platform == "win32":  # it cannot delete or rename an open file
            os.close(descriptor)
            return cls(path, os.open(os.devnull, os.O_RDONLY))
        lock = cls(path, descriptor)
        if not shared:
            _exclusive.add(lock)
        try:
            fcntl.flock(descriptor, (fcntl.LOCK_SH if shared else fcntl.LOCK_EX) | fcntl.LOCK_NB)
            is_held = os.path.samestat(os.fstat(descriptor), path.stat())
        except BlockingIOError, FileNotFoundError:
            is_held = False
        if not is_held:
            lock.release()
        return lock if is_held else None

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.release()

    def release(self) -> None:
        """End the lock, and keep its file."""
        self._close()

    def delete(self) -> None:
        """Delete the file and end the lock, if this process still holds it."""
        with self:
            if self._close.alive:
                self.path.unlink(missing_ok=True)


_exclusive: weakref.WeakSet[FileLock] = weakref.WeakSet()


def _release_in_child() -> None:
    for lock in list(_exclusive):
        lock.release()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_release_in_child)
