"""Runs a group of consensus cores with manual control of messages and disks.

A test delivers, drops or repeats single messages, completes single disk writes, or crashes a node
and keeps any part of its unfinished writes. The invariants are checked after every step. This is
for tests of the core alone; whole nodes are simulated elsewhere. The "store" of a node is a hash
chain of the applied entries, so a snapshot has only a few bytes and still proves its history.
"""

import random
from collections import deque
from collections.abc import Callable, Sequence

import attrs

from coord.protocol.ids import LogIndex
from coord.raft.core import RaftCore
from coord.raft.messages import (
    ChunkRead,
    ChunkReceived,
    ChunkStored,
    ChunkWanted,
    Compacted,
    Effects,
    Entry,
    Event,
    HardState,
    Membership,
    Message,
    PreVote,
    PreVoteReply,
    Propose,
    Read,
    Received,
    SnapshotAvailable,
    SnapshotInstalled,
    SnapshotMeta,
    Tick,
    Vote,
    VoteReply,
    Write,
    Written,
)
from coord.raft.settings import RaftSettings, Restored
from coord.wal.interfaces import Recovered
from simulation.cluster.checks.invariants import RaftChecks
from simulation.cluster.checks.log_image import EMPTY, chain
from simulation.cluster.violation import Violation

CLUSTER = 7
CHUNK_BYTES = 9

Draw = Callable[[int, int], int]
Job = Write | ChunkReceived | ChunkWanted


@attrs.define
class Machine:
    """The state machine of a node: last applied index, and the hash of all entries."""

    index: int = 0
    digest: int = EMPTY

    def apply(self, entry: Entry) -> None:
        """Apply the next entry."""
        assert entry.index == self.index + 1, "entries are applied in order, each once"
        self.index = entry.index
        self.digest = chain(self.digest, entry)

    def to_bytes(self) -> bytes:
        """Write the snapshot."""
        return b"%20d %20d" % (self.index, self.digest)

    @classmethod
    def from_bytes(cls, data: bytes) -> Machine:
        """Read a snapshot."""
        index, digest = data.split()
        return cls(int(index), int(digest))


@attrs.define
class Disk:
    """The data that survives a crash, and the unfinished writes."""

    hard: HardState = attrs.field(factory=HardState)
    meta: SnapshotMeta = attrs.field(factory=lambda: SnapshotMeta(0, 0, Membership(())))
    snapshot: bytes = Machine().to_bytes()
    entries: list[Entry] = attrs.field(factory=list)
    jobs: deque[Job] = attrs.field(factory=deque)
    incoming: bytes = b""

    def keep(self, write: Write) -> None:
        """Make a write durable."""
        if write.hard_state is not None:
            self.hard = write.hard_state
        for entry in write.entries:
            if entry.index > self.meta.index:
                del self.entries[entry.index - self._base - 1 :]
                self.entries.append(entry)

    @property
    def _base(self) -> int:
        return self.entries[0].index - 1 if self.entries else self.meta.index

    def take_snapshot(self, meta: SnapshotMeta, data: bytes, keep_suffix: bool) -> None:
        """Replace the log up to its index by a snapshot."""
        self.meta = meta
        self.snapshot = data
        self.entries = [e for e in self.entries if keep_suffix and e.index > meta.index]


class CoreGroup:
    """Cores 1 to n, their disks, and the messages between them."""

    def __init__(
        self,
        size: int = 3,
        *,
        members: Membership | None = None,
        draw: Draw | None = None,
        settings: Callable[[int], RaftSettings] | None = None,
    ) -> None:
        """Start `size` nodes with empty disks; by default, all of them vote."""
        nodes = tuple(range(1, size + 1))
        self.nodes = nodes
        self.members = members or Membership(nodes)
        self._draw = draw or random.Random(size).randint
        self._settings = settings or (lambda node: RaftSettings(cluster=CLUSTER, node=node))
        self.network: list[Message] = []
        self.cores: dict[int, RaftCore] = {}
        self.checks = RaftChecks()
        self.machines: dict[int, Machine] = {}
        self.cut: set[tuple[int, int]] = set()  #: links (from, to) that lose all messages
        self.answers: dict[int, int] = {}  #: index of each answered read, by context
        self.watch: Callable[[int, Effects], None] | None = None
        """Called after every step with the node and its effects."""
        self._floors: dict[int, int] = {}
        self._forgetful: set[int] = set()
        self.disks = {
            node: Disk(
                meta=SnapshotMeta(
                    0, 0, self.members if node in _named(self.members) else Membership(())
                )
            )
            for node in nodes
        }
        for node in nodes:
            self.restart(node)

    # --- what happens to one node ----------------------------------------------------------

    def step(self, node: int, event: Event) -> Effects:
        """Pass `event` to `node`; disk writes and messages wait until the test moves them."""
        core = self.cores[node]
        effects = core.step(event)
        if effects.write is not None:
            self.checks.write_asked(node, effects.write, core)
            self.disks[node].jobs.append(effects.write)
        if effects.forgotten_after is not None:
            self._forgetful.add(node)
        for message in effects.messages:
            if node in self._forgetful:
                _check_silence(node, message)
            self.checks.sent(node, message)
            if (node, message.to) not in self.cut:
                self.network.append(message)
        for entry in effects.committed:
            self.machines[node].apply(entry)
        self.checks.turned(node, core)
        if self.watch is not None:
            self.watch(node, effects)
        for ready in effects.reads:
            self._check_read(node, ready.context, ready.index)
        self._carry_out_snapshots(node, effects)
        return effects

    def _check_read(self, node: int, context: int, index: int) -> None:
        if context in self.answers:
            raise Violation(f"node {node}: read {context} was answered twice")
        self.answers[context] = index
        if 0 < index < self._floors[context]:
            raise Violation(f"node {node}: read {context} at {index}: stale")

    def _carry_out_snapshots(self, node: int, effects: Effects) -> None:
        disk = self.disks[node]
        if effects.chunk_received is not None:
            received = effects.chunk_received
            disk.jobs.append(received)
            if received.last:
                self.checks.install_asked(node, received.meta, received.keep_suffix)
        disk.jobs.extend(effects.chunks_wanted)
        if effects.snapshot_wanted is not None:
            if disk.meta.index < effects.snapshot_wanted.min_index:
                self.save_snapshot(node)
            if disk.meta.index >= effects.snapshot_wanted.min_index:
                self.step(node, SnapshotAvailable(disk.meta, len(disk.snapshot)))

    def tick(self, node: int, times: int = 1) -> None:
        """Let ticks pass at one node."""
        for _ in range(times):
            if node in self.cores:
                self.step(node, Tick())

    def propose(self, node: int, *payloads: bytes) -> int:
        """Propose payloads; returns the first index, 0 when refused."""
        proposed = self.step(node, Propose(payloads)).proposed
        assert proposed is not None
        return proposed.first_index

    def read(self, node: int) -> int:
        """Start a read; its answer must include everything committed by now."""
        context = len(self._floors) + 1
        self._floors[context] = self.checks.committed
        self.step(node, Read(context))
        return context

    def save_snapshot(self, node: int) -> None:
        """Save a snapshot of the applied state, if the node's disk has the log up to there."""
        core = self.cores[node]
        disk = self.disks[node]
        machine = self.machines[node]
        if disk.meta.index < machine.index <= core.durable_index:
            disk.take_snapshot(core.snapshot_meta(machine.index), machine.to_bytes(), True)

    def compact(self, node: int, keep: int = 0) -> None:
        """Save a snapshot and remove the log before it, except for the last `keep` entries."""
        if any(isinstance(job, ChunkReceived) and job.last for job in self.disks[node].jobs):
            return  # a node saves no snapshot while it installs one
        self.save_snapshot(node)
        self.step(node, Compacted(LogIndex(max(0, self.disks[node].meta.index - keep))))

    # --- disks -----------------------------------------------------------------------------

    def finish_job(self, node: int) -> None:
        """Complete the oldest disk write."""
        disk = self.disks[node]
        job = disk.jobs.popleft()
        if isinstance(job, Write):
            disk.keep(job)
            self.checks.write_done(node, job.ticket)
            self.step(node, Written(job.ticket))
        elif isinstance(job, ChunkWanted):
            self._finish_read(node, job)
        else:
            self._finish_store(node, job)

    def _finish_read(self, node: int, job: ChunkWanted) -> None:
        disk = self.disks[node]
        total = len(disk.snapshot) if disk.meta == job.meta else 0
        chunk = disk.snapshot[job.offset : job.offset + CHUNK_BYTES] if total else b""
        self.step(node, ChunkRead(job.to, job.meta, total, job.offset, chunk))

    def _finish_store(self, node: int, job: ChunkReceived) -> None:
        disk = self.disks[node]
        disk.incoming = job.chunk if job.offset == 0 else disk.incoming + job.chunk
        assert len(disk.incoming) == job.offset + len(job.chunk), "chunks come in order"
        if not job.last:
            self.step(node, ChunkStored(job.meta, len(disk.incoming)))
            return
        machine = Machine.from_bytes(disk.incoming)
        assert machine.index == job.meta.index, "bytes of two snapshots were mixed"
        disk.take_snapshot(job.meta, disk.incoming, job.keep_suffix)
        self.machines[node] = machine
        self.checks.install_done(node, job.meta, True)
        self.step(node, SnapshotInstalled(job.meta))

    def crash(self, node: int, jobs_kept: int = 0, entries_kept: int = 0) -> None:
        """Crash a node; the first few unfinished writes survive, and part of the next one."""
        core = self.cores.pop(node)
        disk = self.disks[node]
        while disk.jobs:
            job = disk.jobs.popleft()
            if not isinstance(job, Write):
                jobs_kept = entries_kept = 0  # an interrupted installation leaves nothing
            elif jobs_kept > 0:
                jobs_kept -= 1
                disk.keep(job)
            elif entries_kept:
                disk.keep(Write(job.ticket, None, job.entries[:entries_kept]))
                entries_kept = 0
        self.checks.crashed(node, core)

    def restart(self, node: int) -> None:
        """Start a process with the data on its disk."""
        self._forgetful.discard(node)
        disk = self.disks[node]
        entries = tuple(disk.entries)
        self.checks.restarted(node, Recovered(disk.hard, disk.meta, entries), self.members)
        restored = Restored(disk.hard, disk.meta, entries)
        self.machines[node] = Machine.from_bytes(disk.snapshot)
        self.cores[node] = RaftCore(self._settings(node), restored, self._draw)

    def roll_back(self, node: int, last_index: int) -> None:
        """Restore an older copy of a disk, and start a process on it."""
        self.crash(node)
        disk = self.disks[node]
        assert last_index >= disk.meta.index
        disk.entries = [entry for entry in disk.entries if entry.index <= last_index]
        self.checks.rolled_back(node, last_index)
        self.restart(node)

    # --- the network -----------------------------------------------------------------------

    def deliver(self, place: int = 0, *, again: bool = False) -> None:
        """Deliver one message; with `again`, a copy remains in transit."""
        message = self.network[place] if again else self.network.pop(place)
        if message.to in self.cores and (message.sender, message.to) not in self.cut:
            self.step(message.to, Received(message))

    def isolate(self, *nodes: int) -> None:
        """Cut all links between `nodes` and the others."""
        for inside in nodes:
            for outside in self.nodes:
                if outside not in nodes:
                    self.cut |= {(inside, outside), (outside, inside)}

    def heal(self) -> None:
        """Restore all links."""
        self.cut.clear()

    # --- everything at once ----------------------------------------------------------------

    def settle(self, steps_max: int = 100_000) -> None:
        """Complete disk writes and deliver messages, oldest first, until nothing is left."""
        for _ in range(steps_max):
            busy = [node for node in sorted(self.cores) if self.disks[node].jobs]
            if busy:
                self.finish_job(busy[0])
            elif self.network:
                self.deliver()
            else:
                return
        raise Violation("the group does not come to rest")

    def run(self, ticks: int, nodes: Sequence[int] | None = None) -> None:
        """Let time pass on all nodes at the same rate, and settle after each tick."""
        for _ in range(ticks):
            for node in nodes or self.nodes:
                self.tick(node)
            self.settle()

    def elect(self, node: int) -> None:
        """Make `node` the leader by letting time pass only there."""
        for _ in range(10):
            if self.cores[node].is_leader:
                return
            for other in self.nodes:  # so that no node still follows a recent leader
                if other != node and not self.cores[other].is_leader:
                    self.tick(other, self._settings(other).election_ticks - 1)
            self.tick(node, 2 * self._settings(node).election_ticks)
            self.settle()
        raise Violation(f"node {node} cannot be made leader")

    @property
    def leaders(self) -> list[int]:
        """Nodes that consider themselves leader."""
        return [node for node, core in sorted(self.cores.items()) if core.is_leader]

    def check_converged(self) -> None:
        """Check that all running nodes have applied the same entries, and all committed ones."""
        ends = {node: self.machines[node] for node in sorted(self.cores)}
        wanted = Machine(self.checks.committed, ends[max(ends, key=lambda n: ends[n].index)].digest)
        for node, machine in ends.items():
            if machine != wanted:
                raise Violation(f"node {node} is at {machine}, the group at {wanted}")


def _check_silence(node: int, message: Message) -> None:
    """A node that knows it has lost part of its log must not vote or be a candidate."""
    is_vote = isinstance(message, (VoteReply, PreVoteReply)) and message.granted
    if is_vote or isinstance(message, (Vote, PreVote)):
        raise Violation(f"node {node} has forgotten a part of its log and votes: {message}")


def _named(members: Membership) -> tuple[int, ...]:
    return (*members.voters, *members.learners, *members.outgoing)
