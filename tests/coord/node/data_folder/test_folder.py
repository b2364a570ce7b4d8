"""A data folder's way from empty to ended, cut off at any call to the disk."""

from random import Random

import pytest
from msgspec.structs import replace

from coord.errors import Corruption, Misuse
from coord.node.data_folder.folder import Folder
from coord.node.data_folder.rescue import rescue_name
from coord.node.settings import NodeSettings
from coord.protocol.ids import ClusterId, NodeId
from coord.raft.messages import Member
from coord.wal.identity import Identity
from coord.wal.wal import Wal
from simulation.cluster.machines.disk import SimulatedCrash, SimulatedDisk
from simulation.cluster.machines.storage import SMALL_FILES


def _come_up(disk: SimulatedDisk) -> Wal:
    folder = Folder(disk, "n1", "t")
    if not folder.belongs:
        members = (Member(folder.origin.node, "n1", "a"),)
        folder.join(replace(folder.origin, cluster=7, is_founder=True, members=members))
    return folder.open(lambda identity: Wal.open(disk, identity, SMALL_FILES))


@pytest.mark.parametrize("seed", range(4))
def test_a_crash_at_any_call_leaves_a_folder_that_comes_up(seed: int) -> None:
    luck = Random(seed)
    whole = SimulatedDisk()
    _come_up(whole)
    for call in range(1, whole.calls + 1):
        disk = SimulatedDisk()
        disk.crash_at(call)
        with pytest.raises(SimulatedCrash):
            _come_up(disk)
        disk.crash(luck.randint)
        wal = _come_up(disk)
        origin = Folder(disk, "n1", "t").origin
        assert origin.is_ready
        assert wal.log.mark is None


def test_emptied_folder_gets_a_new_node_id() -> None:
    disk = SimulatedDisk()
    first = Folder(disk, "n1", "t").origin.node
    assert Folder(disk, "n1", "t").origin.node == first
    disk.wipe()
    assert Folder(disk, "n1", "t").origin.node != first


def test_an_ended_member_never_serves_again_and_says_why() -> None:
    disk = SimulatedDisk()
    _come_up(disk)
    Folder(disk, "n1", "t").end("it was removed")
    with pytest.raises(Misuse, match="it was removed"):
        Folder(disk, "n1", "t")


def test_a_folder_knows_who_made_the_cluster_and_a_newcomer_does_not_vote() -> None:
    settings = NodeSettings(
        cluster=ClusterId(0), node=NodeId(0), name="n1", client_address="c", members={}
    )
    folder = Folder(SimulatedDisk(), "n1", "t")
    own = Member(folder.origin.node, "n1", "a")
    other = Member(own.node + 1, "n2", "b")
    folder.join(replace(folder.origin, cluster=7, is_founder=True, members=(own, other)))
    founder = folder.identify(settings)
    assert founder.first_list is not None
    assert founder.first_list.voters == (own.node, other.node)
    assert founder.founders == (own, other)
    folder.join(replace(folder.origin, is_founder=False, members=(other,)))
    newcomer = folder.identify(settings)
    assert newcomer.first_list is not None
    assert newcomer.first_list.voters == ()
    assert set(newcomer.members) == {own.node, other.node}
    assert Identity(newcomer.cluster, newcomer.node) == Identity(ClusterId(7), NodeId(own.node))


@pytest.mark.parametrize(
    ("name", "token", "options"),
    [
        ("n1", "coord", "start it with the --cluster-token of its first start,"),
        ("n2", "the shop", "start it with --name n1,"),
        ("n2", "coord", "start it with --name n1 and the --cluster-token of its first start,"),
    ],
)
def test_option_mismatch_error_names_the_options_but_not_the_token(
    name: str, token: str, options: str
) -> None:
    disk = SimulatedDisk()
    Folder(disk, "n1", "the shop")
    with pytest.raises(Misuse, match=options) as caught:
        Folder(disk, name, token)
    assert "the shop" not in str(caught.value)


@pytest.mark.parametrize(("data", "words"), [(b"", "left empty"), (b"keys", "saved from memory")])
def test_a_rescued_file_prevents_a_start_and_is_described_correctly(
    data: bytes, words: str
) -> None:
    disk = SimulatedDisk()
    _come_up(disk)
    name = rescue_name(Folder(disk, "n1", "t").origin)
    disk.poke(name, data)
    with pytest.raises(Corruption, match=f"{name}: {words}"):
        _come_up(disk)
