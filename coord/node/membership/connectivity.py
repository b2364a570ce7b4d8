"""Tracks which members hear each other, to decide whether a rolling restart may continue.

Raft needs links only to the leader. So two followers can lack a link unnoticed, for example through
a stale DNS cache, until the leader stops and they form no quorum. Each member therefore reports
whom it hears. The loop writes here, and health checks read from other threads.
"""

import math
from collections.abc import Set

import msgspec

from coord.node.peers import Introduce
from coord.raft.membership import all_voters
from coord.raft.messages import Membership
from coord.raft.quorum import has_quorum

# Members introduce themselves every 50 ticks.
_SILENT_TICKS = 125
_STOP_REQUEST_TICKS = 100  # a request to stop lapses unless it is repeated
_NOTICE_TICKS = 25  # lets members that must stop at the same time learn of each other
_NO_QUORUM_TICKS = 500  # a shorter loss of the quorum may be a stall of this process


class _Report(msgspec.Struct, frozen=True):
    heard_ms: float
    hears: tuple[int, ...]
    wants_to_stop: bool
    keeps_up: bool
    own_commit: int
    """This node's commit index at arrival. The sender keeps up if its next report reaches it."""
    commit: int
    """The sender's commit index. Its disk may not have those entries yet."""
    previous_commit: int
    """The sender's commit index in its previous report."""


class Connectivity:
    """The latest report of each other member.

    In all methods, `connected` is the set of members to which this node has a connection.
    """

    def __init__(self, own: int, tick_ms: float) -> None:
        self.commit = 0
        """The commit index of this node; set by the loop."""
        self._own_node = own
        self._tick_ms = tick_ms
        self._reports: dict[int, _Report] = {}
        self._stop_requested_ms = -math.inf
        self._stopping_since_ms = -math.inf
        self._last_quorum_ms = -math.inf

    def record(self, frame: Introduce, now_ms: float) -> None:
        """Store what a member reports."""
        previous = self._recent_reports(now_ms).get(frame.sender)
        required_commit = previous.own_commit if previous else self.commit
        keeps_up = frame.commit >= required_commit
        self._reports[frame.sender] = _Report(
            heard_ms=now_ms,
            hears=frame.hears,
            wants_to_stop=frame.wants_to_stop,
            keeps_up=keeps_up,
            own_commit=self.commit,
            commit=frame.commit,
            previous_commit=previous.commit if previous else 0,
        )

    def reached_index(self, node: int) -> int:
        """Return an index that a member very likely has on its disk; 0 if that is unknown."""
        report = self._reports.get(node)
        return min(report.commit, report.previous_commit) if report else 0

    def hears(self, now_ms: float) -> tuple[int, ...]:
        """Return the members that this one has heard lately."""
        return tuple(sorted(self._recent_reports(now_ms)))

    def unlinked(
        self, members: Membership, leader: int, connected: Set[int], now_ms: float
    ) -> list[int]:
        """Return the live voters that lack a link to or from this node."""
        hearing = self._peers_heard_by_member(now_ms)
        live = {leader}.union(*hearing.values()).intersection(all_voters(members))
        return sorted(
            live - (_linked_nodes(hearing, self._own_node) & connected) - {self._own_node}
        )

    def successors(self, members: Membership, candidates: Set[int], now_ms: float) -> set[int]:
        """Return the other voters among `candidates` that are linked to a quorum of such voters."""
        others = set(all_voters(members)) & candidates - {self._own_node}
        hearing = self._peers_heard_by_member(now_ms)
        return {
            node for node in others if has_quorum(members, _linked_nodes(hearing, node) & others)
        }

    def request_stop(self, now_ms: float) -> None:
        """Begin or continue to tell the others that this member wants to stop."""
        if not self.wants_to_stop(now_ms):
            self._stopping_since_ms = now_ms
            self._last_quorum_ms = now_ms
        self._stop_requested_ms = now_ms

    def wants_to_stop(self, now_ms: float) -> bool:
        """Whether a stop was requested a moment ago."""
        return now_ms - self._stop_requested_ms < _STOP_REQUEST_TICKS * self._tick_ms

    def may_stop(self, members: Membership, connected: Set[int], now_ms: float) -> bool:
        """Whether the others keep a quorum without this member, or waiting would not help."""
        voters = set(all_voters(members))
        if not has_quorum(members, voters - {self._own_node}) or self._own_node not in voters:
            return True
        if now_ms - self._stopping_since_ms < _NOTICE_TICKS * self._tick_ms:
            return False
        live = self._recent_reports(now_ms)
        others = {node: live[node] for node in live.keys() & voters & connected}
        if not has_quorum(members, {self._own_node, *others}):
            return now_ms - self._last_quorum_ms >= _NO_QUORUM_TICKS * self._tick_ms
        self._last_quorum_ms = now_ms
        if all(report.wants_to_stop for report in others.values()):
            return True  # the whole cluster is being stopped
        # Of several that want to stop, the lowest number goes first.
        staying = {
            node
            for node, report in others.items()
            if report.keeps_up and not (report.wants_to_stop and node < self._own_node)
        }
        return bool(self.successors(members, staying, now_ms))

    def _recent_reports(self, now_ms: float) -> dict[int, _Report]:
        since_ms = now_ms - _SILENT_TICKS * self._tick_ms
        return {
            node: report
            for node, report in self._reports.copy().items()
            if report.heard_ms > since_ms
        }

    def _peers_heard_by_member(self, now_ms: float) -> dict[int, set[int]]:
        """Return whom each live member hears."""
        hearing = {node: set(report.hears) for node, report in self._recent_reports(now_ms).items()}
        return hearing | {self._own_node: set(hearing)}


def _linked_nodes(hearing: dict[int, set[int]], node: int) -> set[int]:
    """Return a node, and those that it hears and that hear it."""
    return {node} | {other for other in hearing.get(node, ()) if node in hearing.get(other, ())}
