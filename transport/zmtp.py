"""Opens the native transport of a node, which speaks ZeroMQ's protocol on the loop's thread."""

from bisect import bisect_left

from coord.transport.base import OnRefused, ignore_refusal
from coord.transport.node_transport import NodeTransport
from coord.transport.settings import LinkSettings
from coord.transport.traffic import OnRoundTrip, ignore_round_trip
from coord.transport.zmtp_clients import ZmtpListener
from coord.transport.zmtp_peers import ZmtpPeers
from coord.transport.zmtp_poller import Poller

_FILES_MAX = 1 << 20


def open_node_transport(
    listen_peer: str,
    listen_client: str,
    *,
    peer_settings: LinkSettings | None = None,
    client_settings: LinkSettings | None = None,
    on_refused: OnRefused = ignore_refusal,
    on_round_trip: OnRoundTrip = ignore_round_trip,
) -> NodeTransport:
    """Listen for peers and for clients, for one thread to use.

    Args:
        listen_peer: tcp://HOST:PORT or ipc://PATH; port 0 selects a free one (see `.address`).
        listen_client: likewise, another address.
        peer_settings: limits between nodes.
        client_settings: limits between this node and its clients.
        on_refused: called for each refused message or connection.
        on_round_trip: called with the round-trip times of heartbeats to peers.

    Returns:
        Peers (none connected yet), listener, and the poller over both.

    Raises:
        TransportError: an address is in use or invalid; nothing is left open.
    """
    poller = Poller()
    peers: ZmtpPeers | None = None
    try:
        peers = ZmtpPeers(
            listen_peer, peer_settings or LinkSettings(), poller, on_refused, on_round_trip
        )
        listener = ZmtpListener(
            listen_client, client_settings or LinkSettings(), poller, on_refused
        )
    except Exception:
        if peers is not None:
            peers.close()
        poller.close()
        raise
    return NodeTransport(peers, listener, poller)


def raise_file_limit() -> int:
    """Raise the limit of open files for this process as far as the system allows.

    Call this at the start, because a node without free descriptors cannot accept connections. If
    the system refuses, the limit stays unchanged.

    Returns:
        The current limit; 0 if the system has none.
    """
    try:
        import resource  # noqa: PLC0415
    except ImportError:  # not on every system
        return 0
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)

    def is_refused(limit: int) -> bool:
        try:
            resource.setrlimit(resource.RLIMIT_NOFILE, (limit, hard))
        except OSError, ValueError:
            return True
        return False

    # macOS calls its hard limit infinite, and refuses what is above a number that it does not tell.
    most = _FILES_MAX if hard == resource.RLIM_INFINITY else hard
    if 0 <= soft < most and is_refused(most):
        bisect_left(range(soft, most), True, key=is_refused)  # the last accepted is the highest
    return resource.getrlimit(resource.RLIMIT_NOFILE)[0]
