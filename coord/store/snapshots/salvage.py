"""Takes the keys out of a store whose parts are damaged, block by block.

An entry that touches lost keys cannot be replayed, because its outcome depended on them, and so
does that of all later ones. A damaged block says so itself, by DamagedPart. For the lost ranges
of which not even a summary is left, `may_touch` tells.

A damaged large value loses only its own key. A block has up to 64 keys; keys in its range that were
not packed are kept. If the damage is in a list of up to 256 blocks, or in a group of unpacked keys,
the report names the keys on both sides of the loss.
"""

from collections.abc import Iterable, Iterator, Sequence

import msgspec

from coord.protocol.expansion import expand
from coord.protocol.model import Cause, KeyValue
from coord.protocol.parts import DamagedPart
from coord.protocol.requests import Claim, Compare, DeleteRange, ForEach, GiveBack, Put, Range, Txn
from coord.store.large.values import location_of
from coord.store.mvcc.keyspace import Keyspace
from coord.store.packed.table import PackedKeys
from coord.store.part import Part, bytes_of
from coord.store.spans import high_of, prefix_end


class LostKeys(msgspec.Struct, frozen=True):
    """Some keys from `first` to `last`; keys of other blocks between them are not affected."""

    first: bytes
    last: bytes | None
    """None: up to the end."""
    count: int | None = None
    """None if it is unknown; the two keys are then the neighbours of the lost ones."""


def drop_damaged(space: Keyspace) -> list[LostKeys]:
    """Remove the keys that cannot be read. The store can then only be saved without history."""
    lost: list[LostKeys] = []
    damaged_blocks: set[bytes] = set()
    damaged_keys = [*_damaged_keys(rows) for rows in space.unpacked_slices(b"", None)]
    for block in space.packed.blocks(b"", None):
        if not (_is_readable(block.names) and _is_readable(block.rest)):
            lost.append(LostKeys(block.first, block.last, block.count))
            damaged_blocks.add(block.last)
        elif block.large:
            damaged_keys += _damaged_keys(space.packed.rows(block, b"", None))
    for key in sorted(damaged_keys):
        space.remove(key, Cause.DELETED)  # not committed, so that the revision stays the same
        lost.append(LostKeys(key, key, 1))
    if damaged_blocks:
        blocks = space.packed.blocks(b"", None)
        sound = [block for block in blocks if block.last not in damaged_blocks]
        space.packed = PackedKeys.restored(sound, space.packed.lease_counts, space.packed.cache)
    return lost


def _damaged_keys(rows: list[KeyValue]) -> list[bytes]:
    """Return the keys whose large value cannot be read."""
    return [kv.key for kv in rows if (part := location_of(kv)) and not _is_readable(part)]


def _is_readable(part: bytes | Part) -> bool:
    try:
        bytes_of(part)
    except DamagedPart:
        return False
    return True


def may_touch(ops: Iterable[object], lost: Sequence[LostKeys]) -> bool:
    """Whether operations name a key that may be lost."""
    return any(
        (lost_range.last is None or low <= lost_range.last)
        and (high is None or lost_range.first < high)
        for low, high in _ranges(ops)
        for lost_range in lost
    )


def _ranges(ops: Iterable[object]) -> Iterator[tuple[bytes, bytes | None]]:
    for op in ops:
        if type(op) is ForEach:
            yield from _ranges([expand(op)])
        elif type(op) is Txn:
            yield from _ranges((*op.compare, *op.success, *op.failure))
        elif isinstance(op, Compare | DeleteRange | Range) and op.range_end:
            yield op.key, high_of(op.range_end)
        elif type(op) is Claim:
            yield from ((prefix, high_of(prefix_end(prefix))) for prefix in (op.source, op.target))
        elif isinstance(op, Compare | DeleteRange | Range | Put | GiveBack):
            yield op.key, high_of(prefix_end(op.key))  # a sequence may follow it
