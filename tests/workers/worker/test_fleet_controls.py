"""Other slots for a running worker, all queues but some, and workers that exit by themselves."""

import asyncio
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from coord.testing.local import LocalCluster, in_loop, settle
from coord.workers import Job, JobStore, State
from coord.workers.service.until_empty import end_when_empty
from coord.workers.testing.running_worker import shows, working
from coord.workers.worker.settings import PoolSettings, WorkerSettings
from coord.workers.worker.shutdown import Urgency
from coord.workers.worker_registry import send_slots
from tests.waiting import until_async
from tests.workers.worker.test_lost_workers import Shop
from tests.workers.worker.test_neighbours import APP


@in_loop
async def test_a_running_worker_gets_more_and_fewer_slots(cluster: LocalCluster) -> None:
    shop = Shop(cluster)
    client, places = shop.store.client, shop.store.places
    jobs = [await shop.enqueue(name) for name in "abcde"]
    async with shop.doomed(1) as worker:
        assert len(await shop.started()) == 1
        assert await send_slots(client, places, "w", 3)
        assert (len(await shop.started()), worker.entry().slots) == (2, 3)
        await send_slots(client, places, "w", 1)
        for job in jobs[:2]:
            await shop.store.cancel(job)
        assert await shop.started() == []
        await shop.store.cancel(jobs[2])
        assert len(await shop.started()) == 1
    assert not await send_slots(client, places, "nobody", 1)


@pytest.mark.integration
@pytest.mark.usefixtures("app")
@in_loop
async def test_the_processes_of_a_worker_follow_its_slots(store: JobStore, tmp_path: Path) -> None:
    args: dict[str, object] = {"log": str(tmp_path / "log"), "until": str(tmp_path / "end")}
    jobs = [await store.enqueue("default", Job("beat", args, attempts_max=1)) for _ in range(3)]
    async with working(store.client, APP, crew={"preload": True}) as worker:
        await shows(store, "beating")
        await send_slots(store.client, store.places, "w", 3)
        await shows(store, "beating", times=3)
        await send_slots(store.client, store.places, "w", 1)
        await until_async(lambda: worker.entry().slots == 1)
        (tmp_path / "end").touch()
        assert {(await store.wait(job)).state for job in jobs} == {State.DONE}
        await until_async(lambda: len(worker.pids) == 2)  # and the shared child


@pytest.mark.parametrize("fair", [False, True])
@in_loop
async def test_excluded_queues_are_not_served_and_the_longest_match_decides(
    cluster: LocalCluster, fair: bool
) -> None:
    shop, served = Shop(cluster), ["default", "gpu.small", "videos"]
    queues: dict[str, Any] = {
        "queues": ("gpu.small", "*"),
        "excluded_queues": ("video", "gpu.*"),
        "fair": fair,
    }
    for queue in ("video", "default"):
        await shop.enqueue(queue, queue)
    async with shop.doomed(8, **queues) as worker:
        await settle(200)
        for queue in ("gpu.large", "gpu.small", "videos"):
            await shop.enqueue(queue, queue)
        assert sorted(name for name, _, _ in await shop.started()) == served
        assert list(filter(worker.entry().runs, ["video", "gpu.large", *served])) == served


@pytest.mark.parametrize(("queues", "excluded"), [("default", "video"), ("*", "*"), ("a.*", "b")])
def test_an_exclusion_that_cannot_apply_is_refused(queues: str, excluded: str) -> None:
    with pytest.raises(ValueError, match="both served" if queues == excluded else "pattern"):
        WorkerSettings("w", PoolSettings("a:b"), (queues,), excluded_queues=(excluded,))


@in_loop
async def test_a_worker_claims_no_more_than_its_maximum_and_exits(cluster: LocalCluster) -> None:
    shop = Shop(cluster)
    for name in "abcdef":
        await shop.enqueue(name)
    shop.go.set()
    async with shop.doomed(2, short=True, max_jobs=3) as worker:
        await worker.shutdown.at_least(Urgency.DRAIN)
        assert [name for name, _, _ in await shop.started()] == ["a", "b", "c"]
        assert not worker.tally.handed_back


@in_loop
async def test_queues_are_not_empty_while_a_job_waits_to_run_apart(cluster: LocalCluster) -> None:
    shop = Shop(cluster)
    client, places = shop.store.client, shop.store.places

    async def watch_all(key: bytes, no_put: bool, start_revision: int) -> Any:
        return client.watch(key, start_revision=start_revision)  # a local client has no such filter

    counting = Mock(txn=client.txn, get=client.get, watch=watch_all)
    await shop.enqueue("suspect", crashes=2, tries=2)
    single = await shop.enqueue("single", attempts_max=1)
    later = places.queue("default").later
    async with client.watch(later, prefix=True) as watch, shop.doomed(2) as worker:
        await anext(watch)
        shop.go.set()
        await end_when_empty(
            counting, places, ["default"], worker.shutdown, deferred=lambda: worker.deferred_key
        )
        found = await shop.store.find(single)
        assert found
        assert found.state is State.DONE


@in_loop
async def test_a_worker_exits_when_it_is_idle_but_not_while_a_job_runs(
    cluster: LocalCluster,
) -> None:
    shop = Shop(cluster)
    job = await shop.enqueue("a")
    async with shop.doomed(2, max_idle=0.3) as worker:
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(worker.shutdown.at_least(Urgency.DRAIN), 0.7)
        shop.go.set()
        await worker.shutdown.at_least(Urgency.DRAIN)
        assert (await shop.store.wait(job)).state is State.DONE
