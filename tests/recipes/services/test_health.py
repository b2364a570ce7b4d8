"""An instance whose health check keeps failing gets no calls."""

import asyncio
import threading

import pytest

from coord.errors import Misuse
from coord.recipes import Instance, Registry
from coord.testing.local import LocalCluster, in_loop, settle
from tests.waiting import until_async

A = Instance("10.0.0.1:80")
B = Instance("10.0.0.2:80")
OFTEN = 0.005


class Check:
    """A health check whose results the test chooses."""

    def __init__(self, *results):
        self.results = list(results)
        self.calls = 0

    async def __call__(self):
        self.calls += 1
        result = self.results.pop(0) if len(self.results) > 1 else self.results[0]
        if isinstance(result, Exception):
            raise result
        return result

    async def run(self, times):
        goal = self.calls + times
        await until_async(lambda: self.calls >= goal)
        await settle()


def checked(registry, instance, check):
    return registry.register("search", instance, check=check, check_interval=OFTEN)


async def until_unhealthy(registry):
    async def mark():
        return (await registry.statuses("search"))[0].unhealthy

    return await until_async(mark)


@in_loop
async def test_an_instance_leaves_the_list_while_its_check_fails():
    registry = Registry(LocalCluster().client())
    check = Check(None)
    async with (
        checked(registry, A, check),
        registry.register("search", B),
        registry.follow("search") as instances,
    ):
        check.results = [OSError("postgresql://ann:secret@db")]
        assert await instances.change() == (B,)
        assert await registry.lookup("search") == (B,)
        assert (await until_unhealthy(registry)).reason == "the check raised OSError"
        check.results = [True]
        assert await instances.change() == (A, B)


@in_loop
async def test_two_failures_in_a_row_write_nothing():
    cluster = LocalCluster()
    check = Check(*3 * [False, False, True])
    async with checked(Registry(cluster.client()), A, check):
        await check.run(9)
        assert (await cluster.client().get("services/search/10.0.0.1:80")).kvs[0].version == 1


@in_loop
async def test_all_instances_are_used_if_all_are_unhealthy():
    registry = Registry(LocalCluster().client())
    check = Check(False)
    async with checked(registry, A, check), checked(registry, B, check):
        await check.run(12)
        assert [status.state for status in await registry.statuses()] == 2 * ["unhealthy"]
        assert await registry.lookup("search") == (A, B)


@in_loop
async def test_a_check_that_hangs_fails_and_starts_no_more_threads():
    registry = Registry(LocalCluster().client())
    released = threading.Event()
    threads = []

    def hang():
        threads.append(threading.current_thread())
        released.wait()

    try:
        async with checked(registry, A, hang):
            assert "took longer than 0.005 s" in (await until_unhealthy(registry)).reason
            (thread,) = await until_async(lambda: threads)
    finally:
        released.set()
    await asyncio.to_thread(thread.join)
    assert thread is not threading.main_thread()


@in_loop
async def test_the_result_of_a_lambda_is_awaited():
    registry = Registry(LocalCluster().client())
    check = Check(False)
    async with registry.register("search", A, check=lambda: check(), check_interval=0.1):
        await until_async(lambda: check.calls)


@in_loop
async def test_an_instance_is_healthy_while_one_of_its_processes_is():
    cluster = LocalCluster()
    registry = Registry(cluster.client())
    failing = Check(False)
    async with checked(registry, A, Check(True)), checked(registry, A, failing):
        await failing.run(4)
        revision = cluster.store.revision
        await failing.run(4)
        assert (await registry.statuses())[0].state == "healthy"
        assert cluster.store.revision == revision


@in_loop
async def test_a_new_process_does_not_make_an_unhealthy_instance_healthy():
    registry = Registry(LocalCluster().client())
    async with checked(registry, A, Check(False)):
        mark = await until_unhealthy(registry)
        async with registry.register("search", A, check=Check(False), check_interval="1h"):
            await settle()
            assert (await registry.statuses())[0].unhealthy == mark


@pytest.mark.parametrize("options", [{"check": True}, {"check": print, "check_interval": 0}])
def test_a_check_that_cannot_run_is_refused(options):
    with pytest.raises(Misuse, match="check"):
        Registry(LocalCluster().client()).register("search", A, **options)
