"""Real children are replaced when that is needed and possible, and always leave their hooks."""

import asyncio

import pytest

from coord.testing.local import in_loop
from coord.workers import Backoff, Job, State
from coord.workers.testing.running_worker import ended, result, shows, working
from coord.workers.worker.children import failure_streaks, recycler, successor
from tests.waiting import until_async
from tests.workers.worker.failing_app import STEPS

WAITING = (
    "the attempt failed (TimeoutError); "
    "waiting for work that it started: a call in a thread pool or process pool"
)

pytestmark = [pytest.mark.integration, pytest.mark.usefixtures("app", "switches")]
both_kinds = pytest.mark.parametrize("target", ["failing_app:plain", "failing_app:shared"])


@pytest.fixture
def switches(tmp_path, monkeypatch):
    monkeypatch.setenv("SWITCHES", str(tmp_path))
    monkeypatch.setattr(successor, "PAUSE_S", 0.0)
    return tmp_path


@pytest.fixture
def short_interval(monkeypatch):
    """Three failures make a child due. tests/models/children checks the real interval."""
    monkeypatch.setattr(failure_streaks, "INTERVAL_S", 0.0)
    monkeypatch.setattr(recycler, "RECHECK_S", 0.0)


def query(then="", attempts_max=5):
    backoff = Backoff(base_ms=0) if attempts_max <= 5 else Backoff(base_ms=100, max_ms=100)
    return Job("query", {"then": then}, attempts_max=attempts_max, backoff=backoff)


@both_kinds
@in_loop
async def test_requested_retries_replace_nothing(store, target, short_interval):
    async with working(store.client, target):
        pid = result(await ended(store, query()))
        for _ in range(6):
            assert (await ended(store, query("retry"))).state is State.DEAD
        assert result(await ended(store, query())) == pid


@both_kinds
@in_loop
async def test_a_broken_child_leaves_its_hook_before_its_successor_starts(
    store, switches, target, short_interval
):
    (switches / "exclusive").touch()
    async with working(store.client, target):
        pid = result(await ended(store, query("disconnect")))
        assert result(await ended(store, query(attempts_max=1000))) != pid
        assert (switches / f"{pid}.cleaned").exists()
        assert result(await ended(store, Job("call_api"))) is True


@both_kinds
@in_loop
async def test_bad_input_replaces_no_child_and_undoes_no_setup(store, switches, target):
    async with working(store.client, target) as worker:
        pid = result(await ended(store, query()))
        assert (await ended(store, query("reject"))).state is State.DEAD
        assert worker.pids == (pid,)
        assert result(await ended(store, Job("call_api"))) is True


@both_kinds
@in_loop
async def test_a_child_keeps_working_while_the_release_on_disk_is_broken(
    store, switches, target, short_interval
):
    async with working(store.client, target) as worker:
        pid = result(await ended(store, query("disconnect")))
        (switches / "broken release").touch()
        job_id = await store.enqueue("default", query(attempts_max=10_000))
        await until_async(lambda: "a package is missing" in "".join(worker.entry().warnings))
        assert result(await ended(store, Job("pid"))) == pid
        (switches / "broken release").unlink()
        assert result(await store.wait(job_id)) != pid


@in_loop
async def test_a_long_job_of_a_recycled_child_runs_again_without_losing_an_attempt(
    store, switches, short_interval
):
    crew = {"cancel_grace_ms": 500, "leftover_wait_ms": 0}
    async with working(store.client, "failing_app:shared", slots=2, crew=crew):
        job_id = await store.enqueue("default", Job("wait_once", attempts_max=2))
        await shows(store, "running")
        pid = result(await ended(store, query("disconnect")))
        await store.enqueue("default", query(attempts_max=1000))
        outcome = await store.wait(job_id)
    assert (outcome.state, outcome.attempt) == (State.DONE, 1)
    assert result(outcome) != pid


@both_kinds
@in_loop
async def test_a_job_can_have_its_process_replaced_before_the_next_job(store, switches, target):
    (switches / "exclusive").touch()
    async with working(store.client, target):
        for _ in range(20):  # so that the worker learns to send these jobs ahead
            await ended(store, query())
        jobs = [query("replace", attempts_max=1), *[query(attempts_max=1)] * 10]
        job_ids = [await store.enqueue("default", job) for job in jobs]
        old_pid, *new_pids = [result(await store.wait(job_id)) for job_id in job_ids]
        assert len(set(new_pids) - {old_pid}) == 1
        assert (switches / f"{old_pid}.cleaned").exists()
        assert result(await ended(store, Job("call_api"))) is True


def leave_call(kind="threads"):
    return Job("leave_call", {"kind": kind}, backoff=Backoff(base_ms=0))


@in_loop
async def test_a_kill_for_leftover_work_waits_until_an_outage_is_over(store, switches):
    crew = {"cancel_grace_ms": 0}
    async with working(store.client, "failing_app:shared", slots=2, crew=crew) as worker:
        pid = result(await ended(store, Job("pid")))
        (switches / "down").write_text("connection refused")
        job_id = await store.enqueue("default", leave_call())
        await until_async((switches / "refused").exists)
        assert worker.pids == (pid,)
        assert result(await ended(store, Job("pid"))) == pid
        (switches / "down").unlink()
        assert result(await store.wait(job_id)) != pid
        assert pid not in worker.pids


@in_loop
async def test_a_cancelled_jobs_work_does_not_stop_a_busy_child_during_an_outage(store, switches):
    crew = {"cancel_grace_ms": 0}
    async with working(store.client, "failing_app:shared", slots=3, crew=crew) as worker:
        pid = result(await ended(store, Job("pid")))
        await store.enqueue("default", Job("neighbour"))
        await shows(store, "running")
        (switches / "down").write_text("connection refused")
        job_id = await store.enqueue("default", leave_call())
        await shows(store, WAITING)
        await store.cancel(job_id)
        await until_async((switches / "refused").exists)
        assert result(await ended(store, Job("pid"))) == pid
        (switches / "leave").write_text("")
        assert (await store.wait(job_id)).state is State.CANCELLED
        assert pid not in worker.pids


@in_loop
async def test_leftover_work_is_killed_in_the_end_if_the_hook_holds_a_lock(store, switches):
    (switches / "exclusive").touch()
    crew = {"cancel_grace_ms": 0, "leftover_wait_ms": 0}
    async with working(store.client, "failing_app:shared", crew=crew):
        assert (await ended(store, leave_call())).state is State.DONE


@pytest.mark.parametrize("kind", ["threads", "processes"])
@in_loop
async def test_a_leftover_call_that_blocks_a_shared_pool_replaces_the_child(store, switches, kind):
    crew = {"cancel_grace_ms": 0}
    async with working(store.client, "failing_app:shared", slots=3, crew=crew) as worker:
        pid = result(await ended(store, Job("pid")))
        neighbour = await store.enqueue("default", Job("neighbour"))
        await shows(store, "running")
        job_id = await store.enqueue("default", leave_call(kind))
        await shows(store, WAITING)
        await ended(store, Job("use_pool", {"kind": kind}))
        await until_async(lambda: len(worker.pids) == 2)
        assert result(await ended(store, Job("pid"))) != pid
        (switches / "leave").write_text("")
        assert (await store.wait(neighbour)).attempt == 1
        assert result(await store.wait(job_id)) != pid


@in_loop
async def test_a_hook_may_leave_its_own_event_loop_marked_as_running(store, switches):
    (switches / "foreign loop").touch()
    async with working(store.client, "failing_app:shared"):
        assert (await ended(store, Job("pid", attempts_max=1))).state is State.DONE


@in_loop
async def test_a_patched_function_can_be_sent_to_a_process_pool(store):
    async with working(store.client, "failing_app:plain"):
        assert result(await ended(store, Job("run_commands", attempts_max=1))) == [0, 256]


@in_loop
async def test_plain_steps_use_all_slots_and_not_the_default_executor(store):
    async with working(store.client, "failing_app:shared", slots=STEPS):
        outcomes = await asyncio.gather(*(ended(store, Job("agent")) for _ in range(STEPS)))
    assert all(str(result(outcome)).startswith("step") for outcome in outcomes)
