"""A disk put back to an older state: its core must not pass for the one that promised more."""

import pytest

from coord.raft.messages import Effects, Transfer
from simulation.cluster.harness.cores import CoreGroup


def _rolled_back(commits: int) -> tuple[CoreGroup, list[int]]:
    """Return a group that node 1 leads, whose node 3 has lost its last entries, and who noticed."""
    group = CoreGroup(3)
    noticed: list[int] = []

    def watch(node: int, effects: Effects) -> None:
        if effects.forgotten_after is not None:
            noticed.append(node)

    group.watch = watch
    group.elect(1)
    for number in range(commits):
        group.propose(1, b"%d" % number)
        group.settle()
    group.run(5)
    group.roll_back(3, last_index=1)
    return group, noticed


@pytest.mark.parametrize("commits", [1, 5])
def test_rolled_back_node_detects_its_rollback_through_the_leader(commits: int) -> None:
    group, noticed = _rolled_back(commits)
    group.run(10)
    assert set(noticed) == {3}


def test_rolled_back_node_never_votes_or_campaigns() -> None:
    group, noticed = _rolled_back(3)
    group.run(10)
    assert noticed
    group.crash(1)
    group.run(200, nodes=(2, 3))  # the group checks at every step that 3 keeps silent
    assert group.leaders == []
    group.restart(1)
    group.run(100)
    assert group.leaders in ([1], [2])


def test_leadership_is_not_transferred_to_a_rolled_back_node() -> None:
    group, noticed = _rolled_back(3)
    group.run(10)
    assert noticed
    group.step(1, Transfer(3))  # type: ignore[arg-type]
    group.run(50)
    assert group.leaders == [1]
