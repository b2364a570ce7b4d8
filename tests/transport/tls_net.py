"""Nodes and clients that speak TLS, on ports of this machine, for tests."""

import time
from collections.abc import Callable, Iterator
from dataclasses import replace

import pytest

from coord.transport.base import LinkEvent, Refusal
from coord.transport.settings import LinkSettings, TlsFiles
from coord.transport.zmtp import NodeTransport, open_node_transport
from coord.transport.zmtp_channel import ZmtpChannel, ZmtpDialer
from tests.contracts.conftest import Taken
from tests.waiting import TIMEOUT_S

SETTINGS = LinkSettings(
    heartbeat_ms=100, heartbeat_timeout_ms=2_000, reconnect_ms=10, reconnect_ms_max=50
)


class Net:
    """Nodes and clients on ports of this machine, whose loops a test turns."""

    def __init__(self) -> None:
        self.nodes: list[NodeTransport] = []
        self.refusals: list[Refusal] = []
        self._dialers: list[ZmtpDialer] = []

    def node(
        self, tls: TlsFiles | None, scheme: str = "tls", settings: LinkSettings = SETTINGS
    ) -> NodeTransport:
        """Open a node; both its ports speak the same."""
        settings = replace(settings, tls=tls)
        address = f"{scheme}://127.0.0.1:0"
        made = open_node_transport(
            address,
            address,
            peer_settings=settings,
            client_settings=settings,
            on_refused=self.refusals.append,
        )
        self.nodes.append(made)
        return made

    def dial(
        self, address: str, tls: TlsFiles | None = None, settings: LinkSettings = SETTINGS
    ) -> ZmtpChannel:
        """Open a client's connection."""
        self._dialers.append(ZmtpDialer(replace(settings, tls=tls)))
        return self._dialers[-1].dial(address)

    def settle(self, reached: Callable[[], bool], patience_s: float = TIMEOUT_S) -> None:
        """Turn the nodes' loops until `reached`, or fail."""
        end_s = time.monotonic() + patience_s
        while not reached():
            assert time.monotonic() < end_s, "not reached"
            for node in self.nodes:
                node.poller.wait(1)

    def route(self, node: NodeTransport, channel: ZmtpChannel) -> bytes:
        """Return the route of a channel that has just been dialled."""
        self.settle(lambda: LinkEvent.UP in channel.link_events())
        assert channel.send(b"hello")
        arrived: Taken[tuple[bytes, bytes]] = Taken()
        self.settle(lambda: arrived.take(node.listener.receive(9, 1000)) != [])
        ((route, payload),) = arrived
        assert payload == b"hello"
        return route

    def close(self) -> None:
        for dialer in self._dialers:
            dialer.close()
        for node in self.nodes:
            node.close()


@pytest.fixture
def net() -> Iterator[Net]:
    made = Net()
    yield made
    made.close()
