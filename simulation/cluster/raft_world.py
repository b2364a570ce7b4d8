"""A simulated cluster of consensus cores only: the fastest way to find errors in consensus.

The state machine is the hash of the log, and so is a snapshot. Reads are checked against everything
the cluster had committed when they were requested.
"""

from collections.abc import Iterator
from random import Random
from typing import Any

import attrs

from coord.node.log.consensus import Consensus
from coord.node.peers import NodeFrame, peer_frames
from coord.protocol.ids import LogIndex, NodeId
from coord.raft.core import RaftCore
from coord.raft.messages import (
    Compacted,
    Entry,
    Membership,
    Propose,
    Read,
    Received,
    SnapshotAvailable,
    SnapshotInstalled,
    SnapshotMeta,
    Tick,
    Transfer,
)
from coord.raft.settings import RaftSettings, Restored
from coord.wal.interfaces import SnapshotSaved
from simulation.cluster.actors.nemesis import Nemesis
from simulation.cluster.checks.invariants import RaftChecks
from simulation.cluster.checks.log_image import EMPTY, chain
from simulation.cluster.faults import Crash, Fault, Swarm
from simulation.cluster.machines.host import Host, Ports, peer_address
from simulation.cluster.machines.plain_disk import PlainMachine
from simulation.cluster.network_faults import STILL, weather_of
from simulation.cluster.schedule import Schedule, Trace
from simulation.cluster.violation import Violation
from simulation.transport.memory import MemoryNetwork

_TICK_MS = 10.0
_CLUSTER = 7
_HEAL_MS = 15_000.0
_ASSASSINATED = 0.8  # the share of new leaders that crash, if `assassin` is set
_KEPT_ENTRIES = 3  # entries kept behind a snapshot for slow followers


@attrs.frozen
class Pace:
    """Replication settings of a run: single entries or batches, and the frequency of snapshots."""

    append_bytes_max: int
    append_inflight_max: int
    snapshot_entries: int


def draw_pace(luck: Random) -> Pace:
    """Draw a pace."""
    return Pace(luck.choice((1, 200, 2_000)), luck.choice((1, 4)), luck.choice((5, 20, 100)))


class RaftProcess:
    """A node with consensus only; it applies entries by hashing them."""

    def __init__(
        self, number: int, nodes: int, ports: Ports, checks: RaftChecks, pace: Pace
    ) -> None:
        recovered = ports.storage.recovered
        meta = recovered.snapshot or SnapshotMeta(0, 0, _first_list(nodes))
        settings = RaftSettings(
            cluster=_CLUSTER,
            node=number,
            election_ticks=20,
            heartbeat_ticks=4,
            append_bytes_max=pace.append_bytes_max,
            append_inflight_max=pace.append_inflight_max,
            uncommitted_bytes_max=4_000,
        )
        restored = Restored(recovered.hard_state, meta, recovered.entries)
        self.core = RaftCore(settings, restored, ports.draw)
        self.applied = meta.index
        self.state = EMPTY
        self.snapshots = 0
        self._consensus = Consensus(self.core, ports.storage, ports.peers)
        self._ports = ports
        self._checks = checks
        self._every = pace.snapshot_entries
        self._saving = False
        self._saved = meta.index
        self._wanted = 0
        self._asked: dict[int, int] = {}  # by read: the commit index when it was requested
        self._contexts = ports.draw(0, 2**30) << 32
        self._last_tick_ms = ports.clock.now_ms()
        if meta.index:
            self._load(meta, ports.storage.open_snapshot())
        others = [n for n in range(1, nodes + 1) if n != number]
        ports.peers.set_peers({n: peer_address(n) for n in others})

    def next_wake_ms(self) -> float:
        """See Process."""
        return self._last_tick_ms + _TICK_MS

    def stop(self) -> None:
        """See Process."""
        if self.core.is_leader:
            self._consensus.step(Transfer(NodeId(0)))

    def propose(self, payloads: tuple[bytes, ...]) -> None:
        """Propose an entry if this node is the leader."""
        self._consensus.step(Propose(payloads))

    def read(self) -> None:
        """Request a read index; it must include everything committed anywhere by now."""
        self._contexts += 1
        self._asked[self._contexts] = self._checks.committed
        self._consensus.step(Read(self._contexts))

    def turn(self) -> None:
        """See Process."""
        self._hear_disk()
        self._hear_peers()
        now_ms = self._ports.clock.now_ms()
        while self._last_tick_ms + _TICK_MS <= now_ms:
            self._last_tick_ms += _TICK_MS
            self._consensus.check_peers()
            self._consensus.step(Tick())
        while self._consensus.committed:
            self._apply(self._consensus.committed.popleft())
        self._check_reads()
        if self._consensus.snapshot_wanted is not None:
            self._wanted = self._consensus.snapshot_wanted
            self._consensus.snapshot_wanted = None
        self._maybe_save()
        self._consensus.send_commits()

    def _hear_disk(self) -> None:
        for done in self._ports.storage.poll():
            if isinstance(done, SnapshotSaved):
                self._saving = False
                self._saved = max(self._saved, done.meta.index)
                self._consensus.step(SnapshotAvailable(done.meta, done.size_bytes))
                keep_from = max(0, done.meta.index - _KEPT_ENTRIES)
                self._consensus.step(Compacted(LogIndex(keep_from)))
                continue
            self._consensus.step(done)
            if isinstance(done, SnapshotInstalled) and done.accepted:
                if done.meta.index > self.applied:
                    self._load(done.meta, self._ports.storage.open_snapshot())
                self._saved = max(self._saved, done.meta.index)

    def _hear_peers(self) -> None:
        for payload in self._ports.peers.receive(100):
            frame = peer_frames.decode(payload)
            assert not isinstance(frame, NodeFrame)
            self._consensus.step(Received(frame))

    def _load(self, meta: SnapshotMeta, chunks: Iterator[bytes]) -> None:
        self.state = int.from_bytes(b"".join(chunks)[:8], "big")
        self.applied = meta.index
        committed = self._consensus.committed
        while committed and committed[0].index <= meta.index:
            committed.popleft()

    def _apply(self, entry: Entry) -> None:
        if entry.index != self.applied + 1:
            raise Violation(f"applies {entry.index} after {self.applied}")
        self.applied = entry.index
        self.state = chain(self.state, entry)

    def _check_reads(self) -> None:
        for ready in self._consensus.reads:
            committed = self._asked.pop(ready.context)
            if ready.index and ready.index < committed:
                raise Violation(f"stale read: index {ready.index}, committed was {committed}")
        self._consensus.reads.clear()

    def _maybe_save(self) -> None:
        wanted = self._wanted > self._saved
        if self._saving or self.applied <= self._saved:
            return
        if wanted or self.applied - self._saved >= self._every:
            self._saving = True
            self.snapshots += 1
            meta = self.core.snapshot_meta(self.applied)
            content = self.state.to_bytes(8, "big") * 20
            self._ports.storage.save_chunk(meta, content, True)


class RaftHost(Host[RaftProcess, PlainMachine]):
    """A machine that runs one core, in a cluster with fixed members."""

    def __init__(self, *args: Any, nodes: int, pace_of_core: Pace, **options: Any) -> None:
        super().__init__(*args, **options)
        self._nodes = nodes
        self._pace_of_core = pace_of_core

    def _come_up(self) -> None:
        self._listen(self.id)
        self._stand(self.machine.open(self.wake), _first_list(self._nodes))

    def _build(self, ports: Ports) -> RaftProcess:
        return RaftProcess(self.id, self._nodes, ports, self._checks, self._pace_of_core)


def _first_list(nodes: int) -> Membership:
    return Membership(tuple(range(1, nodes + 1)))


class RaftWorld:
    """A few cores, a network, and a fault plan."""

    def __init__(
        self,
        seed: int,
        swarm: Swarm,
        trace: Trace | None = None,
        pace: Pace | None = None,
        *,
        assassin: bool = False,
    ) -> None:
        """Create a simulation.

        Args:
            seed: determines the whole run.
            swarm: its settings.
            trace: called with each line.
            pace: replication settings; random if None.
            assassin: whether most leaders crash a few messages after their election.
        """
        self.schedule = Schedule(seed, trace)
        self.swarm = swarm
        self.checks = RaftChecks()
        rng = self.schedule.stream("network")
        self.network = MemoryNetwork(self.schedule, rng, weather_of(swarm))
        if not swarm.reports_exits:
            self.network.hide_exits()
        self._rng = self.schedule.stream("load")
        pace_of_core = pace or draw_pace(self._rng)
        self.hosts = [
            RaftHost(
                number,
                self.schedule,
                self.network,
                self.checks,
                PlainMachine(self.schedule, f"{number}", swarm.sync_min_ms, swarm.sync_mean_ms),
                swarm.drift[number - 1] if swarm.drift else 1.0,
                self._observe,
                nodes=swarm.nodes,
                pace_of_core=pace_of_core,
            )
            for number in range(1, swarm.nodes + 1)
        ]
        self.nemesis = Nemesis(self.schedule, self.network, self.hosts, ())
        self._proposed = 0
        self._assassin = assassin
        self._last_leader = (0, 0)

    def run(self, plan: tuple[Fault, ...]) -> None:
        """Run with faults, then repair everything and check that all nodes agree."""
        for host in self.hosts:
            host.start()
        self.nemesis.follow(plan)
        self._load()
        while self.schedule.step(self.swarm.fault_ms):
            pass
        self.nemesis.leave()
        self.network.set_weather(STILL)
        before = self.checks.committed
        end_ms = self.schedule.now_ms + _HEAL_MS
        while self.schedule.step(end_ms):
            if self.checks.committed > before + 20 and self._agreed():
                return
        raise Violation(f"no agreement {_HEAL_MS} ms after healing")

    def _agreed(self) -> bool:
        states = {
            (host.process.applied, host.process.state) if host.process else None
            for host in self.hosts
        }
        return len(states) == 1 and None not in states

    def _load(self) -> None:
        self.schedule.after(self._rng.expovariate(1 / self.swarm.think_ms), self._load)
        host = self._rng.choice(self.hosts)
        if not host.can_turn:
            return
        if self._rng.random() < 0.3:
            host.act(lambda process: process.read())
            return
        leaders = [h for h in self.hosts if h.can_turn and h.process and h.process.core.is_leader]
        if leaders:
            payloads = []
            for _ in range(self._rng.choice((1, 1, 3))):
                self._proposed += 1
                payloads.append(b"%d" % self._proposed + b"." * self._rng.choice((0, 50)))
            self._rng.choice(leaders).act(lambda process: process.propose(tuple(payloads)))

    def _observe(self, number: int, process: RaftProcess) -> None:
        self.checks.applied(number, process.applied, process.state)
        if self._assassin and process.core.is_leader:
            self._stalk(number, process.core.term)

    def _stalk(self, number: int, term: int) -> None:
        """Usually schedule a crash of a leader that is seen for the first time in its term."""
        if (number, term) == self._last_leader or self.schedule.now_ms > self.swarm.fault_ms:
            return
        self._last_leader = (number, term)
        if self._rng.random() < _ASSASSINATED:
            self.nemesis.strike(Crash(number - 1, self._rng.randrange(25), 300.0))
