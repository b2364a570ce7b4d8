"""The messages, events and effects of the Raft core.

Messages are msgspec structs, because they are sent; events and effects are attrs classes. Payloads
are bytes, which Raft never decodes.
"""

from enum import IntEnum

import msgspec

from coord.protocol.ids import LogIndex, NodeId, Term
from coord.protocol.limits import SNAPSHOT_CHUNK_BYTES


class EntryKind(IntEnum):
    """What an entry's payload is for."""

    NORMAL = 0  #: the application's
    NOOP = 1  #: created by a new leader, to commit entries of earlier terms (sections 5.4.2, 8)
    CONFIG = 2  #: a member list, valid once appended (section 6)


class Entry(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """An entry of the log."""

    index: int
    term: int
    kind: EntryKind
    payload: bytes


class Member(msgspec.Struct, frozen=True, array_like=True):
    """The name and peer address of a node. Raft stores it, but does not use it.

    `node` 0: expected, but not started yet. `is_observer`: a permanent learner.
    """

    node: int
    name: str
    address: str
    is_observer: bool = False


class Membership(msgspec.Struct, frozen=True, array_like=True):
    """The voters and learners. `outgoing` is non-empty during joint consensus.

    All tuples of numbers are sorted, so that equal memberships are equal values. The last two
    fields are stored with the lists but do not affect the consensus; lists of older versions do not
    have them.
    """

    voters: tuple[int, ...]
    learners: tuple[int, ...] = ()
    outgoing: tuple[int, ...] = ()
    directory: tuple[Member, ...] = ()
    """All members and expected members, by name."""
    removed: tuple[Member, ...] = ()
    """Recently removed members, the latest one last, so that they can be informed."""


class HardState(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """What must survive a crash beside the entries. `commit` is a hint, never ahead of the log."""

    term: int = 0
    vote: int = 0
    commit: int = 0


class SnapshotMeta(msgspec.Struct, frozen=True, array_like=True):
    """Which prefix of the log a snapshot replaces, and the members at that point."""

    index: int
    term: int
    membership: Membership


# --- messages between members -----------------------------------------------------------------


class RaftMessage(msgspec.Struct, frozen=True, array_like=True):
    """Every message names its cluster, receiver, sender and the sender's term."""

    cluster: int
    to: int
    sender: int
    term: int


class PreVote(RaftMessage, frozen=True, array_like=True, tag=1):
    """Asks for a pre-vote in `term`, the next one; changes no state (thesis 9.6)."""

    last_index: int
    last_term: int


class PreVoteReply(RaftMessage, frozen=True, array_like=True, tag=2):
    """`term` is the requested term if granted, else the term of the receiver."""

    granted: bool


class Vote(RaftMessage, frozen=True, array_like=True, tag=3):
    """RequestVote.

    `transfer`: requested by the leader, so it is not ignored while the leader is heard.
    """

    last_index: int
    last_term: int
    transfer: bool = False


class VoteReply(RaftMessage, frozen=True, array_like=True, tag=4):
    """Sent only after the vote is durable."""

    granted: bool


class Append(RaftMessage, frozen=True, array_like=True, tag=5):
    """AppendEntries with at least one entry, or a probe with none."""

    prev_index: int
    prev_term: int
    commit: int
    entries: tuple[Entry, ...] = ()


class AppendReply(RaftMessage, frozen=True, array_like=True, tag=6):
    """Accepted: `match` is durable here. Rejected: `match` is 0 and the hint says where to probe.

    `prev_index` repeats that of the request, so that stale rejections are recognized.
    """

    prev_index: int
    match: int
    rejected: bool = False
    hint_index: int = 0
    hint_term: int = 0


class Heartbeat(RaftMessage, frozen=True, array_like=True, tag=7):
    """`commit` is at most the index that the follower is known to have.

    `round` numbers the leadership confirmations for reads; it only increases within a term.
    """

    commit: int
    round: int


class HeartbeatReply(RaftMessage, frozen=True, array_like=True, tag=8):
    """Echoes the round."""

    round: int


class InstallSnapshot(RaftMessage, frozen=True, array_like=True, tag=9):
    """One chunk of a snapshot; `offset` bytes were before it."""

    meta: SnapshotMeta
    total_bytes: int
    offset: int
    chunk: bytes


class SnapshotReply(RaftMessage, frozen=True, array_like=True, tag=10):
    """`next_offset` is the number of stored bytes; `done`: installed and durable."""

    index: int
    next_offset: int
    done: bool = False
    rejected: bool = False
    window_bytes: int = 0
    """How much may be sent beyond `next_offset`; 0: one chunk at a time."""


class ReadIndex(RaftMessage, frozen=True, array_like=True, tag=11):
    """A follower asks the leader for a read index, under its own unique `context`."""

    context: int


class ReadIndexReply(RaftMessage, frozen=True, array_like=True, tag=12):
    """`index` 0: refused; try again."""

    context: int
    index: int


class Commit(RaftMessage, frozen=True, array_like=True, tag=14):
    """Committed up to `index`, an entry of `index_term`. Not answered; heartbeats repeat it."""

    index: int
    index_term: int


class TimeoutNow(RaftMessage, frozen=True, array_like=True, tag=13):
    """Leadership transfer: campaign at once (thesis 3.10)."""


_Election = PreVote | PreVoteReply | Vote | VoteReply | TimeoutNow
_Replication = Append | AppendReply | Heartbeat | HeartbeatReply | Commit
_Rest = InstallSnapshot | SnapshotReply | ReadIndex | ReadIndexReply

Message = _Election | _Replication | _Rest


# --- events: everything that can happen to the core ---------------------------------------------


class Tick(msgspec.Struct, frozen=True):
    """One clock tick has passed."""


class Received(msgspec.Struct, frozen=True):
    """A message arrived; the core checks cluster, receiver and sender itself."""

    message: Message


class Propose(msgspec.Struct, frozen=True):
    """Append these payloads, one entry each, if this node leads. Effects.proposed answers."""

    payloads: tuple[bytes, ...]


class ProposeMembership(msgspec.Struct, frozen=True):
    """Append a member list, if this node leads and no other change is in flight."""

    membership: Membership


class Read(msgspec.Struct, frozen=True):
    """Find an index at which a read is linearizable. `context` must be unique for this node."""

    context: int


class Written(msgspec.Struct, frozen=True):
    """The Write with this ticket, and all before it, is durable."""

    ticket: int


class Compacted(msgspec.Struct, frozen=True):
    """Entries up to `index` are no longer needed (applied, and enough kept for peers)."""

    index: LogIndex


class SnapshotAvailable(msgspec.Struct, frozen=True):
    """A durable snapshot of `size_bytes` can be read from for sending."""

    meta: SnapshotMeta
    size_bytes: int


class ChunkRead(msgspec.Struct, frozen=True):
    """The bytes requested by ChunkWanted. `total_bytes` 0: that snapshot no longer exists."""

    to: NodeId
    meta: SnapshotMeta
    total_bytes: int
    offset: int
    chunk: bytes


class EntriesRead(msgspec.Struct, frozen=True):
    """The committed entries after `prev_index`. `prev_term` 0: a snapshot must be sent instead."""

    wanted: EntriesWanted
    prev_index: int = 0
    prev_term: int = 0
    entries: tuple[Entry, ...] = ()


class ChunkStored(msgspec.Struct, frozen=True):
    """A received chunk was stored, and the member has all bytes before `next_offset`."""

    meta: SnapshotMeta
    next_offset: int


class SnapshotInstalled(msgspec.Struct, frozen=True):
    """The received snapshot is verified, durable and recorded in the write-ahead log.

    `accepted` False: it was damaged and discarded; the old state remains.
    """

    meta: SnapshotMeta
    accepted: bool = True
    lacked_bytes: int = 0
    """If it was refused before its start: how much more free disk space it needs."""


class Transfer(msgspec.Struct, frozen=True):
    """Hand leadership to `target` (0: the most advanced voter)."""

    target: NodeId


class PauseReplication(msgspec.Struct, frozen=True):
    """Send no entries and snapshots to these followers, only heartbeats; replaces the last set.

    For members that cannot store more and are not needed for a quorum. It holds until this node
    stops leading, and is ignored if it does not lead.
    """

    nodes: frozenset[int]


class DeferCampaign(msgspec.Struct, frozen=True):
    """Let others stand for election first (`stands_back`), because they can lead better.

    If nobody else does, this node still becomes a candidate, two election timeouts later.
    """

    stands_back: bool


class PeersChanged(msgspec.Struct, frozen=True):
    """The peers that are connected now, and those whose processes seem to have ended.

    It only affects when an election starts, so wrong or missing reports are safe.
    """

    connected: frozenset[int]
    gone: frozenset[int]


Event = (
    Tick
    | Received
    | Propose
    | ProposeMembership
    | Read
    | Written
    | Compacted
    | SnapshotAvailable
    | ChunkRead
    | EntriesRead
    | ChunkStored
    | SnapshotInstalled
    | Transfer
    | PauseReplication
    | DeferCampaign
    | PeersChanged
)


# --- effects: everything the core asks of the shell ----------------------------------------------


class Role(IntEnum):
    """The role of a node in its term."""

    FOLLOWER = 0
    PRE_CANDIDATE = 1
    CANDIDATE = 2
    LEADER = 3


class Write(msgspec.Struct, frozen=True):
    """Make this durable in ticket order, then report Written(ticket).

    `entries` replace the log from entries[0].index on. `hard_state` None: unchanged.
    """

    ticket: int
    hard_state: HardState | None
    entries: tuple[Entry, ...]


class Proposed(msgspec.Struct, frozen=True):
    """Answer to Propose: the index of the payloads, or 0 if refused."""

    first_index: LogIndex
    term: Term


class ReadReady(msgspec.Struct, frozen=True):
    """Answer the reads of `context` once `index` is applied. index 0: failed, try again."""

    context: int
    index: LogIndex


class SoftState(msgspec.Struct, frozen=True):
    """Role, leader (0: none known) and term, after a step in which any of them changed."""

    role: Role
    leader: NodeId
    term: Term


class SnapshotWanted(msgspec.Struct, frozen=True):
    """A peer needs a snapshot at least as new as `min_index`; answer with SnapshotAvailable."""

    min_index: LogIndex


class ChunkWanted(msgspec.Struct, frozen=True):
    """Read one chunk of the available snapshot and report it as ChunkRead."""

    to: NodeId
    meta: SnapshotMeta
    offset: int
    size_bytes_max: int = SNAPSHOT_CHUNK_BYTES


class EntriesWanted(msgspec.Struct, frozen=True):
    """Read committed entries from the log on disk for a follower, and report EntriesRead.

    They follow the last entry whose index is at most `prev_index`, and whose term is at most
    `prev_term_max`.
    """

    to: NodeId
    prev_index: int
    prev_term_max: int
    size_bytes_max: int
    """A single entry may be larger. 0 asks for no entries, only for the index and the term."""
    durable_commit: int
    """The last entry that is both committed and on this node's disk."""


class ChunkReceived(msgspec.Struct, frozen=True):
    """Store this chunk (offset 0 starts a new temporary file) and report ChunkStored.

    When `last`, verify, make durable, and report SnapshotInstalled instead; entries of the log
    that the snapshot covers may go, those after it must go too unless `keep_suffix`.
    """

    meta: SnapshotMeta
    total_bytes: int
    offset: int
    chunk: bytes
    last: bool
    keep_suffix: bool


class Effects(msgspec.Struct, frozen=True):
    """The effects of one step. Unused fields are empty tuples or None.

    Order: `messages` may be sent at once, because the core itself holds back every message that
    promises something until that is durable. `committed` entries are durable on a quorum and may be
    applied at once, even before this node's own write ends.
    """

    write: Write | None = None
    messages: tuple[Message, ...] = ()
    committed: tuple[Entry, ...] = ()
    reads: tuple[ReadReady, ...] = ()
    proposed: Proposed | None = None
    soft_state: SoftState | None = None
    membership: Membership | None = None
    snapshot_wanted: SnapshotWanted | None = None
    chunks_wanted: tuple[ChunkWanted, ...] = ()
    chunk_received: ChunkReceived | None = None
    forgotten_after: LogIndex | None = None
    """The end of this node's log, if the leader knows that the node once had more.

    Its disk has lost acknowledged entries, so it must not continue under its old number.
    """
    entries_wanted: tuple[EntriesWanted, ...] = ()
