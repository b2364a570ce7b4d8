"""Checks new members, and counts changes of members."""

from collections import Counter
from collections.abc import Iterable

from coord.raft.membership import decode_membership
from coord.raft.messages import Entry, EntryKind, Membership
from simulation.cluster.checks.invariants import RaftChecks
from simulation.cluster.violation import Violation


class PromotionChecks:
    """Checks that no member votes before it has all entries that were committed when it joined."""

    def __init__(self, checks: RaftChecks) -> None:
        self._checks = checks
        self._committed = 0
        self._catch_up_index: dict[int, int] = {}
        self._seen: Membership | None = None

    def observe(self, members: Membership) -> None:
        """Check a node's member list after an iteration."""
        if members is not self._seen:
            self._seen = members
            for learner in members.learners:
                self._catch_up_index.setdefault(learner, self._committed)
            for voter in members.voters:
                required = self._catch_up_index.get(voter, 0)
                if self._checks.durable_on(voter) < required:
                    raise Violation(f"node {voter} votes and has not caught up with {required}")
                self._catch_up_index[voter] = 0  # others may still consider it a learner
        self._committed = self._checks.committed


def count_changes(first_list: Membership, log: Iterable[Entry]) -> Counter[str]:
    """Count added, removed and moved members, by name of the event.

    Args:
        first_list: the first members.
        log: the committed entries.
    """
    counts: Counter[str] = Counter()
    before = first_list
    for entry in log:
        if entry.kind is not EntryKind.CONFIG:
            continue
        after = decode_membership(entry.payload)
        assert after is not None
        counts.update(_differences(before, after))
        before = after
    return counts


def _differences(before: Membership, after: Membership) -> Iterable[str]:
    old = {member.name: member for member in before.directory}
    for member in after.directory:
        was = old.get(member.name)
        if member.node and (was is None or was.node != member.node):
            yield "joined"
        elif was is not None and was.node and not member.node:
            yield "replaced"
        elif was is not None and was.address != member.address:
            yield "moved"
        if member.node in after.voters and member.node in before.learners:
            yield "promoted"
    yield from ("removed" for name in old if name not in {m.name for m in after.directory})
