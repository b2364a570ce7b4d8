"""A worker knows the programs of its jobs: it ends them, and counts their memory."""

import copy
import sys

import pytest

from coord.testing.local import in_loop
from coord.workers import App, Job, State
from coord.workers.testing.running_worker import ended, result, working
from coord.workers.worker.children import memory_watch
from tests.processes import is_gone
from tests.waiting import until_async

pytestmark = [pytest.mark.integration, pytest.mark.usefixtures("app")]

APP = "programs_app:app"
LIMITED = {"child_memory_bytes_kill": 220 << 20}


@pytest.mark.parametrize("starter", ["subprocess", "uvloop"])
@in_loop
async def test_a_detached_program_without_its_mark_ends_with_its_attempt(store, tmp_path, starter):
    path = tmp_path / "pid"
    job = Job("start_unmarked", {"path": str(path), "starter": starter}, attempts_max=1)
    async with working(store.client, APP) as worker:
        job_id = await store.enqueue("default", job)
        pool = worker._pool
        await until_async(lambda: path.exists() and pool._children[0]._programs._owned.list_known())
        pool.kill_for(pool.assigned[0], "too long")
        assert (await store.wait(job_id)).state is State.DEAD
        await until_async(lambda: is_gone(int(path.read_text())))


@pytest.mark.real_start
@in_loop
async def test_a_pool_calls_job_functions_and_leaves_no_work_once_it_is_closed(store):
    async with working(store.client, APP):
        assert result(await ended(store, Job("use_pool", attempts_max=1))) == [
            [4, 9, 16], True, False,
        ]  # fmt: skip


def test_a_job_function_without_a_global_name_can_still_be_copied():
    job = App().job(name="double")(lambda number: 2 * number)
    assert copy.copy(job)(4) == 8


@pytest.mark.parametrize("is_detached", [False, True])
@in_loop
async def test_the_memory_limit_includes_programs(store, is_detached):
    job = Job("run_large_program", {"is_detached": is_detached}, attempts_max=1)
    async with working(store.client, APP, crew=LIMITED):
        cause = (await ended(store, job)).cause
    assert "the process and its programs used" in cause
    assert "limit: 220 MiB" in cause


@pytest.mark.skipif(sys.platform != "linux", reason="this machine has no Linux")
@in_loop
async def test_shared_memory_counts_once(store, tmp_path, monkeypatch):
    measured = []
    measure = memory_watch.MemoryWatch._measure

    def record(watch, pids):
        measured.append(sum(map(memory_watch.resident_bytes, pids)))
        return measure(watch, pids)

    monkeypatch.setattr(memory_watch.MemoryWatch, "_measure", record)
    path = tmp_path / "sharing"
    async with working(store.client, APP, crew=LIMITED):
        job = Job("share_memory", {"path": str(path)}, attempts_max=1)
        job_id = await store.enqueue("default", job)
        await until_async(lambda: path.exists() and measured and max(measured) > 220 << 20)
        path.unlink()
        assert (await store.wait(job_id)).state is State.DONE
