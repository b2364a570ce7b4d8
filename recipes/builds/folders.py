"""Packs a folder into a byte stream, unpacks it, and replaces folders atomically. Blocking.

The stream is a tar archive without times and owners, so equal folders give equal bytes.
"""

import ctypes
import errno
import io
import logging
import os
import shutil
import stat
import sys
import tarfile
from collections.abc import Container, Iterator
from pathlib import Path, PurePosixPath

from coord.errors import Misuse
from coord.process.file_sync import sync_file
from coord.recipes.blobs import CHUNK_BYTES
from coord.recipes.errors import Undecodable

# AT_FDCWD and RENAME_EXCHANGE of Linux. RENAME_SWAP of macOS has the same value as the latter.
_AT_CURRENT_FOLDER = -100
_EXCHANGE = 2

log = logging.getLogger("coord")


def pack_folder(folder: Path, without: Container[Path] = ()) -> Iterator[bytes]:
    """Yield the archive of a folder, `without` some paths. A link to a file counts as that file.

    Raises:
        Misuse: it contains something other than files and folders, or a file changed its size.
    """
    yield from _entries(folder, PurePosixPath(), without)
    yield bytes(2 * tarfile.BLOCKSIZE)


def _entries(folder: Path, within: PurePosixPath, without: Container[Path]) -> Iterator[bytes]:
    for path in sorted(child for child in folder.iterdir() if child not in without):
        entry = tarfile.TarInfo(str(within / path.name))
        file_stat = path.stat()
        if stat.S_ISDIR(file_stat.st_mode) and not path.is_symlink():
            entry.type = tarfile.DIRTYPE
            entry.mode = 0o755
            yield entry.tobuf()
            yield from _entries(path, within / path.name, without)
        elif stat.S_ISREG(file_stat.st_mode):
            entry.size = file_stat.st_size
            entry.mode = 0o755 if file_stat.st_mode & 0o100 else 0o644
            yield entry.tobuf()
            with path.open("rb") as file:
                while chunk := file.read(CHUNK_BYTES):
                    yield chunk
                if file.tell() != entry.size:
                    raise Misuse(
                        f"{path} changed while it was read; finish writing all files before the "
                        "build function returns"
                    )
            yield bytes(-entry.size % tarfile.BLOCKSIZE)
        else:
            detail = f"{path} is a link to a folder or a special file, which cannot be sent"
            raise Misuse(detail)


def unpack(chunks: Iterator[bytes | memoryview], folder: Path, mode: int | None) -> None:
    """Create a folder durably from an archive. All chunks are read, so that their check runs.

    Raises:
        Undecodable: it is no archive, or has a link or a name that leads out of the folder.
    """
    folder.mkdir()
    if mode is not None:
        folder.chmod(stat.S_IMODE(mode) | stat.S_IRWXU)
    folders = [folder]
    try:
        with tarfile.open(fileobj=io.BufferedReader(_Chunks(chunks)), mode="r|") as archive:
            for entry in archive:
                path = folder / entry.name
                is_outside = ".." in Path(entry.name).parts or not path.is_relative_to(folder)
                if is_outside or not (entry.isdir() or entry.isreg()):
                    raise Undecodable(
                        f"{entry.name!r:.200} is not a valid file or folder in the result"
                    )
                if entry.isdir():
                    path.mkdir()
                    folders.append(path)
                else:
                    _extract(archive, entry, path)
    except tarfile.TarError as error:
        raise Undecodable(f"the folder of the result is damaged: {error}") from error
    except OSError:
        _drain(chunks)  # damage explains an impossible name better
        raise
    _drain(chunks)
    for subfolder in folders:
        sync_folder(subfolder)


def _drain(chunks: Iterator[bytes | memoryview]) -> None:
    for _ in chunks:
        pass


def _extract(archive: tarfile.TarFile, entry: tarfile.TarInfo, path: Path) -> None:
    source = archive.extractfile(entry)
    mode = 0o777 if entry.mode & 0o100 else 0o666
    assert source is not None
    with open(path, "xb", opener=lambda name, flags: os.open(name, flags, mode)) as file:
        shutil.copyfileobj(source, file)
        file.flush()
        sync_file(file.fileno())


def replace(draft: Path, path: Path) -> None:
    """Put a draft in the place of `path`. The caller then removes what is left under `draft`."""
    if not os.path.lexists(path) or not (draft.is_dir() or path.is_dir()):
        draft.replace(path)
    elif not _exchange(draft, path):
        log.warning("the file system cannot exchange folders, so %s is missing for a moment", path)
        aside = old_name(draft)
        try:
            path.rename(aside)
        except OSError as error:
            if error.errno != errno.EXDEV:
                raise
            remove(path)  # overlayfs cannot rename a folder of the container's image
        draft.rename(path)
        remove(aside)
    sync_folder(path.parent)


def old_name(draft: Path) -> Path:
    """Return where `replace` may have left the old folder, if it was interrupted."""
    return draft.with_name(f"{draft.name}-old")


def remove(path: Path) -> None:
    """Delete a file, a link or a whole folder, if it exists."""
    if path.is_dir() and not path.is_symlink():
        shutil.rmtree(path)
    else:
        path.unlink(missing_ok=True)


def _exchange(path: Path, other: Path) -> bool:
    if sys.platform == "win32":
        return False
    system = ctypes.CDLL(None, use_errno=True)
    first = bytes(path)
    second = bytes(other)
    if hasattr(system, "renameat2"):
        failed = system.renameat2(_AT_CURRENT_FOLDER, first, _AT_CURRENT_FOLDER, second, _EXCHANGE)
    elif hasattr(system, "renamex_np"):
        failed = system.renamex_np(first, second, _EXCHANGE)
    else:
        return False
    code = ctypes.get_errno()
    if failed and code not in (errno.EINVAL, errno.ENOSYS, errno.ENOTSUP, errno.EXDEV):
        raise OSError(code, os.strerror(code), str(other))
    return not failed


def sync_folder(path: Path) -> None:
    """Make the names in a folder durable."""
    if os.name == "posix":
        descriptor = os.open(path, os.O_RDONLY)
        try:
            sync_file(descriptor)
        finally:
            os.close(descriptor)


class _Chunks(io.RawIOBase):
    """Chunks as a file."""

    def __init__(self, chunks: Iterator[bytes | memoryview]) -> None:
        self._chunks = chunks
        self._rest = memoryview(b"")

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: memoryview | bytearray) -> int:  # type: ignore[override]
        while not self._rest:
            if (chunk := next(self._chunks, None)) is None:
                return 0
            self._rest = memoryview(chunk)
        size = min(len(buffer), len(self._rest))
        buffer[:size] = self._rest[:size]
        self._rest = self._rest[size:]
        return size
