"""Checks the invariants of Raft at every step, from outside the core.

It uses only the public properties of the core, the writes to disk, the confirmations of the disk,
the messages sent, and the member lists in the log. Invariants have the names of figure 3.2 in
Ongaro's dissertation, if listed there.

A node is one data folder: a process that restarts with the same number must have the same data. A
node whose disk was replaced keeps its last known state here.
"""

from bisect import bisect_left
from collections.abc import Container, Sequence
from typing import Protocol

import attrs

from coord.node.peers import NodeFrame, PeerFrame
from coord.raft.membership import decode_membership
from coord.raft.messages import (
    AppendReply,
    EntriesRead,
    Entry,
    EntryKind,
    HardState,
    Membership,
    PreVote,
    PreVoteReply,
    Role,
    SnapshotMeta,
    SnapshotReply,
    Vote,
    VoteReply,
    Write,
)
from coord.raft.quorum import has_quorum
from coord.wal.interfaces import Recovered
from simulation.cluster.checks.log_image import EMPTY, LogImage
from simulation.cluster.violation import Violation


class CoreView(Protocol):
    """The public properties of a Raft core."""

    @property
    def role(self) -> Role:
        """Its role in the current term."""
        ...

    @property
    def term(self) -> int:
        """The current term."""
        ...

    @property
    def commit(self) -> int:
        """The commit index it knows."""
        ...

    @property
    def first_index(self) -> int:
        """The first index it has in memory."""
        ...

    @property
    def last_index(self) -> int:
        """The last index of its log."""
        ...


@attrs.define
class _Install:
    """A received snapshot that is being written to disk."""

    meta: SnapshotMeta
    keep_suffix: bool


@attrs.frozen
class _List:
    """A member list, and the entry or snapshot that put it in force."""

    index: int
    term: int
    members: Membership


@attrs.define
class _Member:
    """A node as observed from outside, across restarts."""

    lists: list[_List]
    """The member lists in its log, beginning with that of the base."""
    was_in_force: Membership
    """The list in force when its last iteration ended."""
    log: LogImage = attrs.field(factory=LogImage)
    hard: HardState = attrs.field(factory=HardState)
    durable: LogImage = attrs.field(factory=LogImage)
    durable_hard: HardState = attrs.field(factory=HardState)
    pending: list[Write | _Install] = attrs.field(factory=list)
    commit: int = 0
    term: int = 0
    role: Role = Role.FOLLOWER

    @property
    def in_force(self) -> Membership:
        """The list in force: the last one in its log, committed or not."""
        return self.lists[-1].members

    def before(self, term: int) -> Membership:
        """The list that was in force when it became a candidate for `term`."""
        return next(
            member_list.members for member_list in reversed(self.lists) if member_list.term < term
        )

    def follow(self, entries: Sequence[Entry]) -> None:
        """Replace the lists from the first of `entries` on by those in `entries`."""
        while entries and len(self.lists) > 1 and self.lists[-1].index >= entries[0].index:
            self.lists.pop()
        for entry in entries:
            if entry.kind is EntryKind.CONFIG:
                members = decode_membership(entry.payload)
                assert members is not None
                self.lists.append(_List(entry.index, entry.term, members))


class RaftChecks:
    """The checks, over all nodes and the whole run."""

    def __init__(self) -> None:
        self.truncations = 0
        self.installs = 0
        self.saves = 0
        self.old_entries = 0
        self._forget_cluster()

    def _forget_cluster(self) -> None:
        self._members: dict[int, _Member] = {}
        self._leaders: dict[int, int] = {}
        self._votes: dict[tuple[int, int], set[int]] = {}
        # The last committed member list.
        self._ruling: _List | None = None
        self.first_list = Membership(())
        """The first members of the cluster."""
        # Hashes of the log up to an entry: by (index, term), and for committed entries by index.
        self._prefixes: dict[tuple[int, int], int] = {}
        self._committed = {0: EMPTY}
        # The term in which each entry was committed, counted from the base.
        self._committed_in: list[int] = [0]
        self._states: dict[int, int | bytes] = {}
        self.log: list[Entry] = []
        """Every committed entry, from index 1 or from the last restore."""
        self._base = SnapshotMeta(0, 0, self.first_list)
        self._is_restoring = False

    def expect_restore(self) -> None:
        """Forget the cluster: the next node starts a new one, from its snapshot."""
        self._forget_cluster()
        self._is_restoring = True

    @property
    def committed(self) -> int:
        """The highest commit index of any node."""
        return self._base.index + len(self.log)

    @property
    def leaders(self) -> int:
        """The number of terms with a leader."""
        return len(self._leaders)

    def durable_on(self, node: int) -> int:
        """Return the index up to which a node's log is known to be durable; 0 without a log."""
        return self._members[node].durable.last if node in self._members else 0

    def lists_that_may_rule(self, nodes: Container[int]) -> list[Membership]:
        """Return the last committed member list, and later ones in the logs of `nodes`.

        Args:
            nodes: the nodes whose log can still win.
        """
        if self._ruling is None:
            return []
        later = [
            member_list.members
            for node, member in self._members.items()
            if node in nodes
            for member_list in member.lists
            if member_list.index > self.committed
        ]
        return [self._ruling.members, *later]

    # --- at the disk ------------------------------------------------------------------------

    def write_asked(self, node: int, write: Write, core: CoreView | None) -> None:
        """Check a `write` that a node passes to its disk."""
        member = self._members[node]
        member.pending.append(write)
        if write.hard_state is not None:
            self._check_hard_state(node, member.hard, write.hard_state)
            member.hard = write.hard_state
        if not write.entries:
            return
        first = write.entries[0].index
        if first <= member.log.last:
            self._check_truncation(node, member, write.entries, core)
        if first > member.log.last + 1:
            raise Violation(f"node {node}: gap in log: {first} after {member.log.last}")
        for entry, prefix in zip(
            write.entries, member.log.replace_from(write.entries), strict=True
        ):
            known = self._prefixes.setdefault((entry.index, entry.term), prefix)
            if known != prefix:
                raise Violation(f"log matching: node {node} at {entry.index} term {entry.term}")
        member.follow(write.entries)

    def _check_hard_state(self, node: int, old: HardState, new: HardState) -> None:
        if new.term < old.term:
            raise Violation(f"node {node}: term went from {old.term} to {new.term}")
        if new.term == old.term and old.vote and new.vote != old.vote:
            raise Violation(f"node {node}: vote in {old.term} went from {old.vote} to {new.vote}")

    def _check_truncation(
        self, node: int, member: _Member, entries: Sequence[Entry], core: CoreView | None
    ) -> None:
        self.truncations += 1
        first = entries[0].index
        if member.role is Role.LEADER and core is not None and core.term == member.term:
            raise Violation(f"leader append-only: node {node} rewrites {first}")
        if first <= member.commit:
            raise Violation(f"node {node}: truncates at {first}, committed {member.commit}")
        if first <= self.committed and member.log.hash_at(first) == self._committed[first]:
            raise Violation(f"node {node}: drops entry {first}, which the cluster has committed")

    def entries_read(self, node: int, read: EntriesRead) -> None:
        """Check that a node has read only committed entries from its disk, without a gap."""
        if not read.prev_term:
            return
        self.old_entries += len(read.entries)
        member = self._members[node]
        for index, entry in enumerate(read.entries, read.prev_index + 1):
            # A commit of the running iteration is not in `log` yet.
            is_known = index <= self.committed
            known = (
                self.log[index - self._base.index - 1] if is_known else member.log.entry_at(index)
            )
            if entry != known:
                raise Violation(f"node {node} sends a replaced entry at {index}: {entry}")

    def install_asked(self, node: int, meta: SnapshotMeta, keep_suffix: bool) -> None:
        """Check the last chunk of a received snapshot that a node passes to its disk."""
        self._members[node].pending.append(_Install(meta, keep_suffix))

    def write_done(self, node: int, ticket: int) -> None:
        """Record that all writes of `node` up to `ticket` are durable."""
        member = self._members[node]
        kept: list[Write | _Install] = []
        for asked in member.pending:
            if isinstance(asked, Write) and asked.ticket <= ticket:
                self._make_durable(member, asked)
            else:
                kept.append(asked)
        member.pending = kept

    def _make_durable(self, member: _Member, write: Write) -> None:
        if write.hard_state is not None:
            member.durable_hard = write.hard_state
        entries = [entry for entry in write.entries if entry.index > member.durable.base]
        member.durable.replace_from(entries)

    def install_done(self, node: int, meta: SnapshotMeta, accepted: bool) -> None:
        """Record that a received snapshot of `node` is durable, or was refused."""
        member = self._members[node]
        installs = (a for a in member.pending if isinstance(a, _Install) and a.meta == meta)
        if (asked := next(installs, None)) is None:
            if accepted:
                raise Violation(f"node {node}: installs snapshot {meta.index} without its end")
            return  # a full disk refuses any chunk, not only the last
        member.pending.remove(asked)
        if not accepted:
            return
        self.installs += 1
        prefix = self._snapshot_prefix(node, meta)
        member.log.restart_at(meta.index, prefix, keep_suffix=asked.keep_suffix)
        member.durable.restart_at(meta.index, prefix, keep_suffix=asked.keep_suffix)
        later = [
            member_list
            for member_list in member.lists
            if member_list.index > meta.index and asked.keep_suffix
        ]
        member.lists = [_List(meta.index, meta.term, meta.membership), *later]

    def _snapshot_prefix(self, node: int, meta: SnapshotMeta) -> int:
        if meta.index > self.committed:
            raise Violation(f"node {node}: snapshot to {meta.index} of {self.committed} committed")
        place = meta.index - self._base.index
        if place and self.log[place - 1].term != meta.term:
            raise Violation(f"node {node}: snapshot at {meta.index} says term {meta.term}")
        return self._committed[meta.index]

    # --- across a restart -------------------------------------------------------------------

    def restarted(self, node: int, recovered: Recovered, first_list: Membership) -> None:
        """Check the data of a restarted node: it must include everything that was durable.

        Args:
            node: its number; a new one must have no data but that of a restore.
            recovered: the data found on its disk.
            first_list: the voters before the first entry, if known.
        """
        base = _List(0, 0, first_list)
        self.first_list = first_list if first_list.voters else self.first_list
        if self._is_restoring and recovered.snapshot is not None:
            self._is_restoring = False
            self._base = recovered.snapshot
            self._committed = {self._base.index: EMPTY}
        if node not in self._members:
            durable = LogImage(self._base.index)
            hard = HardState(self._base.term)
            self._members[node] = _Member([base], first_list, durable=durable, durable_hard=hard)
        member = self._members[node]
        hard = recovered.hard_state
        allowed = [member.durable_hard]
        allowed += [w.hard_state for w in member.pending if isinstance(w, Write) and w.hard_state]
        if (hard.term, hard.vote) not in {(h.term, h.vote) for h in allowed}:
            raise Violation(f"node {node}: recovered {hard}, expected one of {allowed}")
        image = LogImage()
        if recovered.snapshot is not None:
            meta = recovered.snapshot
            image.restart_at(meta.index, self._snapshot_prefix(node, meta), keep_suffix=False)
        if recovered.entries and recovered.entries[0].index > image.base + 1:
            raise Violation(f"node {node}: gap between snapshot {image.base} and log")
        image.replace_from(entry for entry in recovered.entries if entry.index > image.base)
        if (image.last, image.last_hash) not in self._possible_ends(member):
            raise Violation(
                f"node {node}: recovered a log to {image.last}; durable was {member.durable.last}"
            )
        if recovered.snapshot is not None:
            base = _List(meta.index, meta.term, meta.membership)
        member.lists = [base]
        member.follow([entry for entry in recovered.entries if entry.index > image.base])
        member.log = image
        member.durable = image.copy()
        member.hard = member.durable_hard = hard
        member.pending.clear()
        member.commit = image.base
        member.role = Role.FOLLOWER
        member.term = hard.term
        member.was_in_force = member.in_force

    def rolled_back(self, node: int, last_index: int) -> None:
        """Record that an older copy of a disk was restored, with the log up to `last_index`."""
        durable = self._members[node].durable
        entries = [durable.entry_at(index) for index in range(durable.base + 1, last_index + 1)]
        older = LogImage(durable.base, durable.hash_at(durable.base) or EMPTY)
        older.replace_from([entry for entry in entries if entry is not None])
        self._members[node].durable = older

    def _possible_ends(self, member: _Member) -> set[tuple[int, int]]:
        """Every (last index, prefix hash) that the disk may have after a crash."""
        image = member.durable.copy()
        ends = {(image.last, image.last_hash)}
        for asked in member.pending:
            if isinstance(asked, _Install):
                prefix = self._committed[asked.meta.index]
                image.restart_at(asked.meta.index, prefix, keep_suffix=asked.keep_suffix)
                ends.add((image.last, image.last_hash))
                continue
            for entry in asked.entries:
                if entry.index > image.base:
                    image.replace_from((entry,))
                    ends.add((image.last, image.last_hash))
        return ends

    # --- at the wire ------------------------------------------------------------------------

    def sent(self, node: int, frame: PeerFrame) -> None:
        """Check that everything promised by a message to a peer is already durable."""
        kind = type(frame)
        if kind is PreVote or kind is PreVoteReply or isinstance(frame, NodeFrame):
            return
        if node not in self._members:
            raise Violation(f"node {node} has no log yet and takes part: {frame}")
        member = self._members[node]
        hard = member.durable_hard
        if isinstance(frame, VoteReply) and frame.granted:
            self._must(node, hard.term == frame.term and hard.vote == frame.to, "vote", frame)
            self.voted(node, frame.term, frame.to)
        elif isinstance(frame, Vote):
            self._must(node, hard.term == frame.term and hard.vote == node, "own vote", frame)
        elif isinstance(frame, AppendReply) and not frame.rejected:
            self._must(node, hard.term >= frame.term, "term", frame)
            self._must(node, member.durable.last >= frame.match, "match", frame)
            self._must_agree(node, member, frame.match)
        elif isinstance(frame, SnapshotReply) and frame.done:
            self._must(node, member.durable.last >= frame.index, "snapshot", frame)

    def voted(self, node: int, term: int, candidate: int) -> None:
        """Check a granted vote."""
        self._votes.setdefault((term, candidate), set()).add(node)

    @staticmethod
    def _must(node: int, holds: bool, promise: str, frame: PeerFrame) -> None:
        if not holds:
            raise Violation(f"node {node} promised a {promise} that is not durable: {frame}")

    @staticmethod
    def _must_agree(node: int, member: _Member, match: int) -> None:
        if match >= member.durable.base and member.durable.hash_at(match) != member.log.hash_at(
            match
        ):
            raise Violation(f"node {node} promised match {match}; its disk holds another entry")

    # --- after a turn -----------------------------------------------------------------------

    def turned(self, node: int, core: CoreView) -> None:
        """Check a node after an iteration."""
        member = self._members[node]
        term = core.term
        role = core.role
        commit = core.commit
        if term < member.term:
            raise Violation(f"node {node}: term went from {member.term} to {term}")
        if commit < member.commit:
            raise Violation(f"node {node}: commit went from {member.commit} to {commit}")
        if core.last_index != member.log.last:
            raise Violation(f"node {node}: log ends at {core.last_index}, disk {member.log.last}")
        if commit > member.commit:
            self._check_commit(node, member, commit, term)
        if (role is not member.role or term > member.term) and role is Role.LEADER:
            self._check_leader(node, member, term)
        member.term = term
        member.role = role
        member.commit = commit
        member.was_in_force = member.in_force

    def applied(self, node: int, index: int, state: int | bytes) -> None:
        """Check that all nodes have the same state after applying entries up to `index`."""
        known = self._states.setdefault(index, state)
        if known != state:
            raise Violation(f"state machine safety: node {node} has another state at {index}")

    def crashed(self, node: int, core: CoreView) -> None:
        """Record the end of a node's process, possibly during an iteration.

        Entries that a leader considered committed count, because it may have reported them. For
        other nodes, it is unknown whether the last write reached the disk.
        """
        member = self._members[node]
        if core.role is Role.LEADER:
            commit = min(core.commit, member.log.last)
            if commit > member.commit:
                self._check_commit(node, member, commit, core.term)
        member.role = Role.FOLLOWER

    def _check_leader(self, node: int, member: _Member, term: int) -> None:
        other = self._leaders.setdefault(term, node)
        if other != node:
            raise Violation(f"election safety: {other} and {node} lead term {term}")
        voted = {node, *self._votes.get((term, node), ())}
        if not has_quorum(member.before(term), voted):
            raise Violation(
                f"election: only {sorted(voted)} voted for {node} of {member.before(term)}"
            )
        # A late vote may arrive after later terms have committed more entries; these do not count.
        required_index = bisect_left(self._committed_in, term) - 1 + self._base.index
        if (
            member.log.base < required_index
            and member.log.hash_at(required_index) != self._committed[required_index]
        ):
            raise Violation(f"leader completeness: node {node}, term {term}, at {required_index}")

    def _check_commit(self, node: int, member: _Member, commit: int, term: int) -> None:
        if commit > member.log.last:
            raise Violation(f"node {node}: commit {commit} beyond log {member.log.last}")
        for index in range(max(member.commit, member.log.base) + 1, commit + 1):
            prefix_hash = member.log.hash_at(index)
            assert prefix_hash is not None
            if index <= self.committed:
                if prefix_hash != self._committed[index]:
                    raise Violation(f"state machine safety: node {node} differs at {index}")
                continue
            entry = member.log.entry_at(index)
            assert entry is not None
            self._check_quorum(node, member, index, prefix_hash)
            self._committed[index] = prefix_hash
            self._committed_in.append(max(term, self._committed_in[-1]))
            self.log.append(entry)
            self._ruling = next(
                member_list for member_list in reversed(member.lists) if member_list.index <= index
            )

    def _check_quorum(self, node: int, leader: _Member, index: int, held: int) -> None:
        holders = [
            other
            for other, member in self._members.items()
            if member.durable.base >= index or member.durable.hash_at(index) == held
        ]
        # In one iteration, a node may first commit and then append the next member list.
        if not any(
            has_quorum(membership, holders) for membership in (leader.in_force, leader.was_in_force)
        ):
            raise Violation(
                f"node {node} commits {index}, durable only on {holders} of {leader.in_force}"
            )
