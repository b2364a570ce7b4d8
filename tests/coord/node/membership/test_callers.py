"""Who is remembered of those that spoke to a node and are no members."""

from coord.node.membership.callers import Callers
from coord.protocol.requests import Caller


def test_a_caller_is_news_once_and_keeps_its_first_time() -> None:
    callers = Callers()
    stranger = Caller("n3", "tcp://p:3", 9)
    assert callers.note(stranger, 1_000)
    assert not callers.note(stranger, 6_000)
    assert callers.told(7_000) == (Caller("n3", "tcp://p:3", 9, since_ms=6_000, ago_ms=1_000),)


def test_who_was_let_in_or_heard_long_ago_is_forgotten() -> None:
    callers = Callers()
    callers.note(Caller("n3"), 0)
    callers.note(Caller("n4"), 0)
    callers.forget("n3")
    assert [caller.name for caller in callers.told(1)] == ["n4"]
    assert callers.told(4_000_000) == ()


def test_of_very_many_the_last_are_kept() -> None:
    callers = Callers()
    for number in range(100):
        callers.note(Caller(f"x{number:02}"), number)
    assert [caller.name for caller in callers.told(100)] == [f"x{n}" for n in range(84, 100)]
