"""Serves applied entries to continuous backups, and spools those that they have not saved in time.

While the backups keep up, entries come from the log in memory. A backup has no position before its
first snapshot is whole, so the member also keeps what each reader has asked for last.
"""

from collections.abc import Sequence
from sys import maxsize

from coord.node.clients.backup_records import backups_of
from coord.node.membership.directory import Directory
from coord.node.membership.host_stats import HostStats
from coord.node.settings import NodeSettings
from coord.node.state.replica import Replica
from coord.protocol import limits
from coord.protocol.backup_position import PREFIX
from coord.protocol.requests import LogReply, Range, RangeReply, ReadLog
from coord.raft.core import RaftCore
from coord.raft.messages import Entry, EntryKind
from coord.wal.spool import Spool

_POSITIONS = Range(PREFIX, PREFIX[:-1] + b"0", limit=300)
_GRACE_MS = 24 * 3_600_000  # the mistake to be undone may have deleted the positions too
_READER_MS = 4 * limits.SNAPSHOT_FETCH_IDLE_MS  # a reader that is silent for longer has ended


class BackupFeed:
    """The log of a member as backups see it."""

    def __init__(
        self,
        settings: NodeSettings,
        core: RaftCore,
        replica: Replica,
        directory: Directory,
        host_stats: HostStats,
    ) -> None:
        self._spool: Spool | None = None
        self._settings = settings
        self._core = core
        self._replica = replica
        self._applier = replica.applier
        self._directory = directory
        self._host_stats = host_stats
        self._started_unix_ms = 0
        self._saved_index = maxsize  # by the slowest backup
        self._readers: dict[bytes, tuple[int, float]] = {}  # by route: its last index, and when
        self._seen_ms: float | None = None  # when there last was a position, or the start
        self._handled_index = 0  # the replica's `expiring_index` when nothing was left to spool

    def use(self, spool: Spool) -> None:
        """Take the spool of the data folder; its entries count as unsaved for now."""
        self._spool = spool
        if spool.last_index:
            self._saved_index = 0

    def close(self) -> None:
        """Finish the writes to the spool."""
        if self._spool is not None:
            self._spool.close()

    def read(self, op: ReadLog, route: bytes, now_ms: float) -> LogReply:
        """Return the applied entries from `op.first` on, as far as they fit into one answer."""
        if op.first:
            self._readers[route] = (op.first, now_ms)
        entries: Sequence[Entry] = ()
        if op.first >= self._core.first_index:
            entries = self._core.entries(op.first, self._applier.index, limits.LOG_READ_BYTES)
        elif self._spool is not None:
            entries = self._spool.read(op.first)
        return LogReply(
            lineage=self._settings.client_cluster,
            cluster=self._settings.cluster,
            applied_index=self._applier.index,
            revision=self._applier.store.revision,
            unix_ms=self._host_stats.unix_ms(),
            previous_term=max(self._core.term_at(op.first - 1), 0),
            last_term=entries[-1].term if entries else 0,
            payloads=tuple([e.payload if e.kind is EntryKind.NORMAL else b"" for e in entries]),
        )

    def refresh(self, now_ms: float) -> None:
        """Read the positions of the backups, and free what all of them have saved."""
        if self._applier.is_vacated:
            return
        reply = self._applier.store.read(_POSITIONS)
        kvs = reply.kvs if isinstance(reply, RangeReply) else ()
        backups = []
        if kvs:
            self._started_unix_ms = self._started_unix_ms or self._host_stats.unix_ms()
            members = {member.name for member in self._directory.members.values()}
            backups = backups_of(kvs, members, self._started_unix_ms)
        self._host_stats.backups = tuple(status for status, _ in backups)
        # A restore brings along the positions in the log of the old cluster.
        # The last saved entry is kept too. A follower that cannot compare it with its own copy
        # has to save the whole store again.
        own = [
            position.index - 1
            for _, position in backups
            if position and position.cluster == self._settings.cluster
        ]
        if own or self._seen_ms is None:
            self._seen_ms = now_ms
        if own or now_ms - self._seen_ms > _GRACE_MS:
            self._saved_index = min(own, default=maxsize)
        for route, (_, read_ms) in list(self._readers.items()):
            if now_ms - read_ms > _READER_MS:
                del self._readers[route]
        if self._spool is not None:
            self._spool.trim(self._unneeded_index)

    @property
    def _unneeded_index(self) -> int:
        return min([self._saved_index, *(first - 1 for first, _ in self._readers.values())])

    def spool_unsaved(self, now_ms: float) -> None:
        """Move entries to the spool that are about to leave the log, and are not saved yet."""
        spool = self._spool
        last = self._replica.expiring_index
        if spool is None or last == self._handled_index:
            return
        self.refresh(now_ms)
        while spool.has_room():
            first = max(self._unneeded_index + 1, spool.last_index + 1, self._core.first_index)
            if first > last:
                self._handled_index = last
                return
            spool.add(self._core.entries(first, last, limits.LOG_READ_BYTES))
