"""When followers are told what is committed."""

from typing import Any

import pytest

from coord.node.log.consensus import Consensus
from coord.node.peers import Introduce, peer_frames
from coord.protocol.frames import WatchCreate
from coord.protocol.ids import NodeId, Term
from coord.raft.messages import (
    Append,
    Commit,
    Effects,
    Entry,
    EntryKind,
    Message,
    ReadIndexReply,
    Role,
    SoftState,
    Tick,
)
from tests.coord.node.one_of_three import Follower

CLUSTER, OWN, TERM = 9, 1, 3
LEADING = SoftState(Role.LEADER, NodeId(OWN), Term(TERM))


class Core:
    """Returns the messages it is given as the effects of a step."""

    role, leader, term = Role.LEADER, NodeId(OWN), Term(TERM)
    effects = Effects()

    def step(self, _event: object) -> Effects:
        return self.effects


class Leader:
    """A leader's side of the consensus, with what it has sent to each follower."""

    def __init__(self) -> None:
        self.core = Core()
        self.sent: list[tuple[int, type]] = []
        parts: tuple[Any, ...] = (self.core, None, self)
        self.consensus = Consensus(*parts)

    def send(self, node: int, payload: bytes) -> None:
        self.sent.append((node, type(peer_frames.decode(payload))))

    def step(self, *messages: Message, soft_state: SoftState | None = None) -> None:
        self.core.effects = Effects(messages=messages, soft_state=soft_state)
        self.consensus.step(Tick())

    def told(self) -> list[tuple[int, type]]:
        sent, self.sent = self.sent, []
        return sent


def commit(to: int, index: int = 7) -> Commit:
    return Commit(CLUSTER, to, OWN, TERM, index, TERM)


@pytest.fixture
def leader() -> Leader:
    leader = Leader()
    leader.consensus.unfollowed.add(3)
    leader.step(commit(2), commit(3))
    assert leader.told() == []
    return leader


def test_followers_with_waiting_clients_are_notified_now_and_others_next_tick(leader):
    leader.consensus.send_commits()
    assert leader.told() == [(2, Commit)]
    leader.consensus.send_commits()
    assert leader.told() == []
    leader.consensus.send_commits(to_all=True)
    assert leader.told() == [(3, Commit)]


def test_new_entries_carry_the_commit_index(leader):
    entry = Entry(8, TERM, EntryKind.NORMAL, b"x")
    leader.step(*(Append(CLUSTER, to, OWN, TERM, 7, TERM, 7, (entry,)) for to in (2, 3)))
    leader.consensus.send_commits(to_all=True)
    assert leader.told() == [(2, Append), (3, Append)]


def test_a_probe_without_entries_may_be_about_an_older_index(leader):
    leader.step(Append(CLUSTER, 3, OWN, TERM, 2, TERM, 7))
    leader.consensus.send_commits(to_all=True)
    assert leader.told() == [(3, Append), (2, Commit), (3, Commit)]


def test_a_read_of_a_follower_finds_what_is_committed(leader):
    leader.step(ReadIndexReply(CLUSTER, 3, OWN, TERM, 55, 7))
    assert leader.told() == [(3, Commit), (3, ReadIndexReply)]


def test_a_leader_that_steps_down_tells_everybody_first(leader):
    leader.step(soft_state=SoftState(Role.FOLLOWER, NodeId(0), Term(TERM)))
    leader.consensus.send_commits()
    assert leader.told() == [(2, Commit), (3, Commit)]


def test_a_follower_tells_at_once_that_a_client_waits_for_changes() -> None:
    follower = Follower()

    def told() -> list[bool]:
        sent, follower.peers.sent = follower.peers.sent, []
        return [each.is_followed for each in sent if isinstance(each, Introduce)]

    assert told() == []
    follower.send(WatchCreate(1, b"k", start_revision=2))
    assert told() == [True, True]  # to both other members
    follower.send(WatchCreate(2, b"k", start_revision=2))
    assert told() == []
