"""Who is remembered of those that spoke to a node and are no members."""

from coord.node.membership.non_members import NonMembers
from coord.protocol.requests import Caller


def test_caller_is_new_only_once_and_keeps_its_first_seen_time() -> None:
    non_members = NonMembers()
    stranger = Caller("n3", "tcp://p:3", 9)
    assert non_members.record(stranger, 1_000)
    assert not non_members.record(stranger, 6_000)
    assert non_members.recent(7_000) == (
        Caller("n3", "tcp://p:3", 9, since_ms=6_000, ago_ms=1_000),
    )


def test_admitted_or_long_silent_callers_are_forgotten() -> None:
    non_members = NonMembers()
    non_members.record(Caller("n3"), 0)
    non_members.record(Caller("n4"), 0)
    non_members.forget("n3")
    assert [caller.name for caller in non_members.recent(1)] == ["n4"]
    assert non_members.recent(4_000_000) == ()


def test_only_the_most_recent_callers_are_kept() -> None:
    non_members = NonMembers()
    for number in range(100):
        non_members.record(Caller(f"x{number:02}"), number)
    assert [caller.name for caller in non_members.recent(100)] == [f"x{n}" for n in range(84, 100)]
