"""Blob store: values too large for the cluster, in a shared folder or an object store.

Guarantee: a blob is durable before `put` returns, and reads verify its size and SHA-256 against its
reference. Files are streamed in chunks, so memory use does not depend on their size.

What breaks it: whoever stores a blob must also delete it; the cluster only keeps references.

Cost: every method waits for a disk or a network, so async code should call it in a thread.
"""

import errno
import hashlib
import os
import sys
import traceback
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, BinaryIO

from attrs import frozen

from coord.errors import Misuse
from coord.protocol.limits import MIB
from coord.recipes.errors import StorageMisconfigured, StorageUnavailable, Undecodable
from coord.recipes.object_store import ObjectStore, error_text, hide_credentials
lazy from coord.process.atomic_files import replacing

CHUNK_BYTES = 4 * MIB
_MARKER_FILE = "coord-values"
"""A file beside the blobs. Without it, a missing blob means that the storage is not mounted."""
_PERMANENT_ERRORS = (PermissionError, TypeError, ValueError, NotImplementedError)
_PERMANENT_NAMES = ("NoCredentialsError", "PartialCredentialsError", "ParamValidationError")


@frozen
class Blob:
    """The reference to a stored value: its name in the store, its size, and its SHA-256 in hex."""

    name: str
    size_bytes: int
    sha256: str


class BlobStore:
    """Stores large values in a shared folder or an object store."""

    def __init__(
        self,
        place: str | os.PathLike[str],
        *,
        create: bool = False,
        file_mode: int | None = None,
        **options: Any,
    ) -> None:
        """Configure the storage without opening it.

        Args:
            place: a folder initialized with `set_up`, or a URL for fsspec, such as
                "s3://bucket/jobs".
            create: initialize the folder on the first write. Do not use this for a mount point,
                because values written while nothing is mounted would be lost.
            file_mode: the permissions of files in a folder. By default 0o600, and readable for the
                group or others if they may write to the folder.
            options: passed to the fsspec file system, for example `endpoint_url`.

        Raises:
            Misuse: a URL needs a package that is not installed.
        """
        self._place = os.fspath(place)
        folder = self._place.removeprefix("file://")
        self._is_remote = "://" in folder
        self._objects = (
            ObjectStore(folder, options) if self._is_remote else _Folder(folder, file_mode)
        )
        self._creates = create or self._is_remote  # a bucket cannot be unmounted

    def set_up(self) -> None:
        """Mark an existing folder as the storage. Do this once, not at each start of a program.

        Raises:
            StorageUnavailable: it cannot be written.
        """
        with self._translate_errors(), self._objects.create(_MARKER_FILE):
            pass

    def location(self, name: str) -> str:
        """Return the path or URL of a blob."""
        return f"{self._place}/{name}"

    def put(self, name: str, chunks: Iterable[bytes | memoryview]) -> Blob:
        """Store a value like `write`, and return its reference."""
        digest = hashlib.sha256()
        sizes = []

        def measured() -> Iterator[bytes | memoryview]:
            for chunk in chunks:
                digest.update(chunk)
                sizes.append(len(chunk))
                yield chunk

        self.write(name, measured())
        return Blob(name, sum(sizes), digest.hexdigest())

    def write(self, name: str, chunks: Iterable[bytes | memoryview]) -> None:
        """Store a value durably, replacing one of the same name.

        Raises:
            StorageUnavailable: the value may or may not have been stored. If `chunks` raised an
                error, that error is the cause of this exception. A folder or an S3 bucket then
                keeps the earlier value.
        """
        self._check_set_up()
        with self._translate_errors(), self._objects.create(name) as file:
            for chunk in chunks:
                file.write(chunk)

    def read(self, blob: Blob) -> bytes:
        """Return a value.

        Raises:
            Undecodable: the value is damaged or has been deleted.
            StorageUnavailable: the storage cannot be read now; try again later.
        """
        with self._open_blob(blob.name) as file:
            # Before reading, because the size in a damaged reference may exceed all memory.
            if file.seek(0, os.SEEK_END) != blob.size_bytes:
                raise self._damage_error(blob)
            file.seek(0)
            content = file.read(blob.size_bytes)
        if hashlib.sha256(content).hexdigest() != blob.sha256:
            raise self._damage_error(blob)
        return content

    def chunks(self, blob: Blob) -> Iterator[bytes]:
        """Yield a value in chunks.

        The value is verified only after the last chunk. Raises the same errors as `read`.
        """
        digest = hashlib.sha256()
        with self._open_blob(blob.name) as file:
            while chunk := file.read(CHUNK_BYTES):
                digest.update(chunk)
                yield chunk
        if digest.hexdigest() != blob.sha256:
            raise self._damage_error(blob)

    def read_unchecked(self, name: str) -> bytes:
        """Return a value that carries its own checksum; errors as for `read`."""
        with self._detect_deletion(name):
            return self._objects.read(name)

    def names(self) -> list[str]:
        """Return the names of all files, in any order.

        Raises:
            StorageUnavailable: the listing could not be completed. A partial list is never
                returned.
        """
        with self._translate_errors():
            return list(self._objects.names())

    def delete(self, names: Iterable[str]) -> None:
        """Delete the given blobs, ignoring those that do not exist.

        On S3, each request deletes up to 1,000 blobs.

        Raises:
            Misuse: one of the names is a path; nothing was deleted.
            StorageUnavailable: some may have been deleted.
        """
        unwanted = list(names)
        if path := next(filter(_is_path, unwanted), None):
            raise Misuse(f"{path!r:.200} is not the name of a blob")
        with self._translate_errors():
            self._objects.delete(unwanted)

    def delete_where(
        self, is_unwanted: Callable[[str], bool], *, before_unix_s: float | None = None
    ) -> int:
        """Delete matching blobs and temporary files of killed writers; return how many.

        Args:
            is_unwanted: called with each name; returns whether to delete it. The name of a
                temporary file is the blob's name, a dot and a suffix.
            before_unix_s: delete only what was last stored before this time.

        Raises:
            StorageUnavailable: some may have been deleted.
        """
        deleted = 0
        with self._translate_errors():
            unwanted = list(filter(is_unwanted, self._objects.names()))
            if before_unix_s is None:
                self._objects.delete(unwanted)
                return len(unwanted)
            for name in unwanted:  # singly, so that none is stored again after its age was read
                with suppress(FileNotFoundError):  # another process was faster
                    if self._objects.stored_s(name) < before_unix_s:
                        self._objects.delete([name])
                        deleted += 1
        return deleted

    def _check_set_up(self) -> None:
        if self._creates:
            self.set_up()
            self._creates = False
        with self._translate_errors():
            if not (self._is_remote or self._objects.has(_MARKER_FILE)):
                set_up = f"if it is new, set it up once: touch {self.location(_MARKER_FILE)}"
                raise FileNotFoundError(f"it does not appear to be mounted; {set_up}")

    def _abort_uploads(self, start: str, is_unwanted: Callable[[str], bool]) -> None:
        """End the unfinished uploads of killed writers, which S3 keeps but does not list."""
        if isinstance(self._objects, ObjectStore):
            with self._translate_errors():
                self._objects.abort_uploads(start, is_unwanted)

    @contextmanager
    def _open_blob(self, name: str) -> Iterator[BinaryIO]:
        with self._detect_deletion(name), self._objects.open(name) as file:
            yield file

    @contextmanager
    def _detect_deletion(self, name: str) -> Iterator[None]:
        if _is_path(name):
            raise Undecodable(f"{name!r:.200} is not the name of a blob")
        with self._translate_errors():
            try:
                yield
            except FileNotFoundError:
                if self._objects.has(_MARKER_FILE):
                    detail = f"{self.location(name)} has been deleted"
                    raise Undecodable(hide_credentials(detail, self._place)) from None
                raise

    def _damage_error(self, blob: Blob) -> Undecodable:
        return Undecodable(hide_credentials(f"{self.location(blob.name)} is damaged", self._place))

    @contextmanager
    def _translate_errors(self) -> Iterator[None]:
        try:
            yield
        except Undecodable:
            raise
        except Exception as error:  # each file system has errors of its own
            kind = StorageMisconfigured if self._is_permanent(error) else StorageUnavailable
            detail = f"{self._place} cannot be used: {error_text(error)}"
            trace = "".join(traceback.format_exception(error))
            failure = kind(hide_credentials(detail, self._place))
            if hide_credentials(trace, self._place) != trace:
                raise failure from None
            raise failure from error

    def _is_permanent(self, error: Exception) -> bool:
        """Tell whether an error is known to be permanent; any other counts as an outage."""
        if isinstance(error, FileNotFoundError):
            return self._is_remote  # a folder may be mounted later
        return (
            isinstance(error, _PERMANENT_ERRORS)
            or type(error).__name__ in _PERMANENT_NAMES
            or getattr(error, "errno", None) in (errno.EINVAL, errno.ENOTDIR)
        )


def _is_path(name: str) -> bool:
    return "/" in name or "\\" in name


class _Folder:
    """Files that appear whole and durably."""

    def __init__(self, path: str, file_mode: int | None) -> None:
        self._file_mode = file_mode
        self._path = Path(path).expanduser().absolute()  # jobs may change the current folder

    def has(self, name: str) -> bool:
        return (self._path / name).exists()

    def open(self, name: str) -> BinaryIO:
        return (self._path / name).open("rb")

    def read(self, name: str) -> bytes:
        return (self._path / name).read_bytes()

    @contextmanager
    def create(self, name: str) -> Iterator[BinaryIO]:
        folder = self._path.stat()
        # Shifted left, the write bits of group and others become their read bits.
        writers = folder.st_mode & 0o022
        with replacing(self._path / name, self._file_mode or 0o600 | writers << 1) as file:
            # A private file of root's would lock out the service that the folder belongs to.
            if folder.st_uid and sys.platform != "win32" and os.geteuid() == 0:
                with suppress(OSError):  # some file systems have no owners
                    os.fchown(file.fileno(), folder.st_uid, folder.st_gid)
            yield file

    def names(self) -> Iterator[str]:
        with os.scandir(self._path) as entries:
            yield from (entry.name for entry in entries)

    def stored_s(self, name: str) -> float:
        return (self._path / name).stat().st_mtime

    def delete(self, names: Sequence[str]) -> None:
        for name in names:
            (self._path / name).unlink(missing_ok=True)
