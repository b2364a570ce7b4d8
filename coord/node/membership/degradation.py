"""Detects problems with this member's disk, links, connections and memory.

Each problem ends at a safer threshold than it begins (hysteresis), so that leadership does not
move back and forth.
"""

from collections.abc import Set

from coord.node.peers import Degradation
from coord.node.settings import NodeSettings
from coord.protocol import limits
from coord.protocol.member_warnings import MEMORY_SHARE
from coord.raft.membership import all_voters
from coord.raft.messages import Membership
from coord.raft.quorum import has_quorum

_LATE_STEP_MS = 100.0  # the most delay counted per check: the process itself may have been paused
_LATE_TIMEOUTS = 1.5  # this total delay, in election timeouts, makes a disk slow
_CALM_TIMEOUTS = 50  # it recovers after this many election timeouts without delay: 30 s
_CROWDED_MS = 10_000.0
_STORE_DIVISOR = 2  # a lowered disk reserve grows to half the size of the store


def needed_reserve_bytes(configured_bytes: int, store_bytes: int) -> int:
    """Return the disk reserve for a store of this size; 0 if the reserve is turned off.

    To free the space of scattered deletes, snapshots must first copy the remaining keys of whole
    part files. The room for that depends on the data, so only a small store can have a reserve
    below the default.
    """
    if configured_bytes == 0:
        return 0
    return max(configured_bytes, min(store_bytes // _STORE_DIVISOR, limits.DISK_RESERVE_BYTES))


class DegradationDetector:
    """Keeps the current problems of this member in `now`."""

    def __init__(self, settings: NodeSettings) -> None:
        self.now = Degradation(0)
        self.has_disk_reserve = True
        """Whether the disk, if it is full, has room left for work that drains a backlog."""
        self._reserve_bytes = settings.disk_reserve_bytes
        timeout_ms = settings.election_ticks * settings.tick_ms
        self._write_allowance_ms = timeout_ms / 2
        """How long a write may take. A member that needs longer for its vote delays elections."""
        self._late_ms_max = _LATE_TIMEOUTS * timeout_ms
        self._calm_ms = _CALM_TIMEOUTS * timeout_ms
        self._awaited_write = 0
        self._awaited_since_ms = 0.0
        self._late_ms = 0.0
        self._late_at_ms = 0.0
        self._checked_ms = 0.0
        self._crowded_at_ms = -_CROWDED_MS
        self._lossy_at_ms: float = -self._calm_ms

    def check_space(
        self, free_bytes: int, *, store_bytes: int = 0, has_used_log_reserve: bool = False
    ) -> None:
        """Update LOW_SPACE, NO_SPACE and `has_disk_reserve` from the free disk space.

        The disk reserve is the amount of space that should stay free. LOW_SPACE begins below two
        reserves and ends at three. NO_SPACE begins below one reserve and ends at two.

        Args:
            free_bytes: the space that would remain after the next snapshot.
            store_bytes: the size of the store, on which the disk reserve depends.
            has_used_log_reserve: whether the log's reserve file is missing. That file is separate
                from the disk reserve: the log deletes it to get space on a full disk.
        """
        reserve = needed_reserve_bytes(self._reserve_bytes, store_bytes)
        is_low = Degradation.LOW_SPACE in self.now
        is_full = Degradation.NO_SPACE in self.now
        # The disk counts as full until the reserve file is back. Otherwise new data would take its
        # space, which is needed for the snapshot that frees deleted keys.
        usable_bytes = 0 if has_used_log_reserve else free_bytes
        self._set(Degradation.LOW_SPACE, usable_bytes < (3 if is_low else 2) * reserve)
        self._set(Degradation.NO_SPACE, usable_bytes < (2 if is_full else 1) * reserve)
        # For the same reason, workers may count only two thirds of the free space until then.
        worker_bytes = free_bytes * 2 // 3 if has_used_log_reserve else free_bytes
        # Workers stop below half of the disk reserve, and resume at five eighths.
        self.has_disk_reserve = 8 * worker_bytes >= (4 if self.has_disk_reserve else 5) * reserve

    def check_writes(self, requested: int, durable: int, now_ms: float) -> None:
        """Note the progress of the log; called every few ticks.

        Args:
            requested: number of the last requested write.
            durable: number of the last durable one.
            now_ms: the node's clock.
        """
        if self._awaited_write > durable:
            late_ms = now_ms - max(
                self._awaited_since_ms + self._write_allowance_ms, self._checked_ms
            )
            if late_ms > 0:
                self._late_ms += min(late_ms, _LATE_STEP_MS)
                self._late_at_ms = now_ms
        else:
            self._awaited_write = durable + 1 if requested > durable else 0
            self._awaited_since_ms = now_ms
        self._checked_ms = now_ms
        if self._late_ms and now_ms - self._late_at_ms >= self._calm_ms:
            self._late_ms = 0.0
        is_slow = Degradation.SLOW_DISK in self.now
        # 1.0 ms stands for any delay: a slow disk recovers only when the total is reset above.
        self._set(Degradation.SLOW_DISK, self._late_ms >= (1.0 if is_slow else self._late_ms_max))

    def check_connections(self, accepts: bool, now_ms: float) -> None:
        """Note whether the system lets this process accept connections."""
        if not accepts:
            self._crowded_at_ms = now_ms
        self._set(Degradation.CROWDED, now_ms - self._crowded_at_ms < _CROWDED_MS)

    def check_links(self, members: Membership, lossy: Set[int], now_ms: float) -> None:
        """Note the peers with packet loss. This member is degraded unless the rest is a quorum."""
        if lossy and not has_quorum(members, set(all_voters(members)) - lossy):
            self._lossy_at_ms = now_ms
        self._set(Degradation.LOSSY_LINKS, now_ms - self._lossy_at_ms < self._calm_ms)

    def check_memory(self, used_bytes: int, left_bytes: int) -> None:
        """Compare the memory that this process can still get (-1: unknown) with what it uses."""
        share = MEMORY_SHARE * (2 if Degradation.LOW_MEMORY in self.now else 1)
        self._set(Degradation.LOW_MEMORY, 0 <= left_bytes < share * used_bytes)

    def _set(self, flag: Degradation, is_present: bool) -> None:
        if is_present != (flag in self.now):  # the operators of flags are slow for each tick
            self.now ^= flag
