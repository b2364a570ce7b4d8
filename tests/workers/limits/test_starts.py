"""Limits bind starts: a job that cannot start holds no slot and no token."""

import asyncio

import pytest

from coord.testing.local import in_loop, settle
from coord.workers import App, Gate, Kit, Limit, Signal, State
from coord.workers.gates.chore import GateChore
from coord.workers.gates.store import GateStore
from coord.workers.jobs.job import Job, JobId, decode_job
from coord.workers.jobs.store import JobStore
from coord.workers.limits import chore
from coord.workers.limits.chore import AdmissionChore
from coord.workers.limits.revoker import CLAIM_TIMEOUT_MS
from coord.workers.limits.store import LimitStore, read_limits
from coord.workers.steward.chore import commit_txns_after
from simulation.jobs.harness.job_world import JobWorld, at_work

JOB = Job("f", limits=("api",))


async def _set(world, **rule):
    await LimitStore(world.client, world.places, world.timer).set("api", Limit(**rule))
    await settle()


async def _enqueue(world, count, queue="q", priority=4):
    ids = [await world.enqueue(JOB, queue, priority) for _ in range(count)]
    await settle()
    return ids


async def _ready(world, queue="q"):
    return len(await world.items(world.places.queue(queue).ready))


async def _let_time_out(world, times=2):
    for _ in range(times):
        await world.advance(CLAIM_TIMEOUT_MS)


def test_a_rate_holds_when_a_paused_queue_is_resumed():
    app, sent = App(), []

    @app.job(queue="sms", limits=("provider",))
    def send(number: int) -> None:
        sent.append(number)

    with Kit(app) as kit:
        app.limits.set("provider", Limit(rate=1, period_ms=60_000))
        app.jobs.pause("sms")
        app.enqueue_many(send.call(number) for number in range(50))
        kit.advance(hours=1)
        app.jobs.resume("sms")
        kit.advance(seconds=30)
        assert sent == [0]
        kit.advance(seconds=30)
        assert sent == [0, 1]


def test_jobs_behind_a_closed_gate_take_no_slots():
    app = App()

    @app.job(queue="campaign", limits=("provider",))
    def newsletter(number: int) -> None: ...

    @app.job(queue="mail", limits=("provider",))
    def reset_password() -> None: ...

    with Kit(app) as kit:
        app.limits.set("provider", Limit(concurrency=2))
        app.gates.set(Gate("approval", Signal("go"), queue="campaign"))
        app.enqueue_many(newsletter.call(number) for number in range(5))
        kit.run()
        urgent = reset_password.enqueue()
        kit.run()
        assert urgent.status().state is State.DONE
        app.gates.signal("approval", "go")
        kit.run()
        assert kit.counts("campaign")[State.DONE] == 5


@in_loop
async def test_no_more_than_a_burst_waits_for_a_busy_worker():
    async with at_work(JobWorld(), AdmissionChore) as world:
        await _set(world, rate=10, burst=3)
        await _enqueue(world, 50)
        await world.advance(60_000)
        assert len(await world.start_all()) == 3
        await world.advance(99)
        assert await world.start_all() == []
        await world.advance(1)
        assert len(await world.start_all()) == 1


@in_loop
async def test_a_claimed_job_keeps_its_token_until_it_starts():
    async with at_work(JobWorld(), AdmissionChore) as world:
        await _set(world, rate=10)
        await _enqueue(world, 2)
        assert await world.claim()
        await world.advance(900)
        assert await _ready(world) == 0


@in_loop
async def test_a_new_steward_does_not_count_the_wait_of_a_job_that_has_just_started():
    world = JobWorld()
    async with at_work(world, AdmissionChore):
        await _set(world, rate=1)
        await _enqueue(world, 2)
    await world.advance(60_000)
    assert len(await world.start_all()) == 1
    async with at_work(world, AdmissionChore):
        assert await _ready(world) == 0
        await world.advance(1_000)
        assert await _ready(world) == 1


@in_loop
async def test_a_pause_takes_back_the_slot_and_the_token_of_a_ready_job():
    async with at_work(JobWorld(), AdmissionChore) as world:
        await _set(world, concurrency=1, rate=1, period_ms=3_600_000)
        await _enqueue(world, 1)
        await _enqueue(world, 1, "other")
        await JobStore(world.client).pause("q")
        await settle()
        assert (await _ready(world), await _ready(world, "other")) == (0, 1)


@in_loop
async def test_a_new_rule_also_binds_jobs_that_were_ready_before():
    async with at_work(JobWorld(), AdmissionChore) as world:
        await _enqueue(world, 600)
        assert await _ready(world) == 600
        await _set(world, concurrency=5)
        for _ in range(5):
            await settle()
        assert await _ready(world) == 5
        await _set(world, rate=1)
        assert len(await world.start_all()) == 1


@in_loop
async def test_a_queue_without_a_worker_gives_its_slots_up_until_one_asks():
    async with at_work(JobWorld(), AdmissionChore) as world:
        await _set(world, concurrency=2)
        await _enqueue(world, 5)
        await _let_time_out(world, 10)
        assert await _ready(world) == 2, "nobody else waits"
        await _enqueue(world, 1, "mail")
        await _let_time_out(world)
        (held,) = await world.start_all("mail")
        await world.end(held)
        await _let_time_out(world, 10)
        assert await _ready(world) == 0
        await world.client.put(world.q.idle_flag, b"")
        await settle()
        assert await _ready(world) == 2


@in_loop
async def test_a_queue_with_slow_workers_gets_more_time_and_does_not_starve():
    async with at_work(JobWorld(), AdmissionChore) as world:
        await _set(world, concurrency=1)
        await _enqueue(world, 1)
        await _enqueue(world, 200, "mail")
        for _ in range(6):  # its worker asks every three seconds
            for _ in range(6):
                await world.advance(CLAIM_TIMEOUT_MS)
                if held := await world.claim("m", "mail"):
                    await world.end(held)
                    await settle()
            if await world.claim():
                return
            await world.client.put(world.q.idle_flag, b"")
            await world.client.delete(world.q.idle_flag)
        raise AssertionError("it was never ready when its worker asked")


@in_loop
async def test_an_unclaimed_job_gives_way_to_a_more_urgent_one():
    async with at_work(JobWorld(), AdmissionChore) as world:
        await _set(world, concurrency=1)
        await _enqueue(world, 1)
        (urgent,) = await _enqueue(world, 1, priority=9)
        await _let_time_out(world)
        assert await world.items(world.q.ready) == [urgent.item]


@in_loop
async def test_a_job_whose_only_worker_was_lost_gives_its_slot_up_and_remembers_the_loss():
    async with at_work(JobWorld(), AdmissionChore) as world:
        await _set(world, concurrency=1)
        await _enqueue(world, 1)
        held = await world.claim()
        assert held
        await world.record_start(held)
        await _enqueue(world, 1, "mail")
        await _let_time_out(world, 4)
        assert await _ready(world, "mail") == 0
        world.sessions["w"].stall()
        world.cluster.advance(by=2)
        await _let_time_out(world)
        assert await _ready(world, "mail") == 1
        (kv,) = (await world.client.get(world.q.parked, prefix=True)).kvs
        job = decode_job(kv.value)
        assert job is not None
        assert (job.limits, job.tries, job.lost, job.metered) == (("api",), 1, 1, False)


@pytest.mark.parametrize("hold_returned", [False, True])
@in_loop
async def test_a_returned_job_keeps_its_slot_only_if_it_is_still_released(hold_returned):
    async with at_work(JobWorld(), AdmissionChore, GateChore) as world:
        gates = GateStore(world.client, world.places, world.timer)
        await _set(world, concurrency=1)
        await gates.set(Gate("g", Signal("go"), "q", "empty", hold_returned=hold_returned))
        returned, member = await _enqueue(world, 2)
        await gates.signal("g", "go")
        await settle()
        assert await world.claim()
        await _let_time_out(world, 4)
        world.sessions["w"].stall()
        world.cluster.advance(by=2)
        await _let_time_out(world)
        assert await world.items(world.q.ready) == [(member if hold_returned else returned).item]
        before = await world.client.get(world.q.ready, prefix=True)
        await _let_time_out(world, 4)
        assert (await world.client.get(world.q.ready, prefix=True)).kvs == before.kvs


@in_loop
async def test_queues_without_jobs_are_no_longer_watched():
    async with at_work(JobWorld(), AdmissionChore) as world:
        for number in range(700):
            await _enqueue(world, 1, f"q{number}")
            (held,) = await world.start_all(f"q{number}")
            await world.end(held)
        assert len(asyncio.all_tasks()) < 300


@in_loop
async def test_a_limit_is_not_shown_as_full_after_an_admission_that_came_too_late(monkeypatch):
    async with at_work(JobWorld(), AdmissionChore) as world:
        await _set(world, rate=1)
        store = JobStore(world.client, world.places, world.timer)

        async def cancel_first(*args):
            monkeypatch.undo()
            (item,) = await world.items(world.q.parked)
            await store.cancel(JobId("q", item))
            return await commit_txns_after(*args)

        monkeypatch.setattr(chore, "commit_txns_after", cancel_first)
        await _enqueue(world, 1)
        await world.advance(5_000)
        assert await _ready(world) == 0
        views = await read_limits(world.client, world.places, {"api": 1}, world.timer.now_unix_ms())
        assert views["api"].room == 1


@pytest.mark.parametrize("readings", range(12))
@in_loop
async def test_a_token_that_comes_during_a_round_is_not_missed(monkeypatch, readings):
    world = JobWorld()
    async with at_work(world, AdmissionChore):
        await _set(world, rate=1)
        await _enqueue(world, 2)
        await world.start_all()
    await world.advance(999)
    honest, left = world.timer.now_unix_ms, iter(range(readings, -1, -1))

    def ticking():
        if next(left, None) == 0:
            world.timer.advance(1)
        return honest()

    monkeypatch.setattr(world.timer, "now_unix_ms", ticking)
    async with at_work(world, AdmissionChore):
        await world.advance(1)
        assert await _ready(world) == 1
