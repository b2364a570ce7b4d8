"""A worker on which a function fails leaves its jobs to others, and only those."""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager

import pytest

from coord.recipes.parts.timer import WallTimer
from coord.testing.local import LocalCluster, in_loop, settle
from coord.workers import App, Backoff, Job, JobStore, State
from coord.workers.jobs.calls.new_job import NewJob
from coord.workers.jobs.queries.lookup import find_surely
from coord.workers.testing.inline_children import InlineChildPool
from coord.workers.testing.kit_functions import KitFunctions
from coord.workers.worker.children.child_pool import RunTimes
from coord.workers.worker.claiming import circuit_breaker
from coord.workers.worker.membership import registration
from coord.workers.worker.settings import PoolSettings, WorkerSettings
from coord.workers.worker.shutdown import Urgency
from coord.workers.worker.worker import Worker
from coord.workers.worker_registry import read_worker_functions
from simulation.jobs.combinations.run import run_seed
from tests.waiting import until_async


class Machine:
    """`convert` fails while it is sick, and waits for `go` otherwise."""

    worker: Worker

    def __init__(self, *, is_sick: bool) -> None:
        self.app, self.is_sick, self.go = App(), is_sick, asyncio.Event()
        self.runs: Counter[str] = Counter()

        @self.app.job
        async def convert() -> None:
            self.runs["convert"] += 1
            if self.is_sick:
                raise OSError("no space left")
            await self.go.wait()

        @self.app.job
        async def mail() -> None:
            self.runs["mail"] += 1

    @asynccontextmanager
    async def working(self, cluster: LocalCluster, name: str) -> AsyncIterator[None]:
        crew, timer = PoolSettings("inline:app"), WallTimer()
        pool = InlineChildPool(crew, timer, KitFunctions(self.app, timer), None)
        self.worker = Worker(cluster.client(), WorkerSettings(name, crew), timer, crew=pool)
        running = asyncio.create_task(self.worker.run())
        try:
            async with asyncio.timeout(60):
                await settle(200)
                yield
        finally:
            self.worker.shutdown.request(Urgency.NOW)
            await running


def jobs(name: str, count: int, attempts_max: int = 1_000) -> list[NewJob]:
    job = Job(name, attempts_max=attempts_max, backoff=Backoff(base_ms=0))
    return [NewJob("default", job)] * count


@in_loop
async def test_a_sick_worker_is_named_on_evidence_runs_other_functions_and_recovers(
    cluster: LocalCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(circuit_breaker, "TICK_S", 0.02)
    sick, healthy = Machine(is_sick=True), Machine(is_sick=False)
    store = JobStore(cluster.client())
    async with healthy.working(cluster, "healthy"), sick.working(cluster, "sick"):
        ids = await store.enqueue_many([*jobs("convert", 20, attempts_max=3), *jobs("mail", 5)])
        for job in ids[20:]:
            await store.wait(job)
        assert sick.runs["mail"] == 5
        assert (sick.worker.entry().failing, sick.worker.entry().warnings) == (("convert",), ())
        healthy.go.set()
        assert {(await store.wait(job)).state for job in ids} == {State.DONE}
        while not sick.worker.entry().warnings:
            await store.wait((await store.enqueue_many(jobs("convert", 1)))[0])
        assert "convert keep failing here" in sick.worker.entry().warnings[0]
        assert not healthy.worker.entry().warnings
        sick.is_sick = False
        sick.go.set()
        while sick.worker.entry().warnings:
            await store.wait((await store.enqueue_many(jobs("convert", 1)))[0])
        assert sick.worker.entry().failing == ()


@in_loop
async def test_a_retry_goes_to_another_worker_that_has_room(cluster: LocalCluster) -> None:
    sick, healthy = Machine(is_sick=True), Machine(is_sick=False)
    healthy.go.set()
    store, job = JobStore(cluster.client()), Job("convert", backoff=Backoff(base_ms=20))
    async with sick.working(cluster, "sick"), healthy.working(cluster, "healthy"):
        for _ in range(4):
            outcome = await store.wait(await store.enqueue("default", job))
            assert [run.worker for run in outcome.history] in ([], ["sick"])
        assert sick.runs["convert"] > 0


@in_loop
async def test_a_retry_waits_for_a_busy_worker_only_with_its_last_attempt(
    cluster: LocalCluster,
) -> None:
    sick, busy, store = Machine(is_sick=True), Machine(is_sick=False), JobStore(cluster.client())
    async with busy.working(cluster, "busy"):
        await store.enqueue_many(jobs("convert", 1))
        await until_async(lambda: busy.runs["convert"])
        async with sick.working(cluster, "sick"):
            job = await store.enqueue("default", Job("convert", backoff=Backoff(base_ms=5)))
            await until_async(lambda: sick.runs["convert"] == 4)
            while (await find_surely(store.job_space, job)).state is not State.PARKED:
                await settle()
            busy.go.set()
            outcome = await store.wait(job)
            assert (outcome.state, outcome.worker, outcome.attempt) == (State.DONE, "busy", 5)


def test_last_attempts_under_a_limit_do_not_keep_returning_to_the_workers_that_left_them() -> None:
    # A rate admits three jobs in turn to three idle workers, each to one on which it has failed.
    assert run_seed(469194617).failure == ""


@pytest.mark.parametrize("is_alone", [False, True])
@in_loop
async def test_a_function_that_fails_everywhere_is_not_held_back(
    cluster: LocalCluster, monkeypatch: pytest.MonkeyPatch, is_alone: bool
) -> None:
    monkeypatch.setattr(registration, "UPDATE_S", 0.02)
    monkeypatch.setattr(circuit_breaker, "TICK_S", 0.05)
    first, second, store = Machine(is_sick=True), Machine(is_sick=True), JobStore(cluster.client())
    async with AsyncExitStack() as stack:
        for name, machine in {"a": first, "b": second}.items():
            if machine is first or not is_alone:
                await stack.enter_async_context(machine.working(cluster, name))
        ids = await store.enqueue_many(jobs("convert", 60, attempts_max=1))
        assert {(await store.wait(job)).state for job in ids} == {State.DEAD}
        assert (first.worker.entry().failing, first.worker.entry().warnings) == (("convert",), ())


@pytest.mark.parametrize("ahead", [0, 10])
@in_loop
async def test_a_failing_worker_starts_no_more_until_it_has_looked_for_others(
    cluster: LocalCluster, monkeypatch: pytest.MonkeyPatch, ahead: int
) -> None:
    answered = asyncio.Event()

    async def slowly(*arguments):
        await answered.wait()
        return await read_worker_functions(*arguments)

    monkeypatch.setattr(circuit_breaker, "read_worker_functions", slowly)
    monkeypatch.setattr(RunTimes, "ahead", lambda self, slots: ahead)
    sick, store = Machine(is_sick=True), JobStore(cluster.client())
    async with sick.working(cluster, "sick"):
        ids = await store.enqueue_many(jobs("convert", circuit_breaker.FAILURES + ahead, 1))
        for job in ids[: circuit_breaker.FAILURES]:
            await store.wait(job)
        await settle(200)
        ids += await store.enqueue_many(jobs("convert", 1, 1))
        await settle(200)
        assert sick.runs["convert"] == circuit_breaker.FAILURES
        answered.set()  # there is no other worker
        assert {(await store.wait(job)).state for job in ids} == {State.DEAD}
        assert sick.runs["convert"] == len(ids)


@in_loop
async def test_a_forgotten_warning_is_untested_until_a_job_succeeds(cluster, monkeypatch):
    monkeypatch.setattr(circuit_breaker, "TICK_S", 0.02)
    monkeypatch.setattr(circuit_breaker, "EVIDENCE", 0)
    monkeypatch.setattr(circuit_breaker, "FORGET_S", 0)
    machine = Machine(is_sick=True)
    machine.go.set()
    store = JobStore(cluster.client())
    async with machine.working(cluster, "sick"):
        await store.enqueue_many(jobs("convert", 1, attempts_max=1))
        while machine.worker.entry().untested != ("convert",):
            await settle()
        assert machine.worker.entry().warnings == ()
        machine.is_sick = False
        await store.wait((await store.enqueue_many(jobs("convert", 1)))[0])
        assert machine.worker.entry().untested == ()
