"""A codec that keeps large values in a folder or an object store, and their hash in the job."""

import hashlib
import os
import secrets
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from coord.errors import ErrorCode, Misuse
from coord.process.file_sync import sync_file
from coord.protocol.limits import KIB
from coord.workers.codecs.codec import Codec, StorageUnavailable, Undecodable

_HASH_BYTES, _SIZE_BYTES = 32, 8
_THERE = "coord-values"
"""A file beside the values. Without it, a missing value means that the storage is not mounted."""


class LargeValues(Codec):
    """Stores values above a size outside the cluster, under their SHA-256. Give it last."""

    name = "stored"
    blocks = True

    def __init__(
        self, place: str | os.PathLike[str], *, above_bytes: int = 256 * KIB, **options: Any
    ) -> None:
        """Prepare; nothing is opened.

        Args:
            place: an existing folder that all programs and workers see, or a URL for fsspec, such
                as "s3://bucket/jobs".
            above_bytes: smaller values stay in the cluster.
            options: for the file system of fsspec, such as `endpoint_url`.

        Raises:
            Misuse: a URL needs a package that is not installed.
        """
        self._place = os.fspath(place)
        self._above_bytes = above_bytes
        self._objects = _Remote(self._place, options) if "://" in self._place else _Folder(place)
        self._is_marked = False

    def encode(self, data: bytes, place: bytes) -> bytes | None:
        """See Codec. The value is durable before any job refers to it."""
        if len(data) <= self._above_bytes:
            return None
        digest = hashlib.sha256(data).digest()
        with self._reaching():
            if not self._is_marked:
                self._objects.write(_THERE, b"")
                self._is_marked = True
            elif not self._objects.has(_THERE):
                raise FileNotFoundError(f"{_THERE} is gone from it")
            self._objects.write(digest.hex(), data)
        return digest + len(data).to_bytes(_SIZE_BYTES)

    def decode(self, data: bytes, place: bytes) -> bytes:
        """See Codec."""
        digest, size_bytes = data[:_HASH_BYTES], int.from_bytes(data[_HASH_BYTES:])
        where = f"{self._place}/{digest.hex()}"
        if len(data) != _HASH_BYTES + _SIZE_BYTES:
            raise Undecodable("its reference is damaged")
        with self._reaching():
            try:
                found = self._objects.read(digest.hex(), size_bytes + 1)
            except FileNotFoundError:
                if self._objects.has(_THERE):
                    raise Undecodable(f"{where} has been deleted") from None
                raise
        if len(found) != size_bytes or hashlib.sha256(found).digest() != digest:
            raise Undecodable(f"{where} is damaged")
        return found

    def delete_older(self, *, days: float) -> int:
        """Delete the values that were last stored more than so long ago; return their number.

        Raises:
            StorageUnavailable: some may have been deleted.
        """
        before_s, deleted = time.time() - days * 86_400, 0
        with self._reaching():
            for name, stored_s in self._objects.times():
                if stored_s < before_s and _is_value(name):
                    self._objects.delete(name)
                    deleted += 1
        return deleted

    @contextmanager
    def _reaching(self) -> Iterator[None]:
        try:
            yield
        except Undecodable:
            raise
        except Exception as error:  # each file system has errors of its own
            raise StorageUnavailable(f"{self._place} cannot be used: {error}") from error


def _is_value(name: str) -> bool:
    """Whether a file is a value, or the draft of one; others are never deleted."""
    digest = name.partition(".")[0]
    return len(digest) == 2 * _HASH_BYTES and not digest.strip("0123456789abcdef")


class _Folder:
    """Files that appear whole and durably."""

    def __init__(self, path: str | os.PathLike[str]) -> None:
        self._path = Path(path).expanduser().absolute()  # jobs may change the current folder

    def has(self, name: str) -> bool:
        return (self._path / name).exists()

    def read(self, name: str, bytes_max: int) -> bytes:
        with (self._path / name).open("rb") as file:
            return file.read(min(bytes_max, os.fstat(file.fileno()).st_size))

    def write(self, name: str, data: bytes) -> None:
        draft = self._path / f"{name}.{secrets.token_hex(4)}"
        try:
            with draft.open("xb") as file:
                file.write(data)
                file.flush()
                sync_file(file.fileno())
            draft.replace(self._path / name)
        finally:
            draft.unlink(missing_ok=True)
        if os.name == "posix":
            folder = os.open(self._path, os.O_RDONLY)
            try:
                sync_file(folder)
            finally:
                os.close(folder)

    def times(self) -> Iterator[tuple[str, float]]:
        with os.scandir(self._path) as entries:
            yield from ((each.name, each.stat().st_mtime) for each in entries)

    def delete(self, name: str) -> None:
        (self._path / name).unlink(missing_ok=True)


class _Remote:
    """Objects behind fsspec."""

    def __init__(self, url: str, options: dict[str, Any]) -> None:
        try:
            import fsspec

            self._system, self._root = fsspec.url_to_fs(url, use_listings_cache=False, **options)
        except (ImportError, ValueError) as error:
            detail = f"{url}: {error}; URLs need fsspec, and s3:// also s3fs"
            raise Misuse(detail, ErrorCode.INVALID_OPTION) from None

    def has(self, name: str) -> bool:
        return bool(self._system.exists(f"{self._root}/{name}"))

    def read(self, name: str, bytes_max: int) -> bytes:
        return bytes(self._system.cat_file(f"{self._root}/{name}", 0, bytes_max))

    def write(self, name: str, data: bytes) -> None:
        self._system.pipe_file(f"{self._root}/{name}", data)

    def times(self) -> Iterator[tuple[str, float]]:
        for path in self._system.find(self._root, maxdepth=1):
            yield path.rpartition("/")[2], self._system.modified(path).timestamp()

    def delete(self, name: str) -> None:
        self._system.rm_file(f"{self._root}/{name}")
