"""Finds broken links and network partitions from the members' own reports.

Each member sends a heartbeat every second, and reports whose it *hears*. So an unreachable member
is known to be running if another one hears it. Pure functions.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence

from attrs import frozen

from coord.durations import span_text
from coord.protocol.requests import MemberState, MemberStatus, PeerStatus, StatusReply

SILENT_MS = 5_000
_CLOSING_MS = 100  # last messages can be read after the end of the connection is noticed


@frozen
class Link:
    """A broken link between two running members.

    Attributes:
        one: the node that does not hear the other.
        other: the other one.
        is_one_way: whether the other one still hears the first.
        silent_ms: for how long nothing was heard; -1: never.
        fault: why one of them cannot connect, if known.
    """

    one: int
    other: int
    is_one_way: bool
    silent_ms: int
    fault: str = ""


class Links:
    """The links between the members of one cluster.

    Attributes:
        members: the members by node.
        rows: for each answering node, the status of its peers; older versions report none.
        alive: the nodes that answer this machine, or are heard by another member.
        endings: by node, why a member has exited and how to fix that, if it told the others.
        broken: the links between live members on which at least one does not hear the other.
        groups: the sets of live members that are connected, directly or indirectly; the leader's
            group first.
    """

    def __init__(self, statuses: Sequence[StatusReply], listed: Sequence[MemberState] = ()) -> None:
        """Find the links.

        Args:
            statuses: the members that answer, all of one cluster.
            listed: the members as known to the leader, if it answers.
        """
        newest = max(statuses, key=lambda status: status.applied_index, default=None)
        reported = newest.members if newest is not None else ()
        self.members: dict[int, MemberStatus] = {member.node: member for member in reported}
        self.rows: dict[int, Mapping[int, PeerStatus]] = {
            status.node: {peer.node: peer for peer in status.peers}
            for status in statuses
            if status.peers
        }
        self._is_settled = {status.node: status.standing_ms >= SILENT_MS for status in statuses}
        self.alive = {status.node for status in statuses}
        self.alive |= {
            node for row in self.rows.values() for node, peer in row.items() if _is_reachable(peer)
        }
        if not self.rows:
            self.alive |= {
                state.node
                for state in listed
                if not state.client and 0 <= state.silent_ms < SILENT_MS
            }
        self.endings = {
            node: peer.ending
            for row in self.rows.values()
            for node, peer in row.items()
            if peer.ending and node not in self.alive
        }
        self.broken = list(self._find_broken())
        leaders = [(status.term, status.leader) for status in statuses if status.leader]
        self.leader = max(leaders, default=(0, 0))[1]
        self.groups = self._find_groups()

    def name(self, node: int) -> str:
        """Return the name of a member."""
        member = self.members.get(node)
        return (member.name if member else "") or f"{node:x}"

    def hearers(self, node: int) -> list[str]:
        """Return the names of the members that hear a node."""
        rows = self.rows.items()
        return [
            self.name(observer)
            for observer, row in rows
            if node in row and _is_reachable(row[node])
        ]

    def describe(self, node: int) -> str:
        """Return what is known of a member that does not answer: "n1 leads, and n2 hears it"."""
        name = self.name(node)
        hearers = self.hearers(node)
        silent_ms = self.silent_ms(node)
        if node in self.endings:
            ago = f" {span_text(silent_ms)} ago" if silent_ms and silent_ms > 0 else ""
            return f"{name} ended{ago}: {self.endings[node]}"
        hears = (
            f"{joined(hearers)} {'hears' if len(hearers) == 1 else 'hear'} it" if hearers else ""
        )
        if node == self.leader:
            return f"{name} leads" + (f", and {hears}" if hears else "")
        if hears:
            return f"{name} is running, because {hears}"
        if silent_ms is None:
            return f"this is {name}"
        since = "never" if silent_ms < 0 else f"{span_text(silent_ms)} ago"
        return f"last contact between {name} and the other members: {since}"

    def silent_ms(self, node: int) -> int | None:
        """Return how long ago another member heard this one; -1 for never, None if unknown."""
        reported = [row[node].silent_ms for row in self.rows.values() if node in row]
        silences_ms = [silence_ms for silence_ms in reported if silence_ms >= 0]
        return min(silences_ms, default=-1) if reported else None

    def can_lead_without(self, lost: int) -> bool:
        """Whether some voter would still hear a majority if a member stopped."""
        voters = {node for node, member in self.members.items() if member.voter}
        survivors = (voters & self.alive) - {lost}
        cut = {(link.one, link.other) for link in self.broken}
        cut |= {(other, node) for node, other in cut}
        reachable_counts = (
            sum((node, other) not in cut for other in survivors) for node in survivors
        )
        return max(reachable_counts, default=0) > len(voters) // 2

    def _find_broken(self) -> Iterator[Link]:
        nodes = sorted(self.alive & self.members.keys())
        for index, node in enumerate(nodes):
            for other in nodes[index + 1 :]:
                forward = self._peer(node, other)
                backward = self._peer(other, node)
                silent_directions = [
                    (receiver, sender, peer)
                    for receiver, sender, peer in ((node, other, forward), (other, node, backward))
                    if peer is not None and not _is_reachable(peer)
                ]
                if silent_directions:
                    receiver_node, sender_node, peer = silent_directions[0]
                    faults = [peer.fault for peer in (forward, backward) if peer and peer.fault]
                    is_one_way = (
                        len(silent_directions) == 1 and forward is not None and backward is not None
                    )
                    fault = faults[0] if faults else ""
                    yield Link(receiver_node, sender_node, is_one_way, peer.silent_ms, fault)

    def _peer(self, node: int, other: int) -> PeerStatus | None:
        """Return what one member says of another; None if it says nothing, or just started."""
        peer = self.rows.get(node, {}).get(other)
        if peer is not None and peer.silent_ms < 0 and not self._is_settled[node]:
            return None
        return peer

    def _find_groups(self) -> list[set[int]]:
        cut = {frozenset((link.one, link.other)) for link in self.broken}
        ungrouped = self.alive & self.members.keys()
        groups = []
        while ungrouped:
            group = set[int]()
            frontier = {min(ungrouped)}
            while frontier:
                group |= frontier
                frontier = {
                    other
                    for other in ungrouped - group
                    if any(frozenset((node, other)) not in cut for node in frontier)
                }
            ungrouped = ungrouped - group
            groups.append(group)
        return sorted(groups, key=lambda group: (self.leader not in group, -len(group)))


def _is_reachable(peer: PeerStatus) -> bool:
    # A killed member was heard a moment ago, but not since its connection was closed.
    is_gone = peer.connected is False and 0 <= peer.since_ms <= peer.silent_ms + _CLOSING_MS
    return 0 <= peer.silent_ms < SILENT_MS and not peer.ending and not is_gone


def joined(names: Iterable[str]) -> str:
    """Return "n1, n2 and n3"."""
    *others, last = sorted(names)
    return f"{', '.join(others)} and {last}" if others else last
