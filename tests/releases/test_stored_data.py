"""Work that a release left waiting ends as under that release, from its folder or its backup."""

import json
import tarfile

import pytest

import coord
from simulation.chaos.node_fleet import NodeFleet
from tests.releases.shop_site import ROOT, ShopSite

pytestmark = pytest.mark.integration
RELEASES = sorted(
    (archive.parent for archive in ROOT.glob("tests/golden/releases/*/data.tar.xz")),
    key=lambda folder: tuple(map(int, folder.name.split("."))),
)


@pytest.mark.parametrize("source", ["data folder", "continuous backup"])
@pytest.mark.parametrize("release", RELEASES, ids=lambda each: each.name)
def test_waiting_work_ends_as_it_would_have(release, source, tmp_path):
    with tarfile.open(release / "data.tar.xz") as archive:
        archive.extractall(tmp_path, filter="data")
    fleet = NodeFleet(tmp_path)
    name = "n1" if source == "data folder" else "restored"
    site = ShopSite(tmp_path, fleet.client(name), release)
    founding = f"--initial-cluster={name}={fleet.peer(name)}"
    if source == "continuous backup":
        site.coord(ROOT, "backup", "verify", "backup")
        where = ("--name", name, "--data-dir", name, founding)
        site.coord(ROOT, "snapshot", "restore", "backup", "--no-hold", *where)
    try:
        fleet.start(name, *([founding] if name == "restored" else []))
        fleet.await_voters(name)
        with site.worker(ROOT, "new"):
            outcome = {"results": site.shop(ROOT, "finish"), "effects": site.effects()}
        with coord.connect(site.endpoints, timeout=60) as client:
            assert [int(kv.value) for kv in client.get("k/", prefix=True).kvs] == list(range(3000))
    finally:
        fleet.end()
    assert outcome == json.loads((release / "outcome.json").read_text())


def test_stored_release_data_exists():
    assert RELEASES
