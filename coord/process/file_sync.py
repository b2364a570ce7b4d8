"""Makes files durable, also where `fsync` alone does not."""

import errno
import os
import sys

NO_SYNC_WARNING = "writes are not synced; if this machine crashes, data can be lost or damaged"

if sys.platform == "darwin":
    import fcntl

    # Errors of file systems that do not know the request, such as some network shares.
    _UNKNOWN = frozenset((errno.EINVAL, errno.ENOTSUP, errno.EOPNOTSUPP, errno.ENOTTY))

    def sync_file(fd: int) -> None:
        """Make a file durable. On macOS, `fsync` leaves it in the cache of the drive."""
        try:
            fcntl.fcntl(fd, fcntl.F_FULLFSYNC)
        except OSError as error:
            if error.errno not in _UNKNOWN:
                raise
            os.fsync(fd)

else:

    def sync_file(fd: int) -> None:
        """Make a file durable."""
        os.fsync(fd)


def sync_data(fd: int) -> None:
    """Make the bytes and the length of a file durable, but perhaps not its times."""
    if sys.platform == "linux":
        os.fdatasync(fd)
    else:
        sync_file(fd)
