"""A single node with manual control, for tests of its answers to clients.

Its disk answers at once, it has no peers, and its clock is stopped until it is advanced.
"""

from collections.abc import Iterator
from typing import Any

from coord.errors import ErrorCode
from coord.node.driver import Node
from coord.node.settings import NodeSettings
from coord.process.clock import ManualClock
from coord.protocol.codec import client_frames
from coord.protocol.frames import (
    ClientFrame,
    HelloReply,
    NodeFrame,
    WriteFrame,
    WriteRejected,
    WriteReply,
)
from coord.protocol.ids import ClusterId, NodeId
from coord.protocol.parts import NewParts, PartReaders, SnapshotChunk, UsedFiles
from coord.protocol.requests import ErrorReply, OpenWriter, Reply, WriteOp
from coord.raft.messages import (
    ChunkReceived,
    ChunkWanted,
    EntriesWanted,
    HardState,
    SnapshotMeta,
    Write,
    Written,
)
from coord.transport.base import PeerState
from coord.wal.interfaces import Completion, LogRetention, Recovered, SnapshotSaved
from coord.wal.part_files import NewPartFiles
from simulation.cluster.harness.listener import RecordingListener
from simulation.cluster.machines.disk import SimulatedDisk

CLUSTER = ClusterId(77)
WRITER = 5
_ROUTE = b"route"
_SETTLE_TURNS = 200


class InstantStorage:
    """Implements coord.wal.interfaces.Storage in memory; everything is durable by the next poll."""

    def __init__(self) -> None:
        self.recovered = Recovered(HardState(), None, ())
        self.log_bytes = 0
        self.saving_backlog_bytes = 0
        self.free = 1 << 40
        self.saved: list[bytes] = []
        self._disk = SimulatedDisk()
        self._part_files = NewPartFiles(self._disk)
        self._parts: PartReaders = {}
        self._saving: SnapshotMeta | None = None
        self._answers: list[Completion] = []

    @property
    def removable_log_bytes(self) -> int:
        """All of the log."""
        return self.log_bytes

    def write(self, write: Write) -> None:
        """Store nothing; answer Written."""
        self.log_bytes += sum(len(entry.payload) for entry in write.entries)
        self._answers.append(Written(write.ticket))

    def flush(self) -> bool:
        """Whether a write was made durable."""
        return bool(self._answers)

    def save_chunk(self, meta: SnapshotMeta, chunk: SnapshotChunk, last: bool) -> None:
        """Store the chunks of the newest snapshot; answer SnapshotSaved after the last one."""
        if meta != self._saving:
            self._saving = meta
            self.saved.clear()
        if isinstance(chunk, NewParts):
            self._part_files.add(chunk.file, chunk.parts)
        elif isinstance(chunk, UsedFiles):
            self._parts = {part_id: self._part_files.files[part_id] for part_id in chunk.files}
        else:
            self.saved.append(chunk)
        if last:
            self.log_bytes = 0
            self._answers.append(SnapshotSaved(meta, sum(map(len, self.saved)), self._parts))

    def abandon_save(self) -> None:
        """Forget the chunks."""
        self.saved.clear()

    def make_room(self) -> None:
        """Do nothing: there is no reserve."""

    def read_chunk(self, wanted: ChunkWanted) -> None:
        """Never called for a single node."""
        raise AssertionError("there is no peer")

    def read_entries(self, wanted: EntriesWanted) -> None:
        """See Storage."""
        raise AssertionError("there is no peer")

    def store_chunk(self, received: ChunkReceived) -> None:
        """Never called for a single node."""
        raise AssertionError("there is no leader but this node")

    def poll(self) -> list[Completion]:
        """Return the answers."""
        answers = self._answers
        self._answers = []
        return answers

    def open_snapshot(self) -> Iterator[bytes]:
        """Return nothing: no snapshot was saved before the start."""
        return iter(())

    def open_parts(self) -> PartReaders:
        """Return the part files of the newest durable snapshot."""
        return self._parts

    def token(self) -> int:
        """Return a random number from 1 to 2**63 - 1, for the ids of new part files."""
        return self._disk.token()

    def check(self, retention: LogRetention | None = None) -> None:
        """Do nothing: there are no files."""

    @property
    def has_used_reserve(self) -> bool:
        """Never: there is no reserve file."""
        return False

    @property
    def incoming_bytes(self) -> int:
        """See Storage."""
        return 0

    def free_bytes(self) -> int:
        """Return the value set by the test."""
        return self.free

    def close(self) -> None:
        """Nothing to release."""


class NoPeers:
    """Implements coord.transport.base.PeerTransport without peers."""

    def send(self, to: int, payload: bytes) -> bool:
        """Drop."""
        return False

    def receive(self, max_messages: int) -> list[bytes]:
        """Nothing ever arrives."""
        return []

    def set_peers(self, addresses: dict[int, str]) -> None:
        """There are none."""
        assert not addresses

    def state_of(self, peer: int) -> PeerState:
        """None is connected."""
        return PeerState.DOWN

    def close(self) -> None:
        """Nothing to release."""


class LoneNode:
    """A one-member cluster that already serves."""

    def __init__(
        self, storage: InstantStorage | None = None, next_seq: int = 1, **bounds: Any
    ) -> None:
        """Start, from what `storage` has recovered; its writer then goes on at `next_seq`."""
        settings = NodeSettings(
            cluster=bounds.pop("cluster", CLUSTER),
            node=NodeId(1),
            name="n1",
            client_address="tcp://h:1",
            members={1: ("n1", "tcp://h:2")},
            **bounds,
        )
        self.clock = ManualClock()
        self.storage = storage or InstantStorage()
        self.clients = RecordingListener()
        self.reports: list[str] = []
        self.node = Node(
            settings,
            self.storage,
            NoPeers(),
            self.clients,
            self.clock,
            lambda low, high: low,
            lambda event, fields: self.reports.append(event),
        )
        self.next_seq = next_seq
        while not self.node.serves:
            self.clock.advance(settings.tick_ms)
            self.settle()
        self.ask(WriteFrame(WRITER, 0, 0, (OpenWriter(),)))

    def settle(self) -> None:
        """Run iterations until the node needs input or time to continue."""
        for _ in range(_SETTLE_TURNS):
            self.node.turn()
            if self.node.next_wake_ms() > self.clock.now_ms() and not self.storage._answers:
                return
        raise AssertionError("the node never comes to rest")

    def pass_ms(self, duration_ms: int) -> None:
        """Advance time in steps of ten milliseconds."""
        for _ in range(duration_ms // 10):
            self.clock.advance(10.0)
            self.settle()

    def send(self, payload: bytes, route: bytes = _ROUTE) -> list[NodeFrame]:
        """Send bytes as a client and return all answers."""
        self.clients.arrived.append((route, payload))
        self.settle()
        return self.clients.take(route)

    def ask_from(self, route: bytes, frame: ClientFrame) -> list[NodeFrame]:
        """Send a frame on another connection and return all its answers."""
        return self.send(client_frames.encode(frame), route)

    def ask(self, frame: ClientFrame) -> list[NodeFrame]:
        """Send a frame as a client and return all answers."""
        return self.send(client_frames.encode(frame))

    def write(self, *ops: WriteOp) -> tuple[Reply, ...]:
        """Send the next numbered writes and return their replies."""
        first_seq = self.next_seq
        self.next_seq += len(ops)
        frames = self.ask(WriteFrame(WRITER, first_seq, first_seq, ops))
        (reply,) = [frame for frame in frames if not isinstance(frame, HelloReply)]
        if isinstance(reply, WriteRejected) and reply.code == ErrorCode.NO_SPACE:
            return (ErrorReply(reply.code, reply.detail),) * len(ops)
        assert isinstance(reply, WriteReply), reply
        return reply.replies
