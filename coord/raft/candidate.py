"""The candidate roles: a pre-vote first, then the election (5.2, 9.6).

A candidate's vote for itself counts only once it is durable, like all votes.
"""

from coord.raft.membership import all_voters
from coord.raft.messages import PreVote, PreVoteReply, Role, Vote, VoteReply
from coord.raft.quorum import Outcome, election_outcome
from coord.raft.state import Behaviour, State, Transitions


class PreCandidate(Behaviour):
    """Requests pre-votes for the next term, without entering it or changing any state."""

    def __init__(self, state: State, transitions: Transitions) -> None:
        super().__init__(state, transitions)
        self.handlers[PreVoteReply] = self._on_reply
        self._votes: dict[int, bool] = {}

    def begin(self) -> None:
        """Ask every other voter."""
        state = self._state
        state.role = Role.PRE_CANDIDATE
        state.leader = 0
        state.restart_timer()
        self._ask()
        self._count(state.node, True)

    def on_tick(self) -> None:
        """Repeat the pre-vote after a timeout."""
        state = self._state
        state.elapsed_ticks += 1
        if state.elapsed_ticks >= state.timeout_ticks:
            self._turn.become_pre_candidate()

    def _ask(self) -> None:
        state = self._state
        log = state.log
        for node in all_voters(state.members.current):
            if node != state.node and node not in self._votes:
                head = (state.settings.cluster, node, state.node, state.term + 1)
                state.send(PreVote(*head, log.last_index, log.last_term))

    def _on_reply(self, message: PreVoteReply) -> None:
        if message.granted and message.term != self._state.term + 1:
            return  # an answer to an earlier pre-vote
        self._count(message.sender, message.granted)

    def _count(self, node: int, granted: bool) -> None:
        self._votes.setdefault(node, granted)
        outcome = election_outcome(self._state.members.current, self._votes)
        if outcome is Outcome.WON:
            self._turn.become_candidate(transfer=False)
        elif outcome is Outcome.LOST:
            self._turn.become_follower(self._state.term, 0)


class EarlyPreCandidate(PreCandidate):
    """A pre-candidate that has not waited for its timeout, because the leader is gone.

    All followers notice that at about the same time, so no random timeout keeps them from splitting
    the vote. Instead, the best log stands, and of equal logs the lowest node.
    """

    def ticks_until_due(self) -> int:
        """Return 1: each tick has work."""
        return 1

    def on_tick(self) -> None:
        """Ask again: the others ignore requests until they have given up the leader too."""
        if self._state.elapsed_ticks + 1 < self._state.timeout_ticks:
            self._ask()
        super().on_tick()

    def meet_rival(self, message: PreVote) -> bool:
        """Withdraw in favour of a better pre-candidate; return whether to answer its request."""
        state = self._state
        own_log = (state.log.last_term, state.log.last_index)
        rival_log = (message.last_term, message.last_index)
        if message.term <= state.term or rival_log < own_log:
            return True  # it is refused
        if rival_log == own_log and message.sender > state.node:
            return False  # it withdraws when our request arrives
        self._turn.become_follower(state.term, 0)
        return True


class Candidate(Behaviour):
    """Requests votes in a new term."""

    def __init__(self, state: State, transitions: Transitions) -> None:
        super().__init__(state, transitions)
        self.handlers[VoteReply] = self._on_reply
        self._votes: dict[int, bool] = {}

    def begin(self, transfer: bool) -> None:
        """Enter the next term, vote for itself and ask every other voter."""
        state = self._state
        state.role = Role.CANDIDATE
        state.elections += 1
        state.leader = 0
        state.term += 1
        state.vote = state.node
        state.restart_timer()
        log = state.log
        for node in all_voters(state.members.current):
            if node != state.node:
                head = (state.settings.cluster, node, state.node, state.term)
                state.send(Vote(*head, log.last_index, log.last_term, transfer))

    def on_tick(self) -> None:
        """Start again with a pre-vote after a timeout."""
        state = self._state
        state.elapsed_ticks += 1
        if state.elapsed_ticks >= state.timeout_ticks:
            self._turn.become_pre_candidate()

    def on_durable(self) -> None:
        """Count the vote for itself."""
        state = self._state
        if state.node not in self._votes and state.promises.is_hard_durable:
            self._count(state.node, True)

    def _on_reply(self, message: VoteReply) -> None:
        self._count(message.sender, message.granted)

    def _count(self, node: int, granted: bool) -> None:
        # Winning needs no check that term and vote are durable: no request leaves before that.
        self._votes.setdefault(node, granted)
        outcome = election_outcome(self._state.members.current, self._votes)
        if outcome is Outcome.WON:
            self._turn.become_leader()
        elif outcome is Outcome.LOST:
            self._turn.become_follower(self._state.term, 0)
