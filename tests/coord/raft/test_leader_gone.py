"""A follower stands early if its leader's process is gone, and only then."""

import pytest

from coord.raft.messages import (
    DeferCampaign,
    Heartbeat,
    PeersChanged,
    PreVote,
    PreVoteReply,
    Role,
)
from simulation.cluster.harness.lone_core import ELECTION_TICKS, LoneCore

MISSED_TICKS = 4  # a heartbeat is due after 2


def following(voters=(1, 2, 3)):
    """Node 1, which has just heard its leader, node 2."""
    lone = LoneCore(voters, log=[1, 1], term=1)
    lone.receive(Heartbeat, 0, 0)
    return lone


def report(lone, connected=(3,), gone=(2,)):
    lone.step(PeersChanged(frozenset(connected), frozenset(gone)))


def standing_early():
    lone = following()
    report(lone)
    lone.tick(MISSED_TICKS)
    return lone


def test_it_stands_once_a_gone_leader_has_missed_a_heartbeat():
    lone = following()
    report(lone)
    assert lone.tick(MISSED_TICKS - 1) == []
    assert {type(message) for message in lone.tick()} == {PreVote}
    assert (lone.core.leader, lone.core.term) == (0, 1)


@pytest.mark.parametrize(("connected", "gone"), [((3,), ()), ((2,), (3,)), ((), (2, 3))])
def test_other_losses_wait_for_the_timeout(connected, gone):
    lone = following()
    report(lone, connected, gone)
    assert lone.tick(ELECTION_TICKS - 1) == []


def test_a_leader_that_is_heard_is_not_gone():
    lone = following()
    report(lone)
    for _ in range(ELECTION_TICKS):
        assert lone.tick(2) == []
        lone.receive(Heartbeat, 0, 0)


def test_after_a_loss_of_all_links_the_first_that_returns_starts_no_election():
    lone = following()
    report(lone, connected=(), gone=(2, 3))
    lone.tick()
    report(lone)
    assert lone.tick(ELECTION_TICKS - 2) == []


def test_a_member_that_stands_back_only_grants_pre_votes():
    lone = following()
    lone.step(DeferCampaign(True))
    report(lone)
    assert lone.tick(MISSED_TICKS) == []
    (reply,) = lone.receive(PreVote, 2, 1, sender=3, term=2).messages
    assert reply.granted


def test_it_asks_those_again_who_have_not_answered():
    lone = standing_early()
    assert [message.to for message in lone.tick()] == [2, 3]
    lone.receive(PreVoteReply, False, sender=3)
    assert [message.to for message in lone.tick()] == [2]


def test_it_asks_at_the_usual_pace_after_one_timeout():
    lone = standing_early()
    lone.tick(ELECTION_TICKS)
    assert lone.tick(ELECTION_TICKS - 1) == []


@pytest.mark.parametrize(
    ("last_index", "granted", "role"),
    [(1, [False], Role.PRE_CANDIDATE), (2, [], Role.PRE_CANDIDATE), (3, [True], Role.FOLLOWER)],
)
def test_of_two_rivals_only_the_longer_log_or_else_the_lower_node_stands(last_index, granted, role):
    lone = standing_early()
    replies = lone.receive(PreVote, last_index, 1, sender=3, term=2).messages
    assert [reply.granted for reply in replies] == granted
    assert lone.core.role is role
