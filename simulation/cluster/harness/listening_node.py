"""The transport of one node with its own ports, whose event loop is run by a test."""

import socket as network
import ssl
import time
from collections.abc import Callable

from coord.transport.base import Refusal
from coord.transport.choice import open_node_transport
from coord.transport.node_transport import NodeTransport
from coord.transport.settings import LinkSettings

_PATIENCE_S = 15.0


class ListeningNode:
    """Listens for peers and clients; stores received messages and refusals."""

    def __init__(self, settings: LinkSettings) -> None:
        """Open the ports; they use TLS if the settings have certificate files."""
        self.settings = settings
        address = "tls://127.0.0.1:0" if settings.tls else "tcp://127.0.0.1:0"
        self.refusals: list[Refusal] = []
        self.transport: NodeTransport = open_node_transport(
            address,
            address,
            peer_settings=settings,
            client_settings=settings,
            on_refused=self.refusals.append,
        )
        self.received: list[tuple[bytes, bytes]] = []
        self.from_peers: list[bytes] = []

    def turn(self, wait_ms: float = 5.0) -> None:
        """Wait, and receive some messages."""
        self.transport.poller.wait(wait_ms)
        self.received += self.transport.listener.receive(16, 1 << 20)
        self.from_peers += self.transport.peers.receive(16)

    def settle(self, reached: Callable[[], bool]) -> None:
        """Run the loop until `reached`, or fail."""
        end_s = time.monotonic() + _PATIENCE_S
        while not reached():
            assert time.monotonic() < end_s, "not reached"
            self.turn()

    def raw(self) -> network.socket:
        """Return a new connection to the clients' port, raw or with only TLS."""
        host, _, port = self.transport.listener.address.partition("://")[2].rpartition(":")
        sock = network.create_connection((host, int(port)), timeout=_PATIENCE_S)
        # Or a small message may wait 40 ms for an acknowledgement, which no turn of the loop ends.
        sock.setsockopt(network.IPPROTO_TCP, network.TCP_NODELAY, 1)
        tls = self.settings.tls
        if tls is None:
            return sock
        context = ssl.create_default_context(cafile=tls.ca_file)
        context.load_cert_chain(tls.cert_file, tls.key_file)
        sock.setblocking(False)
        secure = context.wrap_socket(sock, server_hostname=host, do_handshake_on_connect=False)
        self.settle(lambda: _is_shaken(secure))
        secure.settimeout(_PATIENCE_S)
        return secure


def _is_shaken(stream: ssl.SSLSocket) -> bool:
    try:
        stream.do_handshake()
    except ssl.SSLWantReadError:
        return False
    return True
