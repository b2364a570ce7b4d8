"""Opens the transport of a node with libzmq."""

from contextlib import ExitStack

import zmq

from coord.transport.addresses import parse
from coord.transport.base import OnRefused, TransportError, ignore_refusal
from coord.transport.node_transport import NodeTransport
from coord.transport.settings import LinkSettings
from coord.transport.traffic import OnRoundTrip, ignore_round_trip
from coord.transport.zeromq_incoming import ZmqEngine
from coord.transport.zeromq_peers import ZmqPeers
from coord.transport.zeromq_socket import NO_TLS
from coord.transport.zmtp_clients import ZmtpListener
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
    peer_settings = peer_settings or LinkSettings()
    client_settings = client_settings or LinkSettings()
    if parse(listen_peer).is_tls or peer_settings.tls is not None:
        raise TransportError(f"cannot listen on {listen_peer!r}: {NO_TLS}")
    if parse(listen_client).is_tls:
        raise TransportError(f"cannot listen on {listen_client!r}: {NO_TLS}")
    with ExitStack() as opened:
        poller = Poller()
        opened.callback(poller.close)
        peers = ZmqPeers(listen_peer, peer_settings, poller, on_refused, on_round_trip)
        opened.callback(peers.close)
        engine = ZmqEngine(zmq.ROUTER, client_settings, poller)
        opened.callback(engine.close)
        listener = ZmtpListener(listen_client, client_settings, poller, on_refused, engine)
        opened.pop_all()
    return NodeTransport(peers, listener, poller)
