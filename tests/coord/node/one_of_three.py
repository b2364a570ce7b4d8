"""A node of a cluster of three, driven by hand."""

from typing import Any

from coord.node.driver import Node
from coord.node.peers import Degradation, Forward, Introduce, PeerFrame, peer_frames
from coord.node.settings import NodeSettings
from coord.process.clock import ManualClock
from coord.protocol.codec import client_frames
from coord.protocol.frames import ClientFrame, WriteFrame
from coord.protocol.ids import ClusterId, NodeId
from coord.protocol.levels import FEATURE_LEVEL
from coord.protocol.requests import Put
from coord.raft.messages import (
    Append,
    AppendReply,
    Heartbeat,
    HeartbeatReply,
    PreVote,
    PreVoteReply,
    RaftMessage,
    Vote,
    VoteReply,
)
from coord.store.mvcc.packer import PackingSettings
from coord.transport.base import PeerState
from coord.version import VERSION
from simulation.cluster.harness.listener import RecordingListener
from simulation.cluster.harness.lone_node import InstantStorage

ROUTE = b"route"
FRAME = WriteFrame(5, 1, 1, (Put(b"k"),))


class RecordingPeers:
    """Implements PeerTransport: what arrives is put in by hand, what is sent is kept."""

    def __init__(self) -> None:
        self.arrived: list[bytes] = []
        self.sent: list[object] = []
        self.addresses: dict[int, str] = {}
        self.is_cut = False

    def send(self, to: int, payload: bytes) -> bool:
        if not self.is_cut:
            self.sent.append(peer_frames.decode(payload))
        return not self.is_cut

    def receive(self, max_messages: int) -> list[bytes]:
        arrived, self.arrived = self.arrived, []
        return arrived

    def set_peers(self, addresses: dict[int, str]) -> None:
        self.addresses = addresses

    def state_of(self, peer: int) -> PeerState:
        return PeerState.DOWN if self.is_cut else PeerState.UP

    def close(self) -> None:
        """Nothing to release."""


class OneOfThree:
    """Node 1 of three."""

    def __init__(
        self,
        packing: PackingSettings | None = None,
        storage: InstantStorage | None = None,
        **settings: Any,
    ) -> None:
        members = {number: (f"n{number}", f"tcp://h:{number}") for number in (1, 2, 3)}
        self.settings = NodeSettings(
            cluster=ClusterId(7),
            node=NodeId(1),
            name="n1",
            client_address="tcp://h:9",
            members=members,
            packing=packing or PackingSettings(),
            **settings,
        )
        self.peers, self.clients, self.clock = RecordingPeers(), RecordingListener(), ManualClock()
        self.storage = storage or InstantStorage()
        self.reports: list[str] = []
        self.node = Node(
            self.settings,
            self.storage,
            self.peers,
            self.clients,
            self.clock,
            lambda low, high: low,
            lambda event, fields: self.reports.append(event),
        )

    def hear(self, message: PeerFrame) -> None:
        self.peers.arrived.append(peer_frames.encode(message))
        self.node.turn()

    def send(self, frame: ClientFrame, route: bytes = ROUTE) -> None:
        """Send a frame as a client."""
        self.clients.arrived.append((route, client_frames.encode(frame)))
        self.node.turn()


class Follower(OneOfThree):
    """Follows node 2 in term 1."""

    def __init__(self) -> None:
        super().__init__()
        self.hear(Heartbeat(7, 1, 2, 1, 0, 0))
        assert self.node.leader == 2

    def ask(self) -> Forward:
        """Send a write as a client; return the forward it led to."""
        self.send(FRAME)
        return [sent for sent in self.peers.sent if isinstance(sent, Forward)][-1]


class Leader(OneOfThree):
    """Leads; the others answer everything, but new entries only while `accepts` is set."""

    def __init__(self, packing: PackingSettings | None = None, **settings: Any) -> None:
        super().__init__(packing, **settings)
        self.accepts = True
        self.silent: set[int] = set()
        """Members that answer nothing."""
        self.troubles: dict[int, Degradation] = {}
        """What the others report."""
        self.has_disk_reserve = True
        self._unanswered: list[Append] = []
        self.pass_ms(3000)
        assert self.node.serves

    def pass_ms(self, duration_ms: float) -> None:
        """Let time pass, and messages reach those they are for."""
        for _ in range(int(duration_ms / self.settings.tick_ms)):
            self.clock.advance(self.settings.tick_ms)
            self.settle()

    def settle(self) -> None:
        """Exchange messages until there are none."""
        self.node.turn()
        while self.answer_as_peers():
            self.node.turn()

    def answer_as_peers(self) -> bool:
        """Answer the messages that the node has sent; return whether there were any."""
        sent = self._take()
        for message in sent:
            if getattr(message, "to", 0) in self.silent:
                continue
            if (answer := self._answer(message)) is not None:
                self.peers.arrived.append(peer_frames.encode(answer))
        return bool(sent)

    def _take(self) -> list[object]:
        sent, self.peers.sent = self.peers.sent, []
        if self.accepts:
            sent, self._unanswered = [*self._unanswered, *sent], []
        return sent

    def _answer(self, message: object) -> PeerFrame | None:
        match message:
            case Introduce(to=to):
                addresses = f"tcp://h:1{to}", f"tcp://h:{to}"
                names = f"n{to}", *addresses
                troubles = self.troubles.get(to, 0)
                fields = (*_head(message), *names, FEATURE_LEVEL, VERSION, True, troubles)
                return Introduce(*fields, has_disk_reserve=self.has_disk_reserve)
            case PreVote():
                return PreVoteReply(*_head(message), True)
            case Vote():
                return VoteReply(*_head(message), True)
            case Heartbeat():
                return HeartbeatReply(*_head(message), message.round)
            case Append() if self.accepts:
                match = message.prev_index + len(message.entries)
                return AppendReply(*_head(message), message.prev_index, match)
            case Append():
                self._unanswered.append(message)
        return None


def _head(message: RaftMessage | Introduce) -> tuple[int, int, int, int]:
    return message.cluster, message.sender, message.to, message.term
