"""A member that has not yet applied `auth enable` shows strangers nothing."""

from typing import Any

import pytest

from coord.errors import ErrorCode
from coord.node.log.reads import GIVE_UP_MS
from coord.protocol.frames import ReadFrame, ReadReply, WatchCanceled, WatchCreate, WatchCreated
from coord.protocol.requests import Put, Range, Status
from coord.raft.messages import HardState, Heartbeat, Membership
from coord.wal.interfaces import Recovered
from simulation.cluster.harness.lone_node import InstantStorage, LoneNode
from tests.coord.node.clients.test_guard import GuardedNode
from tests.coord.node.one_of_three import ROUTE, OneOfThree


class Log(InstantStorage):
    def __init__(self) -> None:
        super().__init__()
        self.entries: list[Any] = []

    def write(self, write) -> None:
        self.entries += write.entries
        super().write(write)


def restarted(kind) -> tuple[OneOfThree, int]:
    """Return a follower with the log of such a node and nothing applied, and its last index."""
    log, storage = Log(), InstantStorage()
    kind(storage=log).write(Put(b"k", b"secret"))
    storage.recovered = Recovered(HardState(log.entries[-1].term), None, tuple(log.entries))
    return OneOfThree(storage=storage), log.entries[-1].index


def answers(node: OneOfThree, frame) -> list[Any]:
    node.send(frame)
    return node.clients.take(ROUTE)


@pytest.mark.parametrize("is_new", [False, True])
def test_local_reads_and_watches_wait_for_the_users(is_new) -> None:
    node = OneOfThree(first_list=Membership(())) if is_new else restarted(GuardedNode)[0]
    assert not answers(node, ReadFrame(1, True, (Range(b"k"),)))
    (refusal,) = answers(node, WatchCreate(1, b"k"))
    assert (type(refusal), refusal.code) == (WatchCanceled, ErrorCode.NO_LEADER)
    assert list(map(type, answers(node, ReadFrame(2, True, (Status(),))))) == [ReadReply]


def test_member_requires_login_after_catching_up() -> None:
    node, last = restarted(GuardedNode)
    node.hear(Heartbeat(7, 1, 2, 9, last, 0))
    node.node.turn()
    assert answers(node, WatchCreate(1, b"k"))[-1].code == ErrorCode.LOG_IN_NEEDED


def test_without_users_a_member_answers_before_it_has_a_leader() -> None:
    node, _ = restarted(LoneNode)
    assert list(map(type, answers(node, ReadFrame(1, True, (Range(b"k"),))))) == [ReadReply]
    assert WatchCreated in map(type, answers(node, WatchCreate(1, b"k", start_revision=2)))


def test_a_watch_from_now_is_refused_by_a_member_that_finds_no_leader() -> None:
    node, _ = restarted(LoneNode)
    assert answers(node, WatchCreate(1, b"k")) == []
    for _ in range(3):
        node.clock.advance(GIVE_UP_MS)
        node.node.turn()
    assert WatchCanceled(1, 0, ErrorCode.NO_LEADER) in node.clients.take(ROUTE)
    assert node.node.parts.streams.count == 0


def test_before_its_first_tick_a_member_does_not_report_the_uptime_of_its_machine(monkeypatch):
    monkeypatch.setattr("coord.node.membership.members.Members.tick", lambda *_: None)
    node = OneOfThree()
    node.clock.advance(3_600_000)
    (reply,) = answers(node, ReadFrame(1, True, (Status(),)))
    assert reply.replies[0].standing_ms == 0
