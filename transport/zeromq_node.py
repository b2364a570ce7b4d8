"""Opens the transport of a node with libzmq."""

from contextlib import ExitStack

from coord.transport.base import OnRefused, ignore_refusal
from coord.transport.node_transport import NodeTransport
from coord.transport.settings import LinkSettings
from coord.transport.traffic import OnRoundTrip, ignore_round_trip
from coord.transport.zeromq_clients import ZmqListener
from coord.transport.zeromq_peers import ZmqPeers
from coord.transport.zmtp_poller import Poller


def open_node_transport(
    listen_peer: str,
    listen_client: str,
    *,
    peer_settings: LinkSettings | None = None,
    client_settings: LinkSettings | None = None,
    on_refused: OnRefused = ignore_refusal,
    on_round_trip: OnRoundTrip = ignore_round_trip,
) -> NodeTransport:
    """Listen for peers and for clients; see `coord.transport.zmtp.open_node_transport`.

    Raises:
        TransportError: also if a port should use TLS.
    """
    with ExitStack() as opened:
        poller = Poller()
        opened.callback(poller.close)
        peers = ZmqPeers(
            listen_peer, peer_settings or LinkSettings(), poller, on_refused, on_round_trip
        )
        opened.callback(peers.close)
        listener = ZmqListener(listen_client, client_settings or LinkSettings(), poller, on_refused)
        opened.pop_all()
    return NodeTransport(peers, listener, poller)
