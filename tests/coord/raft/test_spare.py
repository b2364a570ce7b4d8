"""Members that get no entries, and those that let others lead."""

from random import Random

from coord.protocol.ids import NodeId
from coord.raft.messages import (
    AppendReply,
    DeferCampaign,
    Heartbeat,
    Membership,
    PauseReplication,
    PreVote,
    ProposeMembership,
    ReadIndex,
    ReadIndexReply,
    Role,
    TimeoutNow,
    Transfer,
)
from simulation.cluster.harness.cores import CoreGroup
from simulation.cluster.harness.lone_core import ELECTION_TICKS, LoneCore


def _sparing() -> CoreGroup:
    """Node 1 leads and spares node 3."""
    group = CoreGroup()
    group.elect(1)
    group.step(1, PauseReplication(frozenset({3})))
    return group


def test_a_spared_follower_gets_heartbeats_only_and_the_others_commit() -> None:
    group = _sparing()
    last = group.cores[3].last_index
    group.propose(1, b"a")
    sent = [type(message) for message in group.network if message.to == 3]
    assert sent == []
    group.run(40)
    assert group.cores[1].commit == group.cores[2].commit == last + 1
    assert group.cores[3].last_index == last
    assert group.leaders == [1]


def test_a_follower_no_longer_spared_catches_up_by_itself() -> None:
    group = _sparing()
    for number in range(5):
        group.propose(1, b"%d" % number)
        group.run(1)
    group.step(1, PauseReplication(frozenset()))
    group.run(40)
    group.check_converged()


def test_a_follower_spared_for_long_gets_a_snapshot_afterwards() -> None:
    group = _sparing()
    for number in range(5):
        group.propose(1, b"%d" % number)
        group.run(1)
    group.compact(1)
    group.run(40)
    assert group.checks.installs == 0
    group.step(1, PauseReplication(frozenset()))
    group.run(80)
    group.check_converged()
    assert group.checks.installs == 1


def test_a_snapshot_under_way_is_given_up_for_a_follower_to_spare() -> None:
    group = CoreGroup()
    group.elect(1)
    group.isolate(3)
    for number in range(5):
        group.propose(1, b"%d" % number)
        group.run(1)
    group.compact(1)
    group.heal()
    while not any(progress.transfer for progress in group.cores[1].followers):
        for node in group.nodes:
            group.tick(node)
        while group.network:
            group.deliver()
    group.step(1, PauseReplication(frozenset({3})))
    group.run(80)
    assert group.checks.installs == 0
    group.step(1, PauseReplication(frozenset()))
    group.run(80)
    group.check_converged()


def test_a_spared_follower_counts_where_it_is_needed_after_all() -> None:
    group = _sparing()
    group.isolate(2)
    group.propose(1, b"a")
    group.run(10)
    assert group.cores[1].commit < group.cores[1].last_index
    group.step(1, PauseReplication(frozenset()))
    group.run(40)
    assert group.cores[1].commit == group.cores[1].last_index


def test_a_spared_follower_cannot_get_the_leadership_nor_a_read_index() -> None:
    lone = LoneCore()
    lone.lead()
    lone.write()
    for sender in (2, 3):
        lone.receive(AppendReply, 0, 1, sender=sender)
    lone.step(PauseReplication(frozenset({3})))
    assert lone.step(Transfer(NodeId(3))).messages == ()
    assert [type(m) for m in lone.step(Transfer(NodeId(0))).messages] == [TimeoutNow]
    assert lone.core.transferee == 2
    (refused,) = lone.receive(ReadIndex, 9, sender=3).messages
    assert isinstance(refused, ReadIndexReply)
    assert refused.index == 0


def test_a_list_that_needs_a_spared_member_is_refused() -> None:
    group = _sparing()
    group.run(40)
    proposed = group.step(1, ProposeMembership(Membership((1, 3), (2,)))).proposed
    assert proposed is not None
    assert proposed.first_index == 0


def test_deferring_node_forgets_its_leader_and_campaigns_two_timeouts_later() -> None:
    lone = LoneCore()
    lone.receive(Heartbeat, 0, 0, term=1)
    lone.write()
    lone.step(DeferCampaign(True))
    lone.tick(ELECTION_TICKS)
    assert (lone.core.role, lone.core.leader) == (Role.FOLLOWER, 0)
    assert not any(isinstance(sent, PreVote) for sent in lone.tick(2 * ELECTION_TICKS - 1))
    assert [type(sent) for sent in lone.tick()] == [PreVote, PreVote]


def test_other_nodes_are_elected_before_one_that_defers_its_campaign() -> None:
    for seed in range(1, 20):
        group = CoreGroup(3, draw=Random(seed).randint)
        group.elect(1)
        group.step(2, DeferCampaign(True))
        group.isolate(1)
        group.run(200, (2, 3))
        assert 3 in group.leaders
