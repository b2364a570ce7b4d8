"""Finds out whether the cluster continues without this member, which has lost its files.

The same mistake may hit all members within moments. So only members that are heard well after this
one has stopped count. If they fail later, they in turn hear no quorum, and save their own stores.
"""

from contextlib import suppress

from coord.errors import ProtocolError
from coord.node.peers import ExitNotice, Introduce, peer_frames
from coord.process.clock import Clock
from coord.protocol.limits import PEER_QUEUE_MESSAGES
from coord.raft.core import RaftCore
from coord.raft.membership import all_voters
from coord.raft.quorum import has_quorum
from coord.transport.node_transport import NodeTransport
from coord.wal.origin import Origin

_SETTLE_MS = 2_000.0  # members check their files, and introduce themselves, once a second
_LISTEN_MS = 3_000.0
_POLL_MS = 50.0


def others_have_quorum(
    transport: NodeTransport, clock: Clock, origin: Origin, core: RaftCore
) -> bool:
    """Listen for a few seconds for a quorum that has committed all that this stopped member has."""
    members = core.membership
    if not has_quorum(members, set(all_voters(members)) - {origin.node}):
        return False
    settled_ms = clock.now_ms() + _SETTLE_MS
    survivors: set[int] = set()
    while (now_ms := clock.now_ms()) < settled_ms + _LISTEN_MS:
        transport.poller.wait(_POLL_MS)
        for payload in transport.peers.receive(PEER_QUEUE_MESSAGES):
            with suppress(ProtocolError):  # an unreadable message proves nothing
                frame = peer_frames.decode(payload)
                is_current = isinstance(frame, Introduce) and frame.commit >= core.commit
                if is_current and frame.cluster == origin.cluster and now_ms >= settled_ms:
                    survivors.add(frame.sender)
                elif isinstance(frame, ExitNotice):
                    survivors.discard(frame.sender)
        if has_quorum(members, survivors):
            return True
    return False
