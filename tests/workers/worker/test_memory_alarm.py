"""A new worker drains a backlog, although the cluster has little memory or none left."""

import asyncio
from functools import cached_property, partial
from pathlib import Path

import msgspec
import pytest

from coord.errors import ErrorCode
from coord.node.clients.growth import GrowthFilter
from coord.node.memory_plan import AlarmLevel, MemoryPlan
from coord.protocol.frames import Batch
from coord.protocol.limits import MIB
from coord.protocol.requests import ErrorReply, Reply, WriteOp
from coord.recipes.parts.claims import Claimer
from coord.testing import local
from coord.testing.local import LocalCluster, in_loop
from coord.workers import Gate, GateStore, Limit, LimitStore, Signal
from coord.workers.jobs.errors import UnknownJob
from coord.workers.jobs.job import Job
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore
from coord.workers.testing.running_worker import result, working

APP = """
from coord.workers import App
app = App()
@app.job(name="one", max_attempts=2)
def one(): return 1
@app.job(name="large")
def large(): return "x" * 5000
"""


class Exhausted(LocalCluster):
    """Refuses what a leader would."""

    has_alarm = use_reserve = False

    @cached_property
    def refused_outcomes(self) -> asyncio.Semaphore:
        return asyncio.Semaphore(0)

    def write(self, op: WriteOp) -> Reply:
        growth = GrowthFilter(self.store, AlarmLevel.EXHAUSTED)
        if self.has_alarm and not growth.allows(op, self.use_reserve):
            if b"x" * 5000 in msgspec.msgpack.encode(op):
                self.refused_outcomes.release()
            return ErrorReply(ErrorCode.NO_SPACE)
        return super().write(op)


@pytest.mark.integration
@pytest.mark.parametrize("is_held", [False, True])
@in_loop
async def test_a_new_worker_completes_jobs(
    is_held: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "alarm_app.py").write_text(APP)
    monkeypatch.chdir(tmp_path)
    cluster = Exhausted()
    store = JobStore(cluster.client())
    gates, limits = GateStore(store.client), LimitStore(store.client)
    if is_held:
        await gates.set(Gate("gate", Signal("go"), queue="default"))
        await limits.set("queue.default", Limit(1))
        await store.pause("default")
    jobs = [await store.enqueue("default", Job("one")) for _ in range(3)]
    cluster.has_alarm = True
    if is_held:
        await gates.remove("gate")
        await limits.remove("queue.default")
        await store.resume("default")
    cluster.use_reserve = True
    async with working(store.client, "alarm_app:app"), asyncio.timeout(60):
        assert [result(await store.wait(job)) for job in jobs] == [1, 1, 1]


@pytest.mark.integration
@in_loop
async def test_a_worker_takes_no_more_jobs_while_outcomes_are_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "alarm_app.py").write_text(APP)
    monkeypatch.chdir(tmp_path)
    cluster = Exhausted()
    store = JobStore(cluster.client())
    jobs = [await store.enqueue("default", Job("large")) for _ in range(60)]
    cluster.has_alarm = cluster.use_reserve = True
    async with working(store.client, "alarm_app:app"), asyncio.timeout(60):
        for _ in range(4):
            await cluster.refused_outcomes.acquire()

        assert (await store.counts("default"))[State.READY] >= 40
        cluster.has_alarm = False
        assert {result(await store.wait(job)) for job in jobs} == {"x" * 5000}


@pytest.mark.parametrize("size_bytes", [0, 15_000])
@in_loop
async def test_a_backlog_can_be_purged(size_bytes: int) -> None:
    cluster = Exhausted()
    store = JobStore(cluster.client())
    jobs = [await store.enqueue("default", Job("one", {"a": "x" * size_bytes})) for _ in range(70)]
    waiting = asyncio.create_task(store.wait(jobs[0]))
    await store.counts("default")
    cluster.has_alarm = cluster.use_reserve = True
    assert await store.purge_waiting("default") == len(jobs)
    assert not any((await store.counts("default")).values())
    with pytest.raises(UnknownJob):
        await asyncio.wait_for(waiting, 30)


@pytest.fixture
def small_answers(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(local, "Batch", partial(Batch, budget=MemoryPlan.of(MIB).budget))


@pytest.mark.usefixtures("small_answers")
@pytest.mark.parametrize("size_bytes", [300_000, MIB])
@in_loop
async def test_large_jobs_are_all_claimed_and_found_again(size_bytes: int) -> None:
    client = LocalCluster().client()
    for number in range(16):
        await client.put(f"ready/{number:02}", bytes(size_bytes))
    async with client.session() as session:
        claimer = Claimer(client, session, b"ready/", b"held/")
        while await claimer.try_claim(100):
            pass
        assert len(claimer.holding) == 16
        unaware = Claimer(client, session, b"ready/", b"held/")
        assert await unaware.recover() == list(claimer.holding.values())
