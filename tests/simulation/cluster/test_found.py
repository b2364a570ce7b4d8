"""What campaigns have found, kept: the worlds in which it showed, and what must come of them.

Seeds drift as the code around them changes, so each mistake has a test of its own as well, next
to the code that made it.
"""

import attrs
import pytest

from coord.protocol.frames import Batch, WriteFrame
from coord.protocol.requests import Compact, Put
from coord.store.state_machine import Store
from simulation.cluster.campaign import run_seed
from simulation.cluster.faults import (
    ChangeWish,
    Crash,
    Fault,
    MemberAction,
    Partition,
    Shape,
    Swarm,
)
from simulation.cluster.machines.host import peer_address
from simulation.cluster.scenarios import filling
from simulation.cluster.world import World

FOUND = {
    1112: "the simulator closed a writer while a copy of its registration was still in transit",
    2037: "the notice of compaction found a full queue and was lost: a watch waited forever",
    2292: "an entry compacted the revisions it made itself: every node with watches went down",
    5400188: "the operator took the option to create the cluster from its only, unstarted member",
    710973: "the operator emptied the folder of a member that had already rejoined",
    2317: "as 2037",
    2336: "as 2037",
    30279: "clients clung to a cluster that never began: its first member had lost its disk",
    20022: "a client's credit found a full queue and was never repeated: its watches starved",
}


@pytest.fixture(autouse=True)
def real_limit_of_values(monkeypatch):
    """These seeds found their bugs in runs without large values."""
    monkeypatch.setattr("simulation.cluster.campaign._INLINE_BYTES", (0,))


@pytest.mark.parametrize("seed", FOUND)
def test_regression_seeds_pass(seed: int) -> None:
    assert run_seed(seed, packs=False, kind="long").failure == ""


@pytest.mark.parametrize("seed", [5001577, 5002242])
def test_a_large_lease_ends_and_an_index_follows_between_heartbeats(seed: int) -> None:
    assert run_seed(seed, kind="mixed").failure == ""


def test_leader_that_restarts_while_removing_itself_learns_of_the_removal() -> None:
    assert run_seed(9201503, kind="long").failure == ""


@pytest.mark.parametrize("seed", range(3))
def test_watches_with_full_queues_all_get_the_compaction_notice(seed: int) -> None:
    """Queues of two messages, thirty revisions of history, and clients hard to reach."""
    swarm = Swarm(
        fault_ms=2_500.0,
        loss=0.1,
        delay_mean_ms=8.0,
        client_queue=2,
        history_revisions=30,
        think_ms=5.0,
    )
    cut = Partition(Shape.ISOLATE, 0, 400.0, salt=1, clients=True)
    World(seed, swarm).run((Fault(600.0, cut), Fault(1_500.0, attrs.evolve(cut, target=1))))


def test_history_of_an_entry_that_compacts_itself_is_gone_not_broken() -> None:
    store = Store()
    frame = WriteFrame(1, 0, 1, (Put(b"k", b"1"), Put(b"k", b"2"), Compact(3)))
    applied = store.apply(1, Batch(0, (frame,)))
    assert (applied.first_revision, applied.last_revision) == (2, 3)
    assert [event.kv.value for (event,) in store.events(3, 3)] == [b"2"]


def _join(at_ms: float, **more: bool) -> Fault:
    return Fault(at_ms, ChangeWish(MemberAction.JOIN, 0, **more))


def test_a_member_follows_a_leader_that_came_while_it_was_away() -> None:
    """Its list names nobody who is left, so it could not have answered."""
    plan = (
        Fault(700.0, Crash(2, 0, 6_000.0)),
        _join(800.0),
        _join(1_500.0),
        Fault(2_300.0, ChangeWish(MemberAction.REMOVE, 0)),
        Fault(3_500.0, ChangeWish(MemberAction.REMOVE, 1)),
    )
    world = World(1, Swarm(nodes=3, spares=2, fault_ms=7_000.0))
    world.run(plan)
    assert [host.name for host in world.hosts if host.up] == ["n3", "n4", "n5"]


def test_leader_can_change_its_address_after_an_observer_joins() -> None:
    plan = (_join(500.0, observer=True), Fault(1_500.0, ChangeWish(MemberAction.MOVE, 0)))
    world = World(2, Swarm(nodes=1, spares=1, fault_ms=3_000.0))
    world.run(plan)
    assert world.hosts[0].address == peer_address(1, moves=1)


def test_one_of_two_voters_can_move() -> None:
    world = World(3, Swarm(nodes=2, fault_ms=3_000.0))
    world.run((Fault(1_000.0, ChangeWish(MemberAction.MOVE, 1)),))
    assert world.hosts[1].address == peer_address(2, moves=1)


def test_a_first_member_that_moves_before_the_cluster_exists_is_found() -> None:
    """The others went on knocking at its old address only, so it never heard them."""
    assert run_seed(5501381, sick=True).failure == ""


def test_a_log_that_is_exchanged_on_a_slow_disk_is_found_by_its_mark() -> None:
    """The simulated crash also took the mark back, which no member can notice."""
    assert run_seed(7301947, sick=True).failure == ""


def test_a_member_that_frees_memory_while_it_catches_up_answers_heartbeats() -> None:
    assert run_seed(10009449).failure == ""


@pytest.mark.parametrize("seed", [98, 182, 222, 494])
def test_a_full_disk_has_a_way_out(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """Packing, a burst and history took its room; a member was spared beside a stalled one."""
    monkeypatch.setattr(filling, "_VARIANTS", filling._VARIANTS[:1])
    assert run_seed(seed, kind="filling").failure == ""


def _fill_disks(monkeypatch, seed, purges, reserve_bytes=filling._RESERVE_BYTES_MIN):
    monkeypatch.setattr(filling, "_VARIANTS", [(purges, reserve_bytes, filling._SCALED_FILES)])
    monkeypatch.setattr(filling, "_LOWERED_DISK_SHARES", [1.0])
    return run_seed(seed, kind="filling").failure


@pytest.mark.parametrize("purges", [False, True])
@pytest.mark.parametrize("seed", range(4))
def test_deletes_free_a_disk_with_the_smallest_reserve(seed, purges, monkeypatch):
    """The reserve grows with the store, as in production, so any seed must pass."""
    assert _fill_disks(monkeypatch, seed, purges) == ""


def test_deletes_free_a_disk_after_a_power_loss(monkeypatch):
    assert _fill_disks(monkeypatch, 23, True, filling._RESERVE_BYTES // 2) == ""


def test_a_purge_frees_a_large_store_with_the_smallest_reserve(monkeypatch):
    assert _fill_disks(monkeypatch, 1058, True) == ""
