"""The disk port, and the real disk behind it.

A Disk is a single directory without subdirectories. Written data is durable only after sync() of
the file, and created, renamed or removed names only after sync_directory(). Any call may raise
OSError; after a failed sync, the contents of that file are unknown. Only one process can have the
lock.
"""

import builtins
import errno
import os
import secrets
import sys
from collections.abc import Sequence
from contextlib import closing
from typing import Protocol
lazy import fcntl  # not on Windows, where the commands for backups import this module

from coord.errors import Unavailable
from coord.process.directory_sync import sync_directory, sync_directory_at
from coord.process.file_sync import sync_data

Buffer = bytes | memoryview

LOCK_NAME = "lock"
_IOVECS_MAX = 1024  # IOV_MAX on Linux and macOS
_ZEROS_BYTES = 1024 * 1024
_READ_AHEAD_BYTES = 128 * 1024  # Linux may ignore what one advice asks for beyond this


def is_full(error: OSError) -> bool:
    """Whether an error means that the disk or the user's quota is full."""
    return error.errno in (errno.ENOSPC, errno.EDQUOT)


def is_shortage(error: OSError) -> bool:
    """Whether an error means a lack of descriptors or memory, and says nothing about the disk."""
    return error.errno in (errno.EMFILE, errno.ENFILE, errno.ENOMEM)


class ReadableFile(Protocol):
    """An open file, read-only part."""

    @property
    def size_bytes(self) -> int:
        """Length of the file now."""
        ...

    def read(self, offset: int, size_bytes: int) -> bytes:
        """Return up to `size_bytes` from `offset`; fewer only at the end of the file."""
        ...

    def close(self) -> None:
        """Close the file without syncing."""
        ...


class ReadableDisk(Protocol):
    """A directory, read-only part."""

    def open(self, name: str) -> ReadableFile:
        """Open an existing file."""
        ...

    def list(self) -> builtins.list[str]:
        """All names, sorted."""
        ...


class File(ReadableFile, Protocol):
    """An open file."""

    def write(self, offset: int, buffers: Sequence[Buffer]) -> None:
        """Write all buffers in order; after an OSError, any part may have been written."""
        ...

    def write_durable(self, offset: int, buffers: Sequence[Buffer]) -> None:
        """Write and sync as one step."""
        ...

    def sync(self) -> None:
        """Make the file's bytes and length durable."""
        ...

    def truncate(self, size_bytes: int) -> None:
        """Truncate the file; not durable before a sync."""
        ...


class Disk(ReadableDisk, Protocol):
    """One directory."""

    def create(self, name: str) -> File:
        """Create an empty file and open it for writing; FileExistsError if it exists."""
        ...

    def open(self, name: str) -> File:
        """Open an existing file for reading and writing."""
        ...

    def reserve(self, name: str, size_bytes: int) -> None:
        """Create a file of `size_bytes` as a reserve, to be removed when space runs out."""
        ...

    def rename(self, name: str, new_name: str) -> None:
        """Rename a file, replacing an existing one."""
        ...

    def remove(self, name: str) -> None:
        """Remove a name."""
        ...

    def sync_directory(self) -> None:
        """Sync the directory, so that changes of names are durable."""
        ...

    def free_bytes(self) -> int:
        """Free space for this process."""
        ...

    def lock(self) -> None:
        """Keep other processes out until close.

        Raises:
            Unavailable: another process has it; names its pid.
        """
        ...

    def token(self) -> int:
        """A unique number from 1 to 2**63 - 1, for names and log ids."""
        ...

    def close(self) -> None:
        """Release the lock."""
        ...


def read_file(disk: ReadableDisk, name: str) -> bytes:
    """Return all bytes of a file."""
    with closing(disk.open(name)) as file:
        return file.read(0, file.size_bytes)


def replace_file(disk: Disk, name: str, data: bytes) -> None:
    """Create or replace a small file, durably and atomically."""
    temporary = f"{name}.tmp"
    if temporary in disk.list():
        disk.remove(temporary)  # left by a crash, or by an attempt on a full disk
    with closing(disk.create(temporary)) as file:
        file.write_durable(0, [data])
    disk.rename(temporary, name)
    disk.sync_directory()


class RealFile:
    """A file of the operating system."""

    def __init__(self, fd: int) -> None:
        self._fd = fd

    @property
    def size_bytes(self) -> int:
        """Length of the file now."""
        return os.fstat(self._fd).st_size

    def read(self, offset: int, size_bytes: int) -> bytes:
        """Return up to `size_bytes` from `offset`; fewer only at the end of the file."""
        parts: list[bytes] = []
        while size_bytes > 0:
            part = os.pread(self._fd, size_bytes, offset)
            if not part:
                break
            parts.append(part)
            offset += len(part)
            size_bytes -= len(part)
        return parts[0] if len(parts) == 1 else b"".join(parts)

    def write(self, offset: int, buffers: Sequence[Buffer]) -> None:
        """Write all buffers one after the other."""
        self._write(offset, buffers, 0)

    def write_durable(self, offset: int, buffers: Sequence[Buffer]) -> None:
        """Write and sync, if possible in one system call, to release the interpreter lock once."""
        if sys.platform == "linux" and hasattr(os, "RWF_DSYNC"):
            try:
                self._write(offset, buffers, os.RWF_DSYNC)
            except OSError as error:
                if error.errno not in (errno.EOPNOTSUPP, errno.ENOSYS):
                    raise
            else:
                return
        self._write(offset, buffers, 0)
        self.sync()

    def _write(self, offset: int, buffers: Sequence[Buffer], flags: int) -> None:
        if len(buffers) > _IOVECS_MAX:
            buffers = [b"".join(buffers)]
        left = sum(map(len, buffers))
        while True:
            written = os.pwritev(self._fd, buffers, offset, flags)
            left -= written
            if left == 0:
                return
            # A partial write: the next call continues, or reports the error.
            offset += written
            buffers = _without_prefix(buffers, written)

    def sync(self) -> None:
        """Make the file's bytes and length durable."""
        sync_data(self._fd)

    def truncate(self, size_bytes: int) -> None:
        """Truncate the file; not durable before a sync."""
        os.ftruncate(self._fd, size_bytes)

    def cache_in_small_pages(self, start: int, stop: int) -> None:
        """Advise Linux to drop its unchanged pages of a range, and to read them in small ones."""
        if sys.platform == "linux":
            os.posix_fadvise(self._fd, start, stop - start, os.POSIX_FADV_DONTNEED)
            for offset in range(start, stop, _READ_AHEAD_BYTES):
                os.posix_fadvise(self._fd, offset, _READ_AHEAD_BYTES, os.POSIX_FADV_WILLNEED)

    def close(self) -> None:
        """Close the file."""
        os.close(self._fd)


class UnsyncedFile(RealFile):
    """A file whose writes survive the end of the process, but not that of the machine."""

    def write_durable(self, offset: int, buffers: Sequence[Buffer]) -> None:
        """Write, and leave the rest to the system."""
        self.write(offset, buffers)

    def sync(self) -> None:
        """Leave it to the system."""


def _without_prefix(buffers: Sequence[Buffer], size_bytes: int) -> list[Buffer]:
    """Return `buffers` without their first `size_bytes`."""
    left: list[Buffer] = []
    for buffer in buffers:
        if size_bytes >= len(buffer):
            size_bytes -= len(buffer)
            continue
        left.append(memoryview(buffer)[size_bytes:])
        size_bytes = 0
    return left


class RealDisk:
    """A directory of the operating system, created if missing."""

    def __init__(self, directory: str, *, syncs: bool = True) -> None:
        """Open `directory`, creating it and its parents; only development does without `syncs`.

        Raises:
            OSError: it cannot be made or opened.
        """
        self._path = os.path.abspath(directory)
        _make_durable_directory(self._path)
        self._fd = os.open(self._path, os.O_RDONLY | os.O_DIRECTORY)
        self._lock_fd = -1
        self._file = RealFile if syncs else UnsyncedFile

    def by_path(self) -> PathDisk:
        """Return what is at the path of this directory, also after it was moved or replaced."""
        return PathDisk(self._path)

    def create(self, name: str) -> RealFile:
        """Create an empty file and open it for writing."""
        flags = os.O_RDWR | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC
        return self._file(os.open(name, flags, 0o600, dir_fd=self._fd))

    def open(self, name: str) -> RealFile:
        """Open an existing file for reading and writing."""
        return self._file(os.open(name, os.O_RDWR | os.O_CLOEXEC, dir_fd=self._fd))

    def reserve(self, name: str, size_bytes: int) -> None:
        """Create a file of `size_bytes`."""
        flags = os.O_RDWR | os.O_CREAT | os.O_CLOEXEC
        fd = os.open(name, flags, 0o600, dir_fd=self._fd)
        try:
            if sys.platform == "darwin":
                for offset in range(os.fstat(fd).st_size, size_bytes, _ZEROS_BYTES):
                    RealFile(fd).write(offset, [bytes(min(_ZEROS_BYTES, size_bytes - offset))])
            else:
                os.posix_fallocate(fd, 0, size_bytes)
        finally:
            os.close(fd)

    def rename(self, name: str, new_name: str) -> None:
        """Rename a file, replacing an existing one."""
        os.rename(name, new_name, src_dir_fd=self._fd, dst_dir_fd=self._fd)

    def remove(self, name: str) -> None:
        """Remove a name."""
        os.unlink(name, dir_fd=self._fd)

    def list(self) -> builtins.list[str]:
        """All names, sorted."""
        # Open it again: on btrfs, an open folder does not list names created since its last
        # listing.
        fd = os.open(".", os.O_RDONLY | os.O_DIRECTORY, dir_fd=self._fd)
        try:
            return sorted(os.listdir(fd))
        finally:
            os.close(fd)

    def sync_directory(self) -> None:
        """Sync the directory, so that changes of names are durable."""
        sync_directory(self._fd)

    def free_bytes(self) -> int:
        """Free space for this process."""
        space = os.fstatvfs(self._fd)
        return space.f_bavail * space.f_frsize

    def lock(self) -> None:
        """Lock the directory until close; the kernel releases the lock when the process dies.

        No effect if this object already has the lock.
        """
        if self._lock_fd >= 0:
            return
        flags = os.O_RDWR | os.O_CREAT | os.O_CLOEXEC
        fd = os.open(LOCK_NAME, flags, 0o600, dir_fd=self._fd)
        try:
            _take_lock(fd, self._path, is_exclusive=True)
        except BaseException:
            os.close(fd)
            raise
        self._lock_fd = fd
        try:
            os.ftruncate(fd, os.pwrite(fd, b"%d\n" % os.getpid(), 0))
        except OSError as error:
            # The process id is only for messages, and a member must start on a full disk.
            if not is_full(error):
                raise

    def token(self) -> int:
        """A random number from 1 to 2**63 - 1."""
        return secrets.randbelow(2**63 - 1) + 1

    def close(self) -> None:
        """Release the lock and the directory."""
        if self._lock_fd >= 0:
            os.close(self._lock_fd)
            self._lock_fd = -1
        if self._fd >= 0:
            os.close(self._fd)
            self._fd = -1


class PathDisk:
    """Whatever directory is at a path at the time of each call, read-only."""

    def __init__(self, directory: str) -> None:
        self._path = directory

    def open(self, name: str) -> RealFile:
        """Open an existing file for reading."""
        return RealFile(os.open(os.path.join(self._path, name), os.O_RDONLY | os.O_CLOEXEC))

    def list(self) -> builtins.list[str]:
        """All names, sorted."""
        return sorted(os.listdir(self._path))


class ReadOnlyDisk(PathDisk):
    """The directory of a stopped member, read-only.

    It may be on a file system that is mounted read-only.
    """

    def __init__(self, directory: str) -> None:
        """Keep members from starting in `directory` until close.

        Raises:
            Unavailable: a member is using it; the message has its pid.
            OSError: it cannot be read.
        """
        super().__init__(directory)
        self._lock_fd = -1
        if LOCK_NAME not in os.listdir(directory):
            return  # a copy without the lock file, in which no member was ever started
        fd = os.open(os.path.join(directory, LOCK_NAME), os.O_RDONLY | os.O_CLOEXEC)
        try:
            # Shared: several may read at a time.
            _take_lock(fd, directory, is_exclusive=False)
        except BaseException:
            os.close(fd)
            raise
        self._lock_fd = fd

    def close(self) -> None:
        """Release the lock, so that a member can start."""
        if self._lock_fd >= 0:
            os.close(self._lock_fd)
            self._lock_fd = -1


def _take_lock(fd: int, path: str, *, is_exclusive: bool) -> None:
    """Lock an open file.

    Raises:
        Unavailable: another process has it.
    """
    kind = fcntl.LOCK_EX if is_exclusive else fcntl.LOCK_SH
    try:
        fcntl.flock(fd, kind | fcntl.LOCK_NB)
    except OSError as error:
        if error.errno not in (errno.EAGAIN, errno.EACCES):
            raise
        holder = os.pread(fd, 32, 0).decode("ascii", "replace").strip() or "unknown"
        raise Unavailable(
            f"data directory {path} is in use by process {holder}; only one node can use it at a "
            "time"
        ) from error


def _make_durable_directory(path: str) -> None:
    """Create a directory and its missing parents, and make their names durable.

    The name of an existing directory is synced too, because it may have just been created without a
    sync. This is skipped if its parent cannot be opened or is read-only.
    """
    parent = os.path.dirname(path)
    if not os.path.isdir(parent):
        _make_durable_directory(parent)
    existed = os.path.isdir(path)
    os.makedirs(path, mode=0o700, exist_ok=True)
    try:
        sync_directory_at(parent)
    except OSError as error:
        if not existed or error.errno not in (errno.EACCES, errno.EPERM, errno.EROFS):
            raise
