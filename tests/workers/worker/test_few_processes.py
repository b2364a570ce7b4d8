"""A worker with many slots for async jobs, and few processes for the others."""

import asyncio

import pytest

from coord.testing.local import in_loop
from coord.workers.jobs.calls.new_job import NewJob
from coord.workers.jobs.job import Job
from coord.workers.testing.running_worker import ended, working
from coord.workers.worker.children.child_pool import LOOKAHEAD, RunTimes
from coord.workers.worker.claiming.claimer import CLAIM_MAX
from coord.workers.worker.committing.committer import IN_FLIGHT_MAX
from coord.workers.worker.running.dispatcher import Dispatcher

pytestmark = [pytest.mark.integration, pytest.mark.usefixtures("app")]
APP, ONE_PROCESS = "preload_app:app", {"processes": 1, "preload": True}


@pytest.fixture(autouse=True)
def _jobs_take_a_second(monkeypatch):
    monkeypatch.setattr(RunTimes, "ahead", lambda _, slots: slots // 50)


@pytest.mark.parametrize("slots", [10, 1_000])
@in_loop
async def test_async_jobs_overtake_those_that_wait_for_a_process(store, slots):
    jobs = [Job("hang")] * 4 + [Job("nothing")] * 100
    ids = await store.enqueue_many(NewJob("default", job) for job in jobs)
    async with working(store.client, APP, slots=slots, crew=ONE_PROCESS) as worker:
        async with asyncio.timeout(45):
            assert {(await store.wait(each)).attempt for each in ids[4:]} == {1}
            await ended(store, Job("nothing"))
    assert worker.tally.done == 101


@in_loop
async def test_free_slots_are_not_filled_with_jobs_that_need_a_process(store, monkeypatch):
    returned: asyncio.Queue[int] = asyncio.Queue()
    put_back = Dispatcher.put_back

    def recorded(self, held):
        returned.put_nowait(len(self.backlog))
        put_back(self, held)

    monkeypatch.setattr(Dispatcher, "put_back", recorded)
    await store.enqueue_many([NewJob("default", Job("hang"))] * 900)
    async with working(store.client, APP, slots=1_000, crew=ONE_PROCESS):
        backlogs = [await returned.get() for _ in range(IN_FLIGHT_MAX * CLAIM_MAX + 64)]
    assert max(backlogs[-32:]) <= LOOKAHEAD + 1  # the first claims found the process idle
