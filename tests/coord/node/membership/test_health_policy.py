"""What a leader does about members in trouble, its own included."""

import pytest

from coord.errors import ErrorCode
from coord.node.membership.health_policy import describe
from coord.node.peers import Degradation, Introduce
from coord.node.state.maintenance import internal_frame
from coord.protocol import limits
from coord.protocol.codec import client_frames
from coord.protocol.frames import Hello, HelloReply, ReadFrame, WriteRejected
from coord.protocol.levels import FEATURE_LEVEL
from coord.protocol.requests import (
    ErrorReply,
    MachineStatus,
    SetAlarm,
    Status,
    StatusReply,
    TransferLeader,
)
from coord.raft.messages import Append, Heartbeat, Role, TimeoutNow
from coord.transport.tcp_counts import TcpCounts
from coord.transport.zmtp_peers import PeerLink
from tests.coord.node.one_of_three import FRAME, ROUTE, Follower, Leader

_FULL = Degradation.LOW_SPACE | Degradation.NO_SPACE
_SECOND_MS = 1_000


def _propose(leader: Leader) -> set[int]:
    """Propose an entry; return who gets it."""
    leader.node.parts.writes.take_internal(internal_frame(SetAlarm(99, False)))
    leader.node.turn()
    sent = [each for each in leader.peers.sent if isinstance(each, Append) and each.entries]
    leader.settle()
    return {append.to for append in sent}


def _alarms(member: Leader | Follower) -> tuple[int, ...]:
    assert not member.node.store.alarms
    return member.node.parts.directory.short_of_space


def test_a_member_with_a_full_disk_gets_no_entries_and_nobody_an_alarm() -> None:
    leader = Leader()
    leader.troubles[3] = _FULL
    leader.pass_ms(2 * _SECOND_MS)
    assert _propose(leader) == {2}
    leader.pass_ms(5 * _SECOND_MS)
    assert _alarms(leader) == ()
    leader.troubles.clear()
    leader.pass_ms(2 * _SECOND_MS)
    assert _propose(leader) == {2, 3}


def test_with_two_full_disks_of_three_the_alarm_is_raised_at_once_and_all_get_entries() -> None:
    leader = Leader()
    leader.troubles = {2: _FULL, 3: _FULL}
    leader.pass_ms(3 * _SECOND_MS)
    assert _alarms(leader) == (2, 3)
    assert _propose(leader) == {2, 3}
    leader.troubles = {3: _FULL}
    leader.pass_ms(2 * _SECOND_MS)
    assert _alarms(leader) == (3,), "it gets a moment to free its space too"
    leader.pass_ms(3 * _SECOND_MS)
    assert _alarms(leader) == ()
    assert _propose(leader) == {2}


def test_of_disks_that_fill_up_together_none_is_left_behind() -> None:
    leader = Leader()
    leader.troubles = {2: Degradation.LOW_SPACE, 3: _FULL}
    leader.pass_ms(2 * _SECOND_MS)
    assert _alarms(leader) == (3,)
    assert _propose(leader) == {2, 3}


def test_a_member_that_is_spared_already_raises_no_alarm_while_the_others_have_space() -> None:
    leader = Leader()
    leader.troubles = {3: _FULL}
    leader.pass_ms(2 * _SECOND_MS)
    leader.troubles[2] = Degradation.LOW_SPACE
    leader.pass_ms(5 * _SECOND_MS)
    assert _alarms(leader) == ()


def test_a_full_member_fills_in_for_a_silent_one_and_only_later_raises_the_alarm() -> None:
    leader = Leader()
    leader.troubles = {3: _FULL}
    leader.pass_ms(2 * _SECOND_MS)
    leader.silent = {2}
    leader.pass_ms(2 * _SECOND_MS)
    assert leader.node.serves
    assert _propose(leader) >= {3}
    assert _alarms(leader) == ()
    leader.pass_ms(4 * _SECOND_MS)
    assert _alarms(leader) == (3,)
    leader.silent = set()
    leader.pass_ms(2 * _SECOND_MS)
    assert _alarms(leader) == ()


def test_a_member_that_has_used_half_of_its_reserve_fills_in_only_briefly() -> None:
    leader = Leader()
    leader.troubles, leader.has_disk_reserve = {3: _FULL}, False
    leader.pass_ms(2 * _SECOND_MS)
    leader.silent = {2}
    leader.pass_ms(2_500)
    assert _alarms(leader) == (3,)


def _handed_to(leader: Leader, for_ms: int) -> list[int]:
    """Return to whom the leadership was offered; nobody takes it."""
    offered = []
    for _ in range(for_ms // leader.settings.tick_ms):
        leader.clock.advance(leader.settings.tick_ms)
        leader.node.turn()
        offered += [sent.to for sent in leader.peers.sent if isinstance(sent, TimeoutNow)]
        leader.settle()
    return offered


def test_a_leader_with_little_space_hands_over_to_a_member_without_troubles() -> None:
    leader = Leader()
    leader.storage.free = 2 * limits.DISK_RESERVE_BYTES - 1
    assert _handed_to(leader, 1_500) == [3]
    assert "hands over the leadership" in leader.reports


def test_attempts_to_hand_over_become_rarer() -> None:
    leader = Leader()
    leader.storage.free = 0
    assert len(_handed_to(leader, 60 * _SECOND_MS)) == 5  # after 0, 2, 6, 14 and 30 seconds


@pytest.mark.parametrize("troubles", [{2: Degradation.LOW_SPACE}, {2: Degradation.SLOW_DISK}])
def test_a_leader_in_trouble_stays_if_the_others_are_no_majority(
    troubles: dict[int, Degradation],
) -> None:
    leader = Leader()
    leader.troubles = troubles
    leader.pass_ms(2 * _SECOND_MS)
    leader.storage.free = 2 * limits.DISK_RESERVE_BYTES - 1
    assert _handed_to(leader, 5 * _SECOND_MS) == []


def test_a_leader_that_cannot_accept_connections_hands_over() -> None:
    leader = Leader()
    leader.node.accepts = lambda: False
    assert _handed_to(leader, _SECOND_MS) == [3]


def test_a_leader_that_stops_hands_over_to_a_member_without_troubles() -> None:
    leader = Leader()
    leader.troubles = {3: Degradation.SLOW_DISK}
    leader.pass_ms(2 * _SECOND_MS)
    leader.node.stop()
    assert [sent.to for sent in leader.peers.sent if isinstance(sent, TimeoutNow)] == [2]


def _greeting(follower: Follower) -> HelloReply:
    follower.clients.take(ROUTE)
    follower.send(Hello(1, 0))
    return next(frame for frame in follower.clients.take(ROUTE) if isinstance(frame, HelloReply))


def _introduce(follower: Follower, **fields: object) -> None:
    head = (7, 1, 2, 1, "n2", "tcp://h:12", "tcp://h:2", FEATURE_LEVEL)
    follower.hear(Introduce(*head, **fields))  # type: ignore[arg-type]


def test_a_spared_follower_sends_its_clients_to_others_until_it_gets_entries_again() -> None:
    follower = Follower()
    assert _greeting(follower).leader == 2
    _introduce(follower, is_spared=True)
    assert follower.node.is_spared
    assert _greeting(follower).leader == 0
    follower.send(FRAME)
    (rejected,) = [f for f in follower.clients.take(ROUTE) if isinstance(f, WriteRejected)]
    assert (rejected.code, rejected.leader) == (ErrorCode.NO_LEADER, 2)
    _introduce(follower)
    assert _greeting(follower).leader == 2


def test_a_follower_of_another_leader_is_not_spared_any_more() -> None:
    follower = Follower()
    _introduce(follower, is_spared=True)
    follower.hear(Heartbeat(7, 1, 3, 2, 0, 0))
    assert follower.node.core.role is Role.FOLLOWER
    assert not follower.node.is_spared
    assert _greeting(follower).leader == 3


def test_a_follower_tells_its_clients_of_a_new_leader_unasked() -> None:
    follower = Follower()
    assert _greeting(follower).leader == 2
    follower.hear(Heartbeat(7, 1, 3, 2, 0, 0))
    (greeting,) = follower.clients.take(ROUTE)
    assert isinstance(greeting, HelloReply)
    assert (greeting.leader, greeting.term) == (3, 2)


def test_a_follower_shows_the_alarms_of_its_leader() -> None:
    follower = Follower()
    for short in [(2, 3), ()]:
        _introduce(follower, short_of_space=short)
        follower.clock.advance(5 * follower.settings.tick_ms)
        follower.node.turn()
        assert _alarms(follower) == short


def test_a_follower_leaves_its_alarm_to_the_leader() -> None:
    follower = Follower()
    follower.storage.free = 0
    _introduce(follower)
    follower.clock.advance(follower.settings.tick_ms)
    follower.node.turn()
    assert "space alarm" not in follower.reports


def test_nobody_can_make_a_member_with_a_full_disk_the_leader() -> None:
    leader = Leader()
    leader.troubles = {3: _FULL}
    leader.pass_ms(2 * _SECOND_MS)
    leader.clients.arrived.append(
        (ROUTE, client_frames.encode(ReadFrame(1, True, (TransferLeader(3), Status()))))
    )
    leader.settle()
    refusal, status = next(
        frame.replies for frame in leader.clients.take(ROUTE) if hasattr(frame, "replies")
    )
    assert isinstance(refusal, ErrorReply)
    assert refusal.detail == "the disk of n3 is full"
    assert isinstance(status, StatusReply)


def test_troubles_are_described_by_their_cause() -> None:
    assert describe(Degradation(0)) == ""
    assert describe(_FULL) == "its disk is full"
    assert describe(Degradation.LOW_SPACE | Degradation.SLOW_DISK) == (
        "its disk is nearly full and its disk is slow"
    )


@pytest.mark.parametrize(("lossy", "hands_over"), [({2}, False), ({2, 3}, True)])
def test_a_leader_hands_over_if_it_reaches_no_majority_without_losses(lossy, hands_over) -> None:
    leader = Leader()

    def links():
        sent = int(leader.clock.now_ms())
        counts = {node: TcpCounts(sent, sent // 5 * (node in lossy)) for node in (2, 3)}
        return {node: PeerLink(True, 0.0, "", each) for node, each in counts.items()}

    leader.node.parts.host_stats.links.read = links
    assert bool(_handed_to(leader, 8 * _SECOND_MS)) is hands_over


def test_a_leader_that_runs_out_of_memory_hands_over() -> None:
    leader = Leader()
    leader.node.parts.host_stats.machine = lambda: MachineStatus(
        memory_bytes=100, memory_left_bytes=5
    )
    assert _handed_to(leader, 3 * _SECOND_MS)
