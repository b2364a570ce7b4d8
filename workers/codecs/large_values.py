"""A codec that keeps large values in a folder or an object store, and their hash in the job."""

import hashlib
import os
import time
from typing import Any

from coord.aliases import Duration, seconds
from coord.protocol.limits import KIB
from coord.recipes.blobs import Blob, BlobStore
from coord.workers.codecs.codec import Codec, Undecodable

_HASH_BYTES = 32
_SIZE_BYTES = 8


class LargeValues(BlobStore, Codec):
    """Stores large values outside the cluster, under their SHA-256 hash. List this codec last."""

    name = "stored"
    blocks = True

    def __init__(
        self, place: str | os.PathLike[str], *, above_bytes: int = 256 * KIB, **options: Any
    ) -> None:
        """Create the codec. This does not access the storage.

        Args:
            place: an fsspec URL such as "s3://bucket/jobs", or a folder that all programs and
                workers can access. Prepare a new folder with `set_up`.
            above_bytes: smaller values stay in the cluster.
            options: `create`, `file_mode` and those for fsspec, as for `BlobStore`.

        Raises:
            Misuse: a URL needs a package that is not installed.
        """
        super().__init__(place, **options)
        self._above_bytes = above_bytes

    def encode(self, data: bytes, place: bytes) -> bytes | None:
        """Store a large value durably and return its hash and size; None for a small value."""
        if len(data) <= self._above_bytes:
            return None
        digest = hashlib.sha256(data).digest()
        self.write(digest.hex(), (data,))
        return digest + len(data).to_bytes(_SIZE_BYTES)

    def decode(self, data: bytes, place: bytes) -> bytes:
        """Read the value that a stored hash and size refer to."""
        if len(data) != _HASH_BYTES + _SIZE_BYTES:
            raise Undecodable("its reference is damaged")
        digest = data[:_HASH_BYTES].hex()
        return self.read(Blob(digest, int.from_bytes(data[_HASH_BYTES:]), digest))

    def delete_older(self, age: Duration | None = None, *, days: float | None = None) -> int:
        """Delete the values last stored more than `age` or `days` ago; return their number.

        Raises:
            StorageUnavailable: the storage failed; some values may have been deleted.
        """
        if (age is None) == (days is None):
            raise TypeError("delete_older() takes either age or days")
        age_s = seconds("age", age) if days is None else days * 86_400
        return self.delete_where(_is_value_file, before_unix_s=time.time() - age_s)


def _is_value_file(name: str) -> bool:
    """Return whether a file name belongs to a stored value or to its temporary file."""
    digest = name.partition(".")[0]
    return len(digest) == 2 * _HASH_BYTES and not digest.strip("0123456789abcdef")
