"""Runs in which the members' own data fill their disks, and deleting some must be the way out.

A producer never stops. Some time after the alarm, it also deletes most of its keys. Its writes
must then return while the disks are as small as before, and no member may exit for lack of space.
"""

from collections.abc import Sequence
from contextlib import ExitStack
from random import Random
from unittest.mock import patch

import attrs

from coord.node.driver import Node
from coord.node.settings import NodeSettings
from coord.protocol.limits import DISK_RESERVE_BYTES, DISK_RESERVE_BYTES_MIN, KIB
from coord.protocol.requests import DeleteRange, Put, Reply, Txn
from coord.store.mvcc.packer import PackingSettings
from simulation.cluster.actors.clients import SimClient
from simulation.cluster.faults import Fault, Load, Requests, Run, Swarm
from simulation.cluster.machines.member_host import MemberHost
from simulation.cluster.machines.storage import SMALL_FILES
from simulation.cluster.scenarios.costs import THRESHOLDS
from simulation.cluster.scenarios.short_runs import draw_short_swarm, with_faults
from simulation.cluster.schedule import Trace
from simulation.cluster.violation import Violation
from simulation.cluster.workload import PlannedRequest, PlannedWrite, Workload
from simulation.cluster.world import Application, World

# All sizes are about a two-thousandth of the real ones, and so is the producer's 120 MB a second.
_RESERVE_BYTES = 32 * KIB
_DISK_BYTES = (190 * KIB, 230 * KIB)
_VALUE_BYTES = 1_000
_BATCH_KEYS = 3
_GROUPS = 4
_THINK_MS = 50.0
_SCALED = {
    **{name: value for name, value in THRESHOLDS.items() if "snapshots." in name},
    "node.state.snapshotter._WORTHWHILE_BYTES": _RESERVE_BYTES // 8,
    "protocol.limits.DISK_RESERVE_BYTES": _RESERVE_BYTES,
    "protocol.limits.HISTORY_BYTES": 4 * _RESERVE_BYTES,
    "store.footprint._STEP_BYTES": KIB,
    "store.mvcc.archive.CHUNK_BYTES": KIB,
    "store.mvcc.archive.SEGMENT_CHUNKS": 2,
    "store.part.FILE_BYTES": _RESERVE_BYTES // 2,
    "wal.growth._STEP_BYTES": KIB // 2,
}
_SCALED_FILES = attrs.evolve(
    SMALL_FILES, segment_bytes=_RESERVE_BYTES, fill_bytes=KIB // 2, reserve_bytes=_RESERVE_BYTES
)
_RESERVE_BYTES_MIN = _RESERVE_BYTES * DISK_RESERVE_BYTES_MIN // DISK_RESERVE_BYTES
# Whether keys are purged, the setting of the reserve, and the files of the log.
_VARIANTS = (
    (False, _RESERVE_BYTES, SMALL_FILES),
    (True, _RESERVE_BYTES, _SCALED_FILES),
    (False, _RESERVE_BYTES_MIN, _SCALED_FILES),
    (True, _RESERVE_BYTES_MIN, _SCALED_FILES),
)
# A lowered reserve stays below the default only while the store is small, and so on a small disk.
_LOWERED_DISK_SHARES = (1.0, 0.55, 0.35)
_DISK_BYTES_MIN = 2 * _RESERVE_BYTES + 2 * KIB  # a smaller disk gets no reserve file
_FAULTS = ("crashes", "power_losses", "partitions", "leaves", "pauses")
_DELETE_BY_MS = 20_000.0
_RETURN_MS = 10_000.0  # after the last delete


def draw_filling_run(rng: Random) -> Run:
    """Draw one member or three, and up to two faults while their disks fill up."""
    swarm = attrs.evolve(
        draw_short_swarm(rng, rng.choice((1, 3))), load=Load.FILLING, loss=0.0, straggler=0.0,
        delay_mean_ms=1.0, sync_mean_ms=1.0, clients=1, lanes=1, think_ms=200.0, fault_ms=3_500.0,
        history_revisions=200, snapshot_log_bytes=2 * _RESERVE_BYTES, forgeries=0.0, restarts=0.0,
        log_bytes_in_memory=_RESERVE_BYTES // 2, proposals_bytes_max=_RESERVE_BYTES,
        requests=Requests.REGISTERS | Requests.LEASES | Requests.JOBS,
    )  # fmt: skip
    swarm, plan = with_faults(rng, swarm, rng.choices(_FAULTS, k=rng.choice((0, 0, 1, 2))))
    return attrs.evolve(swarm, bursts_ms=()), plan


def _key(number: int) -> bytes:
    return b"z/%05d" % number


class Producer(Workload):
    """Adds keys until a write succeeds after its deletes.

    `has_returned` means that such a write has succeeded. The client must send one request at a time
    (a single lane).
    """

    def __init__(self, rng: Random) -> None:
        super().__init__("bulk", 1, rng)
        self.has_cleaned_up = self.has_returned = False
        self._written = 0
        self._deletes: list[PlannedRequest] = []

    def clean_up(self) -> None:
        """Delete at least two thirds of the keys, from either end, at once or in steps."""
        rng = self._rng
        total = self._written + _BATCH_KEYS
        count = rng.randint(2 * total // 3, total)
        first = rng.choice((0, total - count))
        step = rng.choice((count, 20))
        self._deletes = [
            PlannedWrite(DeleteRange(_key(low), _key(min(low + step, first + count))))
            for low in range(first, first + count, step)
        ]

    def purge(self) -> None:
        """Delete all keys, a few scattered ones at a time, as the purge of a queue does."""
        numbers = sorted(range(self._written + _BATCH_KEYS), key=lambda number: number % _GROUPS)
        deletes = [DeleteRange(_key(number)) for number in numbers]
        self._deletes = [
            PlannedWrite(Txn((), tuple(deletes[at : at + _BATCH_KEYS])))
            for at in range(0, len(deletes), _BATCH_KEYS)
        ]

    def next(self) -> PlannedRequest:
        """See Workload."""
        if self._deletes:
            return self._deletes[0]
        if self.has_returned:
            return self._put()
        numbers = range(self._written, self._written + _BATCH_KEYS)
        puts = [Put(_key(number), self._rng.randbytes(_VALUE_BYTES)) for number in numbers]
        return PlannedWrite(Txn((), tuple(puts)))

    def observe(self, planned: PlannedRequest, reply: Reply) -> None:
        """See Workload."""
        super().observe(planned, reply)
        if planned in self._deletes:
            self._deletes.remove(planned)
            self.has_cleaned_up = not self._deletes
        elif isinstance(planned.op, Txn):
            self._written += _BATCH_KEYS
            self.has_returned = self.has_cleaned_up


class FillingWorld(World):
    """A world with small disks. One of them may be much smaller or larger than the others."""

    def __init__(self, seed: int, swarm: Swarm, trace: Trace | None = None) -> None:
        super().__init__(seed, swarm, trace)
        self._rng = rng = self.schedule.stream("filling")
        self._has_alarm = False
        size_bytes = rng.randint(*_DISK_BYTES)
        variant = self.schedule.stream("way out").choice(_VARIANTS)
        self._purges, self._reserve_bytes, files = variant
        size_bytes += files.reserve_bytes - SMALL_FILES.reserve_bytes
        if self._reserve_bytes < _RESERVE_BYTES:
            share = self.schedule.stream("small disk").choice(_LOWERED_DISK_SHARES)
            size_bytes = round(size_bytes * share)
        for host in self.hosts:
            host.machine.files = files
            host.machine.disk.capacity_bytes = size_bytes + rng.choice((0, 0, 4, 16)) * KIB
        if swarm.nodes > 1:
            odd = rng.choice(self.hosts).machine.disk
            odd_bytes = round(odd.capacity_bytes * rng.choice((0.7, 1, 1, 2)))
            odd.capacity_bytes = max(odd_bytes, _DISK_BYTES_MIN)

    def run(self, plan: tuple[Fault, ...]) -> None:
        """See World."""
        with ExitStack() as patches:
            for name, value in _SCALED.items():
                patches.enter_context(patch(f"coord.{name}", value))
            super().run(plan)

    def heal(self) -> None:
        """Wait until the deletes have made writes succeed again, and only then enlarge disks."""
        producer = self._producer
        schedule = self.schedule
        while not producer.has_cleaned_up:
            if not schedule.step(_DELETE_BY_MS):
                raise Violation(f"disk: no alarm, or no delete works; {self._disks()}")
        until_ms = schedule.now_ms + _RETURN_MS
        while not producer.has_returned:
            if not schedule.step(until_ms):
                raise Violation(f"disk: writes do not return after the deletes; {self._disks()}")
        if exits := [host.name for host in self.hosts if host.machine.disk_errors]:
            raise Violation(f"disk: {exits} exited for lack of space")
        self.counts["ways out of full disks"] += 1
        for host in self.hosts:
            host.fill_disk(False)
        super().heal()

    def _disks(self) -> str:
        disks = [(host.name, host.machine.disk) for host in self.hosts]
        return ", ".join(f"{name} has {disk.free_bytes()} bytes free" for name, disk in disks)

    def _applications(self, addresses: list[str]) -> Sequence[Application]:
        shared = (self.schedule, self.network, addresses)
        self._producer = Producer(self.schedule.stream("bulk"))
        patient = attrs.evolve(self.swarm, time_scale=1.0, think_ms=_THINK_MS)
        bulk = SimClient("bulk", *shared, patient, self.history, self._producer, watches=0)
        return [SimClient("c1", *shared, self.swarm, self.history), bulk]

    def _node_settings(self, host: MemberHost, rng: Random) -> NodeSettings:
        # All members alike: they would not fill up together with different kinds of snapshots.
        unpacked_keys = self.schedule.stream("formats").choice((0, 8, 8, 10_000, 10_000))
        return attrs.evolve(
            super()._node_settings(host, rng),
            packing=PackingSettings(unpacked_keys, 0, 30, 4, rng.choice((0, 8 * KIB))),
            disk_reserve_bytes=self._reserve_bytes,
            history_bytes=4 * _RESERVE_BYTES,
        )

    def _observe(self, number: int, node: Node) -> None:
        super()._observe(number, node)
        if node.serves and node.parts.directory.space_alarm and not self._has_alarm:
            self._has_alarm = True
            self.schedule.after(self._rng.choice((0, 300, 1_500)), self._clean_up)

    def _clean_up(self) -> None:
        """Delete, unless the alarm has passed: the disks were not really full then."""
        nodes = [host.process for host in self.hosts if host.process is not None]
        self._has_alarm = any(node.serves and node.parts.directory.space_alarm for node in nodes)
        if self._has_alarm:
            (self._producer.purge if self._purges else self._producer.clean_up)()
