"""Stores and downloads the results of a build: bytes, files and folders. Blocking.

The name of a blob contains the fencing token of the leader that stored it. A leader can therefore
tell which blobs will never be published: those with a smaller token than its own.

If the folder of the blobs is not prepared, the builder logs a warning while no version exists, and
fails immediately if the previous result was large.
"""

import asyncio
import hashlib
import os
import secrets
import threading
from collections.abc import Callable, Container, Iterable, Iterator
from contextlib import closing, suppress
from pathlib import Path
lazy import sqlite3  # not part of every Python

import msgspec

from coord.client.concurrency.greenlets import under_gevent
from coord.errors import ErrorCode, Misuse, error_from
from coord.process.atomic_files import replacing
from coord.protocol.limits import VALUE_BYTES_MAX
from coord.recipes.blobs import CHUNK_BYTES, Blob, BlobStore
from coord.recipes.builds import folders
from coord.recipes.builds.path_locks import PathLock
from coord.recipes.builds.targets import draft_of
from coord.recipes.builds.transfers import read_on_greenlets
from coord.recipes.errors import Undecodable

_SQLITE_HEADER = b"SQLite format 3\0"


class NoBlobStore(Misuse):
    """A result is in a blob store, but this program was not given one."""


class BuildResults:
    """The results of the build with the key prefix `prefix`."""

    def __init__(self, prefix: bytes, blobs: BlobStore | None) -> None:
        self._blobs = blobs
        self._stem = f"build-{hashlib.sha256(prefix).hexdigest()[:24]}-"

    def store(self, result: bytes | Path, token: int, given_up: threading.Event) -> bytes | Blob:
        """Return a result that fits into a key, or store it as a blob.

        Raises:
            Misuse: it is too large, and there is no blob store; or it has a database in use.
            OSError: its file cannot be opened.
            StorageUnavailable: it could not be stored, or `given_up` was set meanwhile.
        """
        size_bytes = 0
        logs = set[Path]()
        if isinstance(result, Path) and result.is_dir():
            logs = _checkpoint_all(result)
            small = []
            for chunk in _chunks(result, logs):
                size_bytes += len(chunk)
                if size_bytes <= VALUE_BYTES_MAX:
                    small.append(chunk)
                elif self._blobs is not None:
                    break
            if size_bytes <= VALUE_BYTES_MAX:
                return b"".join(small)
        else:
            if isinstance(result, Path):
                _checkpoint(result)
            size_bytes = result.stat().st_size if isinstance(result, Path) else len(result)
            if size_bytes <= VALUE_BYTES_MAX:
                return result.read_bytes() if isinstance(result, Path) else result
        if self._blobs is None:
            detail = f"{size_bytes} bytes; above {VALUE_BYTES_MAX}, give Build a BlobStore as blobs"
            raise error_from(ErrorCode.VALUE_TOO_LARGE, detail)
        name = f"{self._stem}{token}-{secrets.token_hex(8)}"
        return self._blobs.put(name, _until(given_up, _chunks(result, logs)))

    def check(self) -> None:
        """Raise StorageUnavailable if the blob store is not set up."""
        self._store._check_set_up()

    def location(self, blob: Blob) -> bytes:
        """Return the path or URL of a blob."""
        return os.fsencode(self._store.location(blob.name))

    def read(self, blob: Blob) -> bytes:
        """Return a large result; see `BlobStore.read`."""
        return self._store.read(blob)

    def download(
        self,
        result: bytes | Blob,
        is_folder: bool,
        mode: int | None,
        loop: asyncio.AbstractEventLoop,
        given_up: threading.Event,
        path: Path,
    ) -> None:
        """Write a result durably to a new path, and check it. Errors as for `BlobStore.read`."""
        chunks = self._store.chunks(result) if isinstance(result, Blob) else iter((result,))
        if isinstance(result, Blob) and self.needs_greenlets:
            chunks = read_on_greenlets(chunks, loop)
        if is_folder:
            folders.unpack(_until(given_up, chunks), path, mode)
        else:
            with replacing(path, mode, folders.old_name(path)) as file:
                file.writelines(_until(given_up, chunks))

    @property
    def needs_greenlets(self) -> bool:
        """Whether the blob store uses sockets that gevent has patched."""
        return self._blobs is not None and self._blobs._is_remote and under_gevent()

    def verify(self, blob: Blob, given_up: threading.Event) -> None:
        """Check a large result without keeping it; errors as for `BlobStore.read`."""
        for _ in _until(given_up, self._store.chunks(blob)):
            pass

    def delete(self, blob: Blob) -> None:
        """Delete a blob that will never be published."""
        self._store.delete_where(lambda name: name == blob.name)

    def delete_before(self, token: int, kept: Iterable[bytes]) -> None:
        """Delete the blobs of leaders before the one with `token`, except those referred to."""
        names = set()
        for reference in kept:
            with suppress(Undecodable):  # it is empty or damaged, and refers to nothing
                names.add(decode_blob(reference).name)

        def is_unwanted(name: str) -> bool:
            if not name.startswith(self._stem) or name in names:
                return False
            stored_by = name.removeprefix(self._stem).partition("-")[0]
            return stored_by.isdecimal() and int(stored_by) < token

        self._store.delete_where(is_unwanted)
        self._store._abort_uploads(self._stem, is_unwanted)

    @property
    def _store(self) -> BlobStore:
        if self._blobs is None:
            detail = "the result of this build is in a blob store; pass it to Build as blobs"
            raise NoBlobStore(detail)
        return self._blobs


def save(
    lock: PathLock, result: bytes | Blob, is_folder: bool, download: Callable[[Path], None]
) -> None:
    """Replace `lock.path` with a result while holding the lock, unless it has that content."""
    draft = draft_of(lock.path)
    with lock.kept():
        for leftover in (draft, folders.old_name(draft)):  # of a process that was killed
            folders.remove(leftover)
        if not has_result(lock.path, result, is_folder):
            try:
                download(draft)
                folders.replace(draft, lock.path)
            finally:
                folders.remove(draft)


def encode_blob(blob: Blob) -> bytes:
    """Return a reference as it is stored."""
    return msgspec.json.encode(blob)


def decode_blob(value: bytes) -> Blob:
    """Return a stored reference; Undecodable if it is damaged."""
    try:
        return msgspec.json.decode(value, type=Blob)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise Undecodable(f"the reference to a result is damaged: {error}") from None


def _checkpoint_all(folder: Path) -> set[Path]:
    """Checkpoint the open SQLite databases of a folder. Return their -wal and -shm files.

    These files must not be packed: they differ between equal results, and they disappear when an
    unclosed connection is garbage-collected.
    """
    logs = set[Path]()
    for path in folder.rglob("*"):
        if path.is_file() and os.path.isfile(f"{path.resolve()}-wal"):
            with path.open("rb") as file:
                is_database = file.read(len(_SQLITE_HEADER)) == _SQLITE_HEADER
            if is_database:
                _checkpoint(path)
                logs |= {Path(f"{path}-wal"), Path(f"{path}-shm")}
    return logs


def _checkpoint(path: Path) -> None:
    """Move into an SQLite database what is still in its write-ahead log, which is not sent."""
    wal = Path(f"{path.resolve()}-wal")
    if not (wal.is_file() and wal.stat().st_size):
        return
    try:
        with closing(sqlite3.connect(path, timeout=1)) as database:
            is_busy, *_ = database.execute("PRAGMA wal_checkpoint(FULL)").fetchone()
    except sqlite3.Error:
        is_busy = True
    if is_busy:
        detail = f"a part of {path} is still in {wal.name}; commit and close the database first"
        raise Misuse(detail)


def has_result(path: Path, result: bytes | Blob, is_folder: bool) -> bool:
    """Tell whether `path` has exactly the content of a result."""
    size_bytes = result.size_bytes if isinstance(result, Blob) else len(result)
    wanted = result.sha256 if isinstance(result, Blob) else hashlib.sha256(result).hexdigest()
    try:
        if path.is_symlink() or not (path.is_dir() if is_folder else path.is_file()):
            return False
        if not is_folder and path.stat().st_size != size_bytes:
            return False
        return digest_of(path) == wanted
    except OSError, Misuse:
        return False  # whatever is there is replaced


def digest_of(path: Path) -> str:
    """Return the SHA-256 that a file or folder has as a result."""
    digest = hashlib.sha256()
    for chunk in _chunks(path):
        digest.update(chunk)
    return digest.hexdigest()


def _chunks(result: bytes | Path, without: Container[Path] = ()) -> Iterator[bytes | memoryview]:
    if isinstance(result, Path) and result.is_dir():
        yield from folders.pack_folder(result, without)
    elif isinstance(result, Path):
        with result.open("rb") as file:
            while chunk := file.read(CHUNK_BYTES):
                yield chunk
    else:
        for start in range(0, len(result), CHUNK_BYTES):
            yield memoryview(result)[start : start + CHUNK_BYTES]


def _until(
    given_up: threading.Event, chunks: Iterator[bytes | memoryview]
) -> Iterator[bytes | memoryview]:
    """Yield the chunks, but raise InterruptedError once `given_up` is set."""
    for chunk in chunks:
        yield chunk
        if given_up.is_set():
            raise InterruptedError("nobody waits for this result any more")
