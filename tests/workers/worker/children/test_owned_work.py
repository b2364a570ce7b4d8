"""Each kind of work against each way in which its attempt can end."""

import subprocess
import sys
from pathlib import Path

import pytest

from coord.testing.local import in_loop
from coord.workers import Backoff, Job, State
from coord.workers.testing.running_worker import ended, result, working
from coord.workers.worker.children import child_process
from coord.workers.worker.shutdown import Urgency
from tests.violations import guaranteed
from tests.waiting import TIMEOUT_S, until, until_async
from tests.workers.worker.owning_app import KINDS, SERVERS, command, is_working

pytestmark = [pytest.mark.integration, pytest.mark.usefixtures("app")]

APP = "owning_app:app"
CREW = {"cancel_grace_ms": 100}
NO_WAIT = Backoff(base_ms=0)
FUNCTIONS = ("plain", "coroutine", "decorated", "plain_step", "async_step", "batch")
ENDINGS = ("error", "retry", "snooze", "success", "crash", "kill", "stall", "cancel", "stop")
POOLS = ("thread pool", "process pool", "Pool.apply", "Pool.imap")
DETACHED = ("posix_spawn", "own session", "program of thread", "daemonized")
POLLED = {"snooze": POOLS, "retry": POOLS + DETACHED}
TABLE = [
    (function, kind, outcome)
    for function in FUNCTIONS
    for kind in KINDS
    for outcome in ENDINGS
    if kind not in ("task", "gather") or function in ("coroutine", "decorated", "async_step")
    if not (outcome == "cancel" and function.endswith("step"))  # a step is allowed to finish
]


async def check(store, path, function, kind, outcome):
    job = Job(function, {"path": str(path), "kind": kind, "ending": outcome}, backoff=NO_WAIT)
    job_id = await store.enqueue("default", job)
    async with working(store.client, APP, crew=CREW, grace=0, cleanup=0.2) as worker:
        await until_async(Path(f"{path}.started").exists)
        pool = worker._pool
        if outcome == "cancel":
            await store.cancel(job_id)
        elif outcome == "stop":
            worker.shutdown.request(Urgency.STOP)
        elif outcome in ("kill", "stall"):  # as at the time limits, but without racing a timer
            stop = pool.kill_for if outcome == "kill" else pool.stop_stalled
            stop((pool.calls or pool.assigned)[0], "too long")
        elif kind in POLLED.get(outcome, ()):  # such work is never killed, so it has to finish
            await until_async(lambda: any(held.last_report for held in pool.calls or pool.assigned))
            assert is_working(path)
            path.with_suffix(".finish").touch()
        tally = worker.tally
        await until_async(lambda: tally.done or tally.cancelled or tally.dead or tally.handed_back)
        overlaps = result(await store.wait(job_id)) if tally.done else is_working(path)
        assert bool(tally.done) is (outcome not in ("cancel", "stop"))
    with guaranteed():
        assert overlaps is (outcome == "success" or (outcome == "snooze" and kind in SERVERS))


@pytest.fixture
def path(tmp_path, monkeypatch):
    monkeypatch.setattr(child_process, "TERM_GRACE_S", 0.1)
    yield tmp_path / "lock"
    (tmp_path / "lock").unlink(missing_ok=True)  # which ends a detached program that may survive


@pytest.mark.parametrize(("function", "kind", "ending"), TABLE[::41])
@in_loop
async def test_work_ends_before_its_job_is_released(store, path, function, kind, ending):
    await check(store, path, function, kind, ending)


@pytest.mark.campaign
@pytest.mark.parametrize(("function", "kind", "ending"), TABLE)
@in_loop
async def test_owned_work_ends_before_release_in_every_combination(
    store, path, function, kind, ending
):
    await check(store, path, function, kind, ending)


@pytest.mark.parametrize("kind", ["thread pool", "program"])
@pytest.mark.parametrize("then", ["repeat", "undo"])
@in_loop
async def test_a_cancelled_step_ends_before_it_is_repeated_or_undone(store, path, kind, then):
    job = Job("cancel_step", {"path": str(path), "kind": kind, "then": then})
    async with working(store.client, APP, crew=CREW, grace=0, cleanup=0.2):
        outcome = await ended(store, job)
    with guaranteed():
        if then == "undo":
            assert path.with_suffix(".overlaps").read_text() == "False"
        else:
            assert result(outcome) is False


def test_the_guard_knows_a_program_without_the_mark_by_its_id(path):
    path.touch()
    with subprocess.Popen(command(path), env={}) as program:
        until(lambda: is_working(path))
        worker = (
            "import os; from coord.process import mark_guard, process_table;"
            f" program = process_table.read_process({program.pid}).identity;"
            " mark_guard.MarkGuard().update('mark', is_guarded=True, program=program); os._exit(1)"
        )
        subprocess.run([sys.executable, "-c", worker], check=False)
        assert program.wait(TIMEOUT_S) == -9


def test_the_guard_kills_owned_programs_when_its_worker_dies(path):
    worker = (
        "import os; from coord.process.mark_guard import MarkGuard; guard = MarkGuard();"
        f" guard.update({str(path)!r}, is_guarded=True); os._exit(1)"
    )
    path.touch()
    with subprocess.Popen(command(path), env={"COORD_ATTEMPT_MARK": str(path)}) as program:
        until(lambda: is_working(path))
        subprocess.run([sys.executable, "-c", worker], check=False)
        assert program.wait(TIMEOUT_S) == -9


@in_loop
async def test_a_cancelled_job_runs_its_finally_blocks(store, path):
    async with working(store.client, APP, crew=CREW, cleanup=TIMEOUT_S):
        job_id = await store.enqueue("default", Job("block", {"path": str(path)}))
        await until_async(path.with_suffix(".started").exists)
        await store.cancel(job_id)
        assert (await store.wait(job_id)).state is State.CANCELLED
        assert path.with_suffix(".cleaned").exists()


@in_loop
async def test_a_hung_job_cleans_up_and_continues_from_its_checkpoint(store, path):
    async with working(store.client, APP, cleanup=TIMEOUT_S):
        outcome = await ended(store, Job("hang", {"path": str(path)}, backoff=NO_WAIT))
    assert result(outcome) == 7
    assert outcome.history[0].cause == "progress timeout of 1000 ms exceeded"
    assert path.with_suffix(".cleaned").exists()


@in_loop
async def test_a_child_with_broken_state_is_replaced(store, monkeypatch):
    monkeypatch.setattr("coord.workers.worker.children.failure_streaks.INTERVAL_S", 0.0)
    async with working(store.client, APP):
        broken = result(await ended(store, Job("use_connection", {"breaks": True})))
        outcome = await ended(store, Job("use_connection", backoff=NO_WAIT, attempts_max=1000))
    assert outcome.state is State.DONE
    assert result(outcome) != broken
