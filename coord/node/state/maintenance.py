"""Automatic writes: lease expiry and compaction.

Each becomes an ordinary log entry, so all members apply it at the same position.
"""

from coord.node.memory_plan import AlarmLevel, MemoryPlan
from coord.node.settings import NodeSettings
from coord.protocol import limits
from coord.protocol.frames import WriteFrame
from coord.protocol.requests import Compact, LeaseKeepAlive, WriteOp
from coord.store.dedup import INTERNAL_WRITER
from coord.store.state_machine import Store
from coord.transport.beat import next_beat_ms

_COMPACTION_SLACK = 4  # compact only when the limit is exceeded by a quarter, not at each entry
_ALARM_SHARE = 64  # the history limit is divided by this while a disk is full
_MEMORY_ALARM_SHARE = 4  # the same while memory is short
_RESERVE_SHARE = 16  # of a full disk's reserve, at most: the history must fit into a snapshot
_EXPECTED_MS = 2000.0  # for a compaction to arrive
_BULKY_KEPT_MS = 60_000  # time for watches to read a deletion that alone exceeds the history
_SPACE_CHECK_MS = 1000.0

NOTHING = LeaseKeepAlive(0)
"""A write without any effect."""


def internal_frame(op: WriteOp) -> WriteFrame:
    """Encode a write of the node itself."""
    return WriteFrame(INTERNAL_WRITER, 0, 1, (op,))


class Maintenance:
    """Decides which automatic writes are due; the loop proposes them."""

    def __init__(self, settings: NodeSettings) -> None:
        self._settings = settings
        self._compacting_to = 0
        self._ended_until_ms = -1
        self._bulky = (-1, 0)  # the revision before it, and until when it is kept in cluster time
        self._expected = (-1, 0.0)  # after which compaction another is expected, and until when
        self.space_check_at_ms = 0.0

    def start_afresh(self) -> None:
        """Forget earlier proposals, which may never be committed."""
        self._compacting_to = 0
        self._ended_until_ms = -1

    def lease_end_due(self, store: Store, time_ms: int) -> bool:
        """Whether an entry with the timestamp `time_ms` is needed to end a lease.

        Not while such an entry is on its way. One entry may end only some of many leases.
        """
        deadline_ms = store.next_deadline_ms()
        if deadline_ms is None or deadline_ms > time_ms:
            return False
        if deadline_ms <= self._ended_until_ms > store.time_ms:
            return False
        self._ended_until_ms = time_ms
        return True

    def compaction_due(
        self,
        store: Store,
        plan: MemoryPlan | None = None,
        alarm: AlarmLevel = AlarmLevel.NONE,
        is_disk_full: bool = False,
    ) -> Compact | None:
        """Return a compaction if the history exceeds its limits.

        There are limits for revisions and bytes. While a disk is full, much less is kept: snapshots
        contain the history, and must fit before space can be freed. Less is kept too if the
        cluster's memory, given by `plan` and `alarm`, is small or short.
        """
        if is_disk_full:
            beyond_bytes = self._beyond_disk(store)
        else:
            beyond_bytes = self._beyond_bytes(store, plan or self._settings.memory, alarm)
        target = max(self._beyond_revisions(store), beyond_bytes)
        if target <= max(store.compact_revision, self._compacting_to):
            return None
        self._compacting_to = target
        return Compact(target)

    def _beyond_revisions(self, store: Store) -> int:
        """Return the revision to compact to for the limit on revisions; 0 if none is due."""
        keep = self._settings.history_revisions
        kept = store.revision - max(store.compact_revision, 1)
        if keep == 0 or kept < keep + keep // _COMPACTION_SLACK:
            return 0
        return store.revision - keep

    def expects_compaction(self, store: Store, now_ms: float) -> bool:
        """Whether the leader is about to compact this history, during a space alarm.

        Its estimate of the size can be lower than this member's, so that is not expected for long.
        """
        is_large = store.footprint.past_bytes > self._full_disk_history_bytes
        if not is_large or store.compact_revision >= store.revision:
            return False
        if self._expected[0] != store.compact_revision:
            self._expected = (store.compact_revision, now_ms + _EXPECTED_MS)
        return now_ms < self._expected[1]

    @property
    def _full_disk_history_bytes(self) -> int:
        usual = min(self._settings.history_bytes or limits.HISTORY_BYTES, limits.HISTORY_BYTES)
        return min(usual // _ALARM_SHARE, self._settings.disk_reserve_bytes // _RESERVE_SHARE)

    def _beyond_disk(self, store: Store) -> int:
        """Return the revision to compact to while a disk is full; 0 if none is due."""
        most = self._full_disk_history_bytes
        footprint = store.footprint
        if max(footprint.past_bytes, footprint.archive_bytes + footprint.unarchived_bytes) <= most:
            return 0
        unarchived = footprint.compactable_to(most // 2, with_new_values=True)
        return max(unarchived, min(store.archived_revision + 1, store.revision))

    def _beyond_bytes(self, store: Store, plan: MemoryPlan, alarm: AlarmLevel) -> int:
        """Return the revision to compact to for the limit on bytes; 0 if none is due."""
        most = self._settings.history_bytes
        if alarm:
            most = min(most or limits.HISTORY_BYTES, plan.history_bytes // _MEMORY_ALARM_SHARE)
        elif most == limits.HISTORY_BYTES:
            most = plan.history_bytes
        if most == 0 or store.footprint.past_bytes <= most:
            return 0
        kept_bytes = most - most // _COMPACTION_SLACK
        target = store.footprint.compactable_to(kept_bytes)
        if alarm:
            return target
        # Keep a mass deletion ("bulky" revision) for a while, so that watches can still read it.
        bulky = store.bulky_revision
        start = store.footprint.mass_deletion_start(target, kept_bytes)
        if bulky <= target <= bulky + 1:
            start = bulky - 1
        if start is not None:
            if self._bulky[0] != start:
                self._bulky = (start, store.time_ms + _BULKY_KEPT_MS)
            if store.time_ms < self._bulky[1]:
                return start
        # Always keep the newest revision, for watches that are about to read it.
        return min(target, store.revision - 1)

    def space_check_due(self, now_ms: float) -> bool:
        """Whether to check the free disk space now; once in each second."""
        if now_ms < self.space_check_at_ms:
            return False
        self.space_check_at_ms = next_beat_ms(now_ms, _SPACE_CHECK_MS)
        return True


assert limits.DISK_RESERVE_BYTES_MIN > limits.ENTRY_BYTES_MAX
