"""A drill of the chart's continuous backup: its commands follow, verify and restore a real member.

Only the paths of the volumes and the names of the members are replaced.
"""

import os
import subprocess
import sys
from pathlib import Path

import pytest

import coord
from coord.testing.local_cluster import stop
from simulation.chaos.node_fleet import started_fleet
from tests.house.test_chart import ON, needs_helm, only, rendered
from tests.waiting import until

pytestmark = [pytest.mark.integration, needs_helm]

VALUES = {
    "backup": {"claim": "backups", "continuous": ON | {"keySecret": "key", "interval": "0.1s"}},
    "steward": {"enabled": False},
    "console": {"enabled": False},
    "users": {"enabled": False},
}


def test_continuous_backup_is_verified_and_restored(tmp_path, request):
    (tmp_path / "key").write_bytes(os.urandom(32))

    def command(kind, **values):
        spec = only(kind, rendered(VALUES | values))["spec"]
        (container,) = spec.get("jobTemplate", {"spec": spec})["spec"]["template"]["spec"][
            "containers"
        ]
        return [
            word.replace("/etc/coord/backup", str(tmp_path)).replace("/backups", str(tmp_path))
            for word in (*container["command"], *container["args"])
        ]

    with (
        started_fleet(tmp_path, "n1") as fleet,
        coord.connect(fleet.endpoints(), timeout=60) as client,
    ):
        path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
        env = os.environ | {"PATH": path, "COORD_ENDPOINTS": fleet.endpoints()}
        client.put("coord/note", "a key of the job space")
        client.put("key", "kept")
        follower = subprocess.Popen(command("Deployment"), env=env)
        request.addfinalizer(lambda: stop(follower))
        until(lambda: any(each.saved_unix_ms for each in client.status().backups))
        kept = client.delete("key").revision - 1
        subprocess.run(command("CronJob"), env=env, check=True, timeout=120)
        assert b'"faults":0' in client.get("coord-backup/", prefix=True).kvs[-1].value

        stop(follower)
        fleet.kill("n1")
        fleet.empty("n1")
        restore = command("Job", restore={"from": "continuous", "revision": str(kept)})
        names = ["--name=n1", f"--initial-cluster=n1={fleet.peer('n1')}", "--cluster-token=coord"]
        (volume := tmp_path / "volume").mkdir()
        subprocess.run(
            [*restore, *names], env=env | {"VOLUME": str(volume)}, check=True, timeout=120
        )
        (volume / "data").replace(fleet.machines["n1"].folder)
        fleet.start_again("n1")
        assert client.get("key").kvs[0].value == b"kept"
        assert client.get("coord/hold/restore").kvs
