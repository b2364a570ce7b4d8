"""One-way messages between nodes with libzmq: a PULL and a PUSH socket for each peer."""

from contextlib import ExitStack

import zmq

from coord.transport.base import OnRefused, PeerState, TransportError
from coord.transport.framing import HEADER_BYTES, PEER_HEADER, Channel, FramingError, size_fault
from coord.transport.node_transport import PeerLink, peer_state
from coord.transport.settings import LinkSettings
from coord.transport.traffic import OnRoundTrip
from coord.transport.zeromq_incoming import ZmqEngine
from coord.transport.zeromq_outgoing import ZmqOutgoing
from coord.transport.zeromq_socket import new_context
from coord.transport.zmtp_listener import Listener
from coord.transport.zmtp_poller import Poller, monotonic_ms

# Closing does not wait for writes, and a member's last message says why it has stopped.
_CLOSE_LINGER_MS = 100


class ZmqPeers:
    """PeerPort over libzmq. For one thread, the one that waits on the poller."""

    def __init__(
        self,
        address: str,
        settings: LinkSettings,
        poller: Poller,
        on_refused: OnRefused,
        on_round_trip: OnRoundTrip,
    ) -> None:
        """Listen on `address`, with an I/O thread that clients cannot delay.

        Raises:
            TransportError: the address is in use, invalid or not supported; nothing is left open.
        """
        engine = ZmqEngine(zmq.PULL, settings, poller)
        with ExitStack() as opened:
            opened.callback(engine.close)
            self._port = Listener(
                address, Channel.PEER, b"PULL", b"PUSH", settings, poller, on_refused, engine
            )
            opened.callback(self._port.close)
            self._context = new_context()
            opened.pop_all()
        self._sent_bytes = 0
        self._settings = settings
        self._poller = poller
        self._on_round_trip = on_round_trip
        self._links: dict[int, ZmqOutgoing] = {}
        self.address = self._port.address
        self.has_arrived = False
        """Always False: incoming messages wait in the port."""
        poller.tend(self)

    @property
    def traffic(self) -> tuple[int, int]:
        """Bytes received from peers and sent to them; on outgoing connections, only messages."""
        return self._port.traffic.received_bytes, self._port.traffic.sent_bytes + self._sent_bytes

    @property
    def are_up(self) -> dict[int, bool]:
        """Whether each peer is connected."""
        return {peer: link.is_up for peer, link in list(self._links.items())}

    @property
    def links(self) -> dict[int, PeerLink]:
        """The state of the connection to each peer."""
        now_ms = monotonic_ms()
        return {
            peer: PeerLink(link.is_up, now_ms - link.changed_ms, link.why_down, link.tcp_counts)
            for peer, link in list(self._links.items())
        }

    def send(self, to: int, payload: bytes) -> bool:
        """Queue one message to a peer; never blocks.

        Returns:
            Whether it was queued. False: unknown peer, not connected, or its queue is full.

        Raises:
            FramingError: the payload is larger than the settings allow.
        """
        if len(payload) > self._settings.send_bytes_max:
            raise FramingError(size_fault(len(payload), self._settings.send_bytes_max))
        link = self._links.get(to)
        if link is None or not link.send(PEER_HEADER, payload):
            return False
        self._sent_bytes += HEADER_BYTES + len(payload)
        return True

    def receive(self, max_messages: int) -> list[bytes]:
        """Return up to `max_messages` received messages; never blocks."""
        port = self._port
        return [port.take()[1] for _ in range(min(max_messages, len(port.inbox)))]

    def limit_connections(self, most: int) -> None:
        """Let new incoming connections wait while so many are open."""
        self._port.connections_max = most

    def set_peers(self, addresses: dict[int, str]) -> None:
        """Connect to exactly these peers; existing connections to them are kept.

        Raises:
            TransportError: an address is invalid. That peer is skipped, the others are connected.
        """
        for peer, link in list(self._links.items()):
            if addresses.get(peer) != link.address:
                del self._links[peer]
                self._poller.remove(link.monitor.fileno)
                link.close()
        wrong: TransportError | None = None
        for peer, address in addresses.items():
            if peer not in self._links:
                try:
                    self._links[peer] = self._link_to(peer, address)
                except TransportError as error:
                    wrong = error
        if wrong is not None:
            raise wrong

    def state_of(self, peer: int) -> PeerState:
        """Return what the connections tell about a peer; see PeerTransport."""
        link = self._links.get(peer)
        return peer_state(link, self._port.lost_ms, self._settings)

    def _link_to(self, peer: int, address: str) -> ZmqOutgoing:
        link = ZmqOutgoing(
            self._context,
            zmq.PUSH,
            address,
            self._settings,
            on_round_trip=lambda took_ms: self._on_round_trip(peer, took_ms),
        )
        self._poller.add(link.monitor.fileno, lambda _state: link.tend(monotonic_ms()))
        return link

    def flush(self) -> None:
        """Do nothing: libzmq's thread sends at once."""

    def tend(self, now_ms: float) -> None:
        """Maintain the connections: reconnect, and disconnect from silent peers."""
        for link in self._links.values():
            if now_ms >= link.due_ms:
                link.tend(now_ms)

    def close(self) -> None:
        """Release the address; queued messages are still sent for a tenth of a second."""
        self._poller.forget(self)
        self._port.close()
        for link in self._links.values():
            self._poller.remove(link.monitor.fileno)
            link.close(_CLOSE_LINGER_MS)
        self._links.clear()
        self._context.term()
