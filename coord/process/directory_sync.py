"""Makes the file names in a folder durable, as far as the file system supports it."""

import errno
import os

from coord.process.file_sync import sync_file

# Errors of file systems that cannot sync a folder. None of them means that data was lost.
_CANNOT = frozenset((errno.EINVAL, errno.ENOTSUP, errno.EOPNOTSUPP, errno.ENOSYS))


def sync_directory(fd: int, *, is_strict: bool = False) -> None:
    """Make the file names in an open folder durable.

    Some network and user-space file systems do not support this. Durability then depends on the
    file system, or with `is_strict`, the call fails.

    Raises:
        OSError: it failed; names may be lost.
    """
    try:
        sync_file(fd)
    except OSError as error:
        if is_strict or error.errno not in _CANNOT:
            raise


def sync_directory_at(path: str | os.PathLike[str], *, is_strict: bool = False) -> None:
    """Like `sync_directory`, for the folder at `path`.

    Raises:
        OSError: it cannot be opened, or names may be lost.
    """
    fd = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
    try:
        sync_directory(fd, is_strict=is_strict)
    finally:
        os.close(fd)
