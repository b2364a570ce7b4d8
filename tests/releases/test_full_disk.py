"""0.6.0 logged the writes that a full disk refused. They stay refused, and all others stay done."""

import json
import tarfile
from functools import partial

import pytest

import coord
from coord.protocol.limits import MIB
from coord.testing.local_cluster import wait_for
from simulation.chaos.node_fleet import NodeFleet
from tests.releases.record_data import SMALL
from tests.releases.replay import replayed
from tests.releases.shop_site import PATIENCE_S, ROOT
from tests.small_disks import SmallDisks, is_refused
from tests.violations import guaranteed

NAMES = ("n1", "n2", "n3")


def test_a_snapshot_and_each_entry_of_a_log_replay_to_the_digests_of_their_release(tmp_path):
    release = ROOT / "tests/golden/releases/0.6.0"
    with tarfile.open(release / "full-disk.tar.xz") as archive:
        archive.extractall(tmp_path, filter="data")
    recorded = json.loads((release / "digests.json").read_text())
    assert replayed(tmp_path / "n1") == recorded
    assert {each.split()[1] for each in recorded} == {"0", "1"}, "with and without an alarm"


@pytest.mark.integration
@pytest.mark.timeout(900)
@guaranteed()
def test_a_rolling_upgrade_during_an_alarm_loses_nothing(tmp_path, previous_release, monkeypatch):
    fleet = NodeFleet(tmp_path, (*SMALL, "--election-ticks", "150"))
    disks = SmallDisks(fleet, tmp_path / "disks")
    monkeypatch.setenv("PYTHONPATH", str(disks.folder))
    wanted = {b"doc/%03d" % number: b"%03d" % number * 2000 for number in range(200)}
    try:
        for name in NAMES:
            fleet.run_code(name, previous_release)
        fleet.found(*NAMES)
        fleet.await_voters(*NAMES, timeout_s=PATIENCE_S)
        with coord.connect(fleet.endpoints(), timeout=PATIENCE_S) as client:

            def is_full() -> bool:
                key = b"new/%d" % len(wanted)
                if not (refused := is_refused(partial(client.put, key, b"v"))):
                    wanted[key] = b"v"
                return refused

            def delete_but_fail_to_add() -> None:
                for _ in range(3):
                    assert is_full()
                    client.delete(key := min(wanted))
                    del wanted[key]

            def members_agree() -> bool:
                return len({client.hash_state(fleet.client(name)).digest for name in NAMES}) == 1

            def logs() -> str:
                return "\n".join(map(fleet.log, NAMES))

            for key, value in wanted.items():
                client.put(key, value)
            disks.leave(50 * MIB)
            wait_for(is_full, PATIENCE_S, logs)
            leader = fleet.leader()  # goes last, and twice, so that each release leads the other
            steps = [(name, None) for name in NAMES if name != leader]
            for name, code in (*steps, (leader, previous_release), (leader, None)):
                fleet.stop(name)
                delete_but_fail_to_add()
                fleet.run_code(name, code)
                fleet.start(name)
                fleet.await_voters(*NAMES, timeout_s=PATIENCE_S)
                delete_but_fail_to_add()
                wait_for(members_agree, PATIENCE_S, logs)

            disks.leave(1000 * MIB)
            wait_for(lambda: not is_full(), PATIENCE_S, logs)
            wait_for(members_agree, PATIENCE_S, logs)
            assert {kv.key: kv.value for kv in client.get(b"a", range_end=b"z").kvs} == wanted
        assert all(each.is_up for each in fleet.machines.values())
    finally:
        fleet.end()
