"""Changes of members: what the leader says of them before and after they are committed."""

from coord.errors import ErrorCode
from coord.node.peers import Introduce, JoinDecision, JoinReply, JoinRequest, peer_frames
from coord.protocol.frames import HelloReply, ReadFrame, ReadReply
from coord.protocol.levels import FEATURE_LEVEL, OLDEST_LEVEL
from coord.protocol.requests import ChangeMembers, ErrorReply, ListMembers, MemberAct, MembersReply
from coord.raft.messages import Heartbeat
from tests.coord.node.one_of_three import FRAME, ROUTE, Leader, OneOfThree

REMOVE = ReadFrame(1, False, (ChangeMembers(MemberAct.REMOVE, "n3"),))


def _told(leader: Leader) -> list[set[str]]:
    """Return the names of the members in each answer."""
    leader.settle()
    told = []
    for reply in leader.clients.take(ROUTE):
        if isinstance(reply, HelloReply):
            continue  # unasked, as the addresses have changed
        assert isinstance(reply, ReadReply)
        (members,) = reply.replies
        assert isinstance(members, MembersReply)
        told.append({each.name for each in members.members})
    return told


def test_a_repeated_removal_is_answered_once_it_is_committed() -> None:
    """Until then, it may be lost with its leader, and the member still counts."""
    leader = Leader()
    leader.accepts = False
    for _ in range(2):
        leader.send(REMOVE)
        assert _told(leader) == []
    leader.accepts = True
    assert _told(leader) == [{"n1", "n2"}] * 2
    leader.send(REMOVE)
    assert _told(leader) == [{"n1", "n2"}]


def test_members_are_listed_as_they_are_committed() -> None:
    leader = Leader()
    leader.send(ReadFrame(1, False, (ChangeMembers(MemberAct.ADD, "n4", "tcp://h:4"),)))
    assert _told(leader) == [{"n1", "n2", "n3", "n4"}]
    leader.accepts = False
    leader.send(REMOVE)
    leader.send(ReadFrame(2, False, (ListMembers(),)))
    assert _told(leader) == [{"n1", "n2", "n3", "n4"}]
    leader.accepts = True
    assert _told(leader) == [{"n1", "n2", "n4"}]


def test_each_replace_request_waits_separately_for_the_member_to_respond() -> None:
    """The member may have stopped since another client asked."""
    leader = Leader()

    def refusal(route):
        leader.send(ReadFrame(1, False, (ChangeMembers(MemberAct.REPLACE, "n2"),)), route)
        leader.settle()
        reply = leader.clients.take(route)[-1]
        assert isinstance(reply, ReadReply)
        (error,) = reply.replies
        assert isinstance(error, ErrorReply)
        return error.code

    leader.pass_ms(3000)
    assert refusal(b"first") == ErrorCode.TOO_MANY_REQUESTS
    leader.pass_ms(3000)
    assert refusal(b"second") == ErrorCode.TOO_MANY_REQUESTS
    assert refusal(b"first") == ErrorCode.MEMBER_IS_ALIVE


def _knock(node: OneOfThree, name: str, sender: int = 99, level: int = FEATURE_LEVEL) -> JoinReply:
    """Let a node with a new folder ask to join; return the answer."""
    node.peers.arrived.append(
        peer_frames.encode(JoinRequest(0, 0, sender, 0, name, "tcp://new:1", "", level=level))
    )
    node.node.turn()
    return [sent for sent in node.peers.sent if isinstance(sent, JoinReply)][-1]


def test_join_with_the_name_of_a_running_member_identifies_that_member() -> None:
    """The advice to replace the member would end one that is well."""
    leader = Leader()
    assert _knock(leader, "n2").verdict == JoinDecision.WAIT  # n2 may have stopped just now
    leader.pass_ms(3000)
    reply = _knock(leader, "n2")
    assert reply.verdict == JoinDecision.REFUSED
    assert "the name n2 is in use" in reply.detail
    assert "tcp://h:2" in reply.detail
    assert "replace" not in reply.detail


def test_each_joiner_with_a_taken_name_gets_its_own_waiting_period() -> None:
    leader = Leader()
    leader.pass_ms(3000)
    assert _knock(leader, "n2").verdict == JoinDecision.WAIT
    leader.pass_ms(3000)
    assert _knock(leader, "n2", sender=98).verdict == JoinDecision.WAIT
    assert _knock(leader, "n2").verdict == JoinDecision.REFUSED


def test_a_new_node_with_the_name_of_the_leader_is_refused_at_once() -> None:
    reply = _knock(Leader(), "n1")
    assert reply.verdict == JoinDecision.REFUSED
    assert "the name n1 is in use" in reply.detail


def test_a_member_that_returns_without_its_data_is_advised_to_be_replaced() -> None:
    leader = Leader()
    leader.silent.add(2)
    assert _knock(leader, "n2").verdict == JoinDecision.WAIT
    leader.pass_ms(3000)
    reply = _knock(leader, "n2")
    assert reply.verdict == JoinDecision.REFUSED
    assert "coord member replace n2" in reply.detail


def test_without_a_leader_a_member_still_knows_that_its_own_name_is_in_use() -> None:
    alone = OneOfThree()
    reply = _knock(alone, "n1")
    assert reply.verdict == JoinDecision.DOUBTED
    assert "the name n1 is in use" in reply.detail
    assert "coord member replace n2" in _knock(alone, "n2").detail


def _replace_n2(leader: Leader) -> None:
    """Let n2 be replaced, and write while its successor is expected."""
    leader.pass_ms(3000)
    leader.silent.add(2)
    leader.pass_ms(3000)
    leader.send(ReadFrame(1, False, (ChangeMembers(MemberAct.REPLACE, "n2"),)))
    assert _told(leader) == [{"n1", "n2", "n3"}]
    leader.pass_ms(3000)
    leader.send(FRAME)
    leader.settle()


def test_an_old_version_cannot_join_a_cluster_whose_log_it_cannot_read() -> None:
    leader = Leader()
    leader.send(FRAME)
    leader.settle()
    leader.clients.take(ROUTE)
    _replace_n2(leader)
    for name in ("n2", "n4"):
        reply = _knock(leader, name, level=OLDEST_LEVEL - 1)
        assert reply.verdict == JoinDecision.REFUSED
        assert "upgrade it to coord" in reply.detail


def test_a_member_below_the_oldest_level_is_ignored_until_it_is_upgraded() -> None:
    node = OneOfThree()
    for _ in range(2):
        node.hear(Introduce(7, 1, 2, 1, "n2", "", level=OLDEST_LEVEL - 1))
        node.hear(Heartbeat(7, 1, 2, 1, 0, 0))
    assert node.node.leader == 0
    assert set(node.peers.addresses) == {3}
    assert node.reports.count("member is too old") == 1
    node.hear(Introduce(7, 1, 2, 1, "n2", "", level=OLDEST_LEVEL))
    node.hear(Heartbeat(7, 1, 2, 1, 0, 0))
    assert node.node.leader == 2
    assert set(node.peers.addresses) == {2, 3}


def test_a_member_that_answers_is_never_taken_for_silent_at_a_check_of_the_quorum() -> None:
    leader = Leader()
    leader.silent.add(3)
    leader.pass_ms(3000)
    for _ in range(2 * leader.settings.election_ticks):
        leader.clock.advance(leader.settings.tick_ms)
        leader.node.turn()
        assert [each.is_responsive for each in leader.node.core.followers] == [True, False]
        leader.settle()
