"""Members with damaged, full and failing disks say what helps, and it does: real processes."""

import contextlib
import os
import re
import resource
import shutil
import socket
import subprocess
import sys
from pathlib import Path

import pytest

import coord
from simulation.chaos.node_fleet import NodeFleet, started_fleet
from tests.violations import guaranteed
from tests.waiting import until

pytestmark = pytest.mark.integration

THREE = ("n1", "n2", "n3")
NO_SPACE = ("--disk-reserve-bytes", str(2**50))


def shell(command, **variables):
    path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
    environment = {**os.environ, "PATH": path, **variables}
    done = subprocess.run(
        command, shell=True, env=environment, capture_output=True, text=True, timeout=90
    )
    return done.stdout + done.stderr


def told(command, endpoints, text):
    """Return what a command prints once it contains the text."""
    answers = []

    def is_told():
        answers.append(shell(f"coord {command}", COORD_ENDPOINTS=endpoints))
        return text in answers[-1]

    until(is_told, lambda: answers[-1])
    return answers[-1]


def fill(endpoints):
    with coord.connect(endpoints) as client:
        for number in range(40):
            client.put(f"k{number:02}", "v")


def count(endpoints):
    with coord.connect(endpoints, timeout=30) as client:
        return len(client.get("k", prefix=True).kvs)


def cut_log(folder):
    (log,) = folder.glob("log-*.wal")
    os.truncate(log, len(log.read_bytes().rstrip(b"\0")) // 2)


def last_words(fleet, name, code=2):
    assert fleet.await_end(name) == code, fleet.log(name)
    return fleet.log(name).splitlines()[-1]


def follow(advice):
    return shell(re.findall(r"`(mv .*?)`", advice)[0])


def test_embedded_store_with_a_truncated_log_gives_working_recovery_advice(tmp_path, monkeypatch):
    home = tmp_path / "my home"
    monkeypatch.setenv("COORD_HOME", str(home))
    monkeypatch.delenv("COORD_ENDPOINTS", raising=False)
    try:
        fill(None)
        shell("coord embedded stop")
        assert (home / "node.log").read_text() == ""
        cut_log(home / "data")
        with pytest.raises(coord.Unavailable, match=r"is damaged: log-0+1\.wal") as refusal:
            count(None)
        assert "lost: entries" in follow(str(refusal.value))
        assert 10 < count(None) < 30
    finally:
        shell("coord embedded stop")


@guaranteed()
def test_single_member_recovers_from_a_lost_origin_file_or_data_folder(tmp_path):
    with started_fleet(tmp_path, "n1", options=["--at-once"]) as fleet:
        folder = fleet.machines["n1"].folder
        fill(fleet.endpoints())
        fleet.kill("n1")
        (folder / "origin").unlink()
        fleet.start_again("n1")
        advice = last_words(fleet, "n1")
        assert f"{folder} of n1 is damaged: origin: missing" in advice
        assert "later entries was found\nno keys written by these entries were lost" in follow(
            advice
        )
        shutil.rmtree(f"{folder}.damaged")
        fleet.start_again("n1")
        assert count(fleet.endpoints()) == 40

        folder.rename(tmp_path / "gone")
        assert "The data in memory was saved" in last_words(fleet, "n1")
        fleet.start_again("n1")  # not as a new, empty cluster
        follow(last_words(fleet, "n1"))
        fleet.start_again("n1")
        assert count(fleet.endpoints()) == 40


def test_doctor_knows_why_a_member_has_ended_until_it_is_back(tmp_path):
    with started_fleet(tmp_path, *THREE) as fleet:
        endpoints, sick = fleet.endpoints(), fleet.leader()
        machine = fleet.machines[sick]
        fill(endpoints)
        assert machine.process is not None
        resource.prlimit(machine.process.pid, resource.RLIMIT_FSIZE, (2_000, 2_000))
        fill(endpoints)  # its writes fail, and the others go on
        assert fleet.await_end(sick) == 70
        told("doctor", endpoints, f"{sick} cannot write to its data folder {machine.folder}")

        cut_log(machine.folder)
        fleet.start_again(sick)
        assert f"`coord member replace {sick}`" in last_words(fleet, sick)
        told("doctor", endpoints, f"{machine.folder} of {sick} is damaged: log-")

        (machine.folder / "identity").write_bytes(bytes(48))
        fleet.start_again(sick)
        words = last_words(fleet, sick)
        assert f"{machine.folder} of {sick} is damaged: identity" in words
        shell(re.findall(r"`(.*?)`", words)[0], COORD_ENDPOINTS=endpoints)
        fleet.empty(sick)
        fleet.start_again(sick)
        fleet.await_voters(*THREE)
        assert count(fleet.client(sick)) == 40
        assert "damaged" not in shell("coord doctor", COORD_ENDPOINTS=endpoints)


def test_one_full_disk_is_named_and_only_two_stop_writes(tmp_path):
    with started_fleet(tmp_path, *THREE) as fleet:
        endpoints = fleet.endpoints()
        fleet.stop("n3")
        fleet.start("n3", *NO_SPACE)
        full = f"has had no disk space in {fleet.machines['n3'].folder} for"
        told("status", endpoints, f"n3 {full}")
        fill(endpoints)
        assert "stuck" not in told("doctor", endpoints, f"member n3: {full}")
        told("health --timeout 1", fleet.client("n3"), f"n3 {full}")
        assert "its disk is full" in fleet.log("n3")
        fleet.stop("n2")
        fleet.start("n2", *NO_SPACE)
        told("put a b", endpoints, "no disk space on n2, n3")
        told("status -w json", endpoints, "no space on member n3")


def test_clients_cannot_take_the_files_that_the_log_needs(tmp_path, monkeypatch):
    limit = "import resource; resource.setrlimit(resource.RLIMIT_NOFILE, (100, 100))"
    (tmp_path / "sitecustomize.py").write_text(limit)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))
    fleet = NodeFleet(tmp_path, ["--at-once", "--snapshot-log-bytes", str(2**20)])
    with contextlib.ExitStack() as stack:
        stack.callback(fleet.end)
        fleet.found("n1")
        client = stack.enter_context(coord.connect(fleet.endpoints(), timeout=30))
        client.put("a", "b")
        port = int(fleet.client("n1").rpartition(":")[2])
        for _ in range(150):
            stack.enter_context(socket.create_connection(("127.0.0.1", port)))

        def wait(holds):
            until(holds, lambda: fleet.log("n1"))

        wait(lambda: "crowded" in dict(client.status().machine.troubles))
        for _ in range(3):
            client.put("large", bytes(500_000))
        wait(lambda: any(fleet.machines["n1"].folder.glob("*.snap")))


def test_a_large_store_is_rescued_only_if_the_others_have_no_quorum(tmp_path):
    def rescued_bytes(name):
        folder = fleet.machines[name].folder
        (folder / "identity").unlink()
        assert "identity: missing" in last_words(fleet, name)
        (file,) = folder.glob("rescued-*")
        return file.stat().st_size

    with started_fleet(tmp_path, *THREE) as fleet:
        with coord.connect(fleet.endpoints(), timeout=60) as client:
            for number in range(18):
                client.put(f"k{number}", bytes(1_000_000))
            for name in THREE:
                client.get("a", endpoint=fleet.client(name))  # waits until it has everything
        assert rescued_bytes("n1") == 0
        assert rescued_bytes("n2") > 18_000_000
