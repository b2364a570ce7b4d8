"""Real children stay in service until a replacement is both needed and ready."""

import asyncio
import time

import pytest

from coord.testing.local import in_loop
from coord.workers import Backoff, Job, State
from coord.workers.testing.running_worker import ended, result, shows, working
from coord.workers.worker.children import effort, replacements
from coord.workers.worker.shutdown import Urgency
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
    monkeypatch.setattr(replacements, "RETRY_S_MIN", 0.0)
    return tmp_path


def query(then=""):
    return Job("query", {"then": then}, backoff=Backoff(base_ms=0))


@both_kinds
@in_loop
async def test_requested_retries_replace_nothing(store, target):
    async with working(store.client, target):
        pid = result(await ended(store, query()))
        for _ in range(6):
            assert (await ended(store, query("retry"))).state is State.DEAD
        assert result(await ended(store, query())) == pid


@both_kinds
@in_loop
async def test_a_child_keeps_working_while_its_replacement_cannot_start(store, switches, target):
    async with working(store.client, target) as worker:
        pid = result(await ended(store, query("disconnect")))
        (switches / "down").touch()
        await store.enqueue("default", query())
        await until_async((switches / "refused").exists)
        assert result(await ended(store, Job("pid"))) == pid
        assert not worker.fault
        await until_async(lambda: "the database is down" in "".join(worker.entry().warnings))
        (switches / "down").unlink()
        assert (await ended(store, query())).state is State.DONE
        await until_async(lambda: pid not in worker.pids)


@both_kinds
@in_loop
async def test_a_broken_child_exits_first_if_its_hook_holds_a_lock(store, switches, target):
    (switches / "exclusive").touch()
    async with working(store.client, target):
        await ended(store, query("disconnect"))
        outcome = await ended(store, query())
    assert (outcome.state, outcome.attempt) == (State.DONE, 4)


@both_kinds
@in_loop
async def test_bad_input_replaces_no_child_and_undoes_no_setup(store, switches, target):
    async with working(store.client, target) as worker:
        pid = result(await ended(store, query()))
        assert (await ended(store, query("reject"))).state is State.DEAD
        await until_async(lambda: worker.pids == (pid,))
        assert result(await ended(store, Job("call_api"))) is True
        await until_async(lambda: len(list(switches.glob("*.own"))) == 1)


def flaky():
    return Job("flaky", attempts_max=3, backoff=Backoff(base_ms=0))


@both_kinds
@in_loop
async def test_a_trial_child_cleans_up_after_a_success(store, switches, target, monkeypatch):
    monkeypatch.setattr(effort, "TRIAL_IDLE_S", 2.0)
    async with working(store.client, target, crew={"leftover_wait_ms": 0}) as worker:
        old_pid = result(await ended(store, Job("pid")))
        trial_pid = result(await ended(store, flaky()))
        assert trial_pid != old_pid
        await until_async(lambda: trial_pid not in worker.pids)
        assert (switches / f"{trial_pid}.cleaned").exists()
        assert result(await ended(store, Job("call_api"))) is True


@in_loop
async def test_a_trial_child_cleans_up_when_the_worker_stops(store, switches):
    async with working(store.client, "failing_app:plain", urgency=Urgency.DRAIN) as worker:
        # The failure of another job keeps the trial child in use after the bad job is dead.
        await ended(store, Job("query", {"then": "reject"}, attempts_max=1))
        await ended(store, query("reject"))
        pids = worker.pids
    assert len(pids) == 2
    assert {int(path.stem) for path in switches.glob("*.cleaned")} == set(pids)


@in_loop
async def test_a_bad_job_does_not_wait_indefinitely_for_a_busy_child(store, switches, monkeypatch):
    monkeypatch.setattr(replacements, "WAIT_S_MAX", 0.0)
    (switches / "exclusive").touch()
    async with working(store.client, "failing_app:shared", slots=2):
        neighbour = await store.enqueue("default", Job("neighbour"))
        await shows(store, "running")
        assert (await ended(store, query("reject"))).state is State.DEAD
        (switches / "leave").write_text("")
        assert (await store.wait(neighbour)).attempt == 1


@in_loop
async def test_without_a_trial_child_the_old_one_exits_first(store, switches):
    (switches / "one seat").touch()
    async with working(store.client, "failing_app:plain", crew={"no_trial_child": True}):
        await ended(store, query("disconnect"))
        outcome = await ended(store, query())
    assert (outcome.state, outcome.attempt) == (State.DONE, 4)
    assert not (switches / "refused").exists()


@pytest.mark.parametrize(("kind", "slots"), [("plain", 1), ("plain", 3), ("shared", 1)])
@in_loop
async def test_a_single_job_reaches_a_new_child_whose_setup_is_intact(store, switches, kind, slots):
    async with working(store.client, f"failing_app:{kind}", slots=slots) as worker:
        await ended(store, Job("call_api"))
        old_pids = set(worker.pids)
        job = Job("call_api", {"valid_from_s": time.monotonic()}, backoff=Backoff(base_ms=0))
        outcome = await ended(store, job)
        assert (result(outcome), outcome.attempt) == (True, 4)
        await until_async(lambda: old_pids - set(worker.pids) and not worker.entry().warnings)
        await until_async((switches / "scratch").exists)
        assert result(await ended(store, job)) is True


@in_loop
async def test_no_start_error_keeps_a_broken_child_permanently(store, switches, monkeypatch):
    monkeypatch.setattr(replacements, "OUTAGE_S_MAX", 0.0)
    async with working(store.client, "failing_app:plain", crew={"leftover_wait_ms": 0}) as worker:
        pid = result(await ended(store, query("disconnect")))
        (switches / "down").write_text("too many connections")
        job_id = await store.enqueue("default", query())
        await until_async(lambda: pid not in worker.pids)
        (switches / "down").unlink()
        assert (await store.wait(job_id)).state is State.DONE


@both_kinds
@in_loop
async def test_a_child_keeps_working_while_the_release_on_disk_is_broken(store, switches, target):
    async with working(store.client, target, crew={"leftover_wait_ms": 0}) as worker:
        pid = result(await ended(store, query()))
        (switches / "broken release").touch()
        await store.enqueue("default", query("reject"))
        for _ in range(2):
            await until_async((switches / "refused").exists)
            (switches / "refused").unlink()
        assert pid in worker.pids
        assert result(await ended(store, Job("pid"))) == pid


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


@pytest.mark.parametrize(("error", "is_kept"), [("connection refused", True), ("no seat", False)])
@in_loop
async def test_only_a_recognised_outage_delays_an_overdue_kill(store, switches, error, is_kept):
    crew = {"cancel_grace_ms": 0, "leftover_wait_ms": 0}
    async with working(store.client, "failing_app:shared", crew=crew) as worker:
        pid = result(await ended(store, Job("pid")))
        (switches / "down").write_text(error)
        await store.enqueue("default", leave_call())
        for _ in range(2):
            await until_async((switches / "refused").exists)
            (switches / "refused").unlink()
        assert (pid in worker.pids) is is_kept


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
async def test_leftover_work_is_killed_first_if_the_hook_holds_a_lock(store, switches):
    (switches / "exclusive").touch()
    async with working(store.client, "failing_app:shared", crew={"cancel_grace_ms": 0}):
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
