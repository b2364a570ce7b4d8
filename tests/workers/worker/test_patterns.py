"""Workers for patterns of queues: what they find, in which order, at what cost, and how many."""

import asyncio
import random
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Any

import pytest

from coord.recipes.parts.timer import SteadyTimer
from coord.simulation.cluster.harness.counting_client import CountingClient
from coord.testing.local import LocalCluster, in_loop, settle
from coord.workers import App, Context, Gate, QueueSize
from coord.workers.gates.store import GateStore
from coord.workers.jobs.job import Job
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore
from coord.workers.limits.rule import Limit
from coord.workers.limits.store import LimitStore
from coord.workers.testing.inline_children import InlineChildPool
from coord.workers.testing.running_worker import ended
from coord.workers.worker import queue_finder
from coord.workers.worker.queue_finder import MATCHES_MAX, QueueFinder
from coord.workers.worker.settings import PoolSettings, WorkerSettings
from coord.workers.worker.shutdown import Urgency
from coord.workers.worker.worker import Worker
from coord.workers.worker_registry import why_unrun

DEADLINE_S = 30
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
            async with asyncio.timeout(DEADLINE_S):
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


@pytest.fixture
def few(monkeypatch: pytest.MonkeyPatch) -> None:
    """Serve two matches at a time, in short turns."""
    monkeypatch.setattr(queue_finder, "MATCHES_MAX", 2)
    monkeypatch.setattr(queue_finder, "GAPS_MAX", 6)
    monkeypatch.setattr(queue_finder, "TURN_S", 0.01)


@in_loop
async def test_queues_that_fit_are_run_whenever_they_appear(shop: Shop, store: JobStore) -> None:
    early = await store.enqueue("mail.eu", NOTE)
    others = [await store.enqueue(queue, NOTE) for queue in ("mail", "mailbox")]
    async with shop.worker("mail.*") as worker:
        await store.wait(early)
        for queue in ("mail.us", "mail.a", "mail.eu.north", "mail.eu"):
            assert (await ended(store, NOTE, queue)).state is State.DONE
        entry = worker.entry()
        assert await why_unrun(store.client, store.places, "mail.new", NOTE) == ""
        assert "no living worker" in await why_unrun(store.client, store.places, "mail", NOTE)
    assert entry.queues == ("mail.a", "mail.eu", "mail.eu.north", "mail.us")
    assert entry.queue_patterns == ("mail.*",)
    assert not set(others) & set(shop.ran)


@in_loop
async def test_the_first_job_may_be_delayed_limited_or_paused(shop: Shop, store: JobStore) -> None:
    await LimitStore(store.client, store.places, store.site.timer).set("one", Limit(1))
    await store.pause("paused")
    async with shop.worker("*") as worker:
        await ended(store, Job("note", due_unix_ms=store.site.timer.now_unix_ms() + 50), "later")
        await ended(store, Job("note", limits=("one",)), "limited")
        job = await store.enqueue("paused", NOTE)
        await shop.until(lambda: "paused" in worker.entry().queues)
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
    monkeypatch.setattr("coord.workers.worker.child_pool.RunTimes.ahead", lambda *_: 0)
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
async def test_a_job_is_handed_over_in_a_queue_that_was_found(shop: Shop, store: JobStore) -> None:
    async with shop.worker("t.*"):
        for _ in range(3):
            await ended(store, NOTE, "t.a")
            await settle(500)
        await store.enqueue("t.a", Job("note", {"waits": True}))
        assert await shop.keys("queue/t.a/handed/w/") == 1


@in_loop
async def test_a_job_that_another_worker_has_left_is_found(shop: Shop, store: JobStore) -> None:
    async with shop.worker("t.a", name="old", knows="other"):
        job = await store.enqueue("t.a", NOTE)
        while not await shop.keys("queue/t.a/parked/"):
            await settle()
        async with shop.worker("t.*"):
            assert (await store.wait(job)).state is State.DONE


@in_loop
async def test_the_finder_neither_polls_nor_hears_of_known_queues(cluster: LocalCluster) -> None:
    client, store = CountingClient(cluster), JobStore(cluster.client())
    settings = WorkerSettings("w", PoolSettings("a"), ("t.*", "t.named"))
    found: list[str] = []
    finder = QueueFinder(client, settings, "t.*", lambda added, _: found.extend(added))
    finding = asyncio.create_task(finder.run())
    await store.enqueue("t.a", NOTE)
    await settle(200)
    client.take_counts()
    for queue in ("t.a", "t.named", "other") * 20:
        await store.enqueue(queue, NOTE)
    await settle(200)
    assert client.take_counts() == (0, 0, 0)
    await store.enqueue("t.b", NOTE)
    await settle(200)
    assert (found, client.requests) == (["t.a", "t.b"], 0)
    finding.cancel()
    await asyncio.wait((finding,))


@in_loop
async def test_an_idle_queue_is_given_up_and_found_again(
    shop: Shop, store: JobStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(queue_finder, "IDLE_S", 0.01)
    async with shop.worker("t.*", slots=2) as worker:
        running = await store.enqueue("t.a", Job("note", {"waits": True}))
        await shop.until(lambda: shop.ran and not worker.entry().queues)
        await ended(store, NOTE, "t.a")
        await shop.until(lambda: not worker.entry().queues)
        shop.go_on.set()
        assert (await store.wait(running)).state is State.DONE
        await settle(500)
        assert await shop.keys("queue/t.a/") == await shop.keys("queue/t.a/done/") == 2
        await ended(store, NOTE, "t.a")
    assert len(shop.ran) == 3


@in_loop
async def test_ten_times_as_many_queues_as_are_served_all_run(shop: Shop, store: JobStore) -> None:
    jobs = [await store.enqueue(f"t.{number}", NOTE) for number in range(10 * MATCHES_MAX)]
    async with shop.worker("t.*", slots=16) as worker:
        await shop.until(lambda: len(shop.ran) == len(jobs) and not worker.entry().warnings)
        assert len(worker.entry().queues) <= MATCHES_MAX
    assert sorted(shop.ran) == sorted(jobs)


@pytest.mark.usefixtures("few")
@in_loop
async def test_queues_that_never_empty_take_turns_with_a_warning(
    shop: Shop, store: JobStore
) -> None:
    for queue in ("t.a", "t.b", "t.c"):
        await store.pause(queue)
        await store.enqueue(queue, NOTE)
    async with shop.worker("t.*") as worker:
        await shop.until(lambda: worker.entry().warnings)
        assert "more than 2 queues that fit t.* have jobs" in worker.entry().warnings[0]
        await ended(store, NOTE, "t.z")
        await ended(store, NOTE, "t.0")
        await store.resume("t.b")
        await shop.until(lambda: not worker.entry().warnings)
        await ended(store, NOTE, "t.new")


@pytest.mark.usefixtures("few")
@pytest.mark.parametrize("seed", range(6))
@in_loop
async def test_each_job_runs_once_while_queues_come_and_go(
    cluster: LocalCluster, store: JobStore, monkeypatch: pytest.MonkeyPatch, seed: int
) -> None:
    monkeypatch.setattr(queue_finder, "IDLE_S", 0.005)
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
