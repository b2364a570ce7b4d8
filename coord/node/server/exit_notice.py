"""Tells the other members why this one exits, so that `coord doctor` can name the cause."""

from collections.abc import Mapping

from coord.node.peers import ExitNotice, peer_frames
from coord.process.clock import Clock
from coord.protocol.limits import PEER_QUEUE_MESSAGES
from coord.transport.node_transport import NodeTransport
from coord.wal.origin import Origin

_CONNECT_MS = 1_000.0
_POLL_MS = 50.0  # connections make progress only while the poller is called


def send_exit_notice(
    transport: NodeTransport, clock: Clock, origin: Origin, others: Mapping[int, str], reason: str
) -> None:
    """Send the reason to the members that can be reached within a second.

    Args:
        transport: closed for clients; nothing else is sent on it afterwards.
        clock: the node's clock.
        origin: the identity of this member.
        others: the peer addresses of the other members.
        reason: the cause, and how to fix it.
    """
    transport.peers.set_peers(dict(others))
    remaining = set(others)
    until_ms = clock.now_ms() + _CONNECT_MS
    while remaining and clock.now_ms() < until_ms:
        transport.poller.wait(_POLL_MS)
        # Discard incoming messages, which would otherwise end each wait immediately.
        transport.peers.receive(PEER_QUEUE_MESSAGES)
        for node in sorted(remaining):
            notice = ExitNotice(origin.cluster, node, origin.node, 0, reason)
            if transport.peers.send(node, peer_frames.encode(notice)):
                remaining.discard(node)
