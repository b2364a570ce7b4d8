"""An attempt waits for its leftover work without disturbing the other jobs in its child."""

import asyncio
from unittest.mock import Mock

import pytest
from structlog.testing import CapturingLogger

from coord.protocol.model import KeyValue
from coord.testing.local import in_loop
from coord.workers import Backoff, Job, State
from coord.workers.child_protocol import Failed, Leftover, Lingering
from coord.workers.jobs.job import JobId
from coord.workers.testing.running_worker import ended, result, shows, working
from coord.workers.worker.children import leftover_watch
from coord.workers.worker.children.child_process import ChildProcess
from coord.workers.worker.children.leftover_policy import Action, WaitingAttempt, decide
from coord.workers.worker.children.leftover_watch import LeftoverWatch
from coord.workers.worker.held_job import HeldJob
from coord.workers.worker.settings import PoolSettings
from tests.waiting import TIMEOUT_S, until_async
from tests.workers.worker.owning_app import is_working

APP = "owning_app:app"
ALONE = {"is_shared": True}
BUSY = {"is_shared": True, "has_neighbours": True}
EXCLUSIVE = {**BUSY, "is_exclusive": True}
KEPT_IN_FULL_POOL = {"has_timed_out": True, "is_kept": True, "blocks_pool": True}
CREW = {"cancel_grace_ms": 0, "processes": 1}


@pytest.mark.parametrize(
    ("kind", "facts", "action", "after_s"),
    [
        (Leftover.CALL, {}, Action.KILL, 5),
        (Leftover.CALL, ALONE, Action.KILL, 60),
        (Leftover.CALL, BUSY, Action.RELEASE, 600),
        (Leftover.CALL, EXCLUSIVE, Action.KILL, 60),
        (Leftover.CALL, {**BUSY, "blocks_pool": True}, Action.KILL, 60),
        (Leftover.OTHER, BUSY, Action.RELEASE, 600),
        (Leftover.OTHER, EXCLUSIVE, Action.KILL, 5),
        (Leftover.SERVER, BUSY, Action.RELEASE, 5),
        (Leftover.SERVER, EXCLUSIVE, Action.KILL, 5),
        (Leftover.POLLED, EXCLUSIVE, Action.WAIT, 86_400),
        (Leftover.POLLED, {"is_past_limit": True}, Action.KILL, 5),
        (Leftover.POLLED, {"has_timed_out": True}, Action.KILL, 600),
        (Leftover.POLLED, {"has_timed_out": True, "is_kept": True}, Action.RELEASE, 600),
        (Leftover.POLLED, {**EXCLUSIVE, "has_timed_out": True, "is_kept": True}, Action.WAIT, 600),
        (Leftover.POLLED, KEPT_IN_FULL_POOL, Action.KILL, 600),
        (Leftover.POLLED, {**KEPT_IN_FULL_POOL, "earlier_kills": 2}, Action.KILL, 2400),
        (Leftover.CALL, {**BUSY, "is_abandoned": True}, Action.REPLACE, 60),
    ],
)
def test_how_long_each_kind_of_work_is_awaited(kind, facts, action, after_s):
    situations = (
        WaitingAttempt(kind=kind, waited_ms=1000 * after_s - early_ms, **facts)
        for early_ms in (1, 0)
    )
    assert [decide(situation, PoolSettings(APP)) for situation in situations] == [
        Action.WAIT,
        action,
    ]


@pytest.fixture
def path(tmp_path, app):
    yield tmp_path / "lock"
    (tmp_path / "lock").unlink(missing_ok=True)


@pytest.fixture
def logged(monkeypatch):
    logger = CapturingLogger()
    monkeypatch.setattr(leftover_watch, "log", logger)
    return lambda text: any(text in call.args[0] for call in logger.calls)


async def leave_work(store, path, function, kind, outcome="error", **options):
    arguments = {"path": str(path), "kind": kind, "ending": outcome}
    return await store.enqueue(
        "default", Job(function, arguments, backoff=Backoff(base_ms=0), **options)
    )


async def start_neighbour(store, path):
    job_id = await store.enqueue("default", Job("neighbour", {"path": str(path)}))
    await shows(store, "running")
    return job_id


@pytest.mark.integration
@pytest.mark.parametrize(
    ("function", "kind", "shown"),
    [("coroutine", "gather", "the attempt"), ("async_step", "task", "a step")],
)
@in_loop
async def test_a_retry_waits_while_the_shared_child_keeps_running(
    store, path, function, kind, shown
):
    async with working(store.client, APP, slots=2, crew=CREW) as worker:
        await start_neighbour(store, path)
        pids = worker.pids
        job_id = await leave_work(store, path, function, kind)
        await shows(
            store,
            f"{shown} failed (ConnectionError); waiting for work that it started: task work_async",
        )
        path.with_suffix(".finish").touch()
        assert result(await store.wait(job_id)) is False
        assert worker.pids == pids


@pytest.mark.integration
@pytest.mark.parametrize(("kind", "wait_ms"), [("task", 0), ("browser", 600_000)])
@in_loop
async def test_endless_work_is_released_with_a_warning(store, path, logged, kind, wait_ms):
    async with working(
        store.client, APP, slots=2, crew={**CREW, "leftover_wait_ms": wait_ms}
    ) as worker:
        await start_neighbour(store, path)
        pids = worker.pids
        assert result(await store.wait(await leave_work(store, path, "coroutine", kind))) is True
        assert worker.pids == pids
    assert logged("may overlap a retry")


@pytest.mark.integration
@pytest.mark.parametrize("kind", ["library", "asyncio"])
@in_loop
async def test_a_server_that_later_jobs_can_use_does_not_delay_the_retry(store, path, kind):
    async with working(store.client, APP, slots=2, crew=CREW):
        await start_neighbour(store, path)
        assert result(await store.wait(await leave_work(store, path, "start_server", kind))) is True


@pytest.mark.integration
@in_loop
async def test_the_work_of_an_exclusive_job_is_never_released(store, path, logged):
    async with working(store.client, APP, slots=2, crew={**CREW, "leftover_wait_ms": 0}):
        neighbour = await start_neighbour(store, path)
        job_id = await leave_work(store, path, "exclusive", "browser")
        await until_async(lambda: logged("its child is killed"))
        path.with_suffix(".leave").touch()
        assert result(await store.wait(job_id)) is False
        assert (await store.wait(neighbour)).state is State.DONE


@pytest.mark.integration
@pytest.mark.parametrize(
    ("function", "kind", "ending"),
    [
        ("plain", "process pool", "snooze"),
        ("plain", "own session", "retry"),
        ("plain_step", "thread pool", "retry"),
    ],
)
@in_loop
async def test_polled_work_finishes_before_the_next_run(
    store, path, logged, function, kind, ending
):
    async with working(store.client, APP, crew=CREW) as worker:
        job_id = await leave_work(store, path, function, kind, ending)
        await until_async(lambda: logged("keeps its slot"))
        pids = worker.pids
        path.with_suffix(".finish").touch()
        assert result(await store.wait(job_id)) is False
        assert worker.pids == pids


@pytest.mark.integration
@pytest.mark.parametrize("kind", ["wait_for", "loader"])
@in_loop
async def test_abandoned_work_ends_once_the_other_jobs_have_finished(store, path, kind):
    async with working(store.client, APP, slots=2, crew=CREW) as worker:
        neighbour = await start_neighbour(store, path)
        pids = worker.pids
        job_id = await leave_work(store, path, "give_up", kind, "retry")
        await until_async(lambda: len(worker.pids) > len(pids))
        path.with_suffix(".leave").touch()
        assert result(await store.wait(job_id)) is False
        assert (await store.wait(neighbour)).history == ()


@pytest.mark.integration
@pytest.mark.parametrize("kind", ["result", "wait", "asyncio.wait"])
@in_loop
async def test_a_call_that_has_timed_out_does_not_keep_its_slot(store, path, logged, kind):
    async with working(store.client, APP, crew={**CREW, "leftover_wait_ms": 0}):
        job_id = await leave_work(store, path, "give_up", kind, "retry")
        assert result(await store.wait(job_id)) is False
    assert logged("its child is killed")


@pytest.mark.integration
@pytest.mark.parametrize(("kind", "is_kept"), [("thread pool", True), ("process pool", False)])
@in_loop
async def test_a_call_that_has_timed_out_continues_if_the_job_keeps_it(store, path, kind, is_kept):
    async with working(store.client, APP, crew={**CREW, "leftover_wait_ms": 0}):
        arguments = {"path": str(path), "kind": kind, "is_kept": is_kept}
        assert result(await ended(store, Job("poll", arguments))) is is_kept


@pytest.mark.parametrize("is_draining", [False, True])
@in_loop
async def test_abandoned_calls_add_no_shared_child_while_an_older_one_drains(is_draining):
    held = HeldJob(JobId("q", "1"), KeyValue(b"k", b"", 1, 1, 1), Job("fetch"), 1, run=1)
    child = ChildProcess(Mock(), Mock(), concurrent=True)
    child.assigned = {1: held, 2: HeldJob(held.id, held.kv, Job("neighbour"), 1)}
    children = [Mock(concurrent=True, retiring=is_draining), child]
    prepare_kill = Mock()
    settings = PoolSettings(APP, cancel_grace_ms=0)
    watch = LeftoverWatch(children, settings, Mock(), Mock(), prepare_kill)
    watch.is_exclusive = lambda held: False
    watch.update(child, held, Lingering(Failed(1, 0, ""), Leftover.CALL, "", is_abandoned=True))
    watch._check_all()
    assert prepare_kill.called is not is_draining


@pytest.mark.integration
@pytest.mark.parametrize("reason", ["soft limit", "cancel"])
@in_loop
async def test_polled_work_is_still_killed_on_request(store, path, logged, reason):
    limit_ms = 1000 if reason == "soft limit" else 0
    async with working(store.client, APP, crew=CREW, cleanup=0.1):
        job_id = await leave_work(
            store, path, "plain", "thread pool", "snooze", soft_limit_ms=limit_ms
        )
        if reason == "cancel":
            await until_async(lambda: logged("keeps its slot"))
            await store.cancel(job_id)
        outcome = await asyncio.wait_for(store.wait(job_id), TIMEOUT_S)
        assert outcome.state is (State.CANCELLED if reason == "cancel" else State.DONE)
        assert not is_working(path)
