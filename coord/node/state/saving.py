"""Writes snapshots while the store continues to serve requests.

The store returns its state at one revision in slices of one to two milliseconds. Each loop
iteration passes at most one slice to the storage, which writes on its own thread. The speed is
limited by the storage's backlog.
"""

from collections.abc import Iterator

from coord.node.settings import NodeSettings
from coord.protocol.ids import LogIndex
from coord.raft.messages import Membership, SnapshotAvailable, SnapshotMeta
from coord.store.machine import Store
from coord.wal.interfaces import SnapshotSaved, Storage

_BACKLOG_BYTES_MAX = 8 * 1024 * 1024  # slices passed to the storage and not yet written
_WORTHWHILE_BYTES = 8 * 1024 * 1024  # minimum space that a snapshot must free on a full disk
_ALARM_SHARE = 8  # share of the reserve to keep free beside a snapshot while the disk is full
_RETRY_LOG_BYTES = 8 * 1024 * 1024  # growth of the log before a failed snapshot is tried again


class Saving:
    """At most one snapshot being written, and the newest one that is durable."""

    def __init__(
        self, settings: NodeSettings, storage: Storage, newest: SnapshotMeta | None
    ) -> None:
        self.is_short_of_space = False
        """Whether to take snapshots early, because the log they replace takes more space."""
        self._settings = settings
        self._storage = storage
        self._newest = newest
        self._size_bytes = 0  # 0: unknown, as after a restart
        self._wanted_index = 0
        self._meta: SnapshotMeta | None = None
        self._slices: Iterator[bytes] | None = None
        self._held: bytes | None = None
        self._retry_log_bytes = 0
        # Expected sizes of the last snapshot, and of one that did not fit.
        self._begun_bytes = self._refused_bytes = 0

    @property
    def is_under_way(self) -> bool:
        """Whether a snapshot is being written, taken from the store or not yet durable."""
        return self._meta is not None

    @property
    def busy(self) -> bool:
        """Whether slices are still to be taken from the store."""
        return self._slices is not None

    @property
    def can_go_on(self) -> bool:
        """Whether the storage has room for another slice."""
        return self.busy and self._storage.saving_backlog_bytes < _BACKLOG_BYTES_MAX

    @property
    def _newest_index(self) -> int:
        return self._newest.index if self._newest is not None else 0

    def want(self, min_index: LogIndex) -> SnapshotAvailable | None:
        """Request a snapshot at least as new as `min_index`, for a peer.

        Returns:
            The newest durable one if it is new enough; else None, and a new one is started.
        """
        if self._newest is not None and self._newest.index >= min_index:
            return SnapshotAvailable(self._newest, self._size_bytes)
        self._wanted_index = max(self._wanted_index, min_index)
        return None

    def maybe_start(self, store: Store, index: LogIndex, term: int, membership: Membership) -> bool:
        """Start a snapshot if the log has grown enough or a peer needs one.

        Args:
            store: the state to save.
            index: of the last entry applied.
            term: of that entry.
            membership: the member list at that index.
        """
        if self._meta is not None or index <= self._newest_index:
            return False
        if not self._is_due(store) or not self._fits(store):
            return False
        self._meta = SnapshotMeta(index, term, membership)
        self._begun_bytes = store.footprint.snapshot_bytes
        self._slices = store.snapshot(self._settings.snapshot_chunk_bytes)
        return True

    def _is_due(self, store: Store) -> bool:
        if self._wanted_index > self._newest_index:
            return True
        log_bytes = self._storage.log_bytes
        is_early = log_bytes < self._retry_log_bytes
        if is_early and 2 * store.footprint.snapshot_bytes > self._refused_bytes:
            return False
        if log_bytes >= self._settings.snapshot_log_bytes:
            return True
        if not self.is_short_of_space:
            return False
        return log_bytes >= store.footprint.snapshot_bytes + _WORTHWHILE_BYTES

    def _fits(self, store: Store) -> bool:
        """Whether there is enough space for a snapshot and the growth of the log meanwhile."""
        size_bytes = store.footprint.snapshot_bytes
        reserve_bytes = self._settings.disk_reserve_bytes
        if self.is_short_of_space:
            reserve_bytes //= _ALARM_SHARE  # the log it replaces is larger
        # Always try a small one, because the free space may be unknown, as with a quota.
        free_bytes = self._storage.free_bytes() - reserve_bytes
        return size_bytes <= max(free_bytes, self._settings.disk_reserve_bytes // _ALARM_SHARE)

    def go_on(self) -> None:
        """Pass one slice from the store to the storage, if that can accept it."""
        if self._slices is None or self._meta is None or not self.can_go_on:
            return
        # Hold back one slice, so that the last one can be marked.
        following = next(self._slices, None)
        if self._held is not None:
            self._storage.save_chunk(self._meta, self._held, following is None)
        self._held = following
        if following is None:
            self._slices = None

    def saved(self, saved: SnapshotSaved) -> None:
        """Note that a snapshot is durable, or with size 0 that there was no space for it.

        Late reports about an abandoned snapshot are ignored.
        """
        if saved.meta != self._meta:
            return
        self._meta = None
        if saved.size_bytes == 0:
            # On a full disk, retry only when the log has grown or the store has shrunk.
            self._refused_bytes = self._begun_bytes
            self._retry_log_bytes = self._storage.log_bytes + _RETRY_LOG_BYTES
            self._wanted_index = 0
            return
        self._retry_log_bytes = 0
        self._newest, self._size_bytes = saved.meta, saved.size_bytes

    def abandon(self) -> None:
        """Abandon the current snapshot, because its store was replaced."""
        if self._meta is not None:
            self._storage.abandon_save()
        self._meta = None
        self._slices = None
        self._held = None

    def replaced(self, meta: SnapshotMeta) -> None:
        """Note that a snapshot from the leader has replaced the state."""
        self._newest, self._size_bytes = meta, 0
        self._wanted_index = 0
