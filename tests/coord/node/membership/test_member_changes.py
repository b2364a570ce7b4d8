"""Which list follows from what is asked, and what is refused with which advice."""

from typing import Any

import pytest

from coord.errors import CoordError, ErrorCode
from coord.node.membership.member_changes import Health, admit, changed
from coord.protocol.requests import ChangeMembers, MemberAct
from coord.raft.membership import is_allowed_step, is_sound
from coord.raft.messages import Member, Membership

N1, N2, N3 = (Member(node, f"n{node}", f"tcp://h{node}:1") for node in (1, 2, 3))
THREE = Membership((1, 2, 3), directory=(N1, N2, N3))
ALL = Health(1, frozenset((1, 2, 3, 4)), frozenset((4,)))


def ask(members: Membership, act: MemberAct, name: str, address: str = "", **more: Any):
    health = more.pop("health", ALL)
    wanted = changed(members, ChangeMembers(act, name, address, **more), health)
    assert is_sound(wanted)
    assert is_allowed_step(members, wanted, learners_max=4)
    return wanted


def refusal(members: Membership, act: MemberAct, name: str, address: str = "", health=ALL):
    with pytest.raises(CoordError) as raised:
        changed(members, ChangeMembers(act, name, address), health)
    return raised.value.code, str(raised.value)


def test_added_member_is_expected_then_a_learner_then_a_voter() -> None:
    expecting = ask(THREE, MemberAct.ADD, "n4", "tcp://h4:1")
    assert (expecting.voters, expecting.learners) == ((1, 2, 3), ())
    learning = admit(expecting, Member(4, "n4", "tcp://h4:1"))
    assert (learning.learners, len(learning.directory)) == ((4,), 4)
    assert is_sound(learning)
    voting = ask(learning, MemberAct.PROMOTE, "n4")
    assert (voting.voters, voting.learners) == ((1, 2, 3, 4), ())


def test_promoted_member_is_no_longer_an_observer() -> None:
    learning = admit(THREE, Member(4, "n4", "tcp://h4:1", is_observer=True))
    voting = ask(learning, MemberAct.PROMOTE, "n4")
    assert not voting.directory[-1].is_observer


def test_redundant_change_has_no_effect() -> None:
    expecting = ask(THREE, MemberAct.ADD, "n4", "tcp://h4:1")
    assert ask(expecting, MemberAct.ADD, "n4", "tcp://h4:1") == expecting
    without = ask(THREE, MemberAct.REMOVE, "n3")
    assert ask(without, MemberAct.REMOVE, "n3") == without
    assert ask(THREE, MemberAct.PROMOTE, "n2") == THREE
    assert ask(THREE, MemberAct.MOVE, "n2", "tcp://h2:1") == THREE
    lost = Health(1, frozenset((1, 3)), frozenset())
    replaced = ask(THREE, MemberAct.REPLACE, "n2", health=lost)
    assert ask(replaced, MemberAct.REPLACE, "n2", health=lost) == replaced


def test_a_replaced_member_is_expected_under_its_name_and_its_old_number_is_gone() -> None:
    lost = Health(1, frozenset((1, 3)), frozenset())
    replaced = ask(THREE, MemberAct.REPLACE, "n2", health=lost)
    assert replaced.voters == (1, 3)
    assert Member(0, "n2", "tcp://h2:1") in replaced.directory
    assert replaced.removed == (N2,)
    elsewhere = ask(THREE, MemberAct.REPLACE, "n2", "tcp://new:1", health=lost)
    assert Member(0, "n2", "tcp://new:1") in elsewhere.directory


def test_a_live_member_is_not_replaced() -> None:
    code, text = refusal(THREE, MemberAct.REPLACE, "n2")
    assert code is ErrorCode.MEMBER_IS_ALIVE
    assert "stop it first" in text


@pytest.mark.parametrize(
    ("members", "name", "alive", "advice"),
    [
        (THREE, "n2", (1, 2), "n3 do not: start them, or remove them first"),
        (Membership((1,), directory=(N1,)), "n1", (1,), "the last voting member"),
    ],
)
def test_change_that_would_lose_quorum_is_rejected_with_advice(
    members: Membership, name: str, alive: tuple[int, ...], advice: str
) -> None:
    health = Health(1, frozenset(alive), frozenset())
    code, text = refusal(members, MemberAct.REMOVE, name, health=health)
    assert code is ErrorCode.QUORUM_AT_RISK
    assert advice in text


def test_one_of_two_members_can_be_removed_whether_up_or_down() -> None:
    two = Membership((1, 2), directory=(N1, N2))
    alone = Health(1, frozenset((1,)), frozenset())
    assert ask(two, MemberAct.REMOVE, "n2", health=alone).voters == (1,)
    assert ask(two, MemberAct.REMOVE, "n1").voters == (2,)


def test_names_and_addresses_are_taken_once() -> None:
    assert refusal(THREE, MemberAct.ADD, "n2", "tcp://x:1")[0] is ErrorCode.MEMBER_EXISTS
    assert refusal(THREE, MemberAct.ADD, "n4", "tcp://h2:1")[0] is ErrorCode.ADDRESS_EXISTS
    assert refusal(THREE, MemberAct.MOVE, "n3", "tcp://h2:1")[0] is ErrorCode.ADDRESS_EXISTS
    code, text = refusal(THREE, MemberAct.REMOVE, "n9")
    assert code is ErrorCode.MEMBER_NOT_FOUND
    assert "the members are n1, n2, n3" in text


def test_a_learner_votes_only_when_it_has_caught_up() -> None:
    learning = admit(THREE, Member(4, "n4", "tcp://h4:1"))
    behind = Health(1, frozenset((1, 2, 3, 4)), frozenset())
    assert refusal(learning, MemberAct.PROMOTE, "n4", health=behind)[0] is (
        ErrorCode.LEARNER_NOT_READY
    )


def test_there_is_room_for_a_few_learners() -> None:
    members = THREE
    for node in range(4, 8):
        members = admit(members, Member(node, f"n{node}", f"tcp://h{node}:1"))
    with pytest.raises(CoordError) as raised:
        admit(members, Member(8, "n8", "tcp://h8:1"))
    assert raised.value.code is ErrorCode.TOO_MANY_LEARNERS
