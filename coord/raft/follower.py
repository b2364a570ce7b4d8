"""The follower role: accepts entries and snapshots, and starts an election if the leader is silent.

Section 5.3 (AppendEntries), 7 (snapshots), 3.10 of the thesis (transfer).
"""

from coord.raft.log import NO_TERM
from coord.raft.messages import (
    Append,
    AppendReply,
    Commit,
    Heartbeat,
    HeartbeatReply,
    InstallSnapshot,
    ReadIndex,
    ReadIndexReply,
    Role,
    TimeoutNow,
)
from coord.raft.quorum import has_quorum
from coord.raft.reads import ReadForwarder
from coord.raft.snapshots import SnapshotReceiver
from coord.raft.state import Behaviour, State, Transitions

_LATE_TICKS = 2  # after which a heartbeat counts as missed


class Follower(Behaviour):
    """Follows the leader of the term, or waits for one."""

    def __init__(self, state: State, transitions: Transitions, receiver: SnapshotReceiver) -> None:
        super().__init__(state, transitions)
        self._receiver = receiver
        self._reads = ReadForwarder(state)
        self._has_kept_quorum = True  # of connections, since the leader's last message
        self.handlers[Append] = self._on_append
        self.handlers[Heartbeat] = self._on_heartbeat
        self.handlers[Commit] = self._on_commit
        self.handlers[InstallSnapshot] = self._on_install
        self.handlers[TimeoutNow] = self._on_timeout_now
        self.handlers[ReadIndex] = self._on_read_index
        self.handlers[ReadIndexReply] = self._on_read_reply

    def begin(self, term: int, leader: int) -> None:
        """Follow `leader` in `term`; a new term forgets the vote of the old one."""
        state = self._state
        assert term >= state.term
        if term > state.term:
            state.term = term
            state.vote = 0
        state.role = Role.FOLLOWER
        state.leader = leader
        state.restart_timer()

    def on_tick(self) -> None:
        """Start an election after a timeout without a leader, or when the leader is gone."""
        state = self._state
        state.elapsed_ticks += 1
        self._reads.on_tick()
        self._check_connections()
        is_early = state.elapsed_ticks < state.timeout_ticks
        if is_early and not self._is_leader_gone():
            return
        may_stand = self._may_stand()
        late_ticks = max(state.elapsed_ticks - state.timeout_ticks, 0)
        if may_stand and late_ticks >= self._courtesy_ticks():
            self._turn.become_pre_candidate(is_early)
        elif state.leader:
            self._reads.fail_all()
            state.leader = 0
            if not may_stand:
                state.restart_timer()

    def on_read(self, context: int) -> None:
        """Request a read index from the leader; without one, the read fails at once."""
        if self._state.leader:
            self._reads.add(context)
        else:
            self._state.answer_read(context, 0)

    def leave(self) -> None:
        """Fail the reads requested from this leader."""
        self._reads.fail_all()

    def _check_connections(self) -> None:
        state = self._state
        others = state.peers.connected - {state.leader}
        self._has_kept_quorum &= has_quorum(state.members.current, others | {state.node})

    def _is_leader_gone(self) -> bool:
        """Whether its process seems to have ended, and it has missed a heartbeat.

        If connections to the others were lost too, the network is the likelier cause. They might
        then return in any order, and the first two members would depose a healthy leader.
        """
        state = self._state
        return (
            state.leader in state.peers.gone
            and state.elapsed_ticks >= state.settings.heartbeat_ticks + _LATE_TICKS
            and self._has_kept_quorum
        )

    def _courtesy_ticks(self) -> int:
        """How much longer to wait than others, so that one of them becomes the leader."""
        state = self._state
        return 2 * state.settings.election_ticks if state.stands_back else 0

    def _may_stand(self) -> bool:
        """Whether this node may start an election."""
        state = self._state
        if state.is_installing or state.has_forgotten:
            return False  # the log is about to be replaced, or has lost its last entries
        return state.members.may_stand(state.node, state.log.commit)

    def _on_leader_message(self, sender: int) -> bool:
        """Note a message of the leader; False if another node leads this term (impossible)."""
        state = self._state
        if state.leader != sender:
            if state.leader:
                state.refused += 1
                return False
            state.leader = sender
            state.restart_timer()
        state.elapsed_ticks = 0
        self._has_kept_quorum = True
        return True

    # --- entries ---------------------------------------------------------------------------

    def _on_append(self, message: Append) -> None:
        # Entries taken during an installation would be dropped with the log that it replaces.
        if not self._on_leader_message(message.sender) or self._state.is_installing:
            return
        log = self._state.log
        prev = message.prev_index
        if prev >= log.base_index and log.term_at(prev) != message.prev_term:
            if prev <= log.commit:
                self._state.refused += 1  # asks to change what is committed: never
            else:
                self._reject(message)
            return
        if not self._take(message):
            self._state.refused += 1
            return
        verified = prev + len(message.entries)
        # What is committed is in the log of every leader, so it counts as verified.
        match = max(verified, log.commit)
        # Only up to `verified`: entries beyond it may be those of an old leader (figure 2).
        if message.commit > log.commit and verified > log.commit:
            log.commit_to(min(message.commit, verified))
        if message.commit > log.last_index:
            self._state.missed_index = message.commit
        reply = AppendReply(*self._head(message.sender), prev, match)
        self._state.send_when_durable(reply, match)

    def _take(self, message: Append) -> bool:
        """Append new entries, truncating the log only at a real conflict.

        Returns:
            False when a conflict lies at or below commit; nothing is changed then.
        """
        state = self._state
        log = state.log
        entries = message.entries
        skip = max(0, log.base_index - message.prev_index)
        while skip < len(entries):
            entry = entries[skip]
            term = log.term_at(entry.index)
            # A late or repeated append must not cut off later entries, which may be acknowledged.
            if term == entry.term:
                skip += 1
                continue
            if term != NO_TERM:
                if entry.index <= log.commit:
                    return False
                state.truncate_after(entry.index - 1)
            state.append(entries[skip:] if skip else entries)
            break
        return True

    def _reject(self, message: Append) -> None:
        """Return where the logs may agree, skipping whole terms (5.3, last part)."""
        log = self._state.log
        hint = log.last_with_term_at_most(message.prev_index, message.prev_term)
        hint = max(hint, log.commit)
        reply = AppendReply(
            *self._head(message.sender), message.prev_index, 0, True, hint, log.term_at(hint)
        )
        self._state.send(reply)

    def _on_heartbeat(self, message: Heartbeat) -> None:
        log = self._state.log
        if message.commit > log.last_index:
            # The leader knows that we had more entries than now. Our disk has lost them, so we must
            # not continue under the same identity.
            self._state.refused += 1
            self._state.has_forgotten = True
            return
        if not self._on_leader_message(message.sender):
            return
        # Safe without comparing terms: the leader sends at most what we have acknowledged to it.
        if message.commit > log.commit:
            log.commit_to(message.commit)
        self._state.send(HeartbeatReply(*self._head(message.sender), message.round))

    def _on_commit(self, message: Commit) -> None:
        if not self._on_leader_message(message.sender):
            return
        log = self._state.log
        # A node with that entry also has all earlier ones (log matching), acknowledged or not.
        if message.index > log.commit and log.term_at(message.index) == message.index_term:
            log.commit_to(message.index)

    def _on_install(self, message: InstallSnapshot) -> None:
        if self._on_leader_message(message.sender):
            self._receiver.on_chunk(message)

    # --- the rest --------------------------------------------------------------------------

    def _on_timeout_now(self, message: TimeoutNow) -> None:
        if message.sender == self._state.leader and self._may_stand():
            self._turn.become_candidate(transfer=True)

    def _on_read_index(self, message: ReadIndex) -> None:
        self._state.send(ReadIndexReply(*self._head(message.sender), message.context, 0))

    def _on_read_reply(self, message: ReadIndexReply) -> None:
        if message.sender == self._state.leader:
            self._reads.answer(message.context, message.index)

    def _head(self, to: int) -> tuple[int, int, int, int]:
        """Return the fields that begin every message: cluster, receiver, sender and term."""
        state = self._state
        return (state.settings.cluster, to, state.node, state.term)
