"""A function with a long journal waits for a running child, instead of being replayed for each."""

import asyncio
from unittest.mock import Mock

import pytest

from coord.testing.local import LocalCluster, in_loop
from coord.workers import AsyncFlow, AsyncKit, Job, JobStore, Limit, State
from coord.workers.flows import recorder
from coord.workers.flows.replay import patience
from coord.workers.testing.kit_world import Stuck
from coord.workers.testing.running_worker import ended, result, working
from tests.waiting import until_async
from tests.workers.flows.both import SECOND, Shop, do

COUNT = 40
SHORT_RUNS = patience.RECORDS_MIN // 3 + 2  # with the last run, and the kit's check of it


def declare_loop(shop, child, count=COUNT, **options):
    """Declare a function that notes each of its runs, and adds the results of its children."""

    async def loop(flow):
        shop.note("run")
        total = 0
        for number in range(count):
            total += await do((await shop.enqueue(child, number)).result())
        return total

    return shop.durable(loop, **options)


def declare_slow(shop, may_end):
    @shop.app.job
    async def slow() -> None:
        await may_end.wait()

    return slow


async def is_suspended(kit, handle):
    return (await kit.store.find(handle.id)).state is State.LATER


def plain_echo(number: int) -> int:
    return number


async def async_echo(number: int) -> int:
    return number


@pytest.mark.parametrize("echo", [plain_echo, async_echo])
def test_the_number_of_replays_does_not_grow_with_the_children(shop, kit, echo):
    assert declare_loop(shop, shop.app.job(echo)).enqueue().result() == sum(range(COUNT))
    assert len(shop.effects) <= SHORT_RUNS


@in_loop
async def test_the_async_kit_does_not_replay_for_each_child_either(shop):
    loop = declare_loop(shop, shop.app.job(plain_echo))
    async with AsyncKit(shop.app):
        assert await (await loop.enqueue_async()).result() == sum(range(COUNT))
    assert len(shop.effects) <= SHORT_RUNS


@pytest.mark.parametrize("options", [{"hard_limit": 60}, {"soft_limit": 60}, {"limits": ["api"]}])
def test_a_function_with_limits_is_suspended_for_each_child(shop, kit, options):
    kit.limits.set("api", Limit(concurrency=5))
    loop = declare_loop(shop, shop.app.job(plain_echo), 15, **options)
    assert loop.enqueue().result() == sum(range(15))
    assert len(shop.effects) > 15


def test_a_function_is_suspended_while_its_child_waits_for_a_retry(shop, kit):
    failures = [12]

    @shop.app.job(backoff=SECOND, max_attempts=2)
    def flaky(number: int) -> int:
        if number in failures:
            raise OSError(failures.pop())
        return number

    handle = declare_loop(shop, flaky, 15).enqueue()
    kit.run()
    assert kit.counts()[State.LATER] == 2
    kit.advance(seconds=1)
    assert handle.result() == sum(range(15))


def test_a_child_can_wait_for_other_jobs_while_its_parent_waits_for_it(shop, kit):
    echo = shop.app.job(plain_echo)

    @shop.app.job
    def delegate(number: int) -> int:
        with pytest.raises(Stuck):
            echo.options(delay="1h").enqueue(0).result()
        return echo.enqueue(number).result()

    assert declare_loop(shop, delegate, 13).enqueue().result() == sum(range(13))


def test_a_job_can_wait_for_several_such_functions(shop, kit):
    loop = declare_loop(shop, shop.app.job(plain_echo), 13)

    @shop.app.job
    def total() -> int:
        return sum(handle.result() for handle in [loop.enqueue() for _ in range(3)])

    assert total.enqueue().result() == 3 * sum(range(13))


@in_loop
async def test_a_slow_child_gets_its_parent_suspended_with_its_state_stored(shop):
    may_end = asyncio.Event()
    slow = declare_slow(shop, may_end)

    async def parent(flow):
        for number in range(patience.RECORDS_MIN):
            await do(flow.step(shop.note, number))
        handle = await shop.enqueue(slow)
        flow.set_state("phase", "waiting")
        await do(handle.result())

    job = shop.durable(parent)
    async with AsyncKit(shop.app) as kit:
        handle = await job.enqueue_async()
        running = asyncio.create_task(kit.run())
        world = kit._world
        await until_async(world.job_waits)
        assert await handle.get_state("phase") == "waiting"
        world.timer.advance(patience.WAIT_MS_MAX)
        await until_async(lambda: is_suspended(kit, handle))
        may_end.set()
        await running
        await handle.result()


@in_loop
async def test_a_function_with_several_tasks_is_suspended_without_waiting():
    shop = Shop(is_async=True)
    may_end = asyncio.Event()
    slow = declare_slow(shop, may_end)

    @shop.app.job
    async def parent(flow: AsyncFlow) -> None:
        for number in range(patience.RECORDS_MIN):
            await flow.step(shop.note, number)
        await asyncio.gather((await slow.enqueue_async()).result(), flow.sleep(days=1))

    async with AsyncKit(shop.app) as kit:
        handle = await parent.enqueue_async()
        running = asyncio.create_task(kit.run())
        await until_async(lambda: is_suspended(kit, handle))
        may_end.set()
        await running


LOOP = """
from coord.workers import App, Flow
app = App()

@app.job
async def ping() -> None: ...

@app.job
def echo(number: int) -> int:
    return number

@app.job
def loop(flow: Flow) -> int:
    return sum(echo.enqueue(number).result() for number in range(15))
"""


@pytest.mark.integration
@in_loop
async def test_a_function_does_not_wait_for_a_child_that_needs_its_process(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "shop.py").write_text(LOOP)
    waits = Mock(side_effect=recorder.until_gone)
    monkeypatch.setattr(recorder, "until_gone", waits)
    store = JobStore(LocalCluster().client())
    async with working(store.client, "shop", slots=4, crew={"processes": 1}):
        assert result(await ended(store, Job("loop"))) == sum(range(15))
    waits.assert_not_called()
