"""Encodes all keys at one revision, in slices, while the store continues to serve.

This is used to compare members. They are rarely at the same entry at the same time, but all that
have reached a revision must have the same keys there, and thus return the same bytes.
"""

from collections.abc import Iterator
from heapq import merge
from itertools import islice

import msgspec

from coord.protocol.model import KeyValue
from coord.store.keyspace import Keyspace
from coord.store.ranges import check_revision

_SLICE_KEYS = 500
_SLICE_CHANGES = 5_000
_encode = msgspec.msgpack.Encoder().encode


def content_at(space: Keyspace, revision: int) -> Iterator[bytes]:
    """Start to encode all keys at a revision. The state is captured now, and encoded in slices.

    Raises:
        Rejection: the revision is compacted or in the future.
    """
    check_revision(space, revision)
    parts = _parts(space, revision)
    next(parts)  # from now on, the scan receives changes; it ends with the generator
    return parts


def _parts(space: Keyspace, revision: int) -> Iterator[bytes]:
    scan, packed, pinned = space.scan_keys(), space.packed.frozen(), space.history.pin()
    try:
        yield b""
        then: dict[bytes, KeyValue | None] = {}  # the keys that have changed since
        for count, (kv, before) in enumerate(space.history.changes_since(revision + 1), 1):
            then.setdefault(kv.key, before)
            if count % _SLICE_CHANGES == 0:
                yield b""
        changed = sorted((kv for kv in then.values() if kv is not None and kv.version), key=_key)
        same = (kv for kvs in packed.beside(scan.slices(_SLICE_KEYS)) for kv in kvs)
        same = (kv for kv in same if kv.key not in then)
        rows = merge(same, changed, key=_key) if changed else same
        while part := b"".join(map(_encode, islice(rows, _SLICE_KEYS))):
            yield part
    finally:
        space.key_scans.remove(scan)
        space.history.unpin(pinned)


def _key(kv: KeyValue) -> bytes:
    return kv.key
