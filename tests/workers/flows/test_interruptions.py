"""What a worker does to end a step is never taken for the outcome of that step."""

import asyncio
import math
import signal
import threading
from contextlib import suppress
from subprocess import CalledProcessError

import pytest

from coord.testing.local import in_loop, settle
from coord.workers import Backoff
from coord.workers.child.programs import last_term
from coord.workers.worker.shutdown import Urgency
from tests.waiting import TIMEOUT_S
from tests.workers.flows.both import Shop, do
from tests.workers.flows.test_crashes import World


async def interrupted(shop, body, started):
    """Return the ending of a function that is interrupted in its first run."""
    world = World(shop)
    job_id = await world.start(body)
    async with world.working():
        await started.wait()
        world.pool.interrupt()
        return await world.store.wait(job_id)


@pytest.mark.parametrize("is_coroutine", [False, True])
@in_loop
async def test_a_step_that_returns_because_it_is_interrupted_runs_again(is_coroutine):
    shop, started, loop = Shop(is_async=is_coroutine), asyncio.Event(), asyncio.get_running_loop()

    def count(flow):
        if started.is_set():
            return "all"
        loop.call_soon_threadsafe(started.set)
        flow.cancelled.wait(TIMEOUT_S)
        return "half"

    async def count_async(flow):
        if started.is_set():
            return "all"
        started.set()
        with suppress(asyncio.CancelledError):
            await asyncio.Future()
        return "half"

    async def body(flow):
        return await do(flow.step(count_async if is_coroutine else count, flow))

    outcome = await interrupted(shop, body, started)
    assert (bytes(outcome.result), outcome.attempt) == (b'"all"', 1)


@in_loop
async def test_a_step_that_finishes_unaware_of_an_interruption_is_not_repeated():
    shop, started, loop = Shop(is_async=False), asyncio.Event(), asyncio.get_running_loop()

    def charge(flow):
        shop.note("charged")
        if not started.is_set():
            loop.call_soon_threadsafe(started.set)
            threading.Event.wait(flow.cancelled, TIMEOUT_S)  # which does not count as a look

    async def body(flow):
        flow.step(charge, flow)

    await interrupted(shop, body, started)
    assert shop.effects == ["charged"]


@in_loop
async def test_an_interrupted_function_keeps_its_job_until_the_thread_of_its_step_has_ended():
    shop, loop = Shop(is_async=True), asyncio.get_running_loop()
    world, started, left, go = World(shop), asyncio.Event(), asyncio.Event(), threading.Event()

    def book():
        shop.note("begun")
        loop.call_soon_threadsafe(started.set)
        go.wait(TIMEOUT_S)
        shop.note("ended")

    async def body(flow):
        try:
            await flow.step(book)
        finally:
            left.set()

    job_id = await world.start(body)
    async with world.working():
        await started.wait()
        (held,) = world.pool.assigned
        world.pool.interrupt()
        await left.wait()
        await settle()
        running = world.pool.assigned
        go.set()
        assert running == [held]
        await world.store.wait(job_id)
    assert shop.effects == ["begun", "ended"] * 2


@pytest.mark.parametrize(
    ("got_term", "stops", "verdict"),
    [(True, True, b'"built"'), (False, True, b'"broken"'), (True, False, b'"broken"')],
)
@in_loop
async def test_a_step_whose_program_dies_with_its_worker_has_not_failed(
    shop, monkeypatch, got_term, stops, verdict
):
    world, loop = World(shop), asyncio.get_running_loop()
    monkeypatch.setattr(last_term, "at_s", -math.inf)
    monkeypatch.setattr("coord.workers.child.job_context.TERM_SPREAD_S", 0)
    monkeypatch.setattr("coord.workers.child.programs.TERM_GRACE_S", TIMEOUT_S)

    def build(flow):
        if shop.effects:
            return "built"
        shop.note("begun")
        if stops:
            loop.call_soon_threadsafe(world.worker.shutdown.request, Urgency.STOP)
            assert flow.stopping.wait(TIMEOUT_S)
        if got_term:
            last_term.note(signal.SIGTERM, None)
        raise CalledProcessError(-signal.SIGTERM, "cc")

    async def body(flow):
        try:
            return await do(flow.step(build, flow))
        except CalledProcessError:
            return "broken"

    job_id = await world.start(body, no_retry_for=[CalledProcessError])
    if stops:
        async with world.working("first"):
            await world.running
    async with world.working("second"):
        outcome = await world.store.wait(job_id)
    assert (bytes(outcome.result), outcome.attempt) == (verdict, 1)


@in_loop
async def test_a_short_attempt_that_ends_at_the_soft_limit_is_counted():
    shop = Shop(is_async=True)

    async def hang(flow):
        if shop.note(flow.attempt) < 3:
            await asyncio.Future()

    async def body(flow):
        await flow.step(hang, flow)

    world = World(shop)
    job_id = await world.start(body, soft_limit=0.3, backoff=Backoff(base_ms=0))
    async with world.working():
        await world.store.wait(job_id)
    assert shop.effects == [1, 2, 3]
