"""One version of a build, and the keys in which it is stored. No I/O."""

import hashlib
import os
from contextlib import suppress

from attrs import frozen

from coord.client import ops
from coord.protocol.model import KeyValue
from coord.protocol.requests import TxnOp
from coord.recipes.blobs import Blob
from coord.recipes.builds.results import (
    decode_blob,
)
from coord.recipes.builds.status import (
    PUBLISHED,
    Stamp,
)
from coord.recipes.errors import (
    Undecodable,
)

NAMES = (b"result", b"blob", b"folder")
SLOT_STAMP = b"stamp"
"""The Stamp of an earlier version. Under the name PUBLISHED, it would look like another build."""


@frozen
class Content:
    """A result as it is stored: itself, or its location and the reference to its blob."""

    value: bytes
    reference: bytes
    is_folder: bool

    @property
    def blob(self) -> Blob | None:
        """Its blob if it is large; Undecodable if the reference is damaged."""
        return decode_blob(self.reference) if self.reference else None

    @property
    def blob_folder(self) -> str:
        """The folder in which the builder stored its blob; "" if it has none, or that is a URL.

        A URL is not enough to find the blob, because options such as the endpoint are not stored.
        """
        location = os.fsdecode(self.value).removeprefix("file://") if self.reference else ""
        return "" if "://" in location else location.rpartition("/")[0]

    @property
    def digest(self) -> str:
        """The SHA-256 of the result; of its location if the reference is damaged."""
        with suppress(Undecodable):
            if (blob := self.blob) is not None:
                return blob.sha256
        return hashlib.sha256(self.value).hexdigest()

    @property
    def size_bytes(self) -> int:
        """The size of the result; of its location if the reference is damaged."""
        with suppress(Undecodable):
            if (blob := self.blob) is not None:
                return blob.size_bytes
        return len(self.value)

    def is_like(self, other: Content) -> bool:
        """Tell whether followers would get the same from both."""
        return (self.digest, self.is_folder) == (other.digest, other.is_folder)

    def writes(self, prefix: bytes) -> list[TxnOp]:
        """Return the operations that store it under a prefix."""
        result, blob, folder = (prefix + name for name in NAMES)
        used, unused = (folder, blob) if self.is_folder else (blob, folder)
        is_plain = not (self.is_folder or self.reference)
        described = ops.delete(used) if is_plain else ops.put(used, self.reference)
        return [described, ops.delete(unused), ops.put(result, self.value)]


@frozen
class Publication:
    """A version in the store. Only a previous one can be withdrawn."""

    content: Content
    revision: int
    version: int
    stamp: Stamp
    is_withdrawn: bool = False


def publication_in(
    prefix: bytes, kvs: dict[bytes, KeyValue], stamp_name: bytes = PUBLISHED
) -> Publication | None:
    """Return the version that is stored under a prefix, if any."""
    result, *others = (kvs.get(prefix + name) for name in NAMES)
    if result is None:
        return None
    # A key from another transaction belongs to a result that was replaced by other means.
    blob, folder = (kv if kv and kv.mod_revision == result.mod_revision else None for kv in others)
    described = folder or blob
    content = Content(result.value, described.value if described else b"", folder is not None)
    stamp = Stamp.of(kvs.get(prefix + stamp_name), result.mod_revision)
    return Publication(content, result.mod_revision, result.version, stamp)
