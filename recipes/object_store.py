"""Accesses an object store through fsspec, for the blob store.

An error must never look like an empty result. This module therefore avoids fsspec's `find`,
`exists` and `rm`, which ignore errors. Only FileNotFoundError means that an object does not exist.
"""

import os
import re
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Any, BinaryIO

lazy from fsspec.spec import AbstractBufferedFile

from coord.errors import Misuse

_DELETES_MAX = 1_000  # in one request to S3
_PASSWORD = re.compile(r"://[^/:]*:(.+)@")
_QUERY = re.compile(r"://[^?]*\?(.+)")


def hide_credentials(text: str, url: str) -> str:
    """Return a message without the password of a URL, and without its query, which may sign it."""
    secrets = _QUERY.findall(url)
    for password in _PASSWORD.findall(url):
        # A parser ends an unescaped password early, and quotes its beginning as an invalid port.
        secrets += [password, re.split("[/?#]", password)[0]]
    for secret in sorted(filter(None, secrets), key=len, reverse=True):
        text = re.sub(rf"(?<!\w){re.escape(secret)}(?!\w)", "***", text)
    return text


class ObjectStore:
    """One folder in an fsspec file system. Errors of that file system are passed on."""

    def __init__(self, url: str, options: dict[str, Any]) -> None:
        """Raise Misuse if the URL needs a package that is not installed."""
        self._url = url
        self._options = {"use_listings_cache": False} | options
        try:
            self._open_file_system()
        except (ImportError, ValueError) as error:
            detail = (
                f"{url}: {error}; URLs need fsspec, and s3:// needs the extra `s3`: pip install "
                "s3fs"
            )
            raise Misuse(hide_credentials(detail, url)) from None

    def _open_file_system(self) -> None:
        import fsspec.core  # noqa: PLC0415  # tests whether it is installed

        self._opened, self._root = fsspec.core.url_to_fs(self._url, **self._options)
        self._is_s3 = hasattr(self._opened, "call_s3")
        self._pid = os.getpid()

    @property
    def _file_system(self) -> Any:
        if self._pid != os.getpid():  # a fork inherits no usable thread or connections
            self._open_file_system()
        return self._opened

    def has(self, name: str) -> bool:
        """Return whether an object exists."""
        try:
            self._file_system.info(f"{self._root}/{name}")
        except FileNotFoundError:
            return False
        return True

    def open(self, name: str) -> BinaryIO:
        """Open an object for reading."""
        file: BinaryIO = self._file_system.open(f"{self._root}/{name}", "rb")
        return file

    def read(self, name: str) -> bytes:
        """Return a whole object. Unlike `open`, this reports a concurrent deletion as such."""
        return bytes(self._file_system.cat_file(f"{self._root}/{name}"))

    @contextmanager
    def create(self, name: str) -> Iterator[BinaryIO]:
        """Open an object for writing; it is stored when the block ends without an exception."""
        with self._file_system.open(f"{self._root}/{name}", "wb") as file:
            try:
                yield file
            except BaseException as error:
                if isinstance(file, AbstractBufferedFile):  # other files are written in place
                    _discard_upload(file, error)
                raise

    def names(self) -> Iterator[str]:
        """Yield the names of the objects. A folder that nobody has written to is empty."""
        if self._is_s3:  # `ls` keeps all details in memory, and hides a missing bucket
            pages = self._list_pages("list_objects_v2", "", ["ContinuationToken"], Delimiter="/")
            paths = (
                object_info["Key"] for page in pages for object_info in page.get("Contents", ())
            )
        else:
            try:
                listing = self._file_system.ls(self._root, detail=True)
            except FileNotFoundError:
                listing = []
            paths = (
                object_info["name"] for object_info in listing if object_info["type"] != "directory"
            )
        return filter(None, (path.rpartition("/")[2] for path in paths))

    def stored_s(self, name: str) -> float:
        """Return when an object was last stored, in Unix seconds."""
        return float(self._file_system.modified(f"{self._root}/{name}").timestamp())

    def delete(self, names: Sequence[str]) -> None:
        """Delete objects, and ignore any that do not exist."""
        for offset in range(0, len(names), _DELETES_MAX):
            paths = [f"{self._root}/{name}" for name in names[offset : offset + _DELETES_MAX]]
            if self._is_s3 and len(paths) > 1:
                paths = self._delete_batch(paths)
            for path in paths:
                with suppress(FileNotFoundError):  # another process was faster
                    self._file_system.rm_file(path)

    def _delete_batch(self, paths: list[str]) -> list[str]:
        """Delete in one request, and return the failed paths. Retrying one raises its error."""
        bucket = self._file_system.split_path(paths[0])[0]
        objects = [{"Key": self._file_system.split_path(path)[1]} for path in paths]
        try:
            batch = {"Objects": objects, "Quiet": True}
            response = self._file_system.call_s3("delete_objects", Bucket=bucket, Delete=batch)
        except OSError:  # some providers lack this request, or its newer checksums
            return paths
        return [f"{bucket}/{error['Key']}" for error in response.get("Errors", ())]

    def abort_uploads(self, start: str, is_unwanted: Callable[[str], bool]) -> None:
        """Abort the unwanted multipart uploads whose names begin with `start`."""
        if not self._is_s3:
            return
        bucket = self._file_system.split_path(self._root)[0]
        pages = self._list_pages("list_multipart_uploads", start, ["KeyMarker", "UploadIdMarker"])
        for upload in (*page.get("Uploads", ()) for page in pages):
            if is_unwanted(upload["Key"].rpartition("/")[2]):
                with suppress(FileNotFoundError):  # another process was faster
                    upload_id = {"Key": upload["Key"], "UploadId": upload["UploadId"]}
                    self._file_system.call_s3("abort_multipart_upload", Bucket=bucket, **upload_id)

    def _list_pages(
        self, method: str, start: str, cursor_names: list[str], **parameters: str
    ) -> Iterator[Any]:
        """Yield all pages of an S3 listing; `cursor_names` are the pagination parameters."""
        bucket, key, _ = self._file_system.split_path(f"{self._root}/name")
        prefix = key.removesuffix("name") + start
        cursor: dict[str, str] = {}
        while True:
            page = self._file_system.call_s3(
                method, Bucket=bucket, Prefix=prefix, **parameters, **cursor
            )
            yield page
            if not page.get("IsTruncated"):
                return
            previous_cursor = cursor
            cursor = {name: page[f"Next{name}"] for name in cursor_names if page.get(f"Next{name}")}
            if not cursor or cursor == previous_cursor:
                raise OSError("the server returned a truncated listing with no way to continue it")


def _discard_upload(file: AbstractBufferedFile, cause: BaseException) -> None:
    # Closing an open file stores it, also in its finalizer. So mark it before anything can fail.
    file.closed = True
    try:
        file.discard()
    except Exception as error:  # noqa: BLE001 - each file system has its own errors
        cause.add_note(f"The unfinished upload could not be aborted: {type(error).__name__}")


def error_text(error: Exception) -> str:
    """Describe an error, including S3's error code, which users can look up."""
    response = getattr(error.__cause__, "response", None)
    code = response.get("Error", {}).get("Code") if isinstance(response, dict) else None
    text = str(error) or type(error).__name__
    return f"{text} ({code})" if code and code not in text else text
