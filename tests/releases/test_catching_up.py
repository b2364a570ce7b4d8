"""Members of this release and of the previous one catch up from each other."""

import os

import pytest

import coord
from simulation.chaos.node_fleet import NodeFleet
from tests.waiting import TIMEOUT_S, until

pytestmark = [pytest.mark.integration, pytest.mark.long]
NAMES = ("n1", "n2", "n3")
SHORT_LOG = ("--log-bytes-in-memory", str(2**20), "--snapshot-log-bytes", str(2**22))


def fill(client, prefix, megabytes):
    for number in range(2 * megabytes):
        client.put(f"{prefix}{number}", os.urandom(500_000))


@pytest.mark.parametrize("old_members", [("n3",), ("n1", "n2")], ids=["old follower", "old leader"])
def test_a_member_catches_up_from_the_other_release(tmp_path, previous_release, old_members):
    fleet = NodeFleet(tmp_path, SHORT_LOG)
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
