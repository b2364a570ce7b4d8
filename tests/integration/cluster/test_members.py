"""Members that come, go, move and lose their disks, as processes."""

import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

import coord
from coord.errors import ErrorCode, Refused, Unavailable
from simulation.chaos.node_fleet import NodeFleet, started_fleet
from tests.waiting import until

pytestmark = pytest.mark.integration


@pytest.fixture
def fleet(tmp_path: Path) -> Iterator[NodeFleet]:
    with started_fleet(tmp_path, "n1", "n2", "n3") as fleet:
        yield fleet


def test_a_write_outlives_a_replaced_disk_whoever_is_back_first(fleet: NodeFleet) -> None:
    fleet.stop("n3")
    with coord.connect(fleet.endpoints()) as client:
        client.put("precious", "kept")
    fleet.kill("n1")
    fleet.kill("n2")
    fleet.empty("n2")
    fleet.start("n3")
    cluster = ",".join(f"{name}={fleet.peer(name)}" for name in ("n1", "n2", "n3"))
    fleet.start("n2", "--initial-cluster", cluster)
    assert fleet.await_end("n2") == 2
    assert "coord member replace n2" in fleet.log("n2")
    with (
        coord.connect(fleet.endpoints(), timeout=1.5) as client,
        pytest.raises(Unavailable),
    ):
        client.get("precious")
    fleet.start("n1")
    with coord.connect(fleet.endpoints()) as client:
        assert client.get("precious").kvs[0].value == b"kept"
        client.replace_member("n2")
    fleet.start("n2", "--initial-cluster", cluster)
    fleet.await_voters("n1", "n2", "n3")


def test_a_client_that_knew_one_address_follows_to_members_that_came_later(
    tmp_path: Path,
) -> None:
    with started_fleet(tmp_path, "n1") as fleet, coord.connect(fleet.client("n1")) as client:
        client.put("a", "1")
        for name in ("n2", "n3"):
            fleet.join(name, "n1")
        fleet.await_voters("n1", "n2", "n3")
        client.remove_member("n1")
        assert fleet.await_end("n1") == 2
        assert "n1 was removed from this cluster" in fleet.log("n1")
        client.put("a", "2")
        fleet.await_voters("n2", "n3")
        assert client.get("a").kvs[0].value == b"2"


def test_a_member_that_began_alone_makes_no_second_cluster_when_its_disk_is_lost(
    tmp_path: Path,
) -> None:
    with started_fleet(tmp_path, "n1") as fleet:
        for name in ("n2", "n3"):
            fleet.join(name, "n1")
        fleet.await_voters("n1", "n2", "n3")
        fleet.kill("n1")
        fleet.empty("n1")
        fleet.start_again("n1")
        assert fleet.await_end("n1") == 2
        assert "coord member replace n1" in fleet.log("n1")


def test_change_that_would_lose_quorum_is_rejected_with_advice(fleet: NodeFleet) -> None:
    leader = fleet.leader()
    dead, alive = (name for name in ("n1", "n2", "n3") if name != leader)
    fleet.kill(dead)
    with coord.connect(fleet.endpoints()) as client:
        silent = {each.name: each for each in client.members().members}
        assert silent[dead].role == "voter"
        with pytest.raises(Refused, match=f"{dead} do not: start them") as refusal:
            client.remove_member(alive)
        assert refusal.value.code is ErrorCode.QUORUM_AT_RISK
        client.remove_member(dead)
        client.remove_member(alive)
        fleet.await_voters(leader)
        client.put("still", "here")


def test_a_leader_that_lost_its_disk_is_replaced_at_once(fleet: NodeFleet) -> None:
    name = fleet.leader()
    fleet.kill(name)
    fleet.empty(name)
    with coord.connect(fleet.endpoints()) as client:
        # The next leader is asked before it can tell who is silent: it must not guess.
        client.replace_member(name)
    fleet.start_again(name)
    fleet.await_voters("n1", "n2", "n3")


def test_a_member_is_replaced_as_soon_as_it_is_stopped_and_never_while_it_runs(
    fleet: NodeFleet,
) -> None:
    name = next(each for each in ("n1", "n2", "n3") if each != fleet.leader())
    with coord.connect(fleet.endpoints()) as client:
        with pytest.raises(Refused, match="stop it first"):
            client.replace_member(name)
        fleet.stop(name)
        client.replace_member(name)
    fleet.empty(name)
    fleet.start_again(name)
    fleet.await_voters("n1", "n2", "n3")


def test_a_member_moves_with_its_folder(fleet: NodeFleet) -> None:
    name = next(each for each in ("n1", "n2", "n3") if each != fleet.leader())
    with coord.connect(fleet.endpoints()) as client:
        client.put("a", "1")
        fleet.stop(name)
        client.move_member(name, fleet.move(name))
        fleet.start(name)
        until(lambda: _behind(client, name) == 0, lambda: str(client.members()))
        with coord.connect(fleet.client(name)) as there:
            assert there.get("a", serializable=True).kvs[0].value == b"1"


def test_members_that_all_moved_reconnect_through_initial_cluster(
    fleet: NodeFleet,
) -> None:
    names = ("n1", "n2", "n3")
    with coord.connect(fleet.endpoints()) as client:
        client.put("a", "1")
    for name in names:
        fleet.stop(name)
    cluster = ",".join([f"{name}={fleet.move(name)}" for name in names])
    for name in names:
        fleet.start(name, "--initial-cluster", cluster)
    fleet.await_voters(*names)
    with coord.connect(fleet.endpoints()) as client:
        assert client.get("a").kvs[0].value == b"1"
        for name in names:
            client.move_member(name, fleet.peer(name))
        assert {each.peer for each in client.members().members} == set(map(fleet.peer, names))


def test_an_older_copy_of_a_folder_is_noticed(fleet: NodeFleet, tmp_path: Path) -> None:
    name = next(each for each in ("n1", "n2", "n3") if each != fleet.leader())
    fleet.stop(name)
    shutil.copytree(fleet.machines[name].folder, tmp_path / "copy")
    fleet.start(name)
    with coord.connect(fleet.endpoints()) as client:
        for number in range(20):
            client.put(f"later/{number}", "x")
        until(lambda: _behind(client, name) == 0, lambda: str(client.members()))
    fleet.kill(name)
    fleet.empty(name)
    shutil.copytree(tmp_path / "copy", fleet.machines[name].folder)
    fleet.start(name)
    assert fleet.await_end(name) == 2
    assert f"coord member replace {name}" in fleet.log(name)
    fleet.start(name)
    assert fleet.await_end(name) == 2


def test_a_new_cluster_waits_for_all_of_its_first_members(tmp_path: Path) -> None:
    fleet = NodeFleet(tmp_path, ("--log-level", "info"))
    try:
        cluster = ",".join(f"{name}={fleet.peer(name)}" for name in ("n1", "n2", "n3"))
        fleet.start("n1", "--initial-cluster", cluster)
        fleet.start("n2", "--initial-cluster", cluster)
        until(
            lambda: "waits without a vote" in fleet.log("n1") and "n3 at" in fleet.log("n1"),
            lambda: fleet.log("n1"),
        )
        assert "role=LEADER" not in fleet.log("n1") + fleet.log("n2")
        fleet.start("n3", "--initial-cluster", cluster)
        fleet.await_voters("n1", "n2", "n3")
    finally:
        fleet.end()


def test_first_members_that_all_lost_their_disks_make_no_second_cluster(tmp_path: Path) -> None:
    first, later = ("n1", "n2"), ("n3", "n4", "n5")
    with started_fleet(tmp_path, *first) as fleet:
        for name in later:
            fleet.join(name, "n1")
        fleet.await_voters(*first, *later)
        for name in first:
            fleet.kill(name)
            fleet.empty(name)
        fleet.found(*first)
        for name in first:
            assert fleet.await_end(name) == 2
            assert f"coord member replace {name}" in fleet.log(name)


def _behind(client: coord.Client, name: str) -> int:
    found = next(each for each in client.members().members if each.name == name)
    return found.behind if found.silent_ms >= 0 else -1
