"""Jobs outlast an outage of the cluster that is longer than the lease; a real member."""

import asyncio
from pathlib import Path
from typing import Any

import pytest

from coord import aio
from coord.testing.local import in_loop
from coord.workers import Job, JobStore, Limit, LimitStore, State
from coord.workers.testing.running_worker import DEADLINE_S, working
from coord.workers.worker.shutdown import Urgency
from simulation.chaos.node_fleet import started_fleet
from tests.processes import runs
from tests.waiting import until_async
from tests.workers.worker.test_neighbours import APP

pytestmark = [pytest.mark.integration, pytest.mark.usefixtures("app")]


@in_loop
async def test_only_exclusive_jobs_are_interrupted(tmp_path: Path) -> None:
    names, end = ("free", "paced", "limited", "asking", "stubborn"), tmp_path / "end"
    logs = [tmp_path / name for name in names]
    with started_fleet(tmp_path, "n1") as nodes:
        async with (
            aio.connect(nodes.client("n1"), timeout=60) as client,
            working(client, APP, slots=5, crew={"preload": True}, ttl=6) as worker,
        ):
            store, jobs = JobStore(client), []
            await LimitStore(client).set("api", Limit(rate=100))
            await LimitStore(client).set("db", Limit(concurrency=2))
            functions = ("beat", "beat", "beat", "beat_alone", "beat_on")
            for log, name, limit in zip(logs, functions, ("", "api", "db", "", "db"), strict=True):
                args: dict[str, object] = {"log": str(log), "until": str(end)}
                job = Job(name, args, attempts_max=1, limits=(limit,) if limit else ())
                jobs.append(await store.enqueue("default", job))
            await until_async(lambda: all(log.exists() and log.read_text() for log in logs))
            _, _, *exclusive = (int(log.read_text()) for log in logs)
            assert worker._session
            known = worker._session._runner.outages
            await until_async(lambda: "api" in known._is_exclusive_by_limit)
            nodes.kill("n1")
            await until_async(lambda: not any(map(runs, exclusive)))
            end.touch()
            await asyncio.to_thread(nodes.start_again, "n1")
            outcomes = [await store.wait(job) for job in jobs]
    assert {(each.state, each.attempt) for each in outcomes} == {(State.DONE, 1)}
    starts = [len(log.read_text().split()) for log in logs]
    assert starts == [1, 1, 2, 2, 2]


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
            await until_async((tmp_path / "began").exists)
            nodes.kill("n1")
            (tmp_path / "end").touch()
            await until_async((tmp_path / "ended").exists)
    assert (worker.pids, worker.tally.done) == ((), 0)
