"""The format of etcdctl's snapshot files: whole pages, followed by their SHA-256."""

import hashlib
import os
from typing import BinaryIO

PAGE_BYTES = 512
_HASH_BYTES = 32
_LENGTH_BYTES = 2
_READ_BYTES = 1024 * 1024


def padding(size_bytes: int) -> bytes:
    """Return the padding to whole pages; its last two bytes are the padding's length."""
    length = -size_bytes % PAGE_BYTES
    if length < _LENGTH_BYTES:
        length += PAGE_BYTES
    return bytes(length - _LENGTH_BYTES) + length.to_bytes(_LENGTH_BYTES, "big")


def content_bytes(file: BinaryIO) -> int:
    """Return the size of the snapshot in a saved file, without the padding."""
    size_bytes = file.seek(0, os.SEEK_END)
    pages_bytes = size_bytes - _HASH_BYTES
    if pages_bytes <= 0 or pages_bytes % PAGE_BYTES:
        return size_bytes
    file.seek(0)
    digest = hashlib.sha256()
    for start in range(0, pages_bytes, _READ_BYTES):
        digest.update(file.read(min(_READ_BYTES, pages_bytes - start)))
    if file.read(_HASH_BYTES) != digest.digest():
        return size_bytes
    file.seek(pages_bytes - _LENGTH_BYTES)
    return pages_bytes - int.from_bytes(file.read(_LENGTH_BYTES), "big")
