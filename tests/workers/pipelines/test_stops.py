"""Workers start no job of a stopped pipeline, even if no steward helps them."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest

from coord.recipes.mirror import Mirror
from coord.testing.local import in_loop
from coord.workers import App, NoRetry, Pipeline, Stage, listed
from coord.workers.pipelines import explanation as counting
from coord.workers.testing.inline_children import InlineChildPool
from coord.workers.worker.children.child_pool import RunTimes
from coord.workers.worker.running import dispatcher
from coord.workers.worker.settings import PoolSettings, WorkerSettings
from coord.workers.worker.shutdown import Urgency
from coord.workers.worker.worker import Worker
from simulation.jobs.harness.pipeline_world import PipelineWorld


@pytest.fixture(autouse=True)
def claiming_ahead(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(RunTimes, "ahead", lambda self, slots: 10)
    monkeypatch.setattr(dispatcher, "BACKLOG_WAIT_S", 1000)


class Campaign:
    """Two stages of mails side by side; each mail waits, and the first fails when told to."""

    def __init__(self) -> None:
        self.world, self.app = PipelineWorld(), App()
        self.begun: asyncio.Queue[int] = asyncio.Queue()
        self.fail = asyncio.Event()

        @self.app.job
        async def mail(to: int) -> None:
            self.begun.put_nowait(to)
            await (asyncio.Event() if to else self.fail).wait()
            raise NoRetry("bounced")

        self.spec = Pipeline(
            "news",
            (
                Stage("beside", listed(mail.options(priority=0).call(-1)), on_failure="continue"),
                Stage("mail", listed(*(mail.call(to) for to in range(50)))),
            ),
        )

    async def start(self) -> str:
        async with self.world.steward(), Mirror(self.world.client, "coord/group/") as jobs:
            made = await self.world.store.start(self.spec)
            while len(jobs.keys) < 51:
                await jobs.change()
        return made

    @asynccontextmanager
    async def worker(self, name: str) -> AsyncIterator[None]:
        crew, timer = PoolSettings("inline:app", 1), self.world.timer
        pool = InlineChildPool(crew, timer, self.app, None)
        worker = Worker(
            self.world.client, WorkerSettings(name, crew, steward=False), timer=timer, crew=pool
        )
        running = asyncio.create_task(worker.run())
        try:
            async with asyncio.timeout(30):
                yield
        finally:
            worker.shutdown.request(Urgency.NOW)
            await running

    async def drained(self) -> None:
        async with Mirror(self.world.client, "coord/group/") as jobs:
            while any(b"/open/" in key for key in jobs.keys):
                await jobs.change()


@pytest.mark.parametrize("how", ["cancelled", "failed"])
@in_loop
async def test_neither_waiting_jobs_nor_those_claimed_ahead_begin(how: str) -> None:
    campaign = Campaign()
    made, world = await campaign.start(), campaign.world
    async with campaign.worker("first"):
        assert await campaign.begun.get() == 0
        async with campaign.worker("second"):
            await campaign.begun.get()
            assert await world.count(b"coord/queue/default/held/") == 22
            if how == "failed":
                campaign.fail.set()
            else:
                await world.store.cancel(made)
            await campaign.drained()
    assert campaign.begun.empty()
    async with world.steward():
        run = await world.store.wait(made)
    assert [run.state.value, *(at.state.value for at in run.stages.values())] == [
        how,
        "cancelled",
        how,
    ]
    assert await world.count(b"coord/pipeline/stop/") == 0


@in_loop
async def test_a_cancel_by_an_older_program_also_stops_unstarted_jobs(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    campaign = Campaign()
    made, world = await campaign.start(), campaign.world
    await world.client.put(f"coord/pipeline/live/{made}/cancel", "enough")
    async with campaign.worker("w"):
        await campaign.drained()
    assert campaign.begun.empty()
    monkeypatch.setattr(counting, "PAGE_FAILURES", 5)
    for brief, named in ((True, 5), (False, 50)):
        stage = (await world.store.explain(made, brief=brief)).stage("mail")
        assert (stage.done, stage.failures, len(stage.failed)) == (0, 50, named)


@in_loop
async def test_a_notice_that_an_older_steward_left_does_not_stop_the_retry() -> None:
    campaign = Campaign()
    made, world = await campaign.start(), campaign.world
    await world.store.cancel(made)
    async with world.steward():
        await world.store.wait(made)
        await world.client.put(f"coord/pipeline/stop/{made}//", "enough")
        await world.store.retry(made)
        async with campaign.worker("w"):
            await campaign.begun.get()
