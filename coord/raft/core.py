"""The consensus core, which turns events into effects.

This module only dispatches events. The roles are in follower, candidate and leader, and their
shared state is in state. It is pure: it uses no clock, no I/O, and only `draw` for random numbers,
so the same events give the same effects.
"""

from collections.abc import Callable
from typing import Any

from coord.protocol.ids import LogIndex, NodeId, Term
from coord.raft import votes
from coord.raft.candidate import Candidate, EarlyPreCandidate, PreCandidate
from coord.raft.follower import Follower
from coord.raft.leader import Leader
from coord.raft.messages import (
    Append,
    AppendReply,
    ChunkRead,
    ChunkStored,
    Commit,
    Compacted,
    DeferCampaign,
    Effects,
    EntriesRead,
    Entry,
    Event,
    Heartbeat,
    InstallSnapshot,
    Membership,
    Message,
    PauseReplication,
    PeersChanged,
    PreVote,
    PreVoteReply,
    Propose,
    ProposeMembership,
    Read,
    Received,
    Role,
    SnapshotAvailable,
    SnapshotInstalled,
    SnapshotMeta,
    Tick,
    Transfer,
    Vote,
    Written,
)
from coord.raft.progress import Progress
from coord.raft.sanity import is_sensible
from coord.raft.settings import RaftSettings, Restored
from coord.raft.snapshots import SnapshotReceiver
from coord.raft.state import Behaviour, State

_FROM_LEADER = (Append, Commit, Heartbeat, InstallSnapshot)


class RaftCore:
    """The consensus state machine of a member.

    The first step returns the entries known to be committed after the restored snapshot.

    Args:
        settings: identity and limits.
        restored: the durable state from disk.
        draw: returns a random number from low to high, both included. The seed must differ between
            nodes and between restarts.

    Raises:
        Corruption: a restored member list cannot be read.
    """

    def __init__(
        self, settings: RaftSettings, restored: Restored, draw: Callable[[int, int], int]
    ) -> None:
        self._state = State(settings, restored, draw)
        self._receiver = SnapshotReceiver(self._state)
        self._turns = _RoleChanges(self)
        self._role = Behaviour(self._state, self._turns)
        self._follow(self._state.term, 0)
        if self.membership.voters == (settings.node,) and not self.membership.outgoing:
            self._state.timeout_ticks = 1  # the only member need not wait for others
        self._on: dict[type, Callable[[Any], None]] = {
            Tick: self._on_tick,
            Received: self._on_received,
            Propose: lambda event: self._role.on_propose(event),
            ProposeMembership: lambda event: self._role.on_propose_membership(event),
            Read: lambda event: self._role.on_read(event.context),
            Written: self._on_written,
            Compacted: self._on_compacted,
            SnapshotAvailable: self._on_snapshot_available,
            ChunkRead: self._on_chunk_read,
            EntriesRead: self._on_entries_read,
            ChunkStored: self._receiver.on_stored,
            SnapshotInstalled: self._receiver.on_installed,
            Transfer: lambda event: self._role.on_transfer(event),
            PauseReplication: self._on_spare,
            DeferCampaign: self._on_stand_back,
            PeersChanged: self._on_peers_changed,
        }

    def step(self, event: Event) -> Effects:
        """Process an event.

        It never raises because of a message's content: invalid messages change nothing and are
        counted in `refused`.

        Args:
            event: the event. Events must be reported in order; see the contract of each event.

        Returns:
            The effects, which must be carried out before those of the next step.
        """
        self._on[type(event)](event)
        return self._state.collect()

    # --- what the shell may look at --------------------------------------------------------

    @property
    def role(self) -> Role:
        """The current role of this node."""
        return self._state.role

    @property
    def ticks_until_due(self) -> int:
        """In how many ticks a heartbeat or an election is due; at least 1."""
        return max(self._role.ticks_until_due(), 1)

    @property
    def is_leader(self) -> bool:
        """Whether this node considers itself the leader of its term."""
        return self._state.role is Role.LEADER

    @property
    def term(self) -> Term:
        """The present term."""
        return Term(self._state.term)

    @property
    def leader(self) -> NodeId:
        """The leader of the term, 0 when none is known."""
        return NodeId(self._state.leader)

    @property
    def commit(self) -> LogIndex:
        """The last index known to be committed."""
        return LogIndex(self._state.log.commit)

    @property
    def missed_index(self) -> LogIndex:
        """The leader's commit index when it was last beyond the end of this node's log."""
        return LogIndex(self._state.missed_index)

    @property
    def first_index(self) -> LogIndex:
        """The first index kept in memory (one above the last when none is)."""
        return LogIndex(self._state.log.base_index + 1)

    @property
    def last_index(self) -> LogIndex:
        """The last index in the log, durable or not."""
        return LogIndex(self._state.log.last_index)

    @property
    def durable_index(self) -> LogIndex:
        """The last index that is durable on this node."""
        return LogIndex(self._state.log.durable)

    @property
    def membership(self) -> Membership:
        """The current member list, committed or not."""
        return self._state.members.current

    @property
    def refused(self) -> int:
        """Number of messages refused because they were invalid or for another receiver."""
        return self._state.refused

    @property
    def elections(self) -> int:
        """Number of elections in which this node was a candidate."""
        return self._state.elections

    @property
    def writes(self) -> tuple[int, int]:
        """The numbers of the last write that was requested, and of the last durable one."""
        promises = self._state.promises
        return promises.issued, promises.written

    @property
    def transferee(self) -> NodeId:
        """Target of a leadership transfer in progress, or 0."""
        return NodeId(self._role.transferee if isinstance(self._role, Leader) else 0)

    @property
    def followers(self) -> tuple[Progress, ...]:
        """The leader's state of the followers, read-only; empty on other nodes."""
        role = self._role  # read only once, because another thread may call this
        return tuple(role.followers) if isinstance(role, Leader) else ()

    def term_at(self, index: int) -> int:
        """Return the term of an entry; negative if it is not known."""
        return self._state.log.term_at(index)

    def entries(self, first: int, last: int, bytes_max: int) -> tuple[Entry, ...]:
        """Return kept entries `first` to `last`, as many as fit; a single one may be larger."""
        if first > last:
            return ()
        return self._state.log.batch(first, bytes_max)[0][: last - first + 1]

    def snapshot_meta(self, index: int) -> SnapshotMeta:
        """Describe a snapshot of the state after `index`.

        Args:
            index: applied, and not compacted further than that.
        """
        state = self._state
        assert state.log.base_index <= index <= state.handed
        return SnapshotMeta(index, state.log.term_at(index), state.members.at(index))

    # --- turns from role to role -----------------------------------------------------------

    def _become(self, role: Behaviour) -> None:
        self._role.leave()
        self._role = role

    def _follow(self, term: int, leader: int) -> None:
        follower = Follower(self._state, self._turns, self._receiver)
        self._become(follower)
        follower.begin(term, leader)

    # --- events ----------------------------------------------------------------------------

    def _on_tick(self, _event: Tick) -> None:
        self._role.on_tick()

    def _on_written(self, event: Written) -> None:
        self._state.end_write(event.ticket)
        self._role.on_durable()
        self._receiver.on_durable()

    def _on_compacted(self, event: Compacted) -> None:
        state = self._state
        # Entries that were not returned as committed yet must stay, or they would never be applied.
        index = min(int(event.index), state.handed)
        if isinstance(self._role, Leader):
            index = self._role.compact_limit(index)
        state.log.compact(index)
        state.members.compact(state.log.base_index)

    def _on_snapshot_available(self, event: SnapshotAvailable) -> None:
        if isinstance(self._role, Leader):
            self._role.on_snapshot_available(event)

    def _on_chunk_read(self, event: ChunkRead) -> None:
        if isinstance(self._role, Leader):
            self._role.on_chunk_read(event)

    def _on_entries_read(self, event: EntriesRead) -> None:
        if isinstance(self._role, Leader):
            self._role.on_entries_read(event)

    def _on_spare(self, event: PauseReplication) -> None:
        if isinstance(self._role, Leader):
            self._role.on_spare(event.nodes)

    def _on_stand_back(self, event: DeferCampaign) -> None:
        self._state.stands_back = event.stands_back

    def _on_peers_changed(self, event: PeersChanged) -> None:
        self._state.peers = event

    def _on_received(self, event: Received) -> None:
        state = self._state
        message = event.message
        if not is_sensible(message, state.settings.cluster, state.node):
            state.refused += 1
            return
        if message.term > state.term:
            if not self._take_newer(message):
                return
        elif message.term < state.term:
            self._answer_older(message)
            return
        elif isinstance(message, _FROM_LEADER):
            if state.role is Role.LEADER:
                state.refused += 1  # there cannot be two leaders in one term
                return
            if state.role is not Role.FOLLOWER:
                self._follow(state.term, message.sender)
        if isinstance(message, (PreVote, Vote)):
            self._on_vote_request(message)
            return
        handler = self._role.handlers.get(type(message))
        if handler is not None:
            handler(message)

    def _on_vote_request(self, message: PreVote | Vote) -> None:
        role = self._role
        if (
            not isinstance(role, EarlyPreCandidate)
            or isinstance(message, Vote)
            or role.meet_rival(message)
        ):
            votes.answer(self._state, message)

    def _take_newer(self, message: Message) -> bool:
        """Enter the newer term of a message if required; False: ignore the message."""
        if isinstance(message, (PreVote, Vote)) and votes.ignores_newer(self._state, message):
            return False
        # Its term is not entered: a node that cannot win must not make the others change theirs.
        if isinstance(message, PreVote):
            return True
        if isinstance(message, PreVoteReply) and message.granted:
            return True  # a PreVote has a term that has not started yet
        is_leader = isinstance(message, _FROM_LEADER)
        self._follow(message.term, message.sender if is_leader else 0)
        return True

    def _answer_older(self, message: Message) -> None:
        """Tell nodes with an old term the current one, if they could otherwise be stuck."""
        state = self._state
        if isinstance(message, (PreVote, Vote)):
            votes.refuse_older(state, message)
        elif isinstance(message, _FROM_LEADER):
            # A leader of an older term may be the one that a majority still follows, while we
            # ignore it and cannot win: the higher term in our answer makes it step down.
            prev = message.prev_index if isinstance(message, Append) else 0
            head = (state.settings.cluster, message.sender, state.node, state.term)
            state.send(AppendReply(*head, prev, 0, True))


class _RoleChanges:
    """The role changes that roles can request."""

    def __init__(self, core: RaftCore) -> None:
        self._core = core

    def become_follower(self, term: int, leader: int) -> None:
        self._core._follow(term, leader)

    def become_pre_candidate(self, is_early: bool = False) -> None:
        core = self._core
        role = (EarlyPreCandidate if is_early else PreCandidate)(core._state, self)
        core._become(role)
        role.begin()

    def become_candidate(self, transfer: bool) -> None:
        core = self._core
        role = Candidate(core._state, self)
        core._become(role)
        role.begin(transfer)

    def become_leader(self) -> None:
        core = self._core
        role = Leader(core._state, self)
        core._become(role)
        role.begin()
