"""Members of this release and of the previous one catch up from each other."""

import os

import pytest

import coord
from coord import ops
from simulation.chaos.node_fleet import NodeFleet
from tests.waiting import TIMEOUT_S, until

pytestmark = pytest.mark.integration
NAMES = ("n1", "n2", "n3")
SHORT_LOG = ("--log-bytes-in-memory", str(2**20), "--snapshot-log-bytes", str(2**22))


def fill(client, prefix, megabytes):
    for number in range(2 * megabytes):
        client.put(f"{prefix}{number}", os.urandom(500_000))


@pytest.mark.parametrize("old_members", [("n3",), ("n1", "n2")], ids=["old follower", "old leader"])
def test_a_member_catches_up_from_the_other_release(tmp_path, previous_release, old_members):
    fleet = NodeFleet(tmp_path, (*SHORT_LOG, "--log-level", "info"))
    try:
        for name in old_members:
            fleet.run_code(name, previous_release)
        fleet.found(*NAMES)
        fleet.await_voters(*NAMES)
        with coord.connect(fleet.endpoints(), timeout=TIMEOUT_S) as client:
            fill(client, "before", 20)
            client.get("a", endpoint=fleet.client("n3"))  # waits until it has everything
            fleet.stop("n3")
            installs = fleet.log("n3").count("snapshot installed")
            fill(client, "missed", 12)
            fleet.start_again("n3")
            revision = client.put("last").revision
            until(
                lambda: all(
                    client.status(fleet.client(name)).revision == revision for name in NAMES
                )
            )
            hashes = [client.hash_state(fleet.client(name), revision=revision) for name in NAMES]
        assert len({reply.digest for reply in hashes}) == 1
        if old_members == ("n3",):
            assert fleet.log("n3").count("snapshot installed") == installs
        until(lambda: not list(tmp_path.glob("n?/*.kept.tmp")))
    finally:
        fleet.end()


@pytest.mark.parametrize("old_members", [("n3",), ("n1", "n2")], ids=["old follower", "old leader"])
def test_a_new_member_loads_a_snapshot_of_the_other_release(
    tmp_path, previous_release, old_members
):
    fleet = NodeFleet(tmp_path, (*SHORT_LOG, "--unpacked-keys", "100", "--log-level", "info"))
    try:
        for name in old_members:
            fleet.run_code(name, previous_release)
        fleet.found("n1", "n2")
        fleet.await_voters("n1", "n2")
        with coord.connect(fleet.endpoints(), timeout=TIMEOUT_S) as client:
            client.txn(success=[ops.put(f"small{number}", "value") for number in range(500)])
            fill(client, "large", 12)
            until(lambda: all("snapshot saved" in fleet.log(name) for name in ("n1", "n2")))
            fleet.join("n3", "n1")
            fleet.await_voters(*NAMES)
            revision = client.put("last").revision
            for name in NAMES:
                client.get("a", endpoint=fleet.client(name))  # waits until it has everything
            hashes = [client.hash_state(fleet.client(name), revision=revision) for name in NAMES]
        assert "snapshot installed" in fleet.log("n3")
        assert len({reply.digest for reply in hashes}) == 1
    finally:
        fleet.end()


def test_a_member_below_the_oldest_level_is_refused_until_it_is_raised(tmp_path, release_0_12):
    fleet = NodeFleet(tmp_path, ())
    try:
        fleet.run_code("n3", release_0_12)
        fleet.found(*NAMES)
        fleet.await_voters(*NAMES)
        fleet.stop("n3")
        fleet.start("n3", "--feature-level", "8")
        until(lambda: all("member is too old" in fleet.log(name) for name in ("n1", "n2")))
        with coord.connect([fleet.client("n1"), fleet.client("n2")], timeout=TIMEOUT_S) as client:
            revision = client.put("key", "value").revision
            assert client.status(fleet.client("n3")).revision < revision
            fleet.stop("n3")
            fleet.start("n3")
            until(lambda: client.status(fleet.client("n3")).revision == revision)
    finally:
        fleet.end()
