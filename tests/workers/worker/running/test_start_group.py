"""Instant jobs with one attempt share their writes, and each start is still stored first."""

import asyncio
from contextlib import asynccontextmanager

from coord.recipes.parts.timer import WallTimer
from coord.testing.local import in_loop, settle
from coord.workers import App, Context, Job, JobStore, State
from coord.workers.jobs.lifecycle import attempts
from coord.workers.testing.inline_children import InlineChildPool
from coord.workers.testing.kit_functions import KitFunctions
from coord.workers.worker.children.run_times import RunTimes
from coord.workers.worker.running import start_group
from coord.workers.worker.settings import PoolSettings, WorkerSettings
from coord.workers.worker.shutdown import Urgency
from coord.workers.worker.worker import Worker
from tests.waiting import TIMEOUT_S

SLOTS = 4


class Shop:
    """A job ends when the test says so, although the worker takes its function for instant."""

    def __init__(self, cluster):
        self.app = App()
        self.cluster = cluster
        self.store = JobStore(cluster.client())
        self.ends = {}
        self.unrecorded = []

        @self.app.job
        async def work(ctx: Context, number: int) -> None:
            assert number not in self.ends
            self.ends[number] = asyncio.Event()
            if not attempts.is_started((await self.store.find(ctx.id)).job):
                self.unrecorded.append(number)
            await self.ends[number].wait()

    @asynccontextmanager
    async def backlog(self, count):
        self.ids = [
            await self.store.enqueue("default", Job("work", {"number": number}, attempts_max=1))
            for number in range(count)
        ]
        crew, timer = PoolSettings("inline:app", SLOTS), WallTimer()
        pool = InlineChildPool(crew, timer, KitFunctions(self.app, timer), None)
        worker = Worker(self.cluster.client(), WorkerSettings("w", crew), timer, crew=pool)
        worker._pace = RunTimes()
        worker._pace.record("work", 10)
        running = asyncio.create_task(worker.run())
        try:
            async with asyncio.timeout(TIMEOUT_S):
                await settle(400)
                yield
        finally:
            worker.shutdown.request(Urgency.NOW)
            await running
        assert not self.unrecorded

    async def end(self, *numbers):
        for number in numbers:
            self.ends[number].set()
            await settle(100)

    async def stored(self):
        """Return the jobs that are done, and those whose start is recorded."""
        found = [await self.store.find(job_id) for job_id in self.ids]
        return (
            [number for number, each in enumerate(found) if each.state is State.DONE],
            [n for n, each in enumerate(found) if each.job and attempts.is_started(each.job)],
        )


@in_loop
async def test_outcomes_and_the_next_starts_are_written_when_the_group_has_ended(
    cluster, monkeypatch
):
    monkeypatch.setattr(start_group, "DELAY_S_MAX", 2 * TIMEOUT_S)
    shop = Shop(cluster)
    async with shop.backlog(12):
        await shop.end(0, 1, 2)
        assert await shop.stored() == ([], [0, 1, 2, 3])
        await shop.end(3)
        assert await shop.stored() == ([0, 1, 2, 3], [4, 5, 6, 7])
        await shop.end(4, 5, 6, 7, 8)  # no job waits behind this group, so nothing is delayed
        assert await shop.stored() == ([*range(9)], [9, 10, 11])


@in_loop
async def test_a_job_that_turns_out_long_delays_the_others_only_briefly(cluster):
    shop = Shop(cluster)
    async with shop.backlog(12):
        await shop.end(1, 2, 3)
        await shop.store.wait(shop.ids[3])
        await settle(100)
        assert await shop.stored() == ([1, 2, 3], [0, 4, 5, 6])
