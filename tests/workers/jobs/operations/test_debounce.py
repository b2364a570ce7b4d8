"""Calls with one debounce key become few runs, one at a time, and the last call is never lost."""

import asyncio
from random import Random
from typing import Any

import pytest

from coord.errors import ErrorCode, Misuse, error_from
from coord.testing.local import in_loop, settle
from coord.workers import Job, JobId, JobStore, Limit, LimitStore, State, WhenTaken
from coord.workers.errors import DuplicateJob
from coord.workers.jobs.calls.new_job import NewJob
from coord.workers.jobs.keys import Places
from coord.workers.limits.chore import AdmissionChore
from coord.workers.steward.due import DueChore
from simulation.jobs.harness.faulty_client import FaultyClient
from simulation.jobs.harness.job_world import JobWorld, at_work, read_held
from simulation.jobs.harness.slow_client import SlowClient


class _World(JobWorld):
    def __init__(self) -> None:
        super().__init__()
        self.store = JobStore(self.client, timer=self.timer)

    async def call(self, n: int, delay_ms: int = 0, wait_max_ms: int = 0, **more: Any) -> JobId:
        more = {"unique": "k", "due_unix_ms": self.in_ms(delay_ms), **more}
        job = Job("f", {"n": n}, created_unix_ms=self.in_ms(0), **more)
        return await self.store.enqueue(
            "q", job, 4, WhenTaken.DEBOUNCE, max_wait=wait_max_ms / 1000
        )

    async def run(self) -> list[object]:
        ran = []
        await settle()
        while held := await self.claim():
            ran.append(read_held(self.places, held)[2].args["n"])
            await self.end(held)
            await settle()
        return ran


@pytest.mark.parametrize(("wait_max_ms", "expected"), [(0, [9]), (240, [3, 7, 9])])
@in_loop
async def test_a_job_runs_after_a_quiet_time_or_the_maximum_wait(
    wait_max_ms: int, expected: list[int]
) -> None:
    world, ids, ran = _World(), set(), []
    async with at_work(world, DueChore, AdmissionChore):
        for n in range(10):
            ids.add(await world.call(n, 100, wait_max_ms, expires_unix_ms=world.in_ms(150)))
            await world.advance(60)
            ran += await world.run()
        await world.advance(40)
        assert ran + await world.run() == expected
    assert len(ids) == len(expected)
    for prefix in (world.places.due, world.places.uniques, world.places.limits):
        assert await world.items(prefix) == []


@pytest.mark.parametrize("is_queue_limited", [False, True])
@in_loop
async def test_calls_during_a_run_cause_one_more_after_it(is_queue_limited: bool) -> None:
    world = _World()
    limits = LimitStore(world.client)
    if is_queue_limited:
        await limits.set("queue.q", Limit(9))
    async with at_work(world, AdmissionChore):
        first = await world.call(0)
        await settle()
        held = await world.claim()
        assert held is not None
        assert first != await world.call(1) == await world.call(2)
        assert await world.run() == []
        assert len(await limits.list()) == is_queue_limited
        await world.end(held)
        assert await world.run() == [2]


@in_loop
async def test_a_call_joins_a_job_that_waits_for_a_retry_and_renews_its_attempts() -> None:
    world = _World()
    async with at_work(world, DueChore, AdmissionChore):
        first = await world.call(0)
        await settle()
        held = await world.claim()
        assert held is not None
        await world.retry(held, 60_000)
        assert await world.call(1) == first
        found = await world.store.find(first)
        assert found is not None
        assert (found.attempt, await world.run()) == (0, [1])


class _WithoutIndex(FaultyClient):
    """Has a role that does not cover the index of errors."""

    async def txn(self, compare=(), success=(), failure=()):
        if any(getattr(op, "key", b"").startswith(Places().errors) for op in success):
            raise error_from(ErrorCode.PERMISSION_DENIED)
        return await super().txn(compare, success, failure)


@pytest.mark.parametrize(("client", "left"), [(FaultyClient, 0), (_WithoutIndex, 1)])
@pytest.mark.parametrize("delay_ms", [0, 100])
@in_loop
async def test_a_joined_job_leaves_the_index_of_errors_if_the_caller_may_write_it(
    client: type[FaultyClient], left: int, delay_ms: int
) -> None:
    world = _World()
    async with at_work(world, AdmissionChore):
        first = await world.call(0)
        await settle()
        held = await world.claim()
        assert held is not None
        await world.retry(held, 60_000)
        assert len(await world.items(world.places.errors)) == 1
        world.store = JobStore(client(world.cluster), timer=world.timer)
        assert await world.call(1, delay_ms) == first
        assert len(await world.items(world.places.errors)) == left


@in_loop
async def test_a_call_with_other_limits_replaces_the_job_within_the_same_maximum_wait() -> None:
    world = _World()
    async with at_work(world, DueChore, AdmissionChore):
        first = await world.call(0, 100, 120)
        await world.advance(60)
        assert await world.call(1, 100, 120, limits=("api",)) == first
        assert "api" in (await world.store.find(first)).job.limits
        await world.advance(60)
        assert await world.run() == [1]


@in_loop
async def test_hundreds_of_calls_at_once_become_one_job() -> None:
    world = _World()
    world.store = JobStore(SlowClient(world.cluster, Random(1)), timer=world.timer)
    assert len(set(await asyncio.gather(*(world.call(n, 100) for n in range(300))))) == 1
    assert len(world.cluster.applied) <= 2 * 300


@in_loop
async def test_calls_that_always_come_between_do_not_keep_the_job_from_starting() -> None:
    world = _World()
    slow = FaultyClient(world.cluster)
    await LimitStore(world.client).set("api", Limit(rate=1, period_ms=60_000))
    async with at_work(world, DueChore, AdmissionChore, client=slow):
        slow.hold_up()
        for n in range(8):
            await world.call(n, 100, 100, limits=("api",))
            slow.go_on()  # the steps that the steward has built before this call
            slow.hold_up()
            await world.advance(60)
        assert len(await world.items(world.q.ready)) == 1


@in_loop
async def test_the_keys_of_one_tenant_share_its_turn() -> None:
    world = _World()
    await LimitStore(world.client).set("api", Limit(1))
    for n, tenant in enumerate("aaab"):
        await world.call(n, unique=f"k{n}", limits=("api", tenant))
    async with at_work(world, AdmissionChore):
        assert await world.run() == [0, 3, 1, 2]


@in_loop
async def test_of_many_calls_enqueued_together_the_last_of_each_key_runs() -> None:
    world = _World()
    jobs = (Job("f", {"n": n}, unique=f"k{n % 3}") for n in range(9))
    ids = await world.store.enqueue_many(NewJob("q", job, 4, WhenTaken.DEBOUNCE) for job in jobs)
    assert ids == ids[:3] * 3
    async with at_work(world, AdmissionChore):
        assert await world.run() == [6, 7, 8]


@in_loop
async def test_options_that_do_not_fit_the_policy_are_refused() -> None:
    world = _World()
    with pytest.raises(Misuse, match="cannot have a window"):
        await world.call(0, unique_until_unix_ms=world.in_ms(5))
    with pytest.raises(Misuse, match="requires the policy"):
        await world.store.enqueue("q", Job("f", unique="k"), max_wait=0.005)


@in_loop
async def test_a_later_call_does_not_take_away_the_ending_that_an_earlier_one_waits_for() -> None:
    world = _World()
    first = await world.call(0)
    await world.call(1, result_ttl_ms=0)
    async with at_work(world, AdmissionChore):
        await world.run()
    assert (await world.store.wait(first)).state is State.DONE


@in_loop
async def test_a_running_job_of_another_policy_keeps_its_key() -> None:
    world = _World()
    await world.enqueue(Job("f", unique="k"))
    await world.claim()
    with pytest.raises(DuplicateJob):
        await world.call(1)
