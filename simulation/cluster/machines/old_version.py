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
"""The old version's number of fields, for each message that has gained some since."""


def as_old_version(payload: bytes) -> bytes:
    """Return a message without the fields that the old version does not know."""
    frame = peer_frames.decode(payload)
    if type(frame) not in _FIELD_COUNTS:
        return payload
    if isinstance(frame, Introduce):
        frame = replace(frame, level=PACKED_LEVEL)
    return peer_frames.encode(type(frame)(*astuple(frame)[: _FIELD_COUNTS[type(frame)]]))
