"""The state of a node's machine: wall clock, processor, disk, memory, open files.

coord.node.serve provides the sources. A simulated node has no wall clock and no real disk, and does
not report them.
"""

from collections import deque
from collections.abc import Callable, Iterable, Mapping
from itertools import accumulate, pairwise

from msgspec.structs import replace

from coord.monitoring.histogram import Histogram
from coord.node.membership.memory_policy import MemoryPolicy
from coord.node.membership.page_notices import PageNotices
from coord.node.membership.peer_links import PeerLinks
from coord.node.peers import Degradation
from coord.protocol import limits
from coord.protocol.requests import BackupStatus, CatchUpStatus, MachineStatus
from coord.store.state_machine import Store

_SAMPLE_MS = 60_000.0
_SAMPLES = 11  # ten minutes, to average out the growth and truncation of the log between snapshots
_TREND_MS = 5 * _SAMPLE_MS  # minimum period for an estimate
_CPU_SAMPLE_MS = 3_000.0
_CPU_SAMPLES = 20  # a minute, which covers the problems that a lack of CPU time causes
_REFUSAL_MS = 10_000.0  # a leader offers a refused snapshot again long before this
_SYNC_MS = 10_000.0  # the disk's current speed is measured over this period


def _rates_per_ms(samples: Iterable[tuple[float, float]]) -> list[float]:
    """Return the rate of change between each two consecutive samples of (time, value)."""
    return [
        (value - previous_value) / (time_ms - previous_ms)
        for (previous_ms, previous_value), (time_ms, value) in pairwise(samples)
    ]


class HostStats:
    """The state of a machine; updated by the loop about once a second."""

    def __init__(self, memory: MemoryPolicy | None = None) -> None:
        self._memory = memory
        self.unix_ms: Callable[[], int] = lambda: 0
        """The wall clock; 0 where there is none."""
        self.backups: tuple[BackupStatus, ...] = ()
        """See StatusReply."""
        self.certificates: Callable[[], tuple[tuple[str, int], ...]] = tuple
        """See StatusReply."""
        self.catch_up: Callable[[], CatchUpStatus | None] = lambda: None
        """See StatusReply."""
        self.syncs: Histogram | None = None
        """Durations of log writes in seconds."""
        self.syncing_ms: Callable[[], float] = lambda: 0.0
        """How long the log write in progress has taken; 0 without one."""
        self.cpu_wait_ms: Callable[[], float] = lambda: 0.0
        """How long the process has waited for a CPU in total; 0: unknown."""
        self.machine: Callable[[], MachineStatus] = MachineStatus
        """The resources of the process, as far as the system reports them."""
        self.report: Callable[[str, Mapping[str, object]], None] = lambda _event, _fields: None
        """Writes an event to the member's log."""
        self.links = PeerLinks()
        """The connections to the other members."""
        self.page_notices = PageNotices()
        self.free_bytes = -1
        """Free disk space; -1 before the first check."""
        self.next_snapshot_bytes = 0
        """How much of that the next snapshot needs."""
        self.slow_since_ms: float | None = None
        """Since when the disk has been slow; None: it is not."""
        self.troubles_since_ms: Mapping[Degradation, float] = {}
        """When each present trouble began."""
        self._free_samples: deque[tuple[float, int]] = deque(maxlen=_SAMPLES)
        self._key_sizes: deque[tuple[float, int]] = deque(maxlen=_SAMPLES)
        self._cpu_waits: deque[tuple[float, float]] = deque(maxlen=_CPU_SAMPLES)
        self._cpu_wait_share = 0.0
        self._refused_snapshot = (0, 0.0)  # the space that it lacked, and when
        self._store_bytes = 0
        self._unpacked_keys = 0
        self._sync_count_samples: deque[tuple[float, list[int]]] = deque()

    def sample(self, now_ms: float, free_bytes: int) -> None:
        """Record the free disk space, and take samples of everything else."""
        self.free_bytes = free_bytes
        if not self._free_samples or now_ms - self._free_samples[-1][0] >= _SAMPLE_MS:
            self._free_samples.append((now_ms, free_bytes))
        self.links.sample(now_ms)
        self._sample_cpu(now_ms)
        if self.syncs is not None:
            self._sync_count_samples.append((now_ms, list(self.syncs.counts)))
            while now_ms - self._sync_count_samples[0][0] > _SYNC_MS:
                self._sync_count_samples.popleft()
        self._record_disk_speed(now_ms)

    def _sample_cpu(self, now_ms: float) -> None:
        waits = self._cpu_waits
        if waits and now_ms - waits[-1][0] < _CPU_SAMPLE_MS:
            return
        if waited_ms := self.cpu_wait_ms():
            waits.append((now_ms, waited_ms))
            shares = _rates_per_ms(waits)
            self._cpu_wait_share = min(1.0, max([0.0, *shares]))

    def record_store(self, store: Store, now_ms: float) -> None:
        """Record the memory of the store. Its history has a limit, and is no part of the trend."""
        footprint = store.footprint
        sizes = self._key_sizes
        self._store_bytes = footprint.memory_bytes
        self._unpacked_keys = store.key_count - store.packed_count
        if not sizes or now_ms - sizes[-1][0] >= _SAMPLE_MS:
            sizes.append((now_ms, self._store_bytes - footprint.past_memory_bytes))

    def record_degradation(self, troubles: Degradation, now_ms: float) -> None:
        """Record a change of the troubles."""
        before = self.troubles_since_ms
        self.troubles_since_ms = {
            degradation: before.get(degradation, now_ms) for degradation in troubles
        }

    def record_refused_snapshot(self, lacked_bytes: int, now_ms: float) -> None:
        """Record that the disk has too little space for the leader's snapshot."""
        self._refused_snapshot = (lacked_bytes, now_ms)

    def snapshot_lacks_bytes(self, now_ms: float) -> int:
        """See MachineStatus."""
        lacked_bytes, refused_ms = self._refused_snapshot
        return lacked_bytes if now_ms - refused_ms < _REFUSAL_MS else 0

    def describe(self, now_ms: float) -> MachineStatus:
        """Return the state for a status."""
        slow_ms = 0.0 if self.slow_since_ms is None else max(1.0, now_ms - self.slow_since_ms)
        since_ms = self.troubles_since_ms.items()
        troubles = tuple((degradation.label, round(now_ms - ms)) for degradation, ms in since_ms)
        return replace(
            self._memory.describe(self.machine()) if self._memory else self.machine(),
            slow_disk_ms=round(slow_ms),
            troubles=troubles,
            cpu_wait_share=round(self._cpu_wait_share, 2),
            store_bytes=self._store_bytes,
            keys_grow_bytes_s=round(self._keys_grow_bytes_s(), 3),
            unpacked_keys=self._unpacked_keys,
            snapshot_lacks_bytes=self.snapshot_lacks_bytes(now_ms),
        )

    def _keys_grow_bytes_s(self) -> float:
        """Return the median growth between samples, so that one burst does not count as a trend."""
        sizes = self._key_sizes
        if not sizes or sizes[-1][0] - sizes[0][0] < _TREND_MS:
            return 0.0
        rates = _rates_per_ms(sizes)
        return max(0.0, 1000 * sorted(rates)[(len(rates) - 1) // 2])

    def _record_disk_speed(self, now_ms: float) -> None:
        sync_ms = self.sync_ms()
        since_ms = self.slow_since_ms
        if (sync_ms > limits.SLOW_SYNC_MS) == (since_ms is not None):
            return
        fields: dict[str, object] = {"data_dir": self.machine().data_dir}
        if since_ms is None:
            self.slow_since_ms = now_ms
            self.report("disk is slow", fields | {"write_ms": round(sync_ms)})
        else:
            self.slow_since_ms = None
            self.report("disk is fast again", fields | {"after_ms": round(now_ms - since_ms)})

    def shrinks_bytes_s(self, now_ms: float) -> float:
        """Return the decrease of free space per second in ten minutes; 0 if none or unknown."""
        if not self._free_samples or now_ms - self._free_samples[0][0] < _TREND_MS:
            return 0.0
        since_ms, free_bytes = self._free_samples[0]
        return max(0.0, 1000 * (free_bytes - self.free_bytes) / (now_ms - since_ms))

    def sync_ms(self) -> float:
        """Return the median duration of the log writes of the last ten seconds; 0 without any.

        A write in progress counts if it has taken longer: a disk that hangs completes none.
        """
        return max(self._median_sync_ms(), self.syncing_ms())

    def _median_sync_ms(self) -> float:
        if self.syncs is None:
            return 0.0
        before = (
            self._sync_count_samples[0][1]
            if self._sync_count_samples
            else [0] * len(self.syncs.counts)
        )
        counts = [count - earlier for count, earlier in zip(self.syncs.counts, before, strict=True)]
        half = sum(counts) / 2
        if not half:
            return 0.0
        bucket = next(index for index, count in enumerate(accumulate(counts)) if count >= half)
        return 1000 * self.syncs.bounds[min(bucket, len(self.syncs.bounds) - 1)]
