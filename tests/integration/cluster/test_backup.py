"""A follower process, while the cluster behind its address is restored and then replaced."""

import json
import os
import signal
import subprocess
import sys
from datetime import UTC, datetime
from random import Random

import pytest
from click.testing import CliRunner

import coord
from coord.backup.archive import Archive
from coord.backup.replay import keys_hash, restore
from coord.cli.main import main
from coord.process.clock import unix_ms
from coord.testing.local_cluster import stop
from simulation.chaos.node_fleet import started_fleet
from tests.violations import guaranteed
from tests.waiting import TIMEOUT_S, until

pytestmark = pytest.mark.integration

# The command, with one upload of a snapshot's part that takes until its standard input is closed.
PAUSING_FOLLOWER = """
import itertools, sys
from coord.backup.archive import Archive
from coord.cli.main import main

write, parts, paused_part = Archive.write, itertools.count(), int(sys.argv.pop(1))

def pausing_write(self, name, content):
    if isinstance(content, bytes) and next(parts) == paused_part:
        print("uploading", file=sys.stderr, flush=True)
        sys.stdin.read()
    write(self, name, content)

Archive.write = pausing_write
main()
"""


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


@pytest.mark.parametrize("name", ["TERM", "HUP"])
def test_a_follower_saves_once_more_when_it_is_stopped(tmp_path, request, name):
    number = signal.Signals[f"SIG{name}"]
    before = signal.signal(signal.SIGHUP, signal.SIG_DFL)  # the tests may run under `nohup`
    request.addfinalizer(lambda: signal.signal(signal.SIGHUP, before))
    archive = Archive(str(tmp_path / "backup"))
    log = tmp_path / "follower.log"
    with started_fleet(tmp_path, "n1") as fleet, log.open("w") as errors:
        follow = ["backup", "follow", archive.place, "--interval=1h", f"--timeout={TIMEOUT_S}"]
        command = [sys.executable, "-m", "coord.cli", *follow, f"--endpoints={fleet.endpoints()}"]
        follower = subprocess.Popen(command, stderr=errors)
        request.addfinalizer(lambda: stop(follower))
        until(lambda: "snapshot saved" in log.read_text())
        with coord.connect(fleet.endpoints(), timeout=TIMEOUT_S) as client:
            client.put("last", "write")
        follower.send_signal(number)
        assert follower.wait(TIMEOUT_S) == 128 + number
    assert f"stopped by {name}" in log.read_text()
    with guaranteed():
        assert restore(archive).store.current(b"last")


@pytest.fixture(scope="module")
def filled_fleet(tmp_path_factory):
    """Three members with data for six parts of a snapshot."""
    with started_fleet(tmp_path_factory.mktemp("fleet"), "n1", "n2", "n3") as fleet:
        with coord.connect(fleet.endpoints(), timeout=TIMEOUT_S) as client:
            for number in range(48):
                client.put(f"report/{number}", os.urandom(500_000))
        yield fleet


@pytest.mark.parametrize(
    "seed", [0, *(pytest.param(seed, marks=pytest.mark.campaign) for seed in range(1, 50))]
)
def test_a_first_backup_survives_the_kill_of_the_leader(filled_fleet, tmp_path, request, seed):
    fleet, rng = filled_fleet, Random(seed)
    part_count, returns_early = rng.randint(0, 4), rng.random() < 0.5
    fleet.await_voters("n1", "n2", "n3")
    leader, place, log = fleet.leader(), tmp_path / "backup", tmp_path / "follower.log"
    follow = ["backup", "follow", str(place), "--interval=0.1", "--timeout=3"]
    command = [sys.executable, "-c", PAUSING_FOLLOWER, str(part_count), *follow]
    with log.open("w") as errors:
        follower = subprocess.Popen(
            [*command, f"--endpoints={fleet.endpoints()}"], stdin=subprocess.PIPE, stderr=errors
        )
    request.addfinalizer(lambda: stop(follower))
    with follower.stdin:
        until(lambda: "uploading" in log.read_text(), log.read_text)
        fleet.kill(leader)
    if returns_early:
        fleet.start_again(leader)
    with coord.connect(fleet.endpoints(), timeout=TIMEOUT_S) as client:
        until(lambda: "snapshot saved" in log.read_text(), log.read_text)
        if not returns_early:
            fleet.start_again(leader)
        revision = client.put("last", str(seed)).revision
        archive = Archive(str(place))
        until(lambda: any(name.revision >= revision for name in archive.names()), log.read_text)
        follower.terminate()
        assert follower.wait(TIMEOUT_S) == 143, log.read_text()
        with guaranteed():
            restored = restore(archive, revision=revision).store
            assert keys_hash(restored) == client.hash_state(revision=revision).digest


def test_one_queue_is_restored_without_touching_another(tmp_path):
    place = str(tmp_path / "backup")
    with started_fleet(tmp_path, "n1") as fleet:

        def run(*words):
            options = [f"--endpoints={fleet.endpoints()}", f"--timeout={TIMEOUT_S}"]
            done = CliRunner().invoke(main, [*words, *options])
            assert done.exit_code == 0, done.output
            return done

        def ready():
            queues = json.loads(run("queue", "list", "-w", "json").stdout)
            return {queue["queue"]: queue["counts"]["ready"] for queue in queues}

        run("backup", "follow", place, "--once")
        for queue in ("mail", "pay"):
            run("job", "submit", "send", f"text={'x' * 20_000}", f"--queue={queue}")
        revision = json.loads(run("get", "any", "-w", "json").stdout)["header"]["revision"]
        for queue in ("mail", "pay"):
            run("queue", "purge", queue, "--yes")
        run("job", "submit", "send", "--queue=mail")
        run("backup", "follow", place, "--once")
        command = ("backup", "restore-queue", place, "mail", f"--revision={revision}")
        assert "1 x send, cancelled (purged): will run" in run(*command, "--dry-run").stderr
        run(*command, "--reason=other", "--yes")
        assert ready() == {"mail": 1, "pay": 0}
        for _ in range(2):
            run(*command, "--reason=purged", "--yes")
            with guaranteed():
                assert ready() == {"mail": 2, "pay": 0}
        rewind = ("--prefix=coord/", "--rewind", f"--revision={revision}")
        assert "queue/pay/ at that point: 1" in run("backup", "copy", place, *rewind).stderr
        assert "released" in run("backup", "release").stdout
