"""The memory and computing time of members, in a store that is scaled down.

The store's thresholds are lowered and its work is slowed down by about the same factor, so a few
hundred keys take the paths, and the time, of a hundred thousand.
"""

import sys
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from unittest.mock import patch

from coord.protocol.model import KeyValue
from coord.store.meter import Meter
from coord.store.packed.block import BlockCache, PackedBlock
from simulation.cluster.machines.member_host import MemberHost
from simulation.cluster.violation import Violation
from simulation.cluster.world import ELECTION_MS

REPLY_KEYS = 32
_UNPACKED_KEYS_MAX = 6 * REPLY_KEYS  # held at once: a few answers, and blocks that are rewritten
_WORK_MS = 0.25  # for a unit of the store's meter, which really is a microsecond
THRESHOLDS = {
    "node.clients.watch_history._WORK_MAX": 8,
    "node.clients.watch_history._ARCHIVE_LOOKUP_WORK": 1,
    "protocol.limits.RANGE_LIMIT_MAX": REPLY_KEYS,
    "protocol.limits.SNAPSHOT_CHUNK_BYTES_MIN": 1_000,
    "store.mvcc.by_number.WALK_CHANGES": 8,
    "store.mvcc.by_number._TIDY_KEYS": 16,
    "store.footprint._PORTION_CHANGES": 8,
    "store.mvcc.history.BULKY_CHANGES": 40,
    "store.mvcc.history._PART_CHANGES": 8,
    "store.mvcc.keyspace.PORTION_KEYS": 16,
    "store.mvcc.keyspace.RUN_KEYS": 8,
    "store.mvcc.keyspace.RUN_STEP_KEYS": 16,
    "store.mvcc.keyspace._PORTION_BLOCKS": 2,
    "store.mvcc.leases.SORTED_KEYS": 64,
    "store.meter.PAUSE_WORK": 16,
    "store.packed.block._ROWS_WORK": 1,
    "store.packed.page.PAGE_BLOCKS": 4,
    "store.packed.table._NAMES_WORK": 4,
    "store.mvcc.packer.SORTED_KEYS": 64,
    "store.mvcc.archive.CHUNK_CHANGES": 4,
    "store.mvcc.archive.LEAN_BYTES": 4,
    "store.mvcc.archive.SEGMENT_CHUNKS": 4,
    "store.snapshots.incremental.GROUP_BYTES": 512,
    "store.snapshots.incremental.SLICE_WORK": 32,
    "store.snapshots.inventory.SMALL_FILES_MAX": 6,
    "store.part.FILE_BYTES": 16_384,
    "store.operations.ranges.FEW_KEYS": 8,
    "store.operations.ranges.LONG_KEYS": 40,
    "store.operations.ranges.PART_BLOCKS": 2,
    "store.operations.ranges.PART_KEYS": 16,
    "store.operations.ranges._STEP_WORK": 2,
    "store.operations.reads.PART_KEYS": 16,
    "store.snapshots.snapshot.BLOCK_ROWS": 16,
    "store.snapshots.snapshot._SLICE_ROWS": 8,
}


class Costs:
    """Charges the store's work to the member whose iteration runs, and checks its bounds."""

    def __init__(self) -> None:
        self.computed_ms = 0.0
        """The computing time of all members so far."""
        self._host: MemberHost | None = None
        self._deaf_ms = 0.0
        self._unpacked: list[KeyValue] = []

    @contextmanager
    def installed(self) -> Iterator[None]:
        """Scale down and observe all stores of this process, for the length of the block."""
        spend = Meter.spend
        rows = BlockCache.rows

        def timed_spend(meter: Meter, work: int) -> None:
            self._compute(work * _WORK_MS)
            spend(meter, work)

        def counted_rows(
            cache: BlockCache, block: PackedBlock, places: Sequence[int]
        ) -> list[KeyValue]:
            kvs = rows(cache, block, places)
            self._hold(kvs)
            return kvs

        with ExitStack() as patches:
            for name, value in THRESHOLDS.items():
                patches.enter_context(patch(f"coord.{name}", value))
            patches.enter_context(patch.object(Meter, "spend", timed_spend))
            patches.enter_context(patch.object(BlockCache, "rows", counted_rows))
            yield

    def polled(self, host: MemberHost) -> None:
        """Record that a member polls its peers: when an iteration begins, and in its pauses."""
        self._host = host
        self._deaf_ms = 0.0

    def end_iteration(self) -> None:
        """Charge nobody from now on: what follows is the work of the checks."""
        self._host = None
        self._unpacked = []

    def _compute(self, took_ms: float) -> None:
        if self._host is None:
            return
        self._host.compute(took_ms)
        self.computed_ms += took_ms
        self._deaf_ms += took_ms
        if self._deaf_ms > ELECTION_MS / 2:
            name = self._host.name
            raise Violation(f"time: {name} computes for {self._deaf_ms} ms without a heartbeat")

    def _hold(self, rows: list[KeyValue]) -> None:
        """Count the unpacked keys that are still referenced, whatever the store believes."""
        if self._host is None:
            return
        self._unpacked += rows
        if len(self._unpacked) > _UNPACKED_KEYS_MAX:
            # One that only this list has, because the count for that varies with Python's version.
            self._unpacked.append(KeyValue(b"", b"", 0, 0, 0))
            counts = list(map(sys.getrefcount, self._unpacked))
            counted = zip(self._unpacked, counts, strict=True)
            self._unpacked = [kv for kv, count in counted if count > counts[-1]]
        if (count := len(self._unpacked)) > _UNPACKED_KEYS_MAX:
            raise Violation(f"memory: {self._host.name} unpacks {count} keys in one iteration")
