"""A space alarm outlasts a change of leader, also to a member that has only just started."""

import pytest

from coord.errors import ErrorCode
from coord.node.memory_plan import AlarmLevel
from coord.node.peers import Degradation, Introduce
from coord.protocol.frames import WriteRejected
from coord.protocol.levels import FEATURE_LEVEL
from coord.protocol.limits import DISK_RESERVE_BYTES
from coord.raft.messages import (
    Append,
    AppendReply,
    Heartbeat,
    HeartbeatReply,
    TimeoutNow,
    VoteReply,
)
from tests.coord.node.one_of_three import FRAME, ROUTE, Follower, Leader

FULL = Degradation.LOW_SPACE | Degradation.NO_SPACE
HEALTHY = Degradation(0)


class Successor(Follower):
    """Node 1, which follows node 2 and has checked its disk, but has no report from the others."""

    def __init__(self, *, is_full):
        super().__init__()
        if is_full:
            self.storage.free = DISK_RESERVE_BYTES - 1
        self.pass_ms(self.settings.tick_ms)

    def hear_report(self, sender, troubles, short_of_space=()):
        addresses = f"tcp://h:1{sender}", f"tcp://h:{sender}"
        head = (7, 1, sender, 1, f"n{sender}", *addresses, FEATURE_LEVEL)
        fields = {"troubles": troubles, "short_of_space": short_of_space}
        self.hear(Introduce(*head, **fields, has_disk_reserve=True))

    def take_over(self):
        """Become the leader before the next tick."""
        self.hear(TimeoutNow(7, 1, 2, 1))
        self.hear(VoteReply(7, 1, 3, 2, True))
        self.answer_raft()
        assert self.node.serves

    def answer_raft(self):
        """Let the others confirm entries and heartbeats, without reporting their health."""
        while self.peers.sent:
            message = self.peers.sent.pop(0)
            assert not isinstance(message, TimeoutNow), "it must not hand over"
            if isinstance(message, Append):
                match = message.prev_index + len(message.entries)
                self.hear(AppendReply(7, 1, message.to, 2, message.prev_index, match))
            elif isinstance(message, Heartbeat):
                self.hear(HeartbeatReply(7, 1, message.to, 2, message.round))

    def pass_ms(self, duration_ms):
        for _ in range(duration_ms // self.settings.tick_ms):
            self.clock.advance(self.settings.tick_ms)
            self.node.turn()
            self.answer_raft()

    def rejects_a_put(self):
        applied_index = self.node.applied_index
        self.send(FRAME)
        self.answer_raft()
        replies = self.clients.take(ROUTE)
        codes = [reply.code for reply in replies if isinstance(reply, WriteRejected)]
        assert codes in ([], [ErrorCode.NO_SPACE])
        assert bool(codes) is (self.node.applied_index == applied_index)
        return bool(codes)


@pytest.mark.parametrize("waited_ms", [0, 500])
@pytest.mark.parametrize("reporters", [(), (2,), (3,), (2, 3)])
def test_if_all_disks_are_full_a_new_leader_accepts_no_data(reporters, waited_ms):
    successor = Successor(is_full=True)
    for reporter in reporters:
        successor.hear_report(reporter, FULL)
    successor.take_over()
    successor.pass_ms(waited_ms)
    assert successor.rejects_a_put()
    assert successor.node.parts.directory.space_alarm is AlarmLevel.FULL, "workers continue"


@pytest.mark.parametrize("waited_ms", [0, 500])
def test_a_new_leader_with_space_keeps_the_alarm_of_a_member_that_has_not_reported(waited_ms):
    successor = Successor(is_full=False)
    successor.hear_report(2, FULL, short_of_space=(2, 3))
    successor.take_over()
    successor.pass_ms(waited_ms)
    assert successor.rejects_a_put()


def test_the_alarm_ends_as_soon_as_that_member_reports_space():
    successor = Successor(is_full=False)
    successor.hear_report(2, FULL, short_of_space=(2, 3))
    successor.take_over()
    successor.hear_report(3, HEALTHY)
    successor.pass_ms(200)
    assert not successor.rejects_a_put()


@pytest.mark.parametrize("waited_ms", [0, 500])
@pytest.mark.parametrize("troubles", [HEALTHY, FULL])
def test_a_missing_report_raises_no_alarm_if_there_was_none(troubles, waited_ms):
    successor = Successor(is_full=False)
    successor.hear_report(2, troubles)
    successor.take_over()
    successor.pass_ms(waited_ms)
    assert not successor.rejects_a_put()


def test_a_leader_that_stops_reports_its_alarm_before_it_hands_over():
    leader = Leader()
    leader.troubles = {2: FULL, 3: FULL}
    leader.pass_ms(2_000)
    leader.node.stop()
    (offer,) = [sent for sent in leader.peers.sent if isinstance(sent, TimeoutNow)]
    report, last = [sent for sent in leader.peers.sent if sent.to == offer.to]
    assert report.short_of_space == (2, 3)
    assert last is offer
