"""Workers for patterns of queues: what they find, in which order, at what cost, and how many."""

import asyncio
import random
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Any

import pytest

from coord.recipes.parts.timer import SteadyTimer
from coord.testing.local import LocalCluster, in_loop, settle
from coord.workers import App, Context, Gate, QueueSize
from coord.workers.gates.store import GateStore
from coord.workers.jobs.job import Job
from coord.workers.jobs.queries.queues import views
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore
from coord.workers.limits.rule import Limit
from coord.workers.limits.store import LimitStore
from coord.workers.testing.inline_children import InlineChildPool
from coord.workers.testing.running_worker import ended
from coord.workers.worker.claiming.claimer import RECENT_MAX
from coord.workers.worker.settings import PoolSettings, WorkerSettings
from coord.workers.worker.shutdown import Urgency
from coord.workers.worker.worker import Worker
from coord.workers.worker_registry import why_unrunnable
from simulation.cluster.harness.counting_client import CountingClient
from tests.waiting import TIMEOUT_S

NOTE = Job("note")


class Shop:
    """Workers whose jobs run in this loop, and note their ids."""

    def __init__(self, store: JobStore) -> None:
        self.store = store
        self.ran: list[str] = []
        self.go_on = asyncio.Event()

    @property
    def queues(self) -> list[str]:
        return [job.partition(":")[0] for job in self.ran]

    @asynccontextmanager
    async def worker(
        self, *queues: str, name: str = "w", slots: int = 1, knows: str = "note", **more: Any
    ) -> AsyncIterator[Worker]:
        app = App()

        @app.job(name=knows)
        async def note(ctx: Context, waits: bool = False, urgent: int = 0) -> None:
            self.ran.append(str(ctx.id))
            for _ in range(urgent):
                await self.store.enqueue("urgent", NOTE)
            if waits:
                await self.go_on.wait()

        crew = PoolSettings("inline:app", slots)
        settings = WorkerSettings(name, crew, queues, places=self.store.places, **more)
        pool = InlineChildPool(crew, SteadyTimer(), app, None)
        worker = Worker(self.store.client, settings, crew=pool)
        task = asyncio.create_task(worker.run())
        try:
            async with asyncio.timeout(TIMEOUT_S):
                yield worker
        finally:
            worker.shutdown.request(Urgency.NOW)
            await task

    async def until(self, is_met: Callable[[], object]) -> None:
        while not is_met():
            await settle()

    async def keys(self, prefix: str) -> int:
        return (await self.store.client.get(f"coord/{prefix}", prefix=True, count_only=True)).count


@pytest.fixture
def shop(store: JobStore) -> Shop:
    return Shop(store)


@in_loop
async def test_queues_that_fit_are_run_whenever_they_appear(shop: Shop, store: JobStore) -> None:
    early = await store.enqueue("mail.eu", NOTE)
    others = [await store.enqueue(queue, NOTE) for queue in ("mail", "mailbox")]
    async with shop.worker("mail.*") as worker:
        await store.wait(early)
        for queue in ("mail.us", "mail.a", "mail.eu.north", "mail.eu"):
            assert (await ended(store, NOTE, queue)).state is State.DONE
        entry = worker.entry()
        assert await why_unrunnable(store.client, store.places, "mail.new", NOTE) == ""
        assert "no live worker" in await why_unrunnable(store.client, store.places, "mail", NOTE)
    assert entry.queues == ("mail.a", "mail.eu", "mail.eu.north", "mail.us")
    assert entry.queue_patterns == ("mail.*",)
    assert not set(others) & set(shop.ran)


@in_loop
async def test_the_first_job_may_be_delayed_limited_or_paused(shop: Shop, store: JobStore) -> None:
    await LimitStore(store.client, store.places, store.job_space.timer).set("one", Limit(1))
    await store.pause("paused")
    async with shop.worker("*"):
        await ended(
            store, Job("note", due_unix_ms=store.job_space.timer.now_unix_ms() + 50), "later"
        )
        await ended(store, Job("note", limits=("one",)), "limited")
        job = await store.enqueue("paused", NOTE)
        await settle()
        assert "paused" not in shop.queues
        await store.resume("paused")
        await store.wait(job)
    assert shop.queues == ["later", "limited", "paused"]


@pytest.mark.parametrize("fair", [False, True])
@in_loop
async def test_a_pattern_has_one_place_in_the_order(
    shop: Shop, store: JobStore, fair: bool
) -> None:
    for queue in ("a", "mail.bulk", "mail.eu", "mail.us"):
        for _ in range(4):
            await store.enqueue(queue, NOTE)
    async with shop.worker("mail.*", "*", "mail.bulk", fair=fair):
        await shop.until(lambda: len(shop.ran) == 16)
    if fair:
        assert len(set(shop.queues[:4])) == 4
    else:
        assert set(shop.queues[:2]) == {"mail.eu", "mail.us"}
        assert shop.queues[8:] == ["a"] * 4 + ["mail.bulk"] * 4


@pytest.mark.parametrize("gated", ["a", "b", "ab"])
@in_loop
async def test_the_batch_of_a_gate_keeps_the_place_of_its_queue(
    shop: Shop, store: JobStore, gated: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("coord.workers.worker.children.child_pool.RunTimes.ahead", lambda *_: 0)
    gates = GateStore(store.client, store.places)
    for queue in gated:
        await gates.set(Gate(queue, QueueSize(queue, 12), queue, "empty"))
    for queue in "ab" * 12:
        await store.enqueue(queue, NOTE)
    async with shop.worker("other", name="steward"):
        for queue in gated:
            await gates.wait(queue)
        await settle()
        async with shop.worker("a", "b"):
            await shop.until(lambda: len(shop.ran) == 24)
    assert shop.queues[-9:] == ["b"] * 9, shop.queues  # some may start before the batch is found


@pytest.mark.parametrize("urgent", [1, 2, 3])
@in_loop
async def test_claims_from_an_earlier_queue_cost_no_match_its_turn(
    shop: Shop, store: JobStore, urgent: int
) -> None:
    for number in range(36):
        await store.enqueue(f"t.{number % 6}", Job("note", {"urgent": urgent}))
    async with shop.worker("urgent", "t.*"):
        await shop.until(lambda: len(shop.ran) == 36 * (1 + urgent))
    assert len(set([queue for queue in shop.queues if queue != "urgent"][:6])) == 6


@in_loop
async def test_a_job_that_another_worker_has_left_is_found(shop: Shop, store: JobStore) -> None:
    async with shop.worker("t.a", name="old", knows="other"):
        job = await store.enqueue("t.a", NOTE)
        while not await shop.keys("queue/t.a/parked/"):
            await settle()
        async with shop.worker("t.*"):
            assert (await store.wait(job)).state is State.DONE


@in_loop
async def test_a_worker_gets_no_events_for_jobs_that_others_run(cluster: LocalCluster) -> None:
    client, others = CountingClient(cluster), Shop(JobStore(cluster.client()))
    busy = Shop(JobStore(client))
    async with busy.worker("t.*", name="busy", steward=False):
        await others.store.enqueue("t.first", Job("note", {"waits": True}))
        await busy.until(lambda: busy.ran)
        async with others.worker("t.*"):
            await ended(others.store, NOTE, "t.a")
            client.take_counts()
            for number in range(50):
                await ended(others.store, NOTE, f"t.{number}")
            requests, watches, wake_ups = client.take_counts()
    assert watches == 0
    assert max(requests, wake_ups) < 25  # it writes and watches its entry in the registry


@pytest.mark.parametrize("named", [False, True])
@in_loop
async def test_hundreds_of_queues_all_run(shop: Shop, store: JobStore, named: bool) -> None:
    queues = [f"t.{number}" for number in range(300)]
    jobs = [await store.enqueue(queue, NOTE) for queue in queues]
    async with shop.worker(*(queues if named else ["t.*"]), slots=16) as worker:
        await shop.until(lambda: len(shop.ran) == len(jobs))
        assert len(worker.entry().queues) == (300 if named else RECENT_MAX)
    assert sorted(shop.ran) == sorted(jobs)


@in_loop
async def test_paused_queues_with_jobs_delay_no_other(shop: Shop, store: JobStore) -> None:
    for number in range(200):
        await store.pause(f"t.{number}")
        await store.enqueue(f"t.{number}", NOTE)
    async with shop.worker("t.*"):
        await ended(store, NOTE, "t.z")
        await store.resume("t.7")
        await shop.until(lambda: len(shop.ran) == 2)
    assert shop.queues == ["t.z", "t.7"]


@pytest.mark.parametrize("seed", range(6))
@in_loop
async def test_each_job_runs_once_while_queues_come_and_go(
    cluster: LocalCluster, store: JobStore, seed: int
) -> None:
    luck, client, jobs = random.Random(seed), cluster.client(), []
    shop = Shop(JobStore(client))
    async with shop.worker("t.*", slots=3), shop.worker("*", name="v", fair=True):
        await ended(store, NOTE, "t.first")
        for _ in range(100):
            jobs.append(await store.enqueue(f"t.{luck.randrange(2 + 2 * seed)}", NOTE))
            if luck.random() < 0.1:
                client.lose_answers()
            if luck.random() < 0.05:
                cluster.cut_watches()
                cluster.fail_cut_watches()
            await settle(luck.choice((1, 5, 30, 200)))
        for job in jobs:
            assert (await store.wait(job)).state is State.DONE
    assert sorted(shop.ran[1:]) == sorted(jobs)


@in_loop
async def test_an_empty_queue_is_listed_while_it_is_served(shop: Shop, store: JobStore) -> None:
    async with shop.worker("empty", "t.*"):
        await ended(store, NOTE, "t.a")
        assert await shop.keys("queue/empty/") == 0
        assert await store.queues() == [view.name for view in await views(store.job_space)]
        assert await store.queues() == ["empty", "t.a"]
    assert await store.queues() == ["t.a"]
