"""Customers take turns under a fair limit, and a batch uses one slot of its queue."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from typing import Any
from unittest.mock import Mock

import msgspec
import pytest

from coord import Misuse
from coord.protocol.requests import LeaseRevoke
from coord.recipes.parts.interfaces import only
from coord.recipes.parts.timer import WallTimer
from coord.testing.local import LocalCluster, in_loop
from coord.workers import App, JobStore, Kit, Limit, LimitStore, State
from coord.workers.limits.fair_windows import FairWindows
from coord.workers.limits.rule import decode_rule, encode_rule
from coord.workers.testing.inline_children import InlineChildPool
from coord.workers.testing.kit_functions import KitFunctions
from coord.workers.testing.kit_world import SLOTS
from coord.workers.worker.children.run_times import RunTimes
from coord.workers.worker.settings import PoolSettings, WorkerSettings
from coord.workers.worker.worker import Worker
from coord.workers.worker_registry import WorkerEntry
from tests.waiting import until_async


@dataclass
class Text:
    customer: str


class _LongJobs(RunTimes):
    def ahead(self, slots: int) -> int:
        return 0


class Service:
    """Each job or call notes its customers when it starts, and ends when `ends` is released."""

    def __init__(self, cluster: LocalCluster, *, is_mixed: bool = False) -> None:
        self.cluster = cluster
        self.store = JobStore(cluster.client())
        self.limits = LimitStore(self.store.client)
        self.app = App()
        self.starts: list[list[str]] = []
        self.ends = asyncio.Semaphore(0)
        self.running = 0
        self.running_max = 0
        limits = "customer.{customer}"

        @self.app.job(limits=limits, queue="embed" if is_mixed else "parse")
        async def parse(customer: str) -> None:
            await self._run([customer])

        @self.app.batch(Text, size=8, wait="1h", limits=limits, queue="embed")
        async def embed(texts: list[Text]) -> None:
            await self._run([text.customer for text in texts])

        self.parse = parse
        self.embed = embed

    async def _run(self, customers: list[str]) -> None:
        self.starts.append(customers)
        self.running += 1
        self.running_max = max(self.running, self.running_max)
        try:
            await self.ends.acquire()
        finally:
            self.running -= 1

    async def enqueue(self, function: Any, customer: str, count: int = 1) -> None:
        now_unix_ms = WallTimer().now_unix_ms()
        await self.store.enqueue_many([function.call(customer).new_job(now_unix_ms)] * count)

    async def reaches(self, queue: str, *, running: int, ready: int) -> None:
        async def is_reached() -> bool:
            counts = await self.store.counts(queue)
            return (counts[State.RUNNING], counts[State.READY]) == (running, ready)

        await until_async(is_reached)

    async def has_started(self, count: int) -> None:
        async def is_reached() -> bool:
            return len(self.starts) >= count

        await until_async(is_reached)

    @asynccontextmanager
    async def worker(self, name: str, slots: int, **more: Any) -> AsyncIterator[None]:
        """Run a worker that is lost at the end of the block."""
        crew = PoolSettings("inline:app", slots)
        timer = WallTimer()
        pool = InlineChildPool(crew, timer, KitFunctions(self.app, timer), None)
        settings = WorkerSettings(name, crew, queues=("parse", "embed"), **more)
        worker = Worker(self.cluster.client(), settings, timer, crew=pool)
        worker._pace = _LongJobs()
        task = asyncio.create_task(worker.run())
        key = self.store.places.workers + name.encode()

        async def lease() -> int:
            kv = only(await self.store.client.get(key))
            return kv.lease if kv else 0

        try:
            await until_async(lease)
            yield
        finally:
            self.cluster.write(LeaseRevoke(await lease()))
            task.cancel()
            with suppress(asyncio.CancelledError):
                await task


@in_loop
async def test_turns_follow_the_slots_of_workers_that_come_and_go(cluster: LocalCluster) -> None:
    service = Service(cluster)
    await service.limits.set("queue.parse", Limit(fair=True))
    await service.enqueue(service.parse, "large", 100)
    async with service.worker("first", 2):
        await service.reaches("parse", running=2, ready=1)
        async with service.worker("second", 6):
            await service.reaches("parse", running=8, ready=4)
            await service.has_started(8)
            assert (await service.limits.show("queue.parse")).room == 0
        await service.reaches("parse", running=2, ready=1)
        await service.enqueue(service.parse, "small")
        service.starts.clear()
        while ["small"] not in service.starts:
            count = len(service.starts)
            service.ends.release()
            await service.has_started(count + 1)
            await service.reaches("parse", running=2, ready=1)
    assert service.starts.index(["small"]) <= 2  # the ready job, and the turn of the large one


@in_loop
async def test_older_jobs_do_not_overtake_a_ready_one(cluster: LocalCluster) -> None:
    service = Service(cluster)
    await service.limits.set("queue.parse", Limit(fair=True))
    await service.enqueue(service.parse, "large", 100)
    async with service.worker("w", 8):
        await service.has_started(8)
        await service.reaches("parse", running=8, ready=4)
        await service.enqueue(service.parse, "small")
        for count in range(8, 8 + 8):  # one job in each slot
            service.ends.release()
            await service.has_started(count + 1)
        assert ["small"] in service.starts
        await service.reaches("parse", running=8, ready=4)


@pytest.mark.parametrize("is_fair", [False, True])
@in_loop
async def test_batches_are_full_in_one_slot_of_a_queue(cluster: LocalCluster, is_fair) -> None:
    service = Service(cluster)
    if is_fair:
        await service.limits.set("queue.embed", Limit(fair=True))
    await service.enqueue(service.embed, "large", 63)
    async with service.worker("w", 4, queue_slots={"embed": 1}):
        await service.reaches("embed", running=8, ready=8 if is_fair else 55)
        await service.enqueue(service.embed, "small")
        for _ in range(8):
            service.ends.release()
        await service.reaches("embed", running=0, ready=0)
        await service.has_started(8)
    assert [len(customers) for customers in service.starts] == [8] * 8
    assert service.running_max == 1
    assert "small" in service.starts[2 if is_fair else 7]


@in_loop
async def test_a_pending_batch_starts_when_a_job_needs_its_slot(cluster: LocalCluster) -> None:
    service = Service(cluster, is_mixed=True)
    async with service.worker("w", 4, queue_slots={"embed": 1}):
        await service.enqueue(service.embed, "batched", 3)
        await service.reaches("embed", running=3, ready=0)
        await service.enqueue(service.parse, "single")
        await service.has_started(1)
        await service.reaches("embed", running=3, ready=1)
        service.ends.release()
        await service.has_started(2)
    assert service.starts == [["batched"] * 3, ["single"]]
    assert service.running_max == 1


@in_loop
async def test_a_lower_concurrency_applies_too(cluster: LocalCluster) -> None:
    service = Service(cluster)
    await service.limits.set("queue.parse", Limit(concurrency=3, fair=True))
    await service.enqueue(service.parse, "large", 10)
    async with service.worker("w", 4):
        await service.reaches("parse", running=3, ready=0)
        assert (await service.limits.show("queue.parse")).room == 0


def test_a_window_counts_the_workers_that_can_take_its_jobs() -> None:
    windows = FairWindows(["queue.a", "queue.b"])
    assert windows.sizes() == {"queue.a": 1, "queue.b": 1}
    for worker in (
        WorkerEntry("1", "", 0, "", ("a", "b"), 4, _queue_capacity={"b": (1, 16)}),
        WorkerEntry("2", "", 0, "", (), 5, queue_patterns=("a*",)),
        WorkerEntry("4", "", 0, "", ("a",), 2, _prefetches=True),
        WorkerEntry("3", "", 0, "", ("a",), 50, ending="drain", held=1),
    ):
        windows.set_worker(worker.name.encode(), Mock(value=msgspec.json.encode(worker)))
    assert windows.sizes() == {"queue.a": 21, "queue.b": 32}
    windows.set_worker(b"1", None)
    assert windows.sizes() == {"queue.a": 15, "queue.b": 1}


def test_the_kit_runs_customers_in_turns() -> None:
    app = App()
    started = []

    @app.job(limits="customer.{customer}")
    def parse(customer: str) -> None:
        started.append(customer)

    app.declare_limit("queue.default", Limit(fair=True))
    with Kit(app) as kit:
        app.enqueue_many(parse.call("large") for _ in range(4 * SLOTS))
        parse.enqueue("small")
        kit.run()
    assert len(started) == 4 * SLOTS + 1
    assert started.index("small") <= 3 * SLOTS + 1


@pytest.mark.parametrize(
    ("name", "rule"),
    [("customer.*", Limit(fair=True)), ("queue.a", Limit(5, cost="tokens", fair=True))],
)
@in_loop
async def test_only_a_queue_that_counts_jobs_can_be_fair(cluster: LocalCluster, name, rule) -> None:
    with pytest.raises(Misuse, match="fair"):
        await LimitStore(cluster.client()).set(name, rule)


def test_the_stored_form_of_a_fair_rule() -> None:
    assert encode_rule(Limit(fair=True)) == b'{"fair":true}'
    assert decode_rule(b'{"fair":true}') == Limit(fair=True)
