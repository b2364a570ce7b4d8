"""Loads a store from the blocks of a snapshot, and refuses inconsistent data."""

from collections.abc import Callable
from operator import lt
from typing import Any

import msgspec
from msgspec.structs import replace

from coord.errors import ProtocolError
from coord.protocol.model import KeyValue
from coord.protocol.parts import DamagedPart, PartReaders
from coord.store.dedup import Writers, WriterState
from coord.store.large import values
from coord.store.large.locations import decode_locations
from coord.store.large.values import large_value_of
from coord.store.loading.replay import Replay
from coord.store.mvcc.archive import Archive, Segment
from coord.store.mvcc.history import History
from coord.store.mvcc.keyspace import Keyspace
from coord.store.mvcc.leases import Leases, LeaseState
from coord.store.mvcc.packer import PackingSettings
from coord.store.order import OrderedKeys
from coord.store.packed.block import LEASE, PackedBlock
from coord.store.packed.page import page_of, pages_of
from coord.store.packed.table import PackedKeys
from coord.store.part import Part, PartFile, PartWriter, bytes_of, decoder
from coord.store.snapshots.blocks import (
    LARGE_MAGIC,
    LEAN_MAGIC,
    PARTS_MAGIC,
    Block,
    Head,
    HistoryParts,
    HistorySizes,
    KeyParts,
    KeyRows,
    LargeKeyGroup,
    LeaseRows,
    OriginRows,
    PackedLeases,
    PackedRows,
    PageParts,
    Undo,
    UndoRows,
    WriterRows,
)
from coord.store.snapshots.blockstream import BlockReader, damaged
from coord.store.snapshots.inventory import Inventory, SavedPage, block_bytes
from coord.store.snapshots.salvage import LostKeys
from coord.store.state import State
from coord.store.state_machine import Store


class SnapshotLoader:
    """Builds a store from the bytes of a snapshot, given in pieces of any size.

    Args:
        packing: the keys of a plain snapshot are packed as they arrive, once there are too many;
            all of them together might not fit into memory otherwise.
        parts: the part files of an incremental snapshot, from which the store goes on reading.
        lost: for a salvage. The keys of unreadable parts are left out, and their ranges added here.
        value_writer: takes the large values of a plain snapshot as they arrive; see `spill`.
    """

    def __init__(
        self,
        packing: PackingSettings | None = None,
        parts: PartReaders | None = None,
        lost: list[LostKeys] | None = None,
        value_writer: PartWriter | None = None,
    ) -> None:
        self._value_writer = value_writer
        self._lost = lost
        # The positions in `lost` of ranges whose end is not known yet: at most one for packed pages
        # (True) and one for groups of unpacked keys (False).
        self._open_losses: dict[bool, int] = {}
        self._packing = packing or PackingSettings()
        files = {part_id: PartFile(part_id, reader) for part_id, reader in (parts or {}).items()}
        self._reader = BlockReader(allows_packed=True, files=files)
        self._page_decoder = decoder(list[PackedBlock], files)
        self._group_decoder = decoder(list[KeyValue] | LargeKeyGroup, files)
        self._inventory = Inventory()
        self._segments: list[Segment] = []
        self._sizes = HistorySizes([], 0)
        self._blocks: list[PackedBlock] = []
        self._lease_counts: dict[int, int] = {}
        self._packed = PackedKeys()  # from a plain snapshot
        self._spilled_pages = 0
        self._should_pack: Callable[[KeyValue], bool] | None = None
        self._last_keys: list[bytes] = []  # the last one so far, if any
        self._head: Head | None = None
        self._leases: list[LeaseState] = []
        self._writers: list[WriterState] = []
        self._origins: list[tuple[bytes, bytes]] = []
        self._latest: dict[bytes, KeyValue] = {}
        self._replay: Replay | None = None

    @property
    def lineage(self) -> Callable[[str], int]:
        """`BlockReader.lineage`, which can be kept without the loaded data."""
        return self._reader.lineage

    def feed(self, piece: bytes) -> None:
        """Add bytes.

        Raises:
            ProtocolError: the snapshot is damaged; the loader cannot be used any more.
            DamagedPart: the same for one of its parts.
        """
        for block in self._reader.feed(piece):
            self._take(block)

    def spill(self, writer: PartWriter) -> None:
        """Move the full pages of a plain snapshot to parts. The store can then only be saved."""
        for page in self._packed.pages[self._spilled_pages : -1]:
            blocks = [
                replace(block, names=writer.add(block.names), rest=writer.add(block.rest))
                for block in page.blocks
            ]
            self._packed.relocate(self._spilled_pages, replace(page, blocks=blocks))
            self._spilled_pages += 1

    def _take(self, block: Block) -> None:
        if type(block) is KeyRows:
            self._take_keys(block.rows)
        elif type(block) is PackedRows:
            self._blocks += block.rows
        elif type(block) is PackedLeases:
            self._lease_counts.update(block.rows)
        elif type(block) is UndoRows:
            self._history().undo(list(map(self._wrap_undo, block.rows)))
        elif type(block) is LeaseRows:
            self._leases += block.rows
        elif type(block) is WriterRows:
            self._writers += block.rows
        elif type(block) is OriginRows:
            self._origins += block.rows
        elif type(block) is Head:
            self._head = block
        else:
            self._take_parts(block)

    def _take_parts(self, block: Block) -> None:
        inventory = self._inventory
        if type(block) is PageParts:
            for part in block.rows:
                if not (blocks := self._read_part(part, is_page=True)):
                    continue
                page = page_of(blocks)
                self._blocks += page.blocks
                inventory.add_page(SavedPage(page, part, block_bytes(page)))
        elif type(block) is KeyParts:
            for name, part in block.rows:
                self._take_keys(self._read_part(part, is_page=False))
                inventory.groups[name] = inventory.add(part)
        elif type(block) is HistoryParts:
            self._segments += block.rows
            for chunk in (*segment.chunks for segment in block.rows):
                inventory.add(chunk.part)
                inventory.add_values(chunk.large)
        elif type(block) is HistorySizes:
            self._sizes = block

    def _read_part(self, part: Part, *, is_page: bool) -> list[Any]:
        """Return the blocks of a page or the keys of a group; none if a salvage skips it."""
        try:
            rows: list[Any] = (
                _decoded(self._page_decoder, part) if is_page else self._read_group(part)
            )
        except DamagedPart:
            if self._lost is None:
                raise
            if is_page not in self._open_losses:
                self._open_losses[is_page] = len(self._lost)
                before = [block.last for block in self._blocks[-1:]] if is_page else self._last_keys
                self._lost.append(LostKeys(max(before, default=b""), None))
            return []
        # The first readable part after damaged ones ends the lost range.
        if self._lost and is_page in self._open_losses:
            at = self._open_losses.pop(is_page)
            self._lost[at] = LostKeys(
                self._lost[at].first, rows[0].first if is_page else rows[0].key
            )
        return rows

    def _read_group(self, part: Part) -> list[KeyValue]:
        group: list[KeyValue] | LargeKeyGroup = _decoded(self._group_decoder, part)
        if isinstance(group, list):
            return group
        self._inventory.add_values(group.large)
        for row, location in decode_locations(group.large).items():
            group.rows[row] = self._packed.cache.large_values.refer(group.rows[row], location)
        return group.rows

    def _wrap(self, kv: KeyValue) -> KeyValue:
        """Return a version as the store holds it; see `LargeValues.wrap`."""
        if type(kv.value) is not bytes or len(kv.value) <= values.INLINE_BYTES_MAX:
            return kv
        wrapped = replace(kv, value=self._packed.cache.large_values.wrap(kv.value))
        if self._value_writer is not None and (value := large_value_of(wrapped)):
            value.move(self._value_writer.add(kv.value))
        return wrapped

    def _wrap_undo(self, row: Undo | bytes) -> Undo | bytes:
        if isinstance(row, bytes) or isinstance(row.before, bytes):
            return row
        return Undo(self._wrap(row.before), row.what)

    def _take_keys(self, rows: list[KeyValue]) -> None:
        if max([len(kv.value) for kv in rows], default=0) > values.INLINE_BYTES_MAX:
            rows = list(map(self._wrap, rows))
        keys = [kv.key for kv in rows]
        _check_ascending(self._last_keys + keys, "keys")
        self._last_keys = keys[-1:] or self._last_keys
        if self._reader.is_packed or not self._packing.is_crowded(len(self._latest) + 1):
            self._latest.update(zip(keys, rows, strict=True))
            return
        idle: list[KeyValue] = []
        should_pack = self._should_pack or self._begin_packing()
        try:
            for kv in rows:
                if should_pack(kv):
                    idle.append(kv)
                else:
                    self._latest[kv.key] = kv
        except KeyError as error:
            raise _lost_lease(error.args[0]) from None
        while idle:
            del idle[: self._packed.add(idle, self._packing.block_keys)]

    def _begin_packing(self) -> Callable[[KeyValue], bool]:
        head = self._head
        assert head is not None
        leases = _restored_leases(self._leases)
        claimed = dict(self._origins)
        below = head.compact_revision
        self._should_pack = self._packing.test(leases, claimed, below, below, head.time_ms)
        return self._should_pack

    def _packed_keys(self, below: int, leases: Leases) -> PackedKeys:
        if not self._reader.is_packed:
            return self._packed
        blocks = self._blocks
        if not all(map(lt, [b.last for b in blocks], [b.first for b in blocks[1:]], strict=False)):
            raise damaged("packed keys are out of order")
        if any(block.mod_max >= below for block in blocks):
            raise damaged("a packed key is newer than the history")
        if any(len(block.leases) % LEASE.size for block in blocks):
            raise damaged("the leases of packed keys are malformed")
        for lease in self._lease_counts:
            if lease not in leases.table:
                raise _lost_lease(lease)
        pages = [saved.page for saved in self._inventory.pages.values()] or pages_of(blocks)
        return PackedKeys.of_pages(pages, self._lease_counts, self._packed.cache)

    def _history(self) -> Replay:
        if self._replay is None:
            assert self._head is not None
            self._replay = Replay(
                self._latest, self._head.revision, self._head.compact_revision, self._packed.cache
            )
        return self._replay

    def _evicted_history(self, head: Head) -> History:
        """Return the history of an incremental snapshot, all of which stays in the archive."""
        segments = self._segments
        first = max(head.compact_revision, 2)
        if head.revision >= first and not (
            segments and segments[0].start <= (first, 0) and segments[-1].last == head.revision
        ):
            raise damaged("its history is incomplete")
        history = History(head.revision, head.compact_revision, head.revision + 1)
        history.bulky_revision = self._sizes.bulky_revision
        return history

    def finish(self) -> Store:
        """Return the store after all bytes were added.

        Raises:
            ProtocolError: data is missing or inconsistent.
        """
        self._reader.finish()
        assert self._head is not None
        leases = _restored_leases(self._leases)
        has_parts = self._reader.magic in (PARTS_MAGIC, LEAN_MAGIC, LARGE_MAGIC)
        below = self._head.revision + 1 if has_parts else self._head.compact_revision
        packed = self._packed_keys(below, leases)
        history = self._evicted_history(self._head) if has_parts else self._history().history()
        space = Keyspace(history, leases, self._latest, packed)
        if has_parts:
            cache = space.archive.cache
            space.archive = Archive(cache, self._segments, history.revision)
        self._fill(space)
        _check_ascending([row.writer for row in self._writers], "writers")
        state = State(space, Writers.restored(self._writers))
        state.alarms = set(self._head.alarms)
        state.time_ms = self._head.time_ms
        state.applied_index = self._head.applied_index
        store = Store(state)
        store.inventory = self._inventory
        store.footprint.restore(self._sizes.steps)
        return store

    def _fill(self, space: Keyspace) -> None:
        """Rebuild the sorted keys, the tombstones, the keys of leases and the claims."""
        space.live = OrderedKeys.of_sorted(list(self._latest))
        space.tombstones = self._history().tombstones
        space.runs = self._history().runs
        space.deleted = OrderedKeys.of_sorted(sorted(space.tombstones))
        for kv in self._latest.values():
            if kv.lease:
                if kv.lease not in space.leases.table:
                    raise _lost_lease(kv.lease)
                space.leases.attach(kv.lease, kv.key)
        _check_ascending([key for key, _ in self._origins], "claims")
        for key, origin in self._origins:
            if self._lost and key not in space.latest:
                self._lost.append(LostKeys(origin, origin))  # where it would have returned
                continue
            if key not in space.latest or not space.latest[key].lease:
                raise damaged("a claimed key is not attached to a lease")
            space.origins[key] = origin
            space.claimed[origin] = (*space.claimed.get(origin, ()), key)
        space.origin_order = OrderedKeys.of_sorted(list(space.origins))


def _decoded(part_decoder: msgspec.msgpack.Decoder[Any], part: Part) -> Any:
    try:
        return part_decoder.decode(bytes_of(part))
    except msgspec.MsgspecError as error:
        raise damaged(f"a part is malformed: {error}") from error


def _lost_lease(lease: int) -> ProtocolError:
    return damaged(f"a key is attached to lease {lease}, which does not exist")


def _restored_leases(rows: list[LeaseState]) -> Leases:
    _check_ascending([row.lease for row in rows], "leases")
    return Leases.restored(rows)


def _check_ascending(ids: list[int] | list[bytes], what: str) -> None:
    if not all(map(lt, ids, ids[1:], strict=False)):
        raise damaged(f"{what} are out of order")
