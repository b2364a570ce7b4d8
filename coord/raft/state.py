"""The state shared by all roles: term, vote, log, members, timer, and pending effects.

Roles change it, and the core collects the effects at the end of a step. State of a single role,
such as received votes, is kept in that role.
"""

from collections.abc import Callable
from typing import Any, Protocol

from coord.protocol.ids import LogIndex, NodeId, Term
from coord.raft.log import Log
from coord.raft.membership import MembershipLog
from coord.raft.messages import (
    ChunkReceived,
    ChunkWanted,
    Effects,
    EntriesWanted,
    Entry,
    EntryKind,
    HardState,
    Membership,
    Message,
    PeersChanged,
    Propose,
    Proposed,
    ProposeMembership,
    ReadReady,
    Role,
    SnapshotWanted,
    SoftState,
    Transfer,
    Write,
)
from coord.raft.promises import Promises
from coord.raft.settings import RaftSettings, Restored

NOTHING = Effects()
_CONTEXT_DRAW_MAX = 2**62 - 1
REFUSED = Proposed(LogIndex(0), Term(0))


class Transitions(Protocol):
    """Functions for changing the role. The caller must not use its old role afterwards."""

    def become_follower(self, term: int, leader: int) -> None:
        """Follow `leader` (0: none known) in `term`, the present one or newer."""
        ...

    def become_pre_candidate(self, is_early: bool = False) -> None:
        """Start a pre-vote; `is_early`: before the timeout, because the leader is gone."""
        ...

    def become_candidate(self, transfer: bool) -> None:
        """Start an election in the next term."""
        ...

    def become_leader(self) -> None:
        """Become the leader of the current term."""
        ...


class Behaviour:
    """The event handlers of a role; by default, events are refused or ignored."""

    def __init__(self, state: State, transitions: Transitions) -> None:
        self._state = state
        self._turn = transitions
        self.handlers: dict[type, Callable[[Any], None]] = {}
        """Handlers for messages of the current term; others are ignored."""

    def ticks_until_due(self) -> int:
        """Return in how many ticks the next timer runs out."""
        return self._state.timeout_ticks - self._state.elapsed_ticks

    def on_tick(self) -> None:
        """Handle a clock tick."""

    def on_propose(self, event: Propose) -> None:
        """Refuse: only a leader appends."""
        self._state.proposed = REFUSED

    def on_propose_membership(self, event: ProposeMembership) -> None:
        """Refuse: only a leader appends."""
        self._state.proposed = REFUSED

    def on_read(self, context: int) -> None:
        """Fail: no leader is known."""
        self._state.answer_read(context, 0)

    def on_durable(self) -> None:
        """Handle newly durable writes."""

    def on_transfer(self, event: Transfer) -> None:
        """Ignore the request: only a leader can transfer its leadership."""

    def leave(self) -> None:
        """End the requests that this role has accepted."""


class State:
    """The state that is kept across role changes. Only coord.raft uses it.

    Each disk write has a number, its "ticket". `promises` holds back outgoing messages until the
    write that they depend on is durable. The "hard state" is the term and the vote.
    """

    __slots__ = (
        "_acks",
        "_commit_written",
        "_context",
        "_draw",
        "_hard_written",
        "_previous_members",
        "_previous_soft_state",
        "_unwritten_from",
        "chunk_received",
        "chunks_wanted",
        "elapsed_ticks",
        "elections",
        "entries_wanted",
        "handed",
        "has_forgotten",
        "is_installing",
        "leader",
        "log",
        "members",
        "messages",
        "missed_index",
        "node",
        "peers",
        "promises",
        "proposed",
        "reads",
        "refused",
        "role",
        "settings",
        "snapshot_wanted",
        "stands_back",
        "term",
        "timeout_ticks",
        "vote",
    )

    def __init__(
        self, settings: RaftSettings, restored: Restored, draw: Callable[[int, int], int]
    ) -> None:
        base = restored.snapshot
        hard = restored.hard_state
        self.settings = settings
        self.node = settings.node
        self._draw = draw
        entries = [entry for entry in restored.entries if entry.index > base.index]
        if entries and entries[0].term < base.term:
            entries = []  # entries replaced by the snapshot's log, which are in no leader's log
        self.log = Log(base.index, base.term, entries)
        self.members = MembershipLog(base.index, base.membership)
        for entry in entries:
            if entry.kind is EntryKind.CONFIG:
                self.members.append(entry)
        self.log.commit_to(max(base.index, min(hard.commit, self.log.last_index)))
        self.handed = base.index  #: last index returned as committed
        self.term = max(hard.term, self.log.last_term)
        # A vote belongs to its term; the log or a snapshot may show a later one.
        self.vote = hard.vote if hard.term == self.term else 0
        self.role = Role.FOLLOWER
        self.leader = 0
        self.promises = Promises()
        self.missed_index = 0  #: see RaftCore.missed_index
        self.refused = 0
        self.has_forgotten = (
            False  #: the leader knows that we had more entries than our log has now
        )
        self.elections = 0
        self.is_installing = False  #: the last chunk of a snapshot is being stored
        self.stands_back = False  #: others should stand for election first
        self.peers = PeersChanged(frozenset(), frozenset())  #: the last report
        self.elapsed_ticks = 0
        self.timeout_ticks = 0
        self._hard_written = (hard.term, hard.vote)
        self._commit_written = hard.commit
        self._previous_members = self.members.current
        self._previous_soft_state = (Role.FOLLOWER, 0, self.term)
        self._unwritten_from = 0
        # Random, so that an answer to a request from before a restart is not taken for a new one.
        self._context = draw(1, _CONTEXT_DRAW_MAX)
        self._acks: list[tuple[Message, int]] = []
        self.messages: list[Message] = []
        self.reads: list[ReadReady] = []
        self.proposed: Proposed | None = None
        self.snapshot_wanted: SnapshotWanted | None = None
        self.chunks_wanted: list[ChunkWanted] = []
        self.entries_wanted: list[EntriesWanted] = []
        self.chunk_received: ChunkReceived | None = None

    # --- the timer -------------------------------------------------------------------------

    def restart_timer(self) -> None:
        """Restart the timeout with a new random length, so that nodes do not stay synchronized."""
        ticks = self.settings.election_ticks
        self.elapsed_ticks = 0
        self.timeout_ticks = self._draw(ticks, 2 * ticks - 1)

    def new_context(self) -> int:
        """Return a request number that is unique across restarts of this node."""
        self._context += 1
        return self._context

    def hears_leader(self) -> bool:
        """Whether a leader was heard from within the shortest election timeout (section 4.2.3)."""
        if self.role is Role.LEADER:
            return True
        return self.leader != 0 and self.elapsed_ticks < self.settings.election_ticks

    # --- the log ---------------------------------------------------------------------------

    def append(self, entries: tuple[Entry, ...] | list[Entry]) -> None:
        """Add entries to the log and to this step's write."""
        self.log.append(entries)
        first = entries[0].index
        if not self._unwritten_from or first < self._unwritten_from:
            self._unwritten_from = first
        for entry in entries:
            if entry.kind is EntryKind.CONFIG:
                self.members.append(entry)

    def truncate_after(self, index: int) -> None:
        """Truncate the log, including its member lists."""
        self.log.truncate_after(index)
        self.members.truncate_after(index)

    # --- effects ---------------------------------------------------------------------------

    def send(self, message: Message) -> None:
        """Send a message once the current term and vote are durable."""
        self.messages.append(message)

    def send_when_durable(self, message: Message, index: int) -> None:
        """Send a message once the log up to `index` is also durable."""
        self._acks.append((message, index))

    def answer_read(self, context: int, index: int) -> None:
        """Report the result of a local read; index 0: failed."""
        self.reads.append(ReadReady(context, LogIndex(index)))

    def end_write(self, ticket: int) -> None:
        """Note that a write is durable, and release the messages that waited for it."""
        self.log.end_write(ticket)
        self.messages.extend(self.promises.end_write(ticket, self.term))

    def collect(self) -> Effects:
        """Return the effects of this step."""
        # First: the messages of this step must wait for the ticket of this step's write.
        write = self._collect_write()
        if self._acks:
            self._release_acks()
        messages = self.messages
        if messages and not self.promises.is_hard_durable:
            for message in messages:
                self.promises.hold(message, self.promises.hard_ticket)
            messages.clear()
        log = self.log
        if log.commit == self.handed and write is None and not messages and self._is_quiet():
            return NOTHING
        committed: tuple[Entry, ...] = ()
        if log.commit > self.handed:
            committed = log.between(self.handed + 1, log.commit)
            self.handed = log.commit
        effects = Effects(
            write,
            tuple(messages),
            committed,
            tuple(self.reads),
            self.proposed,
            self._changed_soft_state(),
            self._changed_membership(),
            self.snapshot_wanted,
            tuple(self.chunks_wanted),
            self.chunk_received,
            LogIndex(log.last_index) if self.has_forgotten else None,
            tuple(self.entries_wanted),
        )
        self._forget_step()
        return effects

    def _is_quiet(self) -> bool:
        return (
            not self.reads
            and self.proposed is None
            and not self.chunks_wanted
            and not self.entries_wanted
            and self.snapshot_wanted is None
            and self.chunk_received is None
            and not self.has_forgotten
            and self._previous_members is self.members.current
            and self._previous_soft_state == (self.role, self.leader, self.term)
        )

    def _collect_write(self) -> Write | None:
        hard = (self.term, self.vote)
        is_hard_new = hard != self._hard_written
        first = self._unwritten_from
        if not is_hard_new and not first:
            return None
        log = self.log
        ticket = self.promises.issue(is_hard_new, first != 0)
        entries: tuple[Entry, ...] = ()
        if first:
            entries = log.between(first, log.last_index)
            log.begin_write(ticket)
            self._unwritten_from = 0
        hard_state: HardState | None = None
        # The commit index is not written alone, but only with other data. It lets a restarted node
        # apply entries at once.
        if is_hard_new or log.commit > self._commit_written:
            hard_state = HardState(self.term, self.vote, log.commit)
            self._hard_written = hard
            self._commit_written = log.commit
        return Write(ticket, hard_state, entries)

    def _release_acks(self) -> None:
        promises = self.promises
        for message, index in self._acks:
            # A repeated append writes nothing, but its entries may not be durable yet.
            if index > self.log.durable:
                promises.hold(message, max(promises.log_ticket, promises.hard_ticket))
            else:
                self.messages.append(message)
        self._acks.clear()

    def _changed_soft_state(self) -> SoftState | None:
        soft_state = (self.role, self.leader, self.term)
        if soft_state == self._previous_soft_state:
            return None
        self._previous_soft_state = soft_state
        return SoftState(self.role, NodeId(self.leader), Term(self.term))

    def _changed_membership(self) -> Membership | None:
        members = self.members.current
        if members is self._previous_members:
            return None
        self._previous_members = members
        return members

    def _forget_step(self) -> None:
        self.messages.clear()
        if self.reads:
            self.reads.clear()
        if self.chunks_wanted:
            self.chunks_wanted.clear()
        if self.entries_wanted:
            self.entries_wanted.clear()
        self.proposed = None
        self.snapshot_wanted = None
        self.chunk_received = None
