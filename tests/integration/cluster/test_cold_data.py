"""Real members whose keys are on disk: damage, repair, rescue, and the way back."""

import re
import shutil
from random import Random

import pytest

import coord
from coord import ops
from coord.protocol.requests import RangeReply
from simulation.chaos.node_fleet import started_fleet
from tests.integration.cluster.test_sick_machines import THREE, follow, last_words, shell
from tests.waiting import until

pytestmark = pytest.mark.integration

EAGER = (
    *("--unpacked-keys", "1", "--history-revisions", "4"),
    *("--snapshot-log-bytes", str(2**20), "--log-bytes-in-memory", str(2**20)),
)
VALUES = [Random(number).randbytes(4_000) for number in range(60)]


def cold_file(fleet, name):
    """Return the part file with the packed VALUES: they are in it, but not beside their keys."""
    for file in fleet.machines[name].folder.glob("parts-" + "?" * 16):
        try:
            data = file.read_bytes()
        except FileNotFoundError:
            continue
        if any(value[:50] in data for value in VALUES) and not re.search(rb"key/\d\d\xc5", data):
            return file
    return None


def fill(fleet, name):
    with coord.connect(fleet.endpoints(), timeout=30) as client:
        lease = client.grant(ttl=3600).lease
        client.txn(success=[ops.put(f"key/{n:02}", v, lease=lease) for n, v in enumerate(VALUES)])

        def is_cold():
            client.put("filler", bytes(600_000))
            return cold_file(fleet, name)

        until(is_cold, lambda: fleet.log(name))


def values_at(endpoint):
    with coord.connect(endpoint, timeout=30) as client:
        return [kv.value for kv in client.get("key/", prefix=True).kvs]


def test_a_member_that_meets_a_damaged_block_stops_and_is_repaired_from_the_others(tmp_path):
    with started_fleet(tmp_path, *THREE, options=EAGER) as fleet:
        fill(fleet, "n2")
        file = cold_file(fleet, "n2")
        file.write_bytes(bytes(file.stat().st_size))
        with coord.connect(fleet.endpoints(), timeout=30) as client:
            read = client.txn(success=[ops.put("a", ""), ops.get("key/", prefix=True)]).replies[1]
        assert isinstance(read, RangeReply)
        assert [kv.value for kv in read.kvs] == VALUES
        words = last_words(fleet, "n2")
        assert f"of n2 is damaged: {file.name}" in words
        shell(re.findall(r"`(.*?)`", words)[0], COORD_ENDPOINTS=fleet.endpoints())
        fleet.empty("n2")
        fleet.start_again("n2")
        fleet.await_voters(*THREE)
        assert values_at(fleet.client("n2")) == VALUES


def test_a_member_whose_folder_is_deleted_rescues_the_keys_on_disk_too(tmp_path):
    with started_fleet(tmp_path, "n1", options=EAGER) as fleet:
        fill(fleet, "n1")
        shutil.rmtree(fleet.machines["n1"].folder.rename(tmp_path / "gone"), ignore_errors=True)
        follow(last_words(fleet, "n1"))
        fleet.start_again("n1")
        assert values_at(fleet.endpoints()) == VALUES
