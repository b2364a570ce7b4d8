"""By default, a member is closed to the network, and repeats no job ID of a lost store."""

import shutil
import subprocess
import sys
from contextlib import contextmanager

import pytest

import coord
from coord.testing.local_cluster import free_base_port, stop
from coord.workers import App, Job

pytestmark = pytest.mark.integration

# This name of the loopback interface is not recognised as one, so no port is really exposed.
OPEN_HOST = "127.1"


class Member:
    def __init__(self, folder, host):
        port = free_base_port(1) + 11
        peer = f"tcp://127.0.0.1:{port}"
        self.address = f"tcp://127.0.0.1:{port + 1}"
        self.command = [
            *(sys.executable, "-m", "coord.cli", "serve", "--isolated", "--name=n1"),
            *(f"--data-dir={folder}", f"--initial-cluster=n1={peer}", f"--listen-peer={peer}"),
            f"--listen-client=tcp://{host}:{port + 1}",
            f"--advertise-client={self.address}",
        ]

    @contextmanager
    def running(self, *options):
        process = subprocess.Popen([*self.command, *options], stderr=subprocess.DEVNULL)
        try:
            yield
        finally:
            assert stop(process) == 0


def test_an_open_port_needs_a_login_or_the_option(tmp_path):
    member = Member(tmp_path / "n1", OPEN_HOST)
    refused = subprocess.run(
        member.command, capture_output=True, text=True, timeout=60, check=False
    )
    assert refused.returncode == 2
    assert "start with --allow-open" in refused.stderr

    root = {"user": "root", "password": "a password", "timeout": 30}
    with member.running("--allow-open"):
        with coord.connect(member.address, timeout=30) as client:
            client.put("a", "1")
            client.auth.add_user("root", root["password"], roles=["root"])
        with coord.connect(member.address, **root) as client:
            client.auth.enable()
    with member.running(), coord.connect(member.address, **root) as client:
        assert client.get("a").kvs[0].value == b"1"


def test_a_new_store_does_not_repeat_job_ids(tmp_path):
    member = Member(tmp_path / "n1", "127.0.0.1")
    ids = []
    for _ in range(2):
        with member.running(), App(member.address, timeout=30) as app:
            ids.append(app.jobs.enqueue("default", Job("f")))
        shutil.rmtree(tmp_path / "n1")
    assert ids[0] < ids[1]
