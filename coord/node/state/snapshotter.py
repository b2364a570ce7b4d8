"""Writes snapshots while the store continues to serve requests.

The store returns its state at one revision in slices of one to two milliseconds. Each loop
iteration passes one slice to the storage, which writes on its own thread. The speed is limited by
the storage's backlog. A snapshot that only shortens the next start is in no hurry: while the member
is busy, it takes a few slices per tick. One that keeps compacted history in memory takes a few in
each iteration.

A snapshot has the newest format that all members can read. If one turns out to be older, the
snapshot is replaced by one that it can read; until then, that member refuses the file.
"""

import math
from collections.abc import Iterator
from enum import IntEnum
from sys import maxsize

from coord.node.settings import NodeSettings
from coord.node.state.replay_time import BUSY_OPERATIONS_MS, ReplayTime
from coord.protocol.ids import LogIndex
from coord.protocol.parts import PartReaders, SnapshotChunk, chunk_bytes
from coord.raft.messages import Membership, SnapshotAvailable, SnapshotMeta
from coord.store.machine import Store
from coord.store.snapshots.blocks import PACKED_MAGIC, PARTS_MAGIC
from coord.store.snapshots.incremental import IncrementalSnapshot
from coord.wal.interfaces import SnapshotSaved, Storage

_BACKLOG_BYTES_MAX = 8 * 1024 * 1024  # slices passed to the storage and not yet written
_WORTHWHILE_BYTES = 8 * 1024 * 1024  # minimum space that a snapshot must free on a full disk
_ALARM_SHARE = 8  # share of the reserve to keep free beside a snapshot while the disk is full
_RETRY_LOG_BYTES = 8 * 1024 * 1024  # growth of the log before a failed snapshot is tried again
_ENTRY_AGAIN_MS = 1_000.0
_HURRIED_SLICES = 4  # per iteration
_HURRIED_BYTES = 512 * 1024  # or fewer large ones, behind which requests would wait
_PATIENT_SLICES = 2  # per tick, which is about a tenth of the time
_COPY_BYTES_MAX = 128 * 1024 * 1024  # by one snapshot, to empty part files
_UNSAVED_BYTES = 16 * 1024 * 1024  # of packed keys in memory are worth a snapshot,
_UNSAVED_KEY_BYTES = 100  # if that is so much for each unpacked key, all of which it has to visit
_URGENT_SHARE = 32  # of the limit for data, which is worth a snapshot while memory is short
_TRY_AGAIN_MS = 5_000  # after a snapshot has outgrown the free space
_FREED_SHARE = 4  # a snapshot is due if it would free one such part of the space


class _Format(IntEnum):
    """See coord.store.snapshots.blocks."""

    PLAIN = 1
    PACKED = 2
    INCREMENTAL = 3


class Snapshotter:
    """At most one snapshot being written, and the newest one that is durable."""

    def __init__(
        self, settings: NodeSettings, storage: Storage, newest: SnapshotMeta | None
    ) -> None:
        self.is_short_of_space = False
        """Whether to take snapshots early, because the log they replace takes more space."""
        self.short_of_bytes = 0
        """The limit for data while the store is close to it, and all is packed that can be."""
        self.lacked_bytes = 0
        """The free space that the last snapshot has outgrown; the owner resets it."""
        self.all_read_packed: bool | None = None
        """Whether all members can load packed keys; None: not known."""
        self.all_read_parts: bool | None = None
        """The same for incremental snapshots."""
        self.replay = ReplayTime(settings.snapshot_replay_ms)
        self._settings = settings
        self._storage = storage
        self._newest = newest
        self._format = _Format.PLAIN if newest is None else _format_of(storage)  # of the newest
        self._begun_format = _Format.PLAIN
        self._increment: tuple[Store, IncrementalSnapshot] | None = None
        self._disk_bytes = 0  # the store's greatest estimate since the last snapshot began
        self._waste_bytes: int | None = None  # in the newest one's part files; None: not counted
        self._needs_entry = False
        self._entry_at_ms = 0.0
        self._size_bytes = 0  # 0: unknown, as after a restart
        self._wanted_index = 0
        self._meta: SnapshotMeta | None = None
        self._slices: Iterator[SnapshotChunk] | None = None
        self._held: SnapshotChunk | None = None
        self._slices_left = math.inf  # until the next tick
        self._slices_at_once = 1
        self._compact_revision = 0  # when the snapshot began
        self._yielded_ms = 0
        self._retry_log_bytes = 0
        # Expected sizes of the last snapshot, and of one that did not fit.
        self._begun_bytes = self._refused_bytes = 0
        self._written_bytes = 0
        self._tried = (0, 0)  # the revision and the room of the last one, unless it has ended
        self._tried_at_ms = 0.0

    @property
    def is_under_way(self) -> bool:
        """Whether a snapshot is being written, taken from the store or not yet durable."""
        return self._meta is not None

    @property
    def busy(self) -> bool:
        """Whether slices are still to be taken from the store."""
        return self._slices is not None

    @property
    def frees_memory(self) -> bool:
        """Whether an incremental snapshot is under way."""
        return self._increment is not None

    @property
    def can_go_on(self) -> bool:
        """Whether it is time for another slice, and the storage has room for it."""
        is_wanted = self.busy and self._slices_left > 0
        return is_wanted and self._storage.saving_backlog_bytes < _BACKLOG_BYTES_MAX

    @property
    def is_incremental(self) -> bool:
        """Whether the newest snapshot has part files."""
        return self._format is _Format.INCREMENTAL

    @property
    def _newest_index(self) -> int:
        return self._newest.index if self._newest is not None else 0

    @property
    def _best_format(self) -> _Format:
        """The newest format that the next snapshot may have; a silent member changes nothing."""
        if self._settings.packing.unpacked_keys > 0:
            for each in (_Format.INCREMENTAL, _Format.PACKED):
                all_read = self._all_read(each)
                if self._format >= each if all_read is None else all_read:
                    return each
        return _Format.PLAIN

    def _all_read(self, wanted: _Format) -> bool | None:
        return (True, self.all_read_packed, self.all_read_parts)[wanted - 1]

    def _format_for(self, store: Store) -> _Format:
        best = self._best_format
        if best is _Format.PACKED and (store.has_evicted_history or not store.packed_count):
            return _Format.PLAIN
        return best

    @property
    def _must_be_replaced(self) -> bool:
        return self._format > self._best_format

    def entry_due(self, index: LogIndex, now_ms: float) -> bool:
        """Whether to write any entry after `index`, because each snapshot needs a new index."""
        is_wanted = self._must_be_replaced or self._needs_entry
        if not is_wanted or index > self._newest_index or now_ms < self._entry_at_ms:
            return False
        self._entry_at_ms = now_ms + _ENTRY_AGAIN_MS
        return True

    def want(self, min_index: LogIndex) -> SnapshotAvailable | None:
        """Request a snapshot at least as new as `min_index`, for a peer.

        Returns:
            The newest durable one if it is new enough; else None, and a new one is started.
        """
        is_readable = self._all_read(self._format) is not False
        if self._newest is not None and self._newest.index >= min_index and is_readable:
            return SnapshotAvailable(self._newest, self._size_bytes)
        self._wanted_index = max(self._wanted_index, min_index)
        return None

    def maybe_start(self, store: Store, index: LogIndex, term: int, membership: Membership) -> bool:
        """Start a snapshot if the log is long enough, a peer needs one, or the format must change.

        Args:
            store: the state to save.
            index: of the last entry applied.
            term: of that entry.
            membership: the member list at that index.
        """
        if self._meta is not None:
            return False
        self._disk_bytes = max(self._disk_bytes, store.footprint.disk_bytes)
        is_new = index > self._newest_index
        self._needs_entry = not is_new and self._frees_much(store)
        if not (is_new and self._is_due(store) and self._fits(store) and store.footprint.follow()):
            return False
        self._meta = SnapshotMeta(index, term, membership)
        self._begun_bytes, self._begun_format = self._bytes_of(store), self._format_for(store)
        self._tried, self._written_bytes = (store.revision, self._room_bytes()), 0
        self._slices = self._begin(store)
        self._yielded_ms, self._compact_revision = 0, store.compact_revision
        self.replay.restart()
        return True

    def _begin(self, store: Store) -> Iterator[SnapshotChunk]:
        storage, size_bytes = self._storage, self._settings.snapshot_chunk_bytes
        if self._begun_format is not _Format.INCREMENTAL:
            return store.snapshot(size_bytes, is_packed=self._begun_format is _Format.PACKED)
        kept = store.ledger.files_to_keep(storage.open_parts(), self._copy_bytes(store))
        begun = store.incremental_snapshot(kept, storage.token(), size_bytes)
        self._increment = (store, begun)
        return begun.chunks()

    def pace(self, store: Store, operations: int) -> None:
        """Allow the slices of one tick; `operations` were served during the last one."""
        if self.busy and self._slices_left <= 0:
            self._yielded_ms += self._settings.tick_ms
        is_loaded = operations >= BUSY_OPERATIONS_MS * self._settings.tick_ms
        is_patient = is_loaded and self.busy and not (self.short_of_bytes or self._is_needed(store))
        self._slices_left = _PATIENT_SLICES if is_patient else math.inf
        holds_history = store.compact_revision > self._compact_revision
        self._slices_at_once = _HURRIED_SLICES if holds_history and not is_patient else 1

    def _bytes_of(self, store: Store) -> int:
        footprint = store.footprint
        chosen = self._format_for(store)
        if chosen is _Format.INCREMENTAL:
            return footprint.incremental_snapshot_bytes
        return (
            footprint.packed_snapshot_bytes
            if chosen is _Format.PACKED
            else footprint.snapshot_bytes
        )

    def _is_due(self, store: Store) -> bool:
        if self._wanted_index > self._newest_index:
            return True
        is_early = self._storage.log_bytes < self._retry_log_bytes
        if is_early and 2 * self._bytes_of(store) > self._refused_bytes:
            return False
        if self._is_needed(store) or self._frees_much(store):
            return True
        chosen = self._format_for(store)
        if chosen is _Format.INCREMENTAL:
            return self.replay.is_increment_due(store.key_count - store.packed_count)
        return self.replay.is_due(store.footprint, chosen is _Format.PACKED)

    def unsaved_bytes_max(self, store: Store) -> int:
        """Return how much of packed keys in memory is worth a snapshot, and fits into one."""
        if self._best_format is not _Format.INCREMENTAL:
            return maxsize
        unpacked_keys = store.key_count - store.packed_count
        most = self._settings.memory.share(
            32, max(_UNSAVED_BYTES, _UNSAVED_KEY_BYTES * unpacked_keys)
        )
        return min(most, self._room_bytes() // 2) if self.is_short_of_space else most

    def _makes_room(self, store: Store) -> bool:
        """Whether memory is short, and a snapshot would let a good part of it go to the disk."""
        if not self.short_of_bytes or self._best_format is not _Format.INCREMENTAL:
            return False
        freed_bytes = store.footprint.unarchived_bytes + store.footprint.unsaved_bytes
        return freed_bytes >= self.short_of_bytes // _URGENT_SHARE

    def _frees_much(self, store: Store) -> bool:
        """Whether an incremental snapshot would free much memory, or much space."""
        if self._best_format is not _Format.INCREMENTAL:
            return False
        footprint = store.footprint
        if footprint.unsaved_bytes >= self.unsaved_bytes_max(store) or self._makes_room(store):
            return True
        if not (self.replay.is_quiet or self.is_short_of_space):
            return False
        if self._waste_bytes is None:
            self._waste_bytes = store.ledger.waste_bytes(
                self._storage.open_parts(), self._copy_bytes(store)
            )
        disk_bytes = footprint.disk_bytes
        freed_bytes = self._disk_bytes - disk_bytes + self._waste_bytes
        least_bytes = 0 if self.is_short_of_space else disk_bytes // _FREED_SHARE
        return freed_bytes >= max(least_bytes, _WORTHWHILE_BYTES)

    def _is_needed(self, store: Store) -> bool:
        """Whether a peer, the disk or the format calls for a snapshot."""
        log_bytes = self._storage.log_bytes
        if self._wanted_index > self._newest_index or self._has_wrong_format(store):
            return True
        if log_bytes >= self._settings.snapshot_log_bytes:
            return True
        if not self.is_short_of_space:
            return False
        return log_bytes >= self._bytes_of(store) + _WORTHWHILE_BYTES

    def _has_wrong_format(self, store: Store) -> bool:
        """Whether the newest snapshot is too new for a member, or would load faster if packed."""
        if self._format > _Format.PLAIN or self._format_for(store) is _Format.PLAIN:
            return self._must_be_replaced
        return store.packed_count > self._settings.packing.unpacked_keys

    def _fits(self, store: Store) -> bool:
        """Whether there is enough space for a snapshot and the growth of the log meanwhile."""
        room_bytes = self._room_bytes()
        if self._format_for(store) is not _Format.INCREMENTAL:
            return self._bytes_of(store) <= room_bytes
        revision, tried_bytes = self._tried
        is_soon = (
            revision == store.revision or self.replay.now_ms < self._tried_at_ms + _TRY_AGAIN_MS
        )
        if revision and is_soon and room_bytes < tried_bytes + _WORTHWHILE_BYTES:
            return False
        # Only writing it tells how many unpacked keys are saved already. `go_on` ends it in time.
        if self.is_incremental:
            return store.footprint.least_increment_bytes <= room_bytes
        return self._bytes_of(store) <= room_bytes

    def _copy_bytes(self, store: Store) -> int:
        return min(self._room_bytes() - self._bytes_of(store), _COPY_BYTES_MAX)

    def _room_bytes(self) -> int:
        reserve_bytes = self._settings.disk_reserve_bytes
        if self.is_short_of_space:
            reserve_bytes //= _ALARM_SHARE  # the log it replaces is larger
        # Always try a small one, because the free space may be unknown, as with a quota.
        free_bytes = self._storage.free_bytes() - reserve_bytes
        return max(free_bytes, self._settings.disk_reserve_bytes // _ALARM_SHARE)

    def go_on(self) -> None:
        """Pass the slices of one iteration from the store to the storage, if that has room."""
        size_bytes = 0
        for _ in range(self._slices_at_once):
            if size_bytes >= _HURRIED_BYTES or not self.can_go_on:
                break
            size_bytes += self._pass_slice()
        self._written_bytes += size_bytes
        if self.busy and self._increment is not None and self._written_bytes > self._tried[1]:
            tried = self._tried
            self.abandon()
            self._tried, self._tried_at_ms, self.lacked_bytes = tried, self.replay.now_ms, tried[1]

    def _pass_slice(self) -> int:
        """Take the next slice from the store; return its size."""
        assert self._slices is not None
        assert self._meta is not None
        self._slices_left -= 1
        # Hold back one slice, so that the last one can be marked.
        following = next(self._slices, None)
        if following == b"":
            return 0
        if self._held is not None:
            self._storage.save_chunk(self._meta, self._held, following is None)
        self._held = following
        if following is None:
            self._slices = None
        return chunk_bytes(following or b"")

    def saved(self, saved: SnapshotSaved) -> None:
        """Note that a snapshot is durable, or with size 0 that there was no space for it.

        Late reports about an abandoned snapshot are ignored.
        """
        if saved.meta != self._meta:
            return
        increment, self._meta, self._increment = self._increment, None, None
        self._tried = (0, 0)
        self.replay.ended(self._yielded_ms)
        if saved.size_bytes == 0:
            # On a full disk, retry only when the log has grown or the store has shrunk.
            self._refused_bytes = self._begun_bytes
            self._retry_log_bytes = self._storage.log_bytes + _RETRY_LOG_BYTES
            self._wanted_index = 0
            return
        self._retry_log_bytes = 0
        self._newest, self._size_bytes = saved.meta, saved.size_bytes
        self._format = self._begun_format
        if increment is not None:
            self._adopt(*increment, saved.parts)

    def _adopt(self, store: Store, saved: IncrementalSnapshot, files: PartReaders) -> None:
        store.adopt(saved, files, self._settings.packing.hot_history_bytes)
        self._disk_bytes, self._waste_bytes = saved.disk_bytes, None

    def abandon(self) -> None:
        """Abandon the current snapshot, because its store was replaced."""
        if self._meta is not None:
            self._storage.abandon_save()
        self._meta = None
        self._slices = None
        self._held = None
        self._increment = None
        self._tried = (0, 0)

    def replaced(self, meta: SnapshotMeta) -> None:
        """Note that a snapshot from the leader has replaced the state."""
        self._newest, self._size_bytes = meta, 0
        self._format = _format_of(self._storage)
        self._disk_bytes = self._waste_bytes = 0
        self._wanted_index = 0
        self.replay.restart()


def _format_of(storage: Storage) -> _Format:
    """Return the format of the newest durable snapshot."""
    magic = next(storage.open_snapshot(), b"")[: len(PACKED_MAGIC)]
    return {PACKED_MAGIC: _Format.PACKED, PARTS_MAGIC: _Format.INCREMENTAL}.get(
        magic, _Format.PLAIN
    )
