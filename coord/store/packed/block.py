"""A block: some neighbouring keys in two compressed parts, with a summary of what is inside.

Blocks are written to snapshots as they are, so their fields are part of snapshot formats 2 to 5.
"""

import zlib
from collections.abc import Iterable, Sequence
from functools import lru_cache
from struct import Struct

import msgspec

from coord.protocol.model import KeyValue
from coord.store.large.locations import Locations, decode_locations, encode_locations, without_rows
from coord.store.large.values import LargeValues, location_of, with_head
from coord.store.meter import Meter
from coord.store.part import Part, bytes_of

KEYS_MAX = 64  # the bits of `gone`
PREFIX_BYTES = 16
LEASE = Struct("<q")
_PREFIXES_MAX = 8
_KEY_HASH = Struct("<H")
_LEVEL = 6  # a seventh smaller than level 1, for a microsecond more per job
_CACHED_BLOCKS = 128
_LARGE_KEY_BYTES = 3 * 1024  # blocks of such keys are up to four times as large as others
_CACHED_LARGE_BLOCKS = 32
_SAMPLE_BYTES = 4 * 1024
_ROWS_WORK = 4
_BYTES_PER_WORK = 512  # decompressed in a microsecond

Names = tuple[list[bytes], list[int]]
"""Keys and leases: enough to count, list and remove keys."""
Rest = tuple[list[bytes], list[int], list[int], list[int], list[int]]
"""Values, create revisions, mod revisions, versions and claims."""

_decode_names = msgspec.msgpack.Decoder(Names).decode
_decode_rest = msgspec.msgpack.Decoder(Rest).decode


class Summary(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """What some keys have in common. All but `count` may include keys that have left since."""

    first: bytes
    last: bytes
    count: int
    create_min: int
    create_max: int
    mod_min: int
    mod_max: int
    version_min: int
    version_max: int
    value_prefixes: bytes | None
    """The different beginnings of the values, joined; None if there are many."""


class PackedBlock(Summary, frozen=True, array_like=True, gc=False):
    """Up to KEYS_MAX keys in ascending order."""

    gone: int
    """A bit for each row whose key was unpacked or removed."""
    key_bytes: int
    """The mean size of a key with its value; a large value counts as empty."""
    leases: bytes
    """The different leases, as LEASE."""
    key_hashes: bytes
    """Two bytes of the hash of each key, so that a missing key costs no decompression."""
    names: bytes | Part
    rest: bytes | Part
    """Both are in memory, or both on disk."""
    large: Locations = ()
    """The large values of the rows that are not gone. Always empty before format 5."""

    def with_gone(self, gone: int) -> PackedBlock:
        """Return the block with more rows marked as gone; `gone` includes the earlier ones."""
        count = self.count + self.gone.bit_count() - gone.bit_count()
        large = without_rows(self.large, gone)
        return msgspec.structs.replace(self, count=count, gone=gone, large=large)

    @property
    def body_bytes(self) -> int:
        """The size of its two compressed parts."""
        return _size_bytes(self.names) + _size_bytes(self.rest)


def _size_bytes(part: bytes | Part) -> int:
    return len(part) if isinstance(part, bytes) else part.size_bytes


def key_hash(key: bytes) -> bytes:
    """Return what `key_hashes` has for a key."""
    return _KEY_HASH.pack(zlib.crc32(key) & 0xFFFF)


def joined_prefixes(value_prefixes: Iterable[bytes]) -> bytes | None:
    """Return `value_prefixes` of a summary."""
    different = dict.fromkeys(value_prefixes)
    return b"".join(different) if len(different) <= _PREFIXES_MAX else None


def pack_block(rows: list[KeyValue]) -> PackedBlock:
    """Make a block of current keys in ascending order, whose large values are on disk."""
    assert 0 < len(rows) <= KEYS_MAX
    columns = zip(*map(msgspec.structs.astuple, rows), strict=True)
    keys, values, creates, mods, versions, leases, claims = columns
    parts: dict[int, Part] = {}
    if set(map(type, values)) != {bytes}:
        parts = {row: part for row, part in enumerate(map(location_of, rows)) if part is not None}
        values = tuple((with_head(kv) if row in parts else kv).value for row, kv in enumerate(rows))
    heads_bytes = sum([len(values[row]) for row in parts])
    key_bytes = (sum(map(len, keys)) + sum(map(len, values)) - heads_bytes) // len(keys)
    level = _LEVEL if key_bytes < _LARGE_KEY_BYTES else _level_of_large(values)
    return PackedBlock(
        first=keys[0],
        last=keys[-1],
        count=len(keys),
        create_min=min(creates),
        create_max=max(creates),
        mod_min=min(mods),
        mod_max=max(mods),
        version_min=min(versions),
        version_max=max(versions),
        value_prefixes=joined_prefixes([value[:PREFIX_BYTES] for value in values]),
        gone=0,
        key_bytes=key_bytes,
        leases=b"".join(map(LEASE.pack, dict.fromkeys(leases))),
        key_hashes=b"".join(map(key_hash, keys)),
        names=_compressed((keys, leases)),
        rest=_compressed((values, creates, mods, versions, claims), level),
        large=encode_locations(parts),
    )


def _level_of_large(values: Sequence[bytes]) -> int:
    """Return a fast level, or none for values that look random and unlike each other."""
    sample = b"".join([value[-_SAMPLE_BYTES // len(values) :] for value in values])
    return int(16 * len(zlib.compress(sample, 1)) < 15 * len(sample))


def _compressed(columns: object, level: int = _LEVEL) -> bytes:
    return zlib.compress(msgspec.msgpack.encode(columns), level)


class BlockCache:
    """Decompresses the parts of blocks, and remembers the last results; do not change them."""

    def __init__(self) -> None:
        self.meter = Meter()
        self.large_values = LargeValues(self.meter)
        self._locations = lru_cache(_CACHED_LARGE_BLOCKS)(decode_locations)
        self.names = lru_cache(_CACHED_BLOCKS)(_open_names)
        self.rest = lru_cache(_CACHED_BLOCKS)(_open_rest)
        self._large_rest = lru_cache(_CACHED_LARGE_BLOCKS)(_open_rest)

    def clear(self) -> None:
        """Forget the results, which keep their files open."""
        self.names.cache_clear()
        self.rest.cache_clear()
        self._large_rest.cache_clear()
        self._locations.cache_clear()

    def rows(self, block: PackedBlock, places: Sequence[int]) -> list[KeyValue]:
        """Return the keys in some rows of a block."""
        self.meter.spend(_ROWS_WORK + len(places) * (1 + block.key_bytes // _BYTES_PER_WORK))
        keys, leases = self.names(block.names)
        rest = self.rest if block.key_bytes < _LARGE_KEY_BYTES else self._large_rest
        values, creates, mods, versions, claims = rest(block.rest)
        rows = [
            KeyValue(
                keys[at], values[at], creates[at], mods[at], versions[at], leases[at], claims[at]
            )
            for at in places
        ]
        if not block.large:
            return rows
        parts = self._locations(block.large)
        return [
            self.large_values.refer(kv, parts[at]) if at in parts else kv
            for at, kv in zip(places, rows, strict=True)
        ]


def _open_names(part: bytes | Part) -> Names:
    return _decode_names(zlib.decompress(bytes_of(part)))


def _open_rest(part: bytes | Part) -> Rest:
    return _decode_rest(zlib.decompress(bytes_of(part)))
