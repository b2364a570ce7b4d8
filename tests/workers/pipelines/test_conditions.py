"""Stages wait for queues, jobs and other pipelines, with shared watches and without polling."""

from collections.abc import Iterable, Iterator
from typing import Any

import pytest

from coord.client.ops import Text
from coord.errors import Misuse
from coord.protocol.requests import Compact, Compare, Put, TxnOp, TxnReply
from coord.testing.local import LocalClient, LocalCluster, LocalWatch, in_loop, settle
from coord.workers.errors import UnknownPipeline
from coord.workers.gates.conditions import (
    AllOf,
    AnyOf,
    Condition,
    Drained,
    JobExists,
    PipelineDone,
    QueueSize,
    Signal,
    Waited,
)
from coord.workers.jobs.job import Job, JobId
from coord.workers.jobs.store import JobStore
from coord.workers.pipelines.spec import JobTemplate, Pipeline, Stage
from coord.workers.testing.kit import Kit
from simulation.jobs.harness.pipeline_world import PipelineWorld
from tests.workers.pipelines.shop import Shop

HOUR_MS = 3_600_000


@pytest.fixture
def shop() -> Shop:
    return Shop()


@pytest.fixture
def kit(shop: Shop) -> Iterator[Kit]:
    with Kit(shop.app) as made:
        yield made


def _upload(shop: Shop, count: int = 1, **options: Any) -> None:
    call = shop.step.options(queue="uploads", **options).call("upload")
    shop.app.enqueue_many([call] * count)


def _start(shop: Shop, name: str, gate: Condition | None = None) -> str:
    return shop.app.pipelines.start(Pipeline(name, (shop.stage(name, gate=gate),)))


def test_a_stage_waits_for_the_size_of_a_queue(shop: Shop, kit: Kit) -> None:
    shop.app.jobs.pause("uploads")
    made = _start(shop, "load", QueueSize("uploads", 3))
    _upload(shop, 2)
    kit.run()
    assert shop.ran == []
    lines = "\n".join(kit.pipelines.explain(made).lines())
    assert "no  at least 3 jobs ready in queue uploads: 2 of 3" in lines
    _upload(shop)
    kit.run()
    assert shop.ran == ["load"]


@pytest.mark.parametrize(("count", "loads"), [(2, 0), (3, 1)])
def test_a_size_counts_that_workers_have_undone_at_once(
    shop: Shop, kit: Kit, count: int, loads: int
) -> None:
    _upload(shop, 5)
    kit.run()  # before the start, so it does not count
    _start(shop, "load", QueueSize("uploads", 3))
    _upload(shop, count)
    kit.run()
    assert shop.ran.count("load") == loads


def test_a_stage_waits_for_jobs_or_seconds_whichever_is_first(shop: Shop, kit: Kit) -> None:
    shop.app.jobs.pause("uploads")
    made = _start(
        shop, "load", AnyOf((QueueSize("uploads", 100), Waited("uploads", for_ms=300_000)))
    )
    kit.advance(hours=1)
    _upload(shop)
    kit.advance(seconds=299)
    assert shop.ran == []
    assert kit.pipelines.explain(made).waits_for == (
        "load opens when at least 100 jobs ready in queue uploads"
        " or a job has waited 300 s in queue uploads"
    )
    kit.advance(seconds=1)
    assert shop.ran == ["load"]


@pytest.mark.parametrize("when", ["success", "failure", "always"])
def test_a_queue_is_drained_after_its_delayed_jobs_and_despite_dead_ones(
    shop: Shop, kit: Kit, when: str
) -> None:
    shop.broken = {"upload"} if when == "success" else {"upload", "first"}
    _upload(shop, delay=60)
    last = shop.stage("last", "first", when=when, gate=Drained("uploads"))
    made = shop.start(shop.stage("first"), last)
    kit.advance(seconds=59)
    assert "jobs left: 1 delayed" in "\n".join(kit.pipelines.explain(made).lines())
    kit.advance(seconds=1)
    assert shop.ran == ["first", "upload", "last"]


@pytest.mark.parametrize("well", [True, False])
def test_a_stage_waits_for_another_pipeline_by_id(shop: Shop, kit: Kit, well: bool) -> None:
    shop.broken = {"etl"}
    etl = _start(shop, "etl", Signal("go"))
    _start(shop, "report", PipelineDone(etl, well))
    kit.run()
    assert shop.ran == []
    kit.pipelines.signal(etl, "go")
    kit.run()
    assert shop.ran == (["etl"] if well else ["etl", "report"])
    shop.broken = set()
    kit.pipelines.retry(etl)
    kit.run()
    assert shop.ran.count("report") == 1


def test_a_nightly_pipeline_waits_for_that_nights_run_of_another(shop: Shop, kit: Kit) -> None:
    report = shop.stage("report", gate=PipelineDone("etl", within_ms=12 * HOUR_MS))
    shop.app.schedule("report", "0 2 * * *", Pipeline("report", (report,)))
    shop.app.schedule("etl", "0 3 * * *", Pipeline("etl", (shop.stage("etl"),)))
    shop.app.schedule("other", "30 2 * * *", Pipeline("etl2", (shop.stage("other"),)))
    kit.advance(days=2)
    assert shop.ran == ["other", "etl", "report"] * 2


def test_a_name_means_the_last_pipeline_once_none_runs(shop: Shop, kit: Kit) -> None:
    shop.states(_start(shop, "etl"))
    running = _start(shop, "etl", Signal("go"))
    made = _start(shop, "report", PipelineDone("etl"))
    kit.run()
    assert f"{running} has not ended" in "\n".join(kit.pipelines.explain(made).lines())
    kit.pipelines.cancel(running)
    kit.run()
    assert f"{running} is cancelled" in "\n".join(kit.pipelines.explain(made).lines())
    assert shop.ran == ["etl"]


def test_a_stage_fails_if_the_pipeline_it_waits_for_is_deleted(shop: Shop, kit: Kit) -> None:
    shop.broken = {"etl"}
    etl = _start(shop, "etl")
    made = _start(shop, "report", PipelineDone(etl))
    other = _start(shop, "other", AnyOf((PipelineDone(etl), Signal("go"))))
    kit.advance(days=8)
    assert not kit.pipelines.status(made).ended_unix_ms, "a failed one is kept for its repair"
    shop.app.pipelines.remove(etl)
    kit.run()
    assert shop.states(made) == "failed failed"
    assert "no such pipeline, or it was deleted" in kit.pipelines.status(made).cause
    assert not kit.pipelines.status(other).ended_unix_ms
    with pytest.raises(UnknownPipeline, match="to wait for"):
        _start(shop, "late", PipelineDone(etl))


def _waiting(gate: Condition) -> Pipeline:
    return Pipeline("p", (Stage("s", (JobTemplate("f"),), gate=gate),))


@pytest.mark.parametrize(
    ("gate", "said"),
    [
        (PipelineDone("p"), "cannot wait for itself"),
        (PipelineDone("etl", within_ms=-1), "within_ms -1"),
        (Waited("q", 0), "for_ms 0"),
        (Drained("a/b"), "queue 'a/b'"),
        (
            AllOf((Drained("q"), AnyOf((QueueSize("q", 1), Waited("q", for_ms=1))))),
            "and contain jobs",
        ),
    ],
)
@in_loop
async def test_a_gate_that_can_never_hold_is_refused(gate: Condition, said: str) -> None:
    with pytest.raises(Misuse, match=said):
        await PipelineWorld().store.start(_waiting(gate))


async def _enqueue(world: PipelineWorld, count: int = 1) -> JobId:
    for _ in range(count):
        made = await JobStore(world.client, world.places, world.timer).enqueue("q", Job("f"))
        await settle()
    return made


async def _released(world: PipelineWorld) -> int:
    await settle()
    return await world.count(world.places.queue("default").ready)


class _Counting(LocalClient):
    """Counts transactions and open watches of queues; can let a job arrive before a release."""

    def __init__(self, cluster: LocalCluster) -> None:
        super().__init__(cluster)
        self.transactions = 0
        self.queue_watches = 0
        self.intruder: PipelineWorld | None = None

    def watch(self, key: Text, **options: Any) -> LocalWatch:
        self.queue_watches += isinstance(key, bytes) and key.startswith(b"coord/queue/")
        return super().watch(key, **options)

    async def txn(
        self,
        compare: Iterable[Compare] = (),
        success: Iterable[TxnOp] = (),
        failure: Iterable[TxnOp] = (),
    ) -> TxnReply:
        self.transactions += 1
        success = tuple(success)
        if self.intruder is not None and any(isinstance(op, Put) for op in success):
            world, self.intruder = self.intruder, None
            await _enqueue(world)
        return await super().txn(compare, success, failure)


@in_loop
async def test_many_pipelines_share_a_watch_and_jobs_below_their_sizes_cost_no_read() -> None:
    world = PipelineWorld()
    for number in range(20):
        await world.store.start(_waiting(QueueSize("q", 11 + number)))
    client = _Counting(world.cluster)
    async with world.steward(client):
        await _enqueue(world)
        before = client.transactions
        await _enqueue(world, 9)
        await world.advance(HOUR_MS)
        assert client.transactions == before
        assert client.queue_watches <= 2  # the second looks into the history
        await _enqueue(world, 5)
        assert await _released(world) == 5


@pytest.mark.parametrize(("is_compacted", "released"), [(False, 1), (True, 0)])
@in_loop
async def test_a_new_steward_finds_a_past_size_in_the_history(
    is_compacted: bool, released: int
) -> None:
    world = PipelineWorld()
    await world.store.start(_waiting(QueueSize("q", 2)))
    await _enqueue(world, 2)
    await (await world.worker()).take("q")
    if is_compacted:
        world.cluster.write(Compact(world.cluster.store.revision))
    async with world.steward():
        assert await _released(world) == released
        await _enqueue(world, 2)
        assert await _released(world) == 1


@in_loop
async def test_a_job_that_arrives_after_the_read_keeps_a_queue_from_counting_as_drained() -> None:
    world = PipelineWorld()
    await world.store.start(_waiting(Drained("q")))
    client = _Counting(world.cluster)
    client.intruder = world
    async with world.steward(client):
        await settle()
        worker = await world.worker()
        (held,) = await world.take(worker, "q")
        assert await _released(world) == 0
        await worker.complete(held)
        assert await _released(world) == 1


@in_loop
async def test_a_stage_waits_for_the_end_of_a_job() -> None:
    world = PipelineWorld()
    async with world.steward():
        await world.store.start(_waiting(JobExists(str(await _enqueue(world)), ended=True)))
        worker = await world.worker()
        (held,) = await world.take(worker, "q")
        assert await _released(world) == 0
        await worker.complete(held)
        assert await _released(world) == 1
