"""A claimed job may start much later; its expiry and its rate hold for the real start."""

import contextlib
import math
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest

from coord.testing.local import in_loop
from coord.workers import App, AsyncFlow, AsyncKit, Context, Hooks, Limit, State
from coord.workers.child.job_context import JobContext
from coord.workers.flows.replay.lifecycle import Replay
from coord.workers.jobs.job import Job
from coord.workers.testing.hand_timer import HandTimer
from coord.workers.worker.children.child_pool import ChildPool, RunTimes
from coord.workers.worker.settings import PoolSettings


@in_loop
async def test_a_prefetched_job_expires_while_it_waits_for_a_slot(monkeypatch):
    monkeypatch.setattr("coord.workers.testing.kit_world.SLOTS", 1)
    monkeypatch.setattr(RunTimes, "ahead", lambda *_: 20)
    app, ran = App(), []

    @app.job
    async def send(number: int) -> None:
        ran.append(number)
        assert isinstance(app.timer, HandTimer)
        app.timer.advance(100)

    async with AsyncKit(app) as kit:
        calls = send.call(0), send.options(expires_after=0.05).call(1), send.call(2)
        _, late, _ = await app.enqueue_many_async(calls)
        await kit.run()
        assert ran == [0, 2]
        assert (await late.status()).state is State.EXPIRED


@pytest.mark.parametrize(("left_ms", "may_wait"), [(100, False), (60_000, True)])
@in_loop
async def test_a_job_that_expires_soon_does_not_wait_in_a_child(left_ms, may_wait):
    timer, pace = HandTimer(), RunTimes()
    pace.record("f", 10)
    pool = ChildPool(PoolSettings("app", slots=1), timer, pace)
    running = SimpleNamespace(job=Job("f"))
    fields = {"concurrent": False, "is_ready": True, "assigned": {1: running}, "head": running}
    child: Any = Mock(**fields, refused_functions=(), busy_since_s=math.inf)
    pool._children.append(child)
    job = Job("f", expires_unix_ms=timer.now_unix_ms() + left_ms)
    assert (next(pool._room_for(Mock(job=job), {}), None) is child) == may_wait


@pytest.mark.parametrize("kind", ["plain", "async", "durable"])
@in_loop
async def test_a_rate_limit_counts_a_start_only_after_hooks_and_journal(monkeypatch, kind):
    steps: list[str] = []

    def noting(step: str, method: Any) -> Any:
        def noted(owner: object) -> object:
            steps.append(step)
            return method(owner)

        return noted

    monkeypatch.setattr(Replay, "load", noting("journal", Replay.load))
    monkeypatch.setattr(JobContext, "report_start", noting("told", JobContext.report_start))

    class Slow(Hooks):
        @contextlib.contextmanager
        def around_run(self, context: Context):
            steps.append("hook")
            yield

    def plain() -> None:
        steps.append("start")

    async def coroutine() -> None:
        steps.append("start")

    async def durable(flow: AsyncFlow) -> None:
        steps.append("start")

    app = App(hooks=[Slow()])
    functions: dict[str, Any] = {"plain": plain, "async": coroutine, "durable": durable}
    job = app.job(limits=("api",))(functions[kind])
    async with AsyncKit(app) as kit:
        await kit.limits.set("api", Limit(rate=1))
        await job.enqueue_async()
        await kit.run()
    before = ["hook", "journal"] if kind == "durable" else ["hook"]
    assert steps[: steps.index("start")] == [*before, "told"]
