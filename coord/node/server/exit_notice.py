"""Tells the other members why this one ends, so that `coord doctor` can name the cause."""

from collections.abc import Mapping

from coord.node.peers import ExitNotice, peer_frames
from coord.process.clock import Clock
from coord.protocol.limits import PEER_QUEUE_MESSAGES
from coord.transport.node_transport import NodeTransport
from coord.wal.origin import Origin

_CONNECT_MS = 1_000.0
_TEND_MS = 50.0  # connections make progress only while the poller is called


def send_exit_notice(
    transport: NodeTransport, clock: Clock, origin: Origin, others: Mapping[int, str], reason: str
) -> None:
    """Send the reason to the members that can be reached within a second.

    Args:
        transport: closed for clients; nothing else is sent on it afterwards.
        clock: the node's clock.
        origin: of this member.
        others: the peer addresses of the other members.
        reason: with what helps.
    """
    transport.peers.set_peers(dict(others))
    remaining = set(others)
    until_ms = clock.now_ms() + _CONNECT_MS
    while remaining and clock.now_ms() < until_ms:
        transport.poller.wait(_TEND_MS)
        # Messages that are not taken would end each wait at once.
        transport.peers.receive(PEER_QUEUE_MESSAGES)
        for node in sorted(remaining):
            ending = ExitNotice(origin.cluster, node, origin.node, 0, reason)
            if transport.peers.send(node, peer_frames.encode(ending)):
                remaining.discard(node)
