"""What the statuses of several nodes tell about their cluster.

Nodes that belong to another cluster may use the same names or addresses. This happens if a cluster
is created again while some of its old members are running or keep their folders.
"""

from collections import Counter
from collections.abc import Iterator, Mapping

from attrs import frozen

from coord.protocol.requests import MembersReply, MemberState, StatusReply

_FRESH_MS = 30_000  # running nodes identify themselves every few seconds


@frozen
class ForeignNode:
    """A node that looks like a member, or considers itself one."""

    name: str
    address: str
    """Its client address, or its peer address if only members have heard from it."""
    cluster: int
    own_cluster: int

    def __str__(self) -> str:
        """Return a description for messages."""
        where = f"{self.name} at {self.address}" if self.address else self.name
        ids = f"its id is {self.cluster:x}, not {self.own_cluster:x}"
        return f"{where} belongs to another cluster: {ids}"


def own_cluster(answers: Mapping[str, StatusReply]) -> int:
    """Return the cluster id of most answers; the first one in a tie; 0 without answers."""
    counts = Counter(answer.cluster for _, answer in sorted(answers.items()))
    return max(counts, key=counts.__getitem__, default=0)


def foreigners(answers: Mapping[str, StatusReply]) -> Iterator[ForeignNode]:
    """Yield the nodes of other clusters: those that answered, and those that contacted members.

    Args:
        answers: of nodes, by client address.
    """
    own = own_cluster(answers)
    seen = set()
    for address, answer in sorted(answers.items()):
        if answer.cluster != own:
            seen.add((answer.name, answer.cluster))
            yield ForeignNode(answer.name, address, answer.cluster, own)
    for _, answer in sorted(answers.items()):
        for caller in answer.callers if answer.cluster == own else ():
            is_new = (caller.name, caller.cluster) not in seen
            if caller.cluster and caller.ago_ms < _FRESH_MS and is_new:
                seen.add((caller.name, caller.cluster))
                yield ForeignNode(caller.name, caller.peer, caller.cluster, own)


def reported_members(answers: Mapping[str, StatusReply]) -> MembersReply:
    """Return the members as those that answer know them, for when the leader cannot be asked.

    `behind` is -1 for members that do not answer, and `silent_ms` the time since any other member
    has heard them; -1 if none has, or all are of older versions.

    Args:
        answers: of nodes, by client address; at least one.
    """
    own = own_cluster(answers)
    ours = {answer.node: answer for answer in answers.values() if answer.cluster == own}
    newest = max(ours.values(), key=lambda answer: (answer.term, answer.applied_index))
    commit = max(answer.commit_index for answer in ours.values())
    states = []
    for member in sorted(newest.members, key=lambda member: member.name):
        node = member.node
        answer = ours.get(member.node)
        silences_ms = [peer.silent_ms for status in ours.values() for peer in status.peers
                 if peer.node == node and peer.silent_ms >= 0]  # fmt: skip
        states.append(
            MemberState(
                node, member.name, member.peer, member.client,
                "leader" if node == newest.leader else "voter" if member.voter else "learner",
                behind=-1 if answer is None else commit - answer.applied_index,
                silent_ms=min(silences_ms, default=-1),
                version="" if answer is None else answer.version,
            )
        )  # fmt: skip
    return MembersReply(own, tuple(states))
