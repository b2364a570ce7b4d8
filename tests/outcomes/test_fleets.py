"""Which worker runs a job, and when. Real workers run inline jobs on the virtual clock."""

import asyncio
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import dataclass
from functools import partial

import pytest

from coord.protocol.requests import LeaseRevoke
from coord.testing.local import LocalCluster
from coord.workers import App, JobStore, Retry, State
from coord.workers.functions.call import new_jobs
from coord.workers.testing.inline_children import InlineChildPool
from coord.workers.testing.kit_functions import KitFunctions
from coord.workers.worker.settings import PoolSettings, WorkerSettings
from coord.workers.worker.worker import Worker
from simulation.jobs.schedule_programs import LoopTimer
from tests.workers.worker.running.test_hangs_and_stops import on_virtual_clock, take


class Fleet:
    def __init__(self, stack):
        self.stack = stack
        self.timer = LoopTimer()
        self.cluster = LocalCluster()
        self.store = JobStore(self.cluster.client(), timer=self.timer)

    async def add_worker(self, name, app, slots=1, **settings):
        pool_settings = PoolSettings("inline:app", slots=slots)
        pool = InlineChildPool(pool_settings, self.timer, KitFunctions(app, self.timer), None)
        worker_settings = WorkerSettings(name, pool_settings, **settings)
        worker = Worker(self.cluster.client(), worker_settings, self.timer, crew=pool)
        task = asyncio.create_task(worker.run())
        self.stack.push_async_callback(cancel, task)
        await take(0.1)
        return task

    async def lose_only_worker(self, task):
        for session in self.cluster.sessions:
            self.cluster.write(LeaseRevoke(session.lease))
        await cancel(task)

    async def enqueue(self, calls):
        return await self.store.enqueue_many(new_jobs(calls, self.timer.now_unix_ms()))

    async def states_of(self, job_ids):
        return {(await self.store.wait(job_id)).state for job_id in job_ids}


async def cancel(task):
    task.cancel()
    with suppress(asyncio.CancelledError):
        await task


@asynccontextmanager
async def running_fleet():
    async with AsyncExitStack() as stack, asyncio.timeout(600):
        yield Fleet(stack)


def publisher(error=None):
    app = App()

    @app.job(name="publish")
    async def publish() -> None:
        if error:
            raise error()
        await take(2)

    return app, publish


@pytest.mark.parametrize("error", [OSError, partial(Retry, after=3)])
@on_virtual_clock
async def test_a_worker_on_which_every_job_fails_kills_none(error):
    healthy_app, publish = publisher()
    faulty_app, _ = publisher(error)
    async with running_fleet() as fleet:
        await fleet.add_worker("healthy", healthy_app, slots=2)
        await fleet.add_worker("faulty", faulty_app, slots=2)
        job_ids = await fleet.enqueue([publish.call()] * 16)
        assert await fleet.states_of(job_ids) == {State.DONE}


@on_virtual_clock
async def test_the_failures_of_one_customer_do_not_delay_the_others():
    app = App()

    @app.job
    async def deliver(customer: str) -> None:
        if customer == "down":
            raise ConnectionRefusedError
        if customer == "slow":
            await take(3600)

    async with running_fleet() as fleet:
        await fleet.add_worker("busy", app)
        await fleet.enqueue([deliver.call("slow")])
        await fleet.add_worker("idle", app, slots=4)
        await fleet.enqueue([deliver.options(retry_for="6h").call("down")] * 12)
        await take(5)
        async with asyncio.timeout(1):
            job_ids = await fleet.enqueue([deliver.call("fine")] * 20)
            assert await fleet.states_of(job_ids) == {State.DONE}


@on_virtual_clock
async def test_a_job_with_retry_for_kills_only_a_few_workers():
    app = App()
    has_started = asyncio.Event()

    @app.job(retry_for="6h")
    async def convert() -> None:
        has_started.set()
        await take(3600)

    async with running_fleet() as fleet:
        (job_id,) = await fleet.enqueue([convert.call()])
        killed_count = 0
        while (await fleet.store.find(job_id)).state is not State.DEAD:
            worker = await fleet.add_worker("w", app)
            await take(2)
            killed_count += has_started.is_set()
            has_started.clear()
            await fleet.lose_only_worker(worker)
            assert killed_count <= 8
        assert killed_count > 1


@on_virtual_clock
async def test_no_bulk_job_runs_between_urgent_jobs_with_one_order_key():
    app = App()
    started = []

    @app.job
    async def work(kind: str) -> None:
        started.append(kind)
        await take(1.5 if kind == "bulk" else 0)

    async with running_fleet() as fleet:
        await fleet.add_worker("w", app, queues=("urgent", "default"))
        bulk = await fleet.enqueue([work.call("bulk")] * 5)
        await take(0.5)
        urgent = work.options(queue="urgent", priority=9, order="account.7").call("urgent")
        await fleet.enqueue([urgent] * 10)
        await fleet.states_of(bulk)
    assert started == ["bulk", *["urgent"] * 10, *["bulk"] * 4]


@dataclass
class Text:
    text: str


@on_virtual_clock
async def test_a_lone_job_of_a_batch_function_does_not_wait_for_a_later_backlog():
    app = App()
    started = []

    @app.batch(Text, size=32, wait=0.2)
    async def embed(texts: list[Text]) -> None:
        started.append("embed")

    @app.job
    async def convert() -> None:
        started.append("convert")
        await take(1.5)

    async with running_fleet() as fleet:
        await fleet.add_worker("w", app)
        job_ids = await fleet.enqueue([embed.call("query"), *[convert.call()] * 10])
        await fleet.states_of(job_ids)
    assert started.index("embed") <= 3
