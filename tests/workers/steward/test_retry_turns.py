"""From its second failure, a default retry takes its place by the time at which it became due."""

import random

import pytest

from coord.testing.local import in_loop, settle
from coord.workers import JobStore, Limit
from coord.workers.jobs.calls.checks import DEFAULT_BACKOFF
from coord.workers.jobs.job import Attempt, Job
from coord.workers.jobs.states import State
from coord.workers.limits.chore import AdmissionChore
from coord.workers.limits.store import LimitStore
from coord.workers.steward.due import DueChore
from coord.workers.steward.retry_turns import RECHECK_MS
from simulation.jobs.harness.job_world import JobWorld, at_work, read_held


async def enqueue_retry(world, name="retry", failures=2, backoff=DEFAULT_BACKOFF, **options):
    """Enqueue a job that has failed, and is due in a second."""
    history = (Attempt(failures, "it failed"),)
    due_unix_ms = world.in_ms(1000)
    return await world.enqueue(
        Job(
            name, backoff=backoff, tries=failures, history=history, due_unix_ms=due_unix_ms,
            **options,
        )
    )  # fmt: skip


async def drain(world):
    """Run all jobs one at a time, and return their names."""
    names = []
    await settle()
    while held := await world.claim():
        names.append(read_held(world.places, held)[2].name)
        await world.end(held)
        await settle()
    assert await world.items(world.places.turns) == await world.items(world.places.due) == []
    return names


@pytest.mark.parametrize(
    ("options", "order"),
    [
        ({}, "before retry after"),
        ({"failures": 1}, "retry before after"),
        ({"backoff": Job("f").backoff}, "retry before after"),
        ({"args": {"@flow": 1}}, "retry before after"),
    ],
)
@in_loop
async def test_the_place_of_a_retry(options, order):
    async with at_work(JobWorld(), DueChore) as world:
        await enqueue_retry(world, **options)
        await world.enqueue(Job("before"))
        await world.advance(1000)
        await world.enqueue(Job("after"))
        assert await drain(world) == order.split()


@in_loop
async def test_a_retry_keeps_its_turn_through_a_long_wait_and_a_new_steward():
    world = JobWorld()
    async with at_work(world, DueChore):
        await enqueue_retry(world)
        await world.enqueue(Job("before"))
        await world.advance(1000)
    await world.enqueue(Job("after"))
    async with at_work(world, DueChore):
        await world.advance(3 * RECHECK_MS)
        assert await drain(world) == ["before", "retry", "after"]


@in_loop
async def test_a_retry_passes_lower_priorities_and_waits_again_after_a_cancellation():
    async with at_work(JobWorld(), DueChore) as world:
        store = JobStore(world.client, world.places, world.timer)
        await enqueue_retry(world)
        await world.enqueue(Job("low"), priority=0)
        await world.enqueue(Job("first"))
        last = await world.enqueue(Job("last"))
        await world.advance(1000)
        await store.cancel(last)
        assert await drain(world) == ["first", "retry", "low"]


@in_loop
async def test_a_waiting_retry_can_be_woken_or_cancelled():
    async with at_work(JobWorld(), DueChore) as world:
        store = JobStore(world.client, world.places, world.timer)
        woken = await enqueue_retry(world, "woken")
        cancelled = await enqueue_retry(world, "cancelled")
        await world.enqueue(Job("before"))
        await world.advance(1000)
        assert await store.wake(woken) is State.READY
        assert await store.cancel(cancelled) is State.CANCELLED
        assert await drain(world) == ["woken", "before"]


@in_loop
async def test_a_retry_keeps_its_place_in_a_paused_queue():
    async with at_work(JobWorld(), DueChore) as world:
        await JobStore(world.client, world.places, world.timer).pause("q")
        await enqueue_retry(world)
        await world.enqueue(Job("before"))
        await world.advance(1000)
        assert await drain(world) == ["retry", "before"]


@in_loop
async def test_a_retry_waits_for_the_jobs_behind_its_limit():
    async with at_work(JobWorld(), DueChore, AdmissionChore) as world:
        limits = LimitStore(world.client, world.places, world.timer)
        await limits.set("provider", Limit(concurrency=1))
        await enqueue_retry(world, limits=("provider",))
        await world.enqueue(Job("running", limits=("provider",)))
        (running,) = await world.start_all()
        for name in ("first", "second"):
            await world.enqueue(Job(name, limits=("provider",)))
        await world.advance(1000)
        await world.enqueue(Job("after", limits=("provider",)))
        await world.end(running)
        assert await drain(world) == ["first", "second", "retry", "after"]


@in_loop
async def test_a_retry_does_not_wait_for_the_jobs_of_its_order_key():
    async with at_work(JobWorld(), DueChore, AdmissionChore) as world:
        await enqueue_retry(world, limits=("@order.account",))
        await world.enqueue(Job("next", limits=("@order.account",)))
        await world.advance(1000)
        assert await drain(world) == ["retry", "next"]


@in_loop
async def test_entries_are_ordered_by_their_turn_and_not_by_the_job_ahead():
    world = JobWorld()
    async with at_work(world, DueChore):
        first = await enqueue_retry(world)
        await world.enqueue(Job("waiting"))
        cancelled = await world.enqueue(Job("cancelled"))
        await world.advance(1000)
    (entry,) = (await world.client.get(world.places.turns, prefix=True)).kvs
    await JobStore(world.client, world.places, world.timer).cancel(cancelled)
    async with at_work(world, DueChore):
        (same_entry,) = (await world.client.get(world.places.turns, prefix=True)).kvs
        assert same_entry.key == entry.key  # it keeps its position among the entries
        assert same_entry.key.endswith(first.item.encode())
        assert await drain(world) == ["waiting", "retry"]


@pytest.mark.parametrize("seed", range(5))
@in_loop
async def test_no_retry_overtakes_a_new_job_that_was_waiting_when_it_became_due(seed):
    draw = random.Random(seed)
    async with at_work(JobWorld(), DueChore) as world:
        retries = {await enqueue_retry(world): world.in_ms(1000) for _ in range(6)}
        new_jobs = {}
        for _ in range(60):
            action = draw.choice(("enqueue", "wait", "claim", "claim"))
            if action == "enqueue":
                new_jobs[await world.enqueue(Job("new"))] = world.in_ms(0)
            elif action == "wait":
                await world.advance(1000)
            elif held := await world.claim():
                job_id = read_held(world.places, held)[0]
                if job_id in retries:
                    assert all(arrival >= retries[job_id] for arrival in new_jobs.values())
                    retries[job_id] = world.in_ms(1000)
                    await world.retry(held, 1000)
                else:
                    del new_jobs[job_id]
                    await world.end(held)
            await settle()
        await world.advance(1000)
        assert sorted(await drain(world)) == ["new"] * len(new_jobs) + ["retry"] * 6
