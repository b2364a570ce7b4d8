"""Jobs outlast an outage of the cluster that is longer than the lease; a real member."""

import asyncio
from pathlib import Path
from typing import Any

import psutil
import pytest

from coord import aio
from coord.simulation.chaos.node_fleet import started_fleet
from coord.testing.local import in_loop
from coord.workers import Job, JobStore, State
from coord.workers.testing.running_worker import DEADLINE_S, shows, working
from coord.workers.worker.shutdown import Urgency
from tests.workers.worker.test_neighbours import APP, until

pytestmark = [pytest.mark.integration, pytest.mark.long, pytest.mark.usefixtures("app")]


@pytest.mark.parametrize("stops", [False, True])
@in_loop
async def test_jobs_go_on_or_are_paused_unless_they_are_to_stop(
    tmp_path: Path, stops: bool
) -> None:
    free, limited, end = (tmp_path / name for name in ("free", "limited", "end"))
    with started_fleet(tmp_path, "n1") as nodes:
        async with (
            aio.connect(nodes.client("n1"), timeout=60) as client,
            working(client, APP, slots=2, crew={"preload": True}, ttl=5, stop_at_lease_end=stops),
        ):
            store, jobs = JobStore(client), []
            for log, limits in ((free, ()), (limited, ("db",))):
                args: dict[str, object] = {"log": str(log), "until": str(end)}
                job = Job("beat", args, attempts_max=1, limits=limits)
                jobs.append(await store.enqueue("default", job))
            await shows(store, "beating", times=2)
            await until(lambda: all(log.exists() and log.read_text() for log in (free, limited)))
            going, paused = (psutil.Process(int(log.read_text())) for log in (free, limited))
            nodes.kill("n1")
            if stops:
                await until(lambda: not (going.is_running() or paused.is_running()))
            else:
                await until(lambda: paused.status() == psutil.STATUS_STOPPED)
                assert going.status() != psutil.STATUS_STOPPED
            end.touch()
            await asyncio.to_thread(nodes.start_again, "n1")
            states = {(await store.wait(job)).state for job in jobs}
    assert states == {State.DEAD if stops else State.DONE}
    assert [len(log.read_text().split()) for log in (free, limited)] == [1, 1]


STEPPING = """
import pathlib, time
from coord.workers import App, Flow

app = App()

def charge(folder):
    pathlib.Path(folder, "began").touch()
    while not pathlib.Path(folder, "end").exists():
        time.sleep(0.02)
    pathlib.Path(folder, "ended").touch()

@app.job
def bill(flow: Flow, folder: str) -> None:
    flow.step(charge, folder)
    flow.step(print, "sent")
"""


@in_loop
async def test_a_worker_stops_although_a_step_cannot_be_recorded(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "stepping.py").write_text(STEPPING)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=":")
    times: dict[str, Any] = {"ttl": 5, "grace": 2, "cleanup": 0.1, "hand_back": 0.1}
    with started_fleet(tmp_path, "n1") as nodes:
        async with (
            asyncio.timeout(2 * DEADLINE_S),
            aio.connect(nodes.client("n1")) as client,
            working(client, "stepping:app", urgency=Urgency.STOP, **times) as worker,
        ):
            await JobStore(client).enqueue("default", Job("bill", {"folder": str(tmp_path)}))
            await until((tmp_path / "began").exists)
            nodes.kill("n1")
            (tmp_path / "end").touch()
            await until((tmp_path / "ended").exists)
    assert (worker.pids, worker.tally.done) == ((), 0)
