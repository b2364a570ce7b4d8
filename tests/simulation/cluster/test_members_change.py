"""Members that lose their disks, come, go and move in a simulated cluster, one wish at a time."""

import pytest

from coord.raft.messages import Member, Membership
from simulation.cluster.checks.invariants import RaftChecks
from simulation.cluster.checks.member_checks import PromotionChecks, count_changes
from simulation.cluster.faults import ChangeWish, Fault, MemberAction, PowerLoss, Swarm, Wipe
from simulation.cluster.violation import Violation
from simulation.cluster.world import World


def _run(swarm: Swarm, *plan: Fault, seed: int = 1) -> World:
    world = World(seed, swarm)
    world.run(plan)
    return world


def _names(world: World) -> list[str]:
    return [host.name for host in world.hosts if host.process is not None]


def _changes(world: World) -> dict[str, int]:
    return count_changes(world.checks.first_list, world.checks.log)


def test_a_member_that_lost_its_disk_is_refused_replaced_and_votes_again() -> None:
    world = _run(Swarm(fault_ms=3_000.0), Fault(800.0, Wipe(1, 100.0)))
    assert world.losses.wipes == world.operator.refusals == 1
    changes = _changes(world)
    assert changes == {"replaced": 1, "joined": 1, "promoted": 1}
    assert len(set(world.hosts[1].clusters)) == 1


def test_no_more_disks_are_lost_than_the_others_can_bear() -> None:
    blows = [Fault(800.0, Wipe(0, 1_000.0, more=4)), Fault(900.0, Wipe(2, 1_000.0))]
    world = _run(Swarm(nodes=5, fault_ms=1_500.0), *blows)
    assert world.losses.wipes == 2
    assert _run(Swarm(nodes=1, fault_ms=1_500.0), blows[0]).losses.wipes == 0


def test_disks_may_be_lost_before_there_is_a_cluster_and_with_the_power() -> None:
    plan = (
        Fault(1.0, Wipe(0, 50.0)),
        Fault(900.0, Wipe(2, 1.0, power=True)),
        Fault(1_000.0, PowerLoss(100.0)),
    )
    world = _run(Swarm(fault_ms=2_500.0), *plan)
    assert world.losses.wipes == 2
    assert _names(world) == ["n1", "n2", "n3"]


def test_a_cluster_grows_from_one_to_three_and_back() -> None:
    joins = [Fault(500.0 + 700 * n, ChangeWish(MemberAction.JOIN, 0)) for n in (0, 1)]
    leaves = [Fault(2_500.0 + 1_000 * n, ChangeWish(MemberAction.REMOVE, n)) for n in (0, 1)]
    world = _run(Swarm(nodes=1, spares=2, fault_ms=5_000.0), *joins, *leaves)
    assert _names(world) == ["n3"]
    assert _changes(world) == {"joined": 2, "promoted": 2, "removed": 2}


def test_observer_votes_once_promoted() -> None:
    join = ChangeWish(MemberAction.JOIN, 0, observer=True, announced=True)
    world = _run(Swarm(nodes=1, spares=1, fault_ms=2_000.0), Fault(500.0, join))
    assert "promoted" not in _changes(world)
    promote = Fault(1_500.0, ChangeWish(MemberAction.PROMOTE, 1))
    world = _run(Swarm(nodes=1, spares=1, fault_ms=2_500.0), Fault(500.0, join), promote)
    assert _changes(world)["promoted"] == 1


def test_a_fifth_learner_joins_once_another_is_removed() -> None:
    join = ChangeWish(MemberAction.JOIN, 0, observer=True)
    joins = [Fault(500.0 * n, join) for n in range(1, 6)]
    world = _run(Swarm(nodes=1, spares=5, fault_ms=3_000.0), *joins)
    assert _changes(world) == {"joined": 5, "removed": 1}


@pytest.mark.parametrize("announced", [False, True])
def test_a_member_moves_with_its_data(announced: bool) -> None:
    move = ChangeWish(MemberAction.MOVE, 0, announced=announced)
    world = _run(Swarm(fault_ms=2_500.0), Fault(800.0, move))
    assert world.operator.refusals == 0
    assert _changes(world) == {"moved": 1}


def test_a_member_that_ends_with_all_its_data_is_an_error() -> None:
    world = World(1, Swarm())
    with pytest.raises(Violation, match="has all its data"):
        world.operator.heed(world.hosts[0], "run `coord member replace n1` and start it again")
    with pytest.raises(Violation, match="does not say what helps"):
        world.operator.heed(world.hosts[0], "no luck today")


def test_member_that_votes_before_catching_up_is_reported() -> None:
    class Committed(RaftChecks):
        committed = 5

    checks = PromotionChecks(Committed())
    checks.observe(Membership((1,)))
    checks.observe(Membership((1,), (2,)))
    with pytest.raises(Violation, match="node 2 votes and has not caught up with 5"):
        checks.observe(Membership((1, 2), directory=(Member(2, "n2", "a"),)))


def test_the_only_initial_member_loses_its_disk_and_is_replaced() -> None:
    joins = [Fault(100.0, ChangeWish(MemberAction.JOIN, 0))] * 2
    swarm = Swarm(nodes=1, spares=2, fault_ms=1_300.0, clients=1, lanes=1)
    world = _run(swarm, *joins, Fault(1_200.0, Wipe(0, 50.0)))
    assert (world.losses.last_founders, world.operator.second_clusters) == (1, 0)
    assert _changes(world)["replaced"] == 1


def test_a_replaced_member_that_still_asks_a_removed_one_is_restarted() -> None:
    """n2 restarts with `--join n1` while it is being replaced, so it misses the new addresses."""
    world = World(3, Swarm(nodes=1, spares=2, fault_ms=4_000.0, clients=1, lanes=1))
    observer = world.hosts[1]

    def replace_and_start_early() -> None:
        observer.wipe()
        world.operator.heed(observer, "run `coord member replace n2` and start n2 again")
        start_once_replaced()

    def start_once_replaced() -> None:
        """Start when n3 no longer contacts n2, but before the operator has its answer."""
        if "replaced" in _changes(world):
            observer.start()
        else:
            world.schedule.after(0.1, start_once_replaced)

    world.schedule.at(3_500.0, replace_and_start_early)
    plan = (
        Fault(300.0, ChangeWish(MemberAction.JOIN, 0, observer=True)),
        Fault(800.0, ChangeWish(MemberAction.JOIN, 0)),
        Fault(1_800.0, ChangeWish(MemberAction.REMOVE, 0)),
    )
    world.run(plan)
    assert observer.waits_for == "an answer from tcp://n1:2380"
    assert _names(world) == ["n2", "n3"]
