"""A real worker waits while the embedded store is restored with its jobs held."""

import contextlib
import subprocess
import sys

import pytest

import coord
from coord.testing.local_cluster import stop
from tests.waiting import until

pytestmark = pytest.mark.integration

SHOP = """
from coord.workers import App
app = App()
@app.job
def charge() -> None:
    open("charged", "w").close()
"""


def test_no_job_starts_before_the_release(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("COORD_HOME", str(tmp_path / "home"))
    monkeypatch.delenv("COORD_ENDPOINTS", raising=False)
    (tmp_path / "shop.py").write_text(SHOP)
    log, program = tmp_path / "worker.log", [sys.executable, "-m", "coord.cli"]

    def run(words):
        return subprocess.check_output([*program, *words.split()], text=True, timeout=120)

    def has_waited(times):
        until(lambda: log.read_text().count("the space is held") == times, log.read_text)

    with contextlib.ExitStack() as stack:
        stack.callback(run, "embedded stop")
        subprocess.run([sys.executable, "-c", "import shop; shop.charge.enqueue()"], check=True)
        run("backup follow backup --once")
        assert "coord backup release" in run("embedded restore backup")
        output = stack.enter_context(log.open("w"))
        command = [*program, "worker", "start", "-A", "shop:app", "-c", "1"]
        stack.callback(stop, subprocess.Popen(command, stdout=output, stderr=output))
        has_waited(1)
        client = stack.enter_context(coord.connect(timeout=60))
        assert not client.get("coord/steward/", prefix=True).kvs
        doctor = subprocess.run([*program, "doctor"], capture_output=True, text=True, check=False)
        assert "run `coord backup release`" in doctor.stdout
        assert "waiting workers are not listed" in doctor.stdout
        assert not (tmp_path / "charged").exists()
        assert "released" in run("backup release")
        until((tmp_path / "charged").exists, log.read_text)

        # A worker whose entry is deleted does not go on beside a hold.
        hold = coord.ops.put("coord/hold/copy/coord/")
        client.txn(success=[coord.ops.delete("coord/worker/", prefix=True), hold])
        has_waited(2)
