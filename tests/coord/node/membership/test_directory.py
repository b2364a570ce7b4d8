"""Members are known by name at once, by client address once they introduced themselves."""

from coord.node.membership.directory import Directory
from coord.node.peers import Introduce
from coord.node.settings import NodeSettings
from coord.protocol.ids import ClusterId, NodeId
from coord.protocol.levels import OLDEST_LEVEL
from coord.raft.messages import Member, Membership

_SETTINGS = NodeSettings(
    cluster=ClusterId(9),
    node=NodeId(1),
    name="n1",
    client_address="tcp://h:1",
    members={1: ("n1", "tcp://h:11"), 2: ("n2", "tcp://h:12")},
)


def test_clients_are_given_only_reachable_members() -> None:
    directory = Directory(_SETTINGS)
    assert directory.for_clients() == ((1, "n1", "tcp://h:1"),)
    directory.learn(Introduce(9, 1, 2, 1, "n2", "tcp://h:2"), 0.0)
    assert directory.for_clients() == ((1, "n1", "tcp://h:1"), (2, "n2", "tcp://h:2"))


def test_a_status_names_every_member_and_who_votes() -> None:
    members = Directory(_SETTINGS).for_status((1,))
    assert [(m.node, m.name, m.peer, m.client, m.voter) for m in members] == [
        (1, "n1", "tcp://h:11", "tcp://h:1", True),
        (2, "n2", "tcp://h:12", "", False),
    ]


def test_a_stranger_does_not_become_a_member_by_introducing_itself() -> None:
    directory = Directory(_SETTINGS)
    directory.learn(Introduce(9, 1, 3, 1, "n3", "tcp://elsewhere:1"), 0.0)
    assert directory.for_clients() == ((1, "n1", "tcp://h:1"),)
    assert len(directory.for_status((1, 2))) == 2


def test_a_node_knows_the_members_of_the_list_that_removes_it_but_not_of_an_earlier_one() -> None:
    directory, others = Directory(_SETTINGS), (Member(3, "n3", "tcp://h:13"),)
    directory.follow(Membership((3,), directory=others))
    assert sorted(directory.members) == [1, 2]
    directory.follow(Membership((3,), directory=others, removed=(Member(1, "n1", "tcp://h:11"),)))
    assert sorted(directory.members) == [1, 3]


def _moved(address: str) -> Introduce:
    return Introduce(9, 1, 2, 1, "n2", "tcp://h:2", address)


def _list(address: str) -> Membership:
    members = (Member(1, "n1", "tcp://h:11"), Member(2, "n2", address))
    return Membership((1, 2), directory=members)


def test_a_member_that_moved_is_reached_where_it_says_until_the_list_names_another_place() -> None:
    directory = Directory(_SETTINGS)
    assert not directory.learn(_moved("tcp://h:12"), 0.0)
    assert directory.learn(_moved("tcp://new:12"), 10_000.0)
    assert not directory.learn(_moved("tcp://new:12"), 11_000.0)
    directory.follow(_list("tcp://h:12"))
    assert directory.peer_addresses[2] == "tcp://new:12"
    directory.follow(_list("tcp://third:12"))
    assert directory.peer_addresses[2] == "tcp://third:12"
    directory.follow(Membership((1,), directory=(Member(1, "n1", "tcp://h:11"),)))
    assert 2 not in directory.peer_addresses


def test_a_copy_of_a_member_is_not_reached_while_the_member_speaks() -> None:
    directory = Directory(_SETTINGS)
    for second in range(10):
        assert not directory.learn(_moved("tcp://h:12"), 1_000.0 * second)
        assert not directory.learn(_moved("tcp://copy:12"), 1_000.0 * second + 500)
    assert directory.peer_addresses[2] == "tcp://h:12"


def test_member_list_from_before_this_node_joined_is_ignored() -> None:
    directory = Directory(_SETTINGS)
    directory.follow(Membership((3,), directory=(Member(3, "n3", "tcp://h:13"),)))
    assert set(directory.members) == {1, 2}


def _one_of_three() -> Directory:
    directory = Directory(_SETTINGS)
    members = tuple(Member(node, f"n{node}", f"tcp://h:1{node}") for node in (1, 2, 3))
    directory.follow(Membership((1, 2, 3), directory=members))
    return directory


def test_a_member_has_the_oldest_level_until_it_announces_another() -> None:
    directory = _one_of_three()
    assert directory.members_below(OLDEST_LEVEL) == set()
    assert directory.members_below(OLDEST_LEVEL + 1) >= {2, 3}
    for node, level in ((2, OLDEST_LEVEL + 1), (3, OLDEST_LEVEL - 1)):
        directory.learn(Introduce(9, 1, node, 1, f"n{node}", "", level=level), 0.0)
    assert directory.members_below(OLDEST_LEVEL) == {3}
    assert 2 not in directory.members_below(OLDEST_LEVEL + 1)
