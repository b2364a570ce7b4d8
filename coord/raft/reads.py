"""Linearizable reads without the log: ReadIndex (thesis 6.4).

On both leader and follower, a read that arrives while a request is in progress waits for the next
one, because the current answer may be older than the read. One request serves any number of reads.

The leader confirms its leadership with a round of heartbeats that a quorum must answer. Replies
name the term and the round, so none can be used twice. A follower sends a ReadIndex message with a
unique number that is never reused, not even after a restart. That message confirms the leader too,
so no round is needed where the two of them are a quorum, as among three voters.
"""

from coord.raft.messages import Membership, ReadIndex
from coord.raft.quorum import has_quorum
from coord.raft.state import State

Asker = tuple[int, int]
"""The requesting node (itself for local reads) and its context."""


class ReadRounds:
    """The leader's side: confirms leadership, one round at a time."""

    __slots__ = ("_acked", "_age_ticks", "_flying", "_index", "_waiting", "round")

    def __init__(self) -> None:
        self.round = 0  #: the latest round, which is part of every heartbeat
        self._acked: set[int] = set()
        self._index = 0
        self._flying: list[Asker] = []
        self._waiting: dict[Asker, None] = {}
        self._age_ticks = 0

    @property
    def may_start(self) -> bool:
        """Whether reads are waiting and no round is in progress."""
        return bool(self._waiting) and not self._flying

    def add(self, node: int, context: int) -> None:
        """Queue a read for the next round; the same one twice counts once."""
        if not self._waiting and not self._flying:
            self._age_ticks = 0
        self._waiting[node, context] = None

    def start(self, node: int, commit: int) -> None:
        """Start a round for all waiting reads, at the index `commit`. `node` itself agrees."""
        assert self.may_start
        self.round += 1
        self._index = commit
        self._acked = {node}
        self._flying = list(self._waiting)
        self._waiting.clear()
        self._age_ticks = 0

    def ack(self, node: int, round_number: int) -> None:
        """Note that `node` has confirmed this round."""
        # An answer to an earlier round may have been sent before these reads arrived.
        if round_number == self.round:
            self._acked.add(node)

    def take_proven(self, members: Membership) -> tuple[int, list[Asker]]:
        """Return the index and reads of the round once a quorum has agreed; else no reads."""
        if not self._flying or not has_quorum(members, self._acked):
            return 0, []
        askers = self._flying
        self._flying = []
        return self._index, askers

    def take_expired(self, ticks_max: int) -> list[Asker]:
        """Let one tick pass; return all reads when nothing has moved for `ticks_max`."""
        if not self._flying and not self._waiting:
            return []
        self._age_ticks += 1
        return self.take_all() if self._age_ticks >= ticks_max else []

    def take_all(self) -> list[Asker]:
        """Drop and return all reads."""
        askers = [*self._flying, *self._waiting]
        self._flying = []
        self._waiting.clear()
        return askers


class ReadForwarder:
    """The follower's side: requests an index from the leader for local reads."""

    __slots__ = ("_age_ticks", "_context", "_flying", "_state", "_waiting")

    def __init__(self, state: State) -> None:
        self._state = state
        self._context = 0
        self._flying: list[int] = []
        self._waiting: list[int] = []
        self._age_ticks = 0

    def add(self, context: int) -> None:
        """Request an index for a read, now or with the next request."""
        self._waiting.append(context)
        self._advance()

    def answer(self, context: int, index: int) -> None:
        """Handle the leader's answer (index 0: refused); outdated ones are ignored."""
        if context == self._context and self._flying:
            self._finish(index)
            self._advance()

    def fail_all(self) -> None:
        """Answer every read with index 0."""
        self._finish(0)
        self._flying = self._waiting
        self._waiting = []
        self._finish(0)

    def on_tick(self) -> None:
        """Repeat the request regularly, in case it was lost; give up after a timeout."""
        if not self._flying:
            return
        self._age_ticks += 1
        settings = self._state.settings
        if self._age_ticks >= settings.election_ticks:
            self.fail_all()
        elif self._age_ticks % settings.heartbeat_ticks == 0:
            self._ask()

    def _finish(self, index: int) -> None:
        for context in self._flying:
            self._state.answer_read(context, index)
        self._flying = []

    def _advance(self) -> None:
        if self._flying or not self._waiting:
            return
        self._flying = self._waiting
        self._waiting = []
        self._age_ticks = 0
        self._context = self._state.new_context()
        self._ask()

    def _ask(self) -> None:
        state = self._state
        head = (state.settings.cluster, state.leader, state.node, state.term)
        state.send(ReadIndex(*head, self._context))
