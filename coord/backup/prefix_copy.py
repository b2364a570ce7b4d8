"""Writes the keys of a prefix from a snapshot into a running cluster, as new writes."""

from collections import defaultdict
from collections.abc import Iterable, Iterator

import attrs

from coord.auth.places import is_system
from coord.client import ops
from coord.client.blocking import Client
from coord.errors import ErrorCode, Refused
from coord.protocol import backup_position
from coord.protocol.limits import KIB
from coord.protocol.requests import Compare, Put, Txn, TxnReply
from coord.store.blocks import KeyRows, OriginRows, UndoRows
from coord.store.blockstream import BlockReader

_TXN_KEYS = 128
_TXN_BYTES = 256 * KIB  # and one more key, which must still fit into a request


@attrs.define
class Copied:
    """Numbers of keys."""

    written: int = 0
    existing: int = 0
    """Left as they are in the cluster."""
    expired: int = 0
    """Left out, because their lease has ended."""


@attrs.frozen
class _Write:
    put: Put
    conditions: tuple[Compare, ...]


def copy_prefix(
    snapshot: Iterable[bytes],
    client: Client,
    prefix: bytes,
    *,
    overwrite: bool,
    dry_run: bool,
    with_leases: bool,
) -> Copied:
    """Write the keys that begin with `prefix` and are missing; with `overwrite`, all of them.

    A claim cannot be recreated, so a claimed key counts under the name it was claimed from, unless
    it is still claimed. Users and roles are left out. The keys go in many transactions: after an
    error, some are written, and the call can be repeated.

    Without `with_leases`, all leases count as ended: in another cluster their ids mean others.
    """
    copied = Copied()
    for lease, writes in _writes_by_lease(snapshot, prefix, overwrite):
        if lease and (not with_leases or client.time_to_live(lease).remaining_ms < 0):
            copied.expired += len(writes)
            continue
        for some in _transactions(writes):
            steps = [Txn(each.conditions, () if dry_run else (each.put,)) for each in some]
            try:
                replies = client.txn(success=steps).replies
            except Refused as error:
                if error.code is not ErrorCode.LEASE_NOT_FOUND:
                    raise
                copied.expired += len(some)
                continue
            written = sum(isinstance(reply, TxnReply) and reply.succeeded for reply in replies)
            copied.written += written
            copied.existing += len(some) - written
    return copied


def _writes_by_lease(
    snapshot: Iterable[bytes], prefix: bytes, overwrite: bool
) -> Iterator[tuple[int, list[_Write]]]:
    reader = BlockReader()
    origins: dict[bytes, bytes] = {}
    claimed: list[_Write] = []
    for block in (block for piece in snapshot for block in reader.feed(piece)):
        if isinstance(block, UndoRows):
            break
        if isinstance(block, OriginRows):
            origins.update(block.rows)
        by_lease = defaultdict(list)
        for kv in block.rows if isinstance(block, KeyRows) else ():
            key = origins.get(kv.key, kv.key)
            is_internal = is_system(key) or key.startswith(backup_position.PREFIX)
            if is_internal or not key.startswith(prefix):
                continue
            if kv.key in origins:
                claimed.append(_Write(Put(key, kv.value), (_missing(key), _missing(kv.key))))
            else:
                conditions = () if overwrite else (_missing(key),)
                by_lease[kv.lease].append(_Write(Put(key, kv.value, kv.lease), conditions))
        yield from by_lease.items()
    yield 0, claimed  # last: a key that was written under the old name meanwhile is newer


def _missing(key: bytes) -> Compare:
    return ops.created(key, "==", 0)


def _transactions(writes: list[_Write]) -> Iterator[list[_Write]]:
    some: dict[bytes, _Write] = {}
    size_bytes = 0
    for write in writes:
        if len(some) == _TXN_KEYS or size_bytes >= _TXN_BYTES or write.put.key in some:
            yield list(some.values())
            some, size_bytes = {}, 0
        some[write.put.key] = write
        size_bytes += len(write.put.key) + len(write.put.value)
        size_bytes += sum(len(each.key) for each in write.conditions)
    if some:
        yield list(some.values())
