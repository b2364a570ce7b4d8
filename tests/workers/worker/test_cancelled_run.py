"""A program can stop its own worker with public names only, by cancelling the task."""

import asyncio

import pytest

from coord.testing.local import in_loop
from coord.workers import PoolSettings, State, Worker, WorkerSettings
from coord.workers.jobs.job import Job
from tests.waiting import until_async

pytestmark = pytest.mark.integration


@in_loop
async def test_cancelling_a_worker_returns_its_job_to_the_queue(app, store):
    job_id = await store.enqueue("default", Job("function_in_child"))
    pool = PoolSettings("tests.workers.worker.hanging_app:app", 1)
    task = asyncio.create_task(Worker(store.client, WorkerSettings("w", pool, ttl="2s")).run())

    async def has_state(state: State) -> bool:
        return (await store.find(job_id)).state is state

    await until_async(lambda: has_state(State.RUNNING))
    task.cancel()
    await asyncio.wait([task])
    assert task.cancelled()
    await until_async(lambda: has_state(State.READY))
