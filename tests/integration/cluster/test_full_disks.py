"""A backlog fills the disks of three real members. A worker goes on, and a purge ends the alarm."""

import os
import subprocess
import sys
from contextlib import ExitStack
from typing import Any

import pytest

import coord
from coord.protocol.limits import MIB
from coord.testing.local_cluster import stop, wait_for
from coord.workers import App
from simulation.chaos.node_fleet import NodeFleet
from tests.small_disks import SmallDisks, is_refused

pytestmark = [
    pytest.mark.integration,
    pytest.mark.timeout(900),
]
THREE = ("n1", "n2", "n3")
PATIENCE_S = 200
COORD = (sys.executable, "-m", "coord.cli")
WORKER = (*COORD, "worker", "start", "-A", "pictures", "-c", "1", "--ttl", "60", "--queues")
APP = """
from coord.workers import App
app = App()
@app.job(name="scale")
def scale(picture: str): return picture[:100]
"""


def test_a_worker_stores_its_results_and_a_purge_lets_writes_return(tmp_path, monkeypatch):
    fleet = NodeFleet(tmp_path, ("--disk-reserve-bytes", str(16 * MIB), "--election-ticks", "150"))
    disks = SmallDisks(fleet, tmp_path / "disks")
    (tmp_path / "pictures.py").write_text(APP)
    monkeypatch.setenv("PYTHONPATH", str(disks.folder))
    monkeypatch.chdir(tmp_path)
    with ExitStack() as stack:
        stack.callback(fleet.end)
        fleet.found(*THREE)
        fleet.await_voters(*THREE, timeout_s=PATIENCE_S)
        monkeypatch.setenv("COORD_ENDPOINTS", fleet.endpoints())
        client = stack.enter_context(coord.connect(timeout=PATIENCE_S))
        app = App()
        stack.callback(app.close)

        @app.job(name="scale")
        def scale(picture: str) -> str:
            raise NotImplementedError

        def picture() -> str:
            return os.urandom(7_500).hex()

        def add_to_backlog() -> None:
            kinds = [scale.options(queue="backlog", group=each) for each in ("", "a", "b", "c")]
            app.enqueue_many([each.call(picture()) for each in kinds * 10])

        def logs() -> str:
            return "\n".join(each.read_text()[-2000:] for each in tmp_path.glob("*.log"))

        def enqueued(queue: str) -> dict[str, Any]:
            pictures = (picture() for _ in range(50))
            return {each: scale.options(queue=queue).enqueue(each) for each in pictures}

        # An alarm ends by itself while a snapshot can free enough of the log. Then fill again.
        rounds = {queue: enqueued(queue) for queue in ("q1", "q2", "q3", "q4", "q5")}
        disks.leave(80 * MIB)
        for queue, urgent in rounds.items():
            assert any(is_refused(add_to_backlog) for _ in range(200))
            with (tmp_path / f"{queue}.log").open("w") as log:
                worker = subprocess.Popen([*WORKER, f"default,{queue}"], stdout=log, stderr=log)
            stack.callback(stop, worker)
            results = [handle.result(timeout=PATIENCE_S) for handle in urgent.values()]
            assert results == [each[:100] for each in urgent]
            if is_refused(add_to_backlog):
                break
        else:
            pytest.fail("no alarm has lasted while a worker stored its results")

        for options in ((), ("--state", "cancelled")):
            purge = [*COORD, "queue", "purge", "backlog", "--yes", *options]
            done = subprocess.run(purge, timeout=PATIENCE_S, capture_output=True, text=True)
            assert done.returncode == 0, done.stderr
        wait_for(lambda: not is_refused(lambda: client.put("a", "b")), PATIENCE_S, logs)
        assert not any(app.jobs.counts("backlog").values())
        assert scale.enqueue("after").result(timeout=PATIENCE_S) == "after"
        assert all(each.is_up for each in fleet.machines.values())
