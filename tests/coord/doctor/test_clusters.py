"""Nodes of another cluster are told from those of this one."""

from typing import Any

from coord.doctor.clusters import foreigners
from coord.protocol.requests import Caller
from simulation.jobs.harness.samples import status


def _told(**answers: Any) -> list[str]:
    return [str(each) for each in foreigners(answers)]


def test_members_of_one_cluster_are_no_foreigners() -> None:
    assert _told(a=status(1), b=status(2)) == []


def test_member_of_another_cluster_is_reported_once() -> None:
    hears = status(1, callers=(Caller("n3", "tcp://p:3", 255, ago_ms=5),))
    expected = "belongs to another cluster: its id is ff, not 5"
    assert _told(a=hears, b=status(2), c=status(3, cluster=255)) == [f"n3 at c {expected}"]
    assert _told(a=hears, b=hears) == [f"n3 at tcp://p:3 {expected}"]


def test_silent_or_joining_node_is_not_reported_as_foreign() -> None:
    gone = Caller("n3", "tcp://p:3", 255, ago_ms=60_000)
    newcomer = Caller("n4", "tcp://p:4", 0, "wait")
    assert _told(a=status(1, callers=(gone, newcomer))) == []
