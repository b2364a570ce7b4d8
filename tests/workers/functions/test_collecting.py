"""Collecting the results of many jobs, from event loops and from threads."""

import asyncio

import pytest

from coord.testing.local import LocalCluster, in_loop, settle
from coord.workers import JobFailed, State, UnknownJob
from coord.workers.testing.kit import Kit
from tests.workers.app.test_app import app_on, run_next
from tests.workers.testing.conftest import Shop, shop  # noqa: F401


@in_loop
async def test_results_come_in_the_order_given_or_as_the_jobs_end() -> None:
    app = app_on(LocalCluster())

    @app.job
    def double(n: int) -> int:
        return 2 * n

    async with app:
        handles = await app.enqueue_many_async(double.call(n) for n in range(3))
        store = await app.store()
        backwards = handles[::-1]

        async def results(as_ended: bool) -> list[object]:
            found = app.results_async(backwards, as_ended=as_ended)
            return [each.result() async for each in found]

        both = [asyncio.create_task(results(as_ended)) for as_ended in (False, True)]
        await settle()
        for n in range(3):
            await run_next(store, "default", 2 * n)
            await settle()
        assert [await each for each in both] == [[4, 2, 0], [0, 2, 4]]


@in_loop
async def test_only_the_result_of_the_job_that_failed_raises() -> None:
    app = app_on(LocalCluster())

    @app.job
    def double(n: int) -> int:
        return 2 * n

    async with app:
        handles = await app.enqueue_many_async(double.call(n) for n in range(2))
        handles.append(await app.handle_async("default:400000000000000000000"))
        store = await app.store()
        await run_next(store, "default", None, State.DEAD)
        await run_next(store, "default", 2)
        dead, done, unknown = [each async for each in app.results_async(handles)]
    assert (dead.handle, dead.id) == (handles[0], handles[0].id)
    assert dead.ending is not None
    with pytest.raises(JobFailed, match="broke"):
        dead.result()
    assert done.result() == 2
    assert isinstance(unknown.error, UnknownJob)


def test_programs_without_a_loop_collect_likewise(shop: Shop) -> None:  # noqa: F811
    send = shop.app.job_type("send")
    with Kit(shop.app):
        handles = shop.app.enqueue_many(send.call(str(number)) for number in range(40))
        found = [each.result() for each in shop.app.results(handles, progress=True)]
        assert found == [f"sent to {number}" for number in range(40)]
        assert next(shop.app.results(handles)).handle is handles[0]
