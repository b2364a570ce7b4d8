"""One-way messages between nodes: one port for incoming messages, and a connection to each peer.

Messages to disconnected peers, or to peers with a full queue, are dropped at once: Raft repeats
important ones, and an outdated heartbeat is worse than none.
"""

from coord.transport.addresses import secured
from coord.transport.base import OnRefused, PeerState, TransportError
from coord.transport.framing import HEADER_BYTES, PEER_HEADER, Channel, FramingError, size_fault
from coord.transport.node_transport import PeerLink, peer_state
from coord.transport.refusal_report import RefusalReport
from coord.transport.settings import LinkSettings
from coord.transport.tls_context import TlsContext
from coord.transport.traffic import OnRoundTrip, Traffic, ignore_round_trip
from coord.transport.zmtp_listener import Listener
from coord.transport.zmtp_outgoing import Outgoing
from coord.transport.zmtp_poller import Poller, monotonic_ms


class ZmtpPeers:
    """PeerTransport over ZMTP. For one thread, the one that waits on the poller."""

    def __init__(
        self,
        address: str,
        settings: LinkSettings,
        poller: Poller,
        on_refused: OnRefused,
        on_round_trip: OnRoundTrip = ignore_round_trip,
    ) -> None:
        """Listen on `address`.

        Raises:
            TransportError: the address is in use or invalid; nothing is left open.
        """
        self._settings = settings
        self._poller = poller
        self._listener = Listener(
            address=address,
            channel=Channel.PEER,
            kind=b"PULL",
            welcome=b"PUSH",
            settings=settings,
            poller=poller,
            on_refused=on_refused,
        )
        self.address = self._listener.address
        self._links: dict[int, Outgoing] = {}
        self._faults = RefusalReport("peer", on_refused)
        self._tls = TlsContext(
            settings.tls, on_fault=lambda reason: self._faults.report(reason, "this node")
        )
        self._on_round_trip = on_round_trip
        self._sent = Traffic()
        self.has_arrived = False
        """Always False: incoming messages wait in the port."""
        poller.tend(self)

    @property
    def traffic(self) -> tuple[int, int]:
        """Bytes received from peers and sent to them."""
        received = self._listener.traffic.received_bytes + self._sent.received_bytes
        return received, self._listener.traffic.sent_bytes + self._sent.sent_bytes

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
            for peer, link in self._links.items()
        }

    def send(self, to: int, payload: bytes) -> bool:
        """Send one message to a peer; never blocks.

        Returns:
            Whether it was sent or queued. False: unknown peer, not connected, or its queue is full.

        Raises:
            FramingError: the payload is larger than the settings allow.
        """
        if len(payload) > self._settings.send_bytes_max:
            raise FramingError(size_fault(len(payload), self._settings.send_bytes_max))
        link = self._links.get(to)
        return link is not None and link.send(PEER_HEADER, payload)

    def receive(self, max_messages: int) -> list[bytes]:
        """Return up to `max_messages` received messages; never blocks."""
        listener = self._listener
        if not listener.inbox:
            return []
        return [listener.take()[1] for _ in range(min(max_messages, len(listener.inbox)))]

    def limit_connections(self, most: int) -> None:
        """Let new incoming connections wait while so many are open."""
        self._listener.connections_max = most

    def set_peers(self, addresses: dict[int, str]) -> None:
        """Connect to exactly these peers; existing connections to them are kept.

        Raises:
            TransportError: an address is invalid. That peer is skipped, the others are connected.
        """
        tls = self._settings.tls
        if tls is not None and not tls.admits_plain:
            # A node that requires TLS also sends only with TLS.
            addresses = {peer: secured(address) for peer, address in addresses.items()}
        for peer, link in list(self._links.items()):
            if addresses.get(peer) != link.address:
                link.close()
                del self._links[peer]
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
        return peer_state(link, self._listener.lost_ms, self._settings)

    def _link_to(self, peer: int, address: str) -> Outgoing:
        settings = self._settings
        # The other side times out a little later than this one. Only commands come back.
        ttl_ms = settings.heartbeat_ms + settings.heartbeat_timeout_ms
        return Outgoing(
            address=address,
            kind=b"PUSH",
            welcome=b"PULL",
            message_bytes_max=HEADER_BYTES,
            ttl_ms=ttl_ms,
            settings=settings,
            poller=self._poller,
            tls=self._tls,
            on_round_trip=lambda took_ms: self._on_round_trip(peer, took_ms),
            on_fault=lambda reason: self._faults.report(f"cannot connect to it: {reason}", address),
            traffic=self._sent,
            members_only=settings.tls is not None and bool(settings.tls.ca_file),
        )

    def flush(self) -> None:
        """Do nothing: messages between nodes are sent at once."""

    def tend(self, now_ms: float) -> None:
        """Maintain the connections: reconnect, send heartbeats."""
        for link in self._links.values():
            link.tend(now_ms)

    def close(self) -> None:
        """Drop everything queued and release the address."""
        self._poller.forget(self)
        self._listener.close()
        for link in self._links.values():
            link.close()
        self._links.clear()
