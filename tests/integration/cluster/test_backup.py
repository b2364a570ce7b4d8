"""A follower process, while the cluster behind its address is restored and then replaced."""

import subprocess
import sys
from datetime import UTC, datetime

import pytest
from click.testing import CliRunner

import coord
from coord.backup.archive import Archive
from coord.backup.replay import restore
from coord.cli.main import main
from coord.process.clock import unix_ms
from coord.simulation.chaos.node_fleet import started_fleet
from coord.testing.local_cluster import stop
from tests.waiting import until

pytestmark = pytest.mark.integration


def test_a_follower_continues_after_a_restore_and_refuses_another_cluster(tmp_path, request):
    archive, log = Archive(str(tmp_path / "backup")), tmp_path / "follower.log"
    archive.set_up()

    def wait_until_saved(revision):
        def is_saved():
            return any(n.revision >= revision and n.kind != "part" for n in archive.names())

        until(is_saved, log.read_text)

    with started_fleet(tmp_path, "n1") as fleet, log.open("w") as errors:
        follow = ["backup", "follow", archive.place, "--interval=0.1"]
        command = [sys.executable, "-m", "coord.cli", *follow, f"--endpoints={fleet.endpoints()}"]
        follower = subprocess.Popen(command, stderr=errors)
        request.addfinalizer(lambda: stop(follower))
        with coord.connect(fleet.endpoints(), timeout=60) as client:
            wait_until_saved(1)
            client.put("key", "kept")
            before, before_ms = datetime.now(UTC), unix_ms()
            until(lambda: unix_ms() > before_ms)
            wait_until_saved(deleted := client.delete("key").revision)

            fleet.kill("n1")
            fleet.empty("n1")
            options = [f"--data-dir={fleet.machines['n1'].folder}", f"--until={before}"]
            options += ["--name=n1", f"--initial-cluster=n1={fleet.peer('n1')}"]
            result = CliRunner().invoke(main, ["snapshot", "restore", archive.place, *options])
            assert result.exit_code == 0, result.output
            fleet.start_again("n1")
            found = client.get("key")
            assert (found.kvs[0].value, found.revision > deleted) == (b"kept", True)
            wait_until_saved(found.revision)
        assert restore(archive).store.current(b"key") == found.kvs[0]
        assert restore(archive, revision=deleted).store.current(b"key") is None

        fleet.kill("n1")
        fleet.empty("n1")
        fleet.start_again("n1")
        assert follower.wait(60) == 2, log.read_text()
