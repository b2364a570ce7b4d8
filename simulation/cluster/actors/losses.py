"""Limits how many disks may be lost, so that the cluster can always recover.

An acknowledged write is safe, and the cluster can continue, while a majority of the voters keep
their disks. This is checked for every member list that may come into force next, because unfinished
changes may still be committed, and a leader notices a loss only after an election timeout.
"""

from collections.abc import Iterator, Sequence
from itertools import chain, combinations, product

from msgspec.structs import replace as replace_fields

from coord.raft.messages import Membership
from coord.raft.quorum import has_quorum
from coord.wal.watermark import WATERMARK_NAME
from simulation.cluster.checks.invariants import RaftChecks
from simulation.cluster.faults import Damage, FileDamage, Wipe
from simulation.cluster.machines.damage import copy_of, damage
from simulation.cluster.machines.member_host import MemberHost
from simulation.cluster.schedule import Schedule

_COPY_AGE_MS = 100.0


class Losses:
    """Carries out simulation.cluster.faults.Wipe and Damage within these limits."""

    def __init__(
        self, schedule: Schedule, hosts: Sequence[MemberHost], checks: RaftChecks, founders: int
    ) -> None:
        """Start without losses; the first `founders` hosts create the cluster."""
        self.wipes = 0
        self.damages = 0
        self.last_founders = 0
        """How often no initial member had a disk left."""
        self.leaving: set[int] = set()
        """Nodes that may be about to be removed."""
        self._schedule = schedule
        self._rng = schedule.stream("harm")
        self._hosts = hosts
        self._checks = checks
        self._founders = founders
        self._lost_early: set[int] = set()

    @property
    def is_whole(self) -> bool:
        """Whether every voter still has its disk."""
        nodes_with_disks = {host.holds for host in self._hosts}
        memberships = self._checks.lists_that_may_rule(nodes_with_disks)
        return all(self._intact_nodes.issuperset(members.voters) for members in memberships)

    @property
    def _intact_nodes(self) -> set[int]:
        """The nodes whose files are undamaged."""
        return {host.holds for host in self._hosts if not host.is_damaged}

    def strike(self, blow: Wipe, host: MemberHost) -> None:
        """Wipe a machine's disk and `blow.more` others, as far as the cluster can survive it."""
        index = self._hosts.index(host)
        candidates = [*self._hosts[index:], *self._hosts[:index]]
        remaining = 1 + blow.more
        for other_host in candidates:
            if (
                remaining
                and other_host.options is not None
                and other_host.holds
                and self._may_lose_disk(other_host)
            ):
                remaining -= 1
                self._wipe(other_host, blow.down_ms)
        if blow.power and remaining <= blow.more:  # at least one disk was wiped
            for other_host in self._hosts:
                other_host.crash()
                self._schedule.after(blow.down_ms, other_host.start)

    def strike_file(self, action: Damage, host: MemberHost) -> None:
        """Copy a folder, and a little later damage a file of the same running member."""
        neighbour = self._hosts[self._hosts.index(host) - 1]
        copy = copy_of((neighbour if action.harm is FileDamage.FOREIGN else host).machine.disk)
        process = host.process

        def strike() -> None:
            is_same = process is not None and host.process is process
            if (
                is_same
                and self._checks.committed
                and not host.is_damaged
                and self._may_lose_disk(host)
            ):
                self._damage(action, host, copy)

        self._schedule.after(_COPY_AGE_MS, strike)

    def _damage(self, action: Damage, host: MemberHost, copy: dict[str, bytes]) -> None:
        disk = host.machine.disk
        if host.full or WATERMARK_NAME not in disk.list():
            return
        host.keep_watermark()
        if not action.running_ms:
            host.crash()
        self.damages += 1
        host.is_damaged = True
        name = damage(disk, action.harm, self._rng, copy)
        self._schedule.note(f"{host.name}: {name} is {action.harm.value}")

        def restart() -> None:
            if host.is_damaged:
                host.crash()
                host.start()

        self._schedule.after(action.running_ms, restart)

    def _wipe(self, host: MemberHost, down_ms: float) -> None:
        self._schedule.note(f"{host.name} loses its disk")
        self.wipes += 1
        if not self._checks.committed:
            self._lost_early.add(host.id)
        host.wipe()
        founders = self._hosts[: self._founders]
        self.last_founders += host in founders and all(
            other_host.has_lost for other_host in founders
        )
        self._schedule.after(down_ms, host.start)

    def _may_lose_disk(self, host: MemberHost) -> bool:
        """Whether the others can form a quorum without this disk, in every possible list."""
        if not self._checks.committed:  # any of the first nodes may be in the initial list
            lost = self._lost_early | {host.id}
            return 2 * len(lost) < self._founders
        nodes_with_disks = {other_host.holds for other_host in self._hosts}
        survivors = self._intact_nodes - {host.holds}
        memberships = self._checks.lists_that_may_rule(nodes_with_disks)
        return all(
            has_quorum(later, survivors)
            for membership in memberships
            for later in self._possible_successors(membership)
        )

    def _possible_successors(self, members: Membership) -> Iterator[Membership]:
        """Yield a member list, and each that may follow before its leader notices the loss."""
        leaving = sorted(self.leaving.intersection(members.voters))
        for removed, promoted in product(_subsets(leaving), _subsets(members.learners)):
            voters = sorted({*members.voters, *promoted}.difference(removed))
            if voters:
                yield replace_fields(members, voters=tuple(voters))


def _subsets(nodes: Sequence[int]) -> Iterator[tuple[int, ...]]:
    return chain.from_iterable(combinations(nodes, size) for size in range(len(nodes) + 1))
