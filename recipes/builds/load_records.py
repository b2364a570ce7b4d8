"""Records each load of a version before it starts, so that a crash during the load is counted.

A record is a locked file, `load-VERSION.ROUND.ID`, which is deleted when the load returns or raises
and when the program exits. A record that nobody locks was therefore left by a killed process.
Processes that load at the same time have the same round, so killing a whole server counts once.

The version that last loaded on a machine is never skipped. If several processes on a machine are
already serving, one of them tries a new version before the others.

A process that has no other version tries a skipped one again after a minute.
"""

import atexit
import secrets
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from coord.recipes.builds.file_locks import FileLock


class LoadRecords:
    """The records in one folder. A version is identified by a label without dots."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder

    @contextmanager
    def recording(self, label: str) -> Iterator[None]:
        """Record a load for the duration of the block."""
        name = f"load-{label}.{self.crashes(label) + 1}.{secrets.token_hex(8)}"
        # It gets its name once it is locked, or another process could count it as a crash.
        record = FileLock.take(self._folder / f"new-{name}")
        assert record is not None
        atexit.register(record.delete)
        try:
            record.path = record.path.rename(self._folder / name)
            yield
        finally:
            atexit.unregister(record.delete)
            record.delete()

    def crashes(self, label: str) -> int:
        """Return how many times in a row a process has died while it loaded a version."""
        return max((int(path.name.split(".")[1]) for path in self._abandoned(label)), default=0)

    def is_any_running(self) -> bool:
        """Tell whether a live process is loading any version."""
        return any(
            not _is_abandoned(path) and path.exists() for path in self._folder.glob("load-*")
        )

    def forget(self, label: str = "*") -> None:
        """Delete the crashes of one version, or of all."""
        for path in self._abandoned(label):
            path.unlink(missing_ok=True)

    def _abandoned(self, label: str) -> Iterator[Path]:
        return filter(_is_abandoned, self._folder.glob(f"load-{label}.*"))


def _is_abandoned(record: Path) -> bool:
    lock = FileLock.take(record, shared=True, create=False)
    if lock is not None:
        lock.release()
    return lock is not None
