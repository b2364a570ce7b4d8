"""The first children are forks of a process that has imported only coord."""

import json
import os
import signal
import subprocess
import sys
from contextlib import asynccontextmanager, nullcontext

import psutil
import pytest

from coord.recipes.parts.timer import SteadyTimer
from coord.testing.local import in_loop
from coord.workers.errors import AppNotLoaded
from coord.workers.jobs.job import Job
from coord.workers.testing.running_worker import ended, working
from coord.workers.worker.children.child_pool import ChildPool, RunTimes
from coord.workers.worker.settings import PoolSettings
from tests import shifted_clock
from tests.processes import is_gone

pytestmark = [
    pytest.mark.real_start,
    pytest.mark.integration,
    pytest.mark.usefixtures("app"),
    pytest.mark.skipif(
        sys.platform != "linux", reason="this machine has no Linux, where workers fork"
    ),
]
APP = "template_app:app"


@pytest.fixture(autouse=True)
def births(monkeypatch, tmp_path):
    """Return what each child has seen when it imported the application, by process id."""
    shifted_clock.skip_if_shifted(shifted_clock.FORKS)
    (folder := tmp_path / "births").mkdir()
    monkeypatch.setenv("BIRTHS", str(folder))
    return lambda: {int(each.stem): json.loads(each.read_text()) for each in folder.glob("*.json")}


@asynccontextmanager
async def started(app=APP):
    pool = ChildPool(PoolSettings(app, 2), SteadyTimer(), RunTimes())
    try:
        await pool.start()
        yield pool
    finally:
        await pool.stop()


def offspring() -> set[int]:
    return {each.pid for each in psutil.Process().children()}


@in_loop
async def test_forks_import_the_application_and_belong_to_the_worker_alone(births):
    before = offspring()
    async with started() as pool:
        assert offspring() - before == set(pool.pids) == births().keys()
        orphan = int(subprocess.check_output("sleep 60 >&- & echo $!", shell=True))  # noqa: ASYNC221
        is_adopted = orphan in offspring()
        os.kill(orphan, signal.SIGKILL)
    assert not is_adopted
    assert sorted(births().values()) == [["0", os.getpid(), True], ["1", os.getpid(), True]]
    assert all(map(is_gone, births()))
    assert offspring() <= before


@in_loop
async def test_a_fork_ends_like_a_program_and_is_replaced_by_one(store, births):
    async with working(store.client, APP, slots=2):
        ends = [await ended(store, Job("crash", attempts_max=1)) for _ in range(3)]
    assert {(end.cause, end.log) for end in ends} == {
        ("child process exited with code 7", "last words")
    }
    assert sum(is_fork for _, _, is_fork in births().values()) == 2 < len(births())


@pytest.mark.parametrize(
    "agent",
    [
        "import threading; threading.Thread(target=threading.Event().wait, daemon=True).start()",
        "kept = open(__file__)",
    ],
    ids=["thread", "file"],
)
@in_loop
async def test_what_an_agent_has_opened_is_not_shared(births, monkeypatch, tmp_path, agent):
    (tmp_path / "sitecustomize.py").write_text(agent)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=os.pathsep)
    async with started():
        assert sorted(births().values()) == [["0", os.getpid(), False], ["1", os.getpid(), False]]


@in_loop
async def test_children_are_programs_where_they_cannot_be_adopted(births, monkeypatch):
    monkeypatch.setattr("coord.workers.worker.children.fork_servers.adopting_orphans", nullcontext)
    async with started():
        assert sorted(births().values()) == [["0", os.getpid(), False], ["1", os.getpid(), False]]


@in_loop
async def test_a_failed_import_is_reported_and_leaves_no_process():
    before = offspring()
    with pytest.raises(AppNotLoaded, match="No module named 'nowhere'"):
        async with started("nowhere:app"):
            pass
    assert offspring() <= before
