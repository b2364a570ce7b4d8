"""What a node's process uses of its transport, in addition to the interfaces in `base`."""

from typing import NamedTuple, Protocol

from coord.transport.base import ClientListener, PeerState, PeerTransport
from coord.transport.settings import LinkSettings
from coord.transport.tcp_counts import TcpCounts
from coord.transport.zmtp_poller import Poller

_PEER_FILES_SHARE = 16  # one in so many descriptors is for the incoming connections of peers
_PEER_CONNECTIONS_MIN = 16  # more than a cluster can have members


class PeerLink(NamedTuple):
    """The connection to a peer."""

    is_up: bool
    since_ms: float
    """For how long it has been up, or not."""
    fault: str
    """Why it is not up; empty if it is, or nothing was tried yet."""
    counts: TcpCounts
    """Totals of all connections to that address."""


class _Outgoing(Protocol):
    is_up: bool
    is_refused: bool
    changed_ms: float


def peer_state(link: _Outgoing | None, lost_ms: float, settings: LinkSettings) -> PeerState:
    """Return a peer's state from the link to it, and when an incoming connection last ended."""
    if link is None:
        return PeerState.DOWN
    if link.is_up:
        return PeerState.UP
    # Incoming connections have no names. If none has ended, that of this peer is still open, and
    # only a proxy in front of its port has stopped.
    has_lost_incoming = lost_ms >= link.changed_ms - settings.heartbeat_ms
    return PeerState.GONE if link.is_refused and has_lost_incoming else PeerState.DOWN


class PeerPort(PeerTransport, Protocol):
    """The port for peers, and the connections to them. Any thread may read the properties."""

    address: str
    """Where it listens, with the assigned port if port 0 was requested."""

    @property
    def traffic(self) -> tuple[int, int]:
        """Bytes received from peers and sent to them."""
        ...

    @property
    def are_up(self) -> dict[int, bool]:
        """Whether each peer is connected."""
        ...

    @property
    def links(self) -> dict[int, PeerLink]:
        """The state of the connection to each peer."""
        ...

    def limit_connections(self, most: int) -> None:
        """Accept no new connections while so many are open."""
        ...


class ClientPort(ClientListener, Protocol):
    """The port for clients. Any thread may read the properties."""

    address: str
    """Where it listens, with the assigned port if port 0 was requested."""
    descriptors_per_connection: int

    @property
    def connection_count(self) -> int:
        """Clients connected now."""
        ...

    @property
    def traffic(self) -> tuple[int, int]:
        """Bytes received from clients and sent to them."""
        ...

    @property
    def accepts(self) -> bool:
        """Whether new clients are accepted."""
        ...

    def limit_connections(self, most: int) -> None:
        """Serve no new clients while so many are connected."""
        ...

    def limit_unsent(self, most_bytes: int) -> None:
        """Send no large messages while so much waits for all clients together."""
        ...


class NodeTransport(NamedTuple):
    """The transport of a node process."""

    peers: PeerPort
    listener: ClientPort
    poller: Poller

    def limit_files(self, files_max: int) -> None:
        """Let new connections wait rather than take more descriptors, on both ports together.

        Clients get at least half of them, and there is always room for all members.
        """
        each = self.listener.descriptors_per_connection
        connections = files_max // each
        peers = max(connections // _PEER_FILES_SHARE, _PEER_CONNECTIONS_MIN)
        self.peers.limit_connections(peers)
        self.listener.limit_connections(max(connections - peers, connections // 2))

    def close(self) -> None:
        """Release the addresses; queued answers to clients may still be sent."""
        self.peers.close()
        self.listener.close()
        self.poller.close()
