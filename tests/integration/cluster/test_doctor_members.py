"""`coord doctor` and `coord status` name the member that is ill: real processes."""

import asyncio
import os
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import msgspec
import pytest

import coord
from coord import aio
from coord.cli.security.alerts_role import alerts_permissions
from coord.node.data_folder.folder import Folder
from coord.raft.messages import Write
from coord.wal.disk import RealDisk
from coord.wal.wal import Wal
from coord.workers.alerts.check import run_check
from coord.workers.jobs.store import JobStore
from simulation.chaos.node_fleet import NodeFleet, started_fleet
from tests.host_warnings import doctor_findings
from tests.waiting import TIMEOUT_S, until

pytestmark = pytest.mark.integration
HEALTHY = ["note workers: no workers are running"]


@pytest.fixture
def fleet(tmp_path: Path) -> Iterator[NodeFleet]:
    with started_fleet(tmp_path, "n1", "n2", "n3") as fleet:
        yield fleet


def _coord(endpoints: str, *args: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [sys.executable, "-m", "coord.cli", *args],
        env={**os.environ, "COORD_ENDPOINTS": endpoints},
        capture_output=True,
        text=True,
        timeout=90,
        check=False,
    )


def _findings(fleet: NodeFleet) -> list[str]:
    return doctor_findings(_coord(fleet.endpoints(), "doctor", "-w", "json"))


def _doctor_until(endpoints: str, text: str) -> str:
    """Return what `coord doctor` prints once it names this and fails: members hear it in time."""
    answers = []

    def is_told() -> bool:
        answers.append(_coord(endpoints, "doctor"))
        return text in answers[-1].stdout and answers[-1].returncode == 1

    until(is_told, lambda: answers[-1].stdout, pause_s=0.5)
    return answers[-1].stdout


@contextmanager
def _busy(endpoints: str) -> Iterator[None]:
    """Write without a pause meanwhile."""
    is_over = threading.Event()

    def write() -> None:
        with coord.connect(endpoints) as client:
            while not is_over.is_set():
                client.put("busy", "x")

    writer = threading.Thread(target=write)
    writer.start()
    try:
        yield
    finally:
        is_over.set()
        writer.join()


def _follower(fleet: NodeFleet) -> str:
    return next(name for name in ("n3", "n2") if name != fleet.leader())


def _falsify(folder: Path, name: str) -> None:
    """Change a value in the log of a member that does not run, as no disk should."""
    disk = RealDisk(str(folder))
    wal = Folder(disk, name, "coord").open(lambda whose: Wal.open(disk, whose))
    entries = tuple(
        msgspec.structs.replace(entry, payload=entry.payload.replace(b"right", b"wrong"))
        for entry in wal.recovered.entries
    )
    assert entries != wal.recovered.entries
    wal.log.append([Write(1, None, entries)])
    wal.close()


@pytest.mark.real_start  # healthy members must agree although their hash seeds differ
def test_diverged_member_is_detected_during_writes(fleet: NodeFleet) -> None:
    with coord.connect(fleet.endpoints()) as client:
        client.put("value", "right")
    with _busy(fleet.endpoints()):
        assert _findings(fleet) == HEALTHY
    name = _follower(fleet)
    fleet.stop(name)
    _falsify(fleet.machines[name].folder, name)
    fleet.start(name)
    fleet.await_voters("n1", "n2", "n3")
    with _busy(fleet.endpoints()):
        ill = _coord(fleet.endpoints(), "doctor")
    assert ill.returncode == 1
    assert f"error    member {name}: has diverged" in ill.stdout
    assert f"coord member replace {name}" in ill.stdout


def test_diverged_member_causes_an_alert_for_the_alerts_user(fleet: NodeFleet) -> None:
    name = _follower(fleet)
    with coord.connect(fleet.endpoints(), timeout=TIMEOUT_S) as client:
        client.put("private/value", "right")
        until(lambda: all(getattr(status, "keys", 0) for status in client.statuses().values()))
    fleet.stop(name)
    _falsify(fleet.machines[name].folder, name)
    fleet.start(name)
    fleet.await_voters("n1", "n2", "n3")
    with coord.connect(fleet.endpoints(), timeout=TIMEOUT_S) as client:
        for number in range(10):  # moves the difference into the second slice
            client.put(f"private/{number}", bytes(1_000_000))
        client.auth.add_role("coord-alerts", alerts_permissions(b"coord/"))
        client.auth.add_user("coord-alerts", "secret", ["coord-alerts"])
        client.auth.add_user("root", "secret", ["root"])
    login = {"password": "secret", "timeout": TIMEOUT_S}
    with coord.connect(fleet.endpoints(), user="root", **login) as root:
        root.auth.enable()

    async def find_diverged() -> list[str]:
        async with aio.connect(fleet.endpoints(), user="coord-alerts", **login) as client:
            with pytest.raises(coord.CoordError, match="read access"):
                await client.get("private/value")
            check = await run_check(JobStore(client))
        assert check.is_complete
        return [alert.about for alert in check.alerts.values() if "diverged" in alert.text]

    until(lambda: asyncio.run(find_diverged()) == [f"member {name}"], pause_s=0.5)


def test_member_with_an_emptied_folder_is_reported_with_advice(fleet: NodeFleet) -> None:
    name = _follower(fleet)
    fleet.kill(name)
    endpoints = fleet.endpoints()
    told = _doctor_until(endpoints, "Start it, or check its network")
    assert f"{name} does not answer; if one more member is lost" in told
    assert "coord member replace" not in told
    fleet.empty(name)
    fleet.start_again(name)
    assert fleet.await_end(name) == 2
    refused = _doctor_until(endpoints, "was rejected")
    assert f"coord member replace {name}" in refused
    with coord.connect(fleet.endpoints()) as client:
        client.replace_member(name)
    fleet.start_again(name)
    fleet.await_voters("n1", "n2", "n3")
    until(lambda: _findings(fleet) == HEALTHY, lambda: str(_findings(fleet)), pause_s=0.5)


def test_a_member_that_began_a_cluster_of_its_own_is_named(fleet: NodeFleet) -> None:
    name = _follower(fleet)
    fleet.kill(name)
    fleet.empty(name)
    others = fleet.endpoints()
    # As when it hears none of the others while it listens for them.
    fleet.start(name, "--initial-cluster", f"{name}={fleet.peer(name)}", "--at-once")

    def is_named() -> bool:
        return f"{name} at tcp://" in _coord(others, "status").stderr

    until(is_named, lambda: fleet.log(name), pause_s=0.5)
    told = _doctor_until(others, f"error    member {name}: {name} at tcp://")
    assert "belongs to another cluster" in told
