"""Stored logs end with their jobs, and give way when the budget or a disk runs short."""

import pytest

from coord.protocol.requests import MachineStatus
from coord.testing.local import in_loop, settle
from coord.workers.jobs.job import DAY_MS, Job
from coord.workers.jobs.keys import Places
from coord.workers.jobs.log_pages import LogKeys
from coord.workers.jobs.store import JobStore
from coord.workers.steward import log_retention
from coord.workers.steward.log_retention import DISK_MARGIN_BYTES, LogRetentionChore
from simulation.jobs.harness.job_world import JobWorld, at_work
from simulation.jobs.harness.samples import status
from tests.workers.jobs.stored_logs import store_log

KEYS = LogKeys(Places())
QUEUE = Places().queue("q")
LOG_BYTES = 20_000


@pytest.fixture
def members(monkeypatch):
    statuses = []

    async def read_statuses(client):
        return statuses

    monkeypatch.setattr(log_retention, "read_statuses", read_statuses)
    return statuses


async def add_jobs(world, count):
    job_ids = [await world.enqueue(Job("convert")) for _ in range(count)]
    for age_ms, job_id in enumerate(job_ids):  # the first job has the newest log
        await store_log(JobStore(world.client), job_id, world.in_ms(-age_ms), bytes(LOG_BYTES))
    await settle()
    return job_ids


async def have_logs(world, job_ids, after_ms=20_000):
    await world.advance(after_ms)
    have_pages = [bool(await world.items(KEYS.pages(job_id))) for job_id in job_ids]
    assert len(await world.items(KEYS.index)) == sum(have_pages)
    return have_pages


async def is_paused(world):
    return bool((await world.client.get(KEYS.paused)).kvs)


@pytest.mark.parametrize("state", ["ready", "later", "parked", "held", "dead", "done"])
@in_loop
async def test_a_log_is_kept_as_long_as_its_job(state):
    async with at_work(JobWorld(), LogRetentionChore) as world:
        (job_id,) = job_ids = await add_jobs(world, 1)
        if state == "held":
            lease = (await world.client.grant(ttl=30 * DAY_MS / 1000)).lease
            await world.client.claim(QUEUE.ready, QUEUE.held_by("w"), lease, 1)
        else:
            await world.client.delete(QUEUE.ready, prefix=True)
            await world.client.put(getattr(QUEUE, state) + job_id.item.encode())
        assert await have_logs(world, job_ids, 7 * DAY_MS) == [True]
        await world.client.delete(QUEUE.prefix, prefix=True)
        assert await have_logs(world, job_ids) == [False]
        await world.advance(20_000)
        assert world.timer.soonest_unix_ms is None


@in_loop
async def test_a_log_is_kept_while_a_pipeline_keeps_the_outcome_of_its_job():
    async with at_work(JobWorld(), LogRetentionChore) as world:
        (job_id,) = job_ids = await add_jobs(world, 1)
        await world.client.put(Places().group_ended("films") + job_id.encode())
        await world.client.delete(QUEUE.prefix, prefix=True)
        assert await have_logs(world, job_ids) == [True]


@in_loop
async def test_a_new_steward_deletes_the_oldest_logs_above_the_budget():
    world = JobWorld()
    job_ids = await add_jobs(world, 4)
    await world.client.put(KEYS.budget, str(2 * LOG_BYTES + 1))
    async with at_work(world, LogRetentionChore):
        assert await have_logs(world, job_ids) == [True, True, False, False]
        assert not await is_paused(world)


@in_loop
async def test_logs_shrink_with_the_free_space_and_are_gone_before_jobs_are_rejected(members):
    def leave_room(room_bytes):
        free_bytes = 1_000 + DISK_MARGIN_BYTES + room_bytes
        members[:] = status(1), status(2, disk_free_bytes=free_bytes, disk_reserve_bytes=1_000)

    async with at_work(JobWorld(), LogRetentionChore) as world:
        job_ids = await add_jobs(world, 2)
        leave_room(LOG_BYTES)
        assert await have_logs(world, job_ids) == [True, False]
        leave_room(0)
        assert await have_logs(world, job_ids) == [False, False]
        assert await is_paused(world)
        leave_room(LOG_BYTES)
        await world.advance(20_000)
        assert not await is_paused(world)


@in_loop
async def test_a_memory_alarm_pauses_new_logs_and_keeps_the_stored_ones(members):
    members.append(status(1, machine=MachineStatus(memory_alarm=1)))
    async with at_work(JobWorld(), LogRetentionChore) as world:
        assert await have_logs(world, await add_jobs(world, 1)) == [True]
        assert await is_paused(world)
