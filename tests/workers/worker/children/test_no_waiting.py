"""No job waits behind another beside a free slot, and TERM to all processes is a stop."""

import asyncio
import os
import signal
from dataclasses import dataclass
from unittest.mock import Mock

import pytest

from coord.recipes.parts.timer import WallTimer
from coord.testing.local import LocalCluster, in_loop
from coord.workers import Job, JobStore, State
from coord.workers.jobs.calls.new_job import NewJob
from coord.workers.testing.running_worker import shows, working
from coord.workers.worker.children.child_pool import ChildPool, RunTimes
from coord.workers.worker.children.placement import STUCK_S
from coord.workers.worker.settings import PoolSettings
from coord.workers.worker.shutdown import Urgency
from tests.workers.worker.test_lost_workers import Shop
from tests.workers.worker.test_neighbours import APP


@pytest.mark.parametrize(("busy_s", "has_room"), [(0, True), (2 * STUCK_S, False)])
@in_loop
async def test_no_job_is_put_behind_one_that_has_turned_out_to_be_long(
    busy_s: float, has_room: bool
) -> None:
    job, pace = Job("sync"), RunTimes()
    pace.record(job.name, 10)
    pool = ChildPool(PoolSettings("a:b"), WallTimer(), pace)
    since_s = asyncio.get_running_loop().time() - busy_s + STUCK_S * 1000 * has_room
    child = Mock(concurrent=False, busy_since_s=since_s, refused_functions=())
    child.assigned = {1: Mock(job=job)}
    pool._children.append(child)
    assert (next(pool._room_for(Mock(job=job), {}), None) is not None) is has_room


@dataclass
class Text:
    number: int


@in_loop
async def test_a_rare_batch_goes_before_the_full_one_behind_it(cluster: LocalCluster) -> None:
    shop, calls = Shop(cluster), asyncio.Queue[str]()

    def declare(name: str) -> None:
        @shop.app.batch(Text, size=4, wait=30, name=name)
        async def call(texts: list[Text]) -> None:
            calls.put_nowait(name)
            await shop.go.wait()

    declare("rare")
    declare("common")
    old = [Job(name, {"number": 0}, created_unix_ms=1) for name in ("rare", *["common"] * 12)]
    await shop.store.enqueue_many(NewJob("default", job) for job in old)
    async with shop.doomed(1):
        assert await calls.get() == "rare"


@pytest.mark.integration
@pytest.mark.usefixtures("app")
@pytest.mark.parametrize("stops", [False, True])
@in_loop
async def test_a_program_that_dies_of_the_term_that_stops_its_worker_costs_no_attempt(
    store: JobStore, stops: bool
) -> None:
    job = await store.enqueue("default", Job("dump", attempts_max=1))
    at = store.places.queue("default")
    async with working(store.client, APP, crew={"preload": True}, grace=60) as worker:
        await shows(store, "dumping")
        async with store.client.watch(at.ready if stops else at.dead, prefix=True) as watch:
            for pid in worker.pids:  # the children of this test, each with its programs
                os.killpg(pid, signal.SIGTERM)
            if stops:
                worker.shutdown.request(Urgency.STOP)
            await asyncio.wait_for(anext(watch), 60)
    found = await store.find(job)
    assert found
    assert found.state is (State.READY if stops else State.DEAD)
