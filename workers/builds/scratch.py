"""The temporary folders in which attempts write their results."""

import logging
import shutil
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from coord.recipes.builds.file_locks import FileLock

_PREFIX = "coord-build-"

log = logging.getLogger("coord.workers")


@contextmanager
def scratch_folder() -> Iterator[Path]:
    """Yield an empty folder and delete it afterwards. First delete those of killed attempts."""
    for other in Path(tempfile.gettempdir()).glob(f"{_PREFIX}*"):
        with suppress(OSError):  # it belongs to another user
            if abandoned := FileLock.take(other / "attempt.lock", create=False):
                _remove(other, abandoned)
    home = Path(tempfile.mkdtemp(prefix=_PREFIX))
    # The file gets its name once it is locked, or another attempt could delete the folder.
    lock = FileLock.take(home / "new.lock")
    assert lock is not None
    try:
        lock.path.rename(home / "attempt.lock")
        (home / "result").mkdir()
        yield home / "result"
    finally:
        _remove(home, lock)


def _remove(home: Path, lock: FileLock) -> None:
    with lock:
        try:
            shutil.rmtree(home)
        except OSError as error:
            log.warning("the temporary folder %s was not deleted: %s", home, error)
