"""A cluster whose log nobody reads: its members and `coord up` go on, and end when told to."""

import json
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

import coord
from coord.testing.local_cluster import free_base_port
from tests.waiting import until

pytestmark = pytest.mark.integration


@pytest.fixture
def full_pipe() -> Iterator[int]:
    """Give the writing end of a pipe that takes no more, as that of a reader that stands still."""
    reading, writing = os.pipe()
    os.set_blocking(writing, False)
    while True:
        try:
            os.write(writing, bytes(1024))
        except BlockingIOError:
            break
    os.set_blocking(writing, True)
    yield writing
    os.close(reading)
    os.close(writing)


def test_a_cluster_continues_and_ends_though_nobody_reads_its_log(
    tmp_path: Path, full_pipe: int
) -> None:
    ready = tmp_path / "ready.json"
    command = [
        *(sys.executable, "-m", "coord.cli", "up", "--nodes", "3", "--restart"),
        *("--data-dir", str(tmp_path), "--base-port", str(free_base_port(3))),
        *("--ready-file", str(ready)),
    ]
    with subprocess.Popen(command, stdout=full_pipe, stderr=full_pipe) as up:
        try:
            until(ready.exists, "the cluster does not start")
            told = json.loads(ready.read_text())
            pids = {node["name"]: node["pid"] for node in told["nodes"]}
            with coord.connect(",".join(node["client"] for node in told["nodes"])) as client:
                client.put("before", "1")
                os.kill(pids[told["leader"]], signal.SIGKILL)
                client.put("after", "2", timeout=30)
            until(
                lambda: json.loads(ready.read_text())["leader"] != told["leader"],
                "no new leader is told",
            )
            up.terminate()
            assert up.wait(60) == 0
        finally:
            up.kill()
