"""Converts a saved snapshot for a new cluster, and inspects snapshots without loading them.

The result contains the keys, the leases with their remaining time, the claims and the cluster time,
but no history and no stored answers. Its revision is far above any that the old cluster can have
reached. Clients that use an old revision are therefore told that it is compacted and read again,
instead of confusing old and new revisions.

A file cannot tell what happened after it was saved, including other restores. So the revision comes
from the wall clock, which advances faster than any cluster: see revision_clock.py.

The time is taken from the initial member whose clock is furthest ahead.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping

import attrs
from msgspec.structs import replace

from coord.errors import ErrorCode, error_from
from coord.protocol.model import Cause, KeyValue
from coord.store.snapshots.blocks import (
    UNDO_CAUSE_SHIFT,
    UNDO_DELETE,
    Block,
    End,
    Head,
    KeyRows,
    LeaseRows,
    Undo,
    UndoRows,
    WriterRows,
)
from coord.store.snapshots.blockstream import BlockReader, BlockWriter
from coord.store.snapshots.revision_clock import REVISION_BUMP

_FIRST_KEY = b"\0"


@attrs.frozen
class SnapshotSummary:
    """A summary of a snapshot."""

    revision: int
    compact_revision: int
    applied_index: int
    time_ms: int
    keys: int
    leases: int
    size_bytes: int
    digest: bytes
    lineage: int
    """See BlockReader.lineage."""


def survey(pieces: Iterable[bytes], token: str = "") -> SnapshotSummary:
    """Read and verify a whole snapshot.

    Args:
        pieces: pieces of the snapshot, of any size.
        token: token of the new cluster, if any.

    Raises:
        ProtocolError: it is damaged or has another format.
    """
    reader = BlockReader()
    head: Head | None = None
    keys = leases = size_bytes = 0
    for piece in pieces:
        size_bytes += len(piece)
        for block in reader.feed(piece):
            if type(block) is Head:
                head = block
            elif type(block) is KeyRows:
                keys += len(block.rows)
            elif type(block) is LeaseRows:
                leases += len(block.rows)
    reader.finish()
    assert head is not None, "a snapshot that ends has begun"
    assert reader.end is not None
    return SnapshotSummary(
        revision=head.revision,
        compact_revision=head.compact_revision,
        applied_index=head.applied_index,
        time_ms=head.time_ms,
        keys=keys,
        leases=leases,
        size_bytes=size_bytes,
        digest=reader.end.digest,
        lineage=reader.lineage(token),
    )


def without_history(pieces: Iterable[bytes], reader: BlockReader) -> Iterator[bytes]:
    """Convert a plain snapshot, as if all its history were compacted; `reader` is a new one.

    Raises:
        ProtocolError: it is damaged.
    """
    writer = BlockWriter()
    unused = _FIRST_KEY
    revision = 0
    for block in (*reader.feed(piece) for piece in pieces):
        if type(block) is Head and block.revision > 1:
            revision = block.revision
            yield writer.encode(replace(block, compact_revision=revision))
        elif not isinstance(block, UndoRows | End):
            unused = _unused_after(block, unused)
            yield writer.encode(block)
    reader.finish()
    if revision:
        yield writer.encode(UndoRows([nothing_deleted(unused)]))
    yield writer.encode(writer.end())


def _unused_after(block: Block, unused: bytes) -> bytes:
    # Keys are sorted, so the next candidate directly follows a name in use.
    for kv in block.rows if type(block) is KeyRows else ():
        if kv.key == unused:
            unused += b"\0"
    return unused


def renumbered(pieces: Iterable[bytes], revision: int, index: int) -> Iterator[bytes]:
    """Give a snapshot from restarted() another log index, and a revision above all its keys'.

    Raises:
        ProtocolError: it is damaged.
    """
    reader = BlockReader()
    writer = BlockWriter()
    for piece in pieces:
        for block in reader.feed(piece):
            if type(block) is Head:
                yield writer.encode(Head(revision, revision, block.time_ms, index, ()))
            elif type(block) is not End:
                yield writer.encode(block)
    reader.finish()
    yield writer.encode(writer.end())


def restarted(
    pieces: Iterable[bytes],
    bump: int = REVISION_BUMP,
    values: Mapping[bytes, bytes] | None = None,
    added: Iterable[bytes] = (),
    ended_leases: Collection[int] = (),
) -> Iterator[bytes]:
    """Convert a snapshot for a new cluster, chunk by chunk.

    Args:
        pieces: pieces of the saved snapshot, of any size.
        bump: added to the revision; at least 1.
        values: new values for some of its keys.
        added: keys to create with an empty value, unless they exist.
        ended_leases: these expire with the first entry of the new cluster.

    Yields:
        Chunks of the new snapshot, which are valid only after the iteration has ended.

    Raises:
        ProtocolError: the saved one is damaged or has another format.
        Refused: a key in `values` does not exist.
    """
    assert bump >= 1
    values = dict(values or {})
    reader = BlockReader()
    writer = BlockWriter()
    unused = _FIRST_KEY
    for block in _with_keys((*reader.feed(piece) for piece in pieces), added):
        if type(block) is LeaseRows and ended_leases:
            block = LeaseRows(
                [
                    replace(row, deadline_ms=0) if row.lease in ended_leases else row
                    for row in block.rows
                ]
            )
        elif type(block) is KeyRows:
            if not values.keys().isdisjoint(kv.key for kv in block.rows):
                rows = [replace(kv, value=values.pop(kv.key, kv.value)) for kv in block.rows]
                block = KeyRows(rows)
            unused = _unused_after(block, unused)
        yield from (writer.encode(kept) for kept in _kept(block, bump))
    reader.finish()
    if values:
        raise error_from(ErrorCode.KEY_NOT_FOUND)
    yield writer.encode(UndoRows([nothing_deleted(unused)]))
    yield writer.encode(writer.end())


def _with_keys(blocks: Iterable[Block], keys: Iterable[bytes]) -> Iterator[Block]:
    """Insert empty keys among those of a snapshot, as if they had always been there."""
    new = [KeyValue(key, b"", 1, 1, 1) for key in sorted(keys)]
    for block in blocks:
        if new and type(block) is KeyRows:
            due = [kv for kv in new if kv.key <= block.rows[-1].key]
            del new[: len(due)]
            by_key = {kv.key: kv for kv in (*due, *block.rows)}
            yield KeyRows([by_key[key] for key in sorted(by_key)])
            continue
        if new and isinstance(block, UndoRows | End):
            yield KeyRows(new)
            new = []
        yield block


def _kept(block: Block, bump: int) -> list[Block]:
    if type(block) is Head:
        revision = block.revision + bump
        return [Head(revision, revision, block.time_ms, block.applied_index, ())]
    if isinstance(block, WriterRows | UndoRows | End):
        return []
    return [block]


def nothing_deleted(key: bytes) -> Undo:
    """Return a change for the newest revision, because every kept revision must have one."""
    return Undo(key, UNDO_DELETE | Cause.DELETED << UNDO_CAUSE_SHIFT)
