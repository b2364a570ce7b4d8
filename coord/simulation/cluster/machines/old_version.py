"""Lets a member appear as one of version 0.3.0, by rewriting all messages from and to its peers.

It runs today's code, but neither sends nor sees later fields and feature levels. Newer members
therefore treat it as old, and as leader it uses no later feature.
"""

from msgspec.structs import astuple, replace

from coord.node.peers import PACKED_LEVEL, Forward, Introduce, JoinReply, JoinRequest, peer_frames
from coord.raft.messages import SnapshotReply

_FIELD_COUNTS: dict[type, int] = {
    SnapshotReply: 8,
    Forward: 7,
    Introduce: 13,
    JoinRequest: 11,
    JoinReply: 9,
}
"""In version 0.3.0, of the messages that have grown since."""


def as_old_version(payload: bytes) -> bytes:
    """Return what version 0.3.0 would send of a message, or understand of it."""
    frame = peer_frames.decode(payload)
    if type(frame) not in _FIELD_COUNTS:
        return payload
    if isinstance(frame, Introduce):
        frame = replace(frame, level=PACKED_LEVEL)
    return peer_frames.encode(type(frame)(*astuple(frame)[: _FIELD_COUNTS[type(frame)]]))
