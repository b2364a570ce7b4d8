"""Does the simulator find mistakes in who belongs to a cluster? Each planted one must be noticed.

The worlds are drawn as in a campaign, but disks are lost and members change in all of them.
"""

import re
from typing import Any

import attrs
import pytest

import coord.node.data_folder.folder
import coord.node.membership.members
import coord.raft.leader
import coord.raft.quorum
import simulation.cluster.world
from coord.config import member_id
from coord.node.membership.bootstrap import Bootstrap
from coord.raft.membership import all_nodes
from coord.raft.messages import Member, Membership
from coord.wal.origin import Origin, read_origin, write_origin
from simulation.cluster.faults import draw_plan, draw_swarm
from simulation.cluster.machines.disk import SimulatedDisk
from simulation.cluster.machines.host import peer_address
from simulation.cluster.schedule import Schedule
from simulation.cluster.violation import Violation
from simulation.cluster.world import World
from tests.seeds import find_seed


def _failure(seed: int, character: dict[str, Any]) -> str:
    luck = Schedule(seed).stream("plan")
    swarm = attrs.evolve(draw_swarm(luck), fault_ms=4_000.0, snapshot_log_bytes=24 * 1024)
    swarm = attrs.evolve(swarm, **character)
    drift = (*swarm.drift, *[1.0] * swarm.machines)[: swarm.machines]
    swarm = attrs.evolve(swarm, drift=drift)
    try:
        World(seed, swarm).run(draw_plan(luck, swarm))
    except Violation as violation:
        return str(violation)
    return ""


_WIPES: dict[str, Any] = {"nodes": 3, "spares": 0, "wipes": 1.5, "changes": 0.0}
_CHANGES: dict[str, Any] = {"nodes": 3, "spares": 2, "wipes": 0.0, "changes": 3.0}


def _notices(said: str, seeds: int, character: dict[str, Any]) -> None:
    find_seed(range(seeds), lambda seed: re.search(said, _failure(seed, character)))


@pytest.fixture(autouse=True)
def _short_patience(monkeypatch: pytest.MonkeyPatch) -> None:
    """Clusters that a planted mistake has stopped are not waited for as long as others."""
    monkeypatch.setattr(simulation.cluster.world, "_SETTLE_MS", 10_000.0)


def test_nothing_is_noticed_where_nothing_is_planted() -> None:
    assert [_failure(seed, _WIPES) for seed in range(2)] == ["", ""]
    assert [_failure(seed, _CHANGES) for seed in range(2)] == ["", ""]


def test_an_empty_folder_that_starts_as_the_member_it_was_is_noticed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Numbers that follow from names, and no arrival: so it was in version 0.1.0."""
    members = tuple(Member(0, f"n{n}", peer_address(n)) for n in (1, 2, 3))

    def take(disk: SimulatedDisk, name: str, token: str, *_: object) -> Origin:
        origin = read_origin(disk)
        if origin is None:
            node = member_id(name, token)
            origin = Origin(node, name, token, 7, True, members, is_derived=True)
            write_origin(disk, origin)
        return origin

    monkeypatch.setattr(coord.node.data_folder.folder, "take_folder", take)
    _notices("recovered", 10, _WIPES)


def test_a_number_that_is_drawn_twice_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    wipe = SimulatedDisk.wipe

    def forget(self: SimulatedDisk) -> None:
        wipe(self)
        self._tokens = 0

    monkeypatch.setattr(SimulatedDisk, "wipe", forget)
    _notices("recovered", 10, _WIPES)


def test_a_cluster_made_by_a_majority_of_its_first_members_is_noticed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def found(self: Any) -> None:
        first = self._me.first_members
        knocks = [knock for knock in self._heard.values() if self._drawn.node in knock.heard]
        members = [Member(knock.sender, knock.name, knock.address) for knock in knocks]
        members.append(Member(self._drawn.node, self._me.name, self._me.address))
        members.sort(key=lambda member: member.name)
        if 2 * len(members) > len(first) and members[0].name == self._me.name:
            self._begin(self._draw(1, 2**62), True, tuple(members), self._drawn.lineage)

    monkeypatch.setattr(Bootstrap, "_found", found)
    _notices(".", 20, _WIPES)


@pytest.mark.campaign
def test_a_removed_member_that_still_counts_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    """The list goes into force when its entry is committed, not when it is appended."""

    def follow(self: Any) -> None:
        members = self._state.members
        nodes = {*all_nodes(members.current), *all_nodes(members.at(self._state.log.commit))}
        self._replication.set_followers(tuple(sorted(nodes)))

    commit_index = coord.raft.quorum.commit_index
    lists: list[Membership] = []

    def count_old(members: Membership, matches: dict[int, int]) -> int:
        if not lists or lists[-1] is not members:
            lists.append(members)
        old = lists[-2] if len(lists) > 1 and members.removed != lists[-2].removed else members
        return commit_index(old, matches)

    monkeypatch.setattr(coord.raft.leader.Leader, "_follow_members", follow)
    monkeypatch.setattr(coord.raft.quorum, "commit_index", count_old)
    _notices("durable only on", 20, _CHANGES)


def test_a_learner_that_counts_for_the_quorum_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    commit_index = coord.raft.quorum.commit_index

    def count_all(members: Membership, matches: dict[int, int]) -> int:
        return commit_index(Membership(all_nodes(members)), matches)

    monkeypatch.setattr(coord.raft.quorum, "commit_index", count_all)
    _notices("durable only on", 20, _CHANGES)


@pytest.mark.campaign
def test_promotion_of_a_lagging_member_is_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(coord.node.membership.members.Members, "_has_caught_up", lambda *_: True)
    monkeypatch.setattr(coord.raft.leader, "is_caught_up", lambda *_: True)
    # Few new members take long enough to catch up, so many must join over a bad network.
    bad = {"changes": 8.0, "loss": 0.25, "delay_mean_ms": 25.0, "fault_ms": 8_000.0}
    _notices("has not caught up", 50, _CHANGES | bad)
