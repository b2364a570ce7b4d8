"""Real children stay in service until a replacement is both needed and ready."""

import asyncio

import pytest

from coord.testing.local import in_loop
from coord.workers import Backoff, Job, State
from coord.workers.testing.running_worker import ended, result, working
from coord.workers.worker.children import replacements
from tests.waiting import until_async
from tests.workers.worker.failing_app import STEPS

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
async def test_bad_input_and_requested_retries_replace_nothing(store, target):
    async with working(store.client, target):
        pid = result(await ended(store, query()))
        for then in ("reject", *["retry"] * 6):
            assert (await ended(store, query(then))).state is State.DEAD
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
        (switches / "down").unlink()
        assert (await ended(store, query())).state is State.DONE
        await until_async(lambda: pid not in worker.pids)


@both_kinds
@in_loop
async def test_a_broken_child_exits_first_if_its_hook_holds_a_lock(store, switches, target):
    (switches / "exclusive").touch()
    async with working(store.client, target):
        await ended(store, query("disconnect"))
        ending = await ended(store, query())
    assert (ending.state, ending.attempt) == (State.DONE, 4)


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
        endings = await asyncio.gather(*(ended(store, Job("agent")) for _ in range(STEPS)))
    assert all(str(result(ending)).startswith("step") for ending in endings)
