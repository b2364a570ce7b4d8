"""Workers pass slots on without the steward, where that is fair, and never exceed a limit."""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from random import Random

import pytest

from coord.recipes.parts.timer import WallTimer
from coord.testing.local import LocalCluster, in_loop, settle
from coord.workers import App, PoolSettings, Worker, WorkerSettings
from coord.workers.jobs.calls.new_job import NewJob
from coord.workers.jobs.job import Job, JobId
from coord.workers.jobs.states import ENDED
from coord.workers.jobs.store import JobStore
from coord.workers.limits import permits
from coord.workers.limits.chore import AdmissionChore
from coord.workers.limits.rule import Limit
from coord.workers.limits.store import LimitStore
from coord.workers.testing.inline_children import InlineChildPool
from coord.workers.worker.shutdown import Urgency
from simulation.jobs.harness.faulty_client import FaultyClient
from simulation.jobs.harness.hand_worker import HandWorker, passing_slots
from simulation.jobs.harness.job_world import JobWorld, at_work
from simulation.jobs.harness.slow_client import SlowClient
from simulation.jobs.job_rules import JobRules
from tests.recipes.partitioned import LaggingClient

JOB = Job("f", limits=("disk",))


@pytest.fixture(autouse=True)
def _early_permits(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(permits, "STREAK_MIN", 1)
    monkeypatch.setattr(permits, "STREAK_AFTER_RACE", 2)


class _Scene:
    """Ten jobs under a limit of two; the steward is held up unless a test lets it go on."""

    def __init__(self) -> None:
        self.world = world = JobWorld()
        self.jobs = JobStore(world.client, world.places, world.timer)
        self.limits = LimitStore(world.client, world.places, world.timer)
        self.steward = FaultyClient(world.cluster)
        self.ids: list[JobId] = []
        self.worker: HandWorker

    async def end(self, count: int = 1) -> bool:
        """End ready jobs in one transaction; return whether that has passed their slots on."""
        await settle()
        return await self.worker.complete_all(await self.worker.take("q", count))

    async def ready(self) -> list[str]:
        await settle()
        return await self.world.items(self.world.q.ready)

    async def go_on(self) -> None:
        self.steward.go_on()
        await settle()

    def items(self, *numbers: int) -> list[str]:
        return [self.ids[number].item for number in numbers]


@contextlib.asynccontextmanager
async def _scene(job: Job = JOB, rule: Limit | None = None) -> AsyncIterator[_Scene]:
    scene = _Scene()
    world = scene.world
    await scene.limits.set("disk", rule or Limit(2))
    scene.ids = [await world.enqueue(job) for _ in range(10)]
    async with (
        at_work(world, AdmissionChore, client=scene.steward),
        passing_slots(world.client, world.timer) as scene.worker,
    ):
        scene.steward.hold_up()
        yield scene


@pytest.mark.parametrize("limits", [("disk",), ("without.rule", "disk")])
@in_loop
async def test_the_oldest_jobs_take_the_slots_without_the_steward(limits: tuple[str, ...]) -> None:
    async with _scene(Job("f", limits=limits)) as scene:
        for first in (2, 4, 6, 8):
            assert await scene.end(2)
            assert await scene.ready() == scene.items(first, first + 1)
        await scene.go_on()
        assert not await scene.end(2)
        await settle()
        assert await scene.world.items(scene.world.places.permits) == []


@in_loop
async def test_another_lane_gets_its_turn() -> None:
    async with _scene() as scene:
        await scene.go_on()
        rival = await scene.world.enqueue(Job("f", limits=("disk", "tenant.b")))
        for _ in range(2):
            assert not await scene.end()
        assert await scene.ready() == [*scene.items(2), rival.item]


@pytest.mark.parametrize(("queue", "priority"), [("q", 9), ("a", 4), ("z", 9)])
@in_loop
async def test_no_job_is_overtaken_that_the_steward_has_not_seen(queue: str, priority: int) -> None:
    async with _scene() as scene:
        assert await scene.end()
        await scene.world.enqueue(JOB, queue, priority)
        assert not await scene.end()


@in_loop
async def test_a_job_that_worker_and_steward_both_choose_is_counted() -> None:
    async with _scene() as scene:
        (held,) = await scene.worker.take("q", 1)
        await scene.worker.complete(held)
        assert await scene.end()
        await settle()
        await scene.go_on()
        assert await scene.ready() == scene.items(2, 3)


@in_loop
async def test_a_cancelled_successor_stays_cancelled() -> None:
    async with _scene() as scene:
        assert await scene.end()
        await scene.jobs.cancel(scene.ids[3])
        assert not await scene.end()
        assert await scene.end()
        assert await scene.ready() == scene.items(4)
        await scene.go_on()
        assert await scene.ready() == scene.items(4, 5)


@pytest.mark.parametrize("name", ["disk", "queue.q"])
@in_loop
async def test_a_new_rule_holds_before_the_steward_has_acted(name: str) -> None:
    async with _scene() as scene:
        assert await scene.end()
        await scene.limits.set(name, Limit(1))
        assert not await scene.end(2)
        await scene.go_on()
        await settle(300)
        assert await scene.ready() == scene.items(3)


@in_loop
async def test_a_worker_that_has_lost_its_job_passes_nothing_on() -> None:
    async with _scene() as scene:
        (held,) = await scene.worker.take("q", 1)
        await scene.world.client.give_back(held.kv.key, held.kv.create_revision)
        assert not await scene.worker.complete_all([held])
        assert await scene.ready() == scene.items(0, 1)


@pytest.mark.parametrize(
    ("job", "rule"),
    [(JOB, Limit(2, rate=100, burst=100)), (Job("f", {"x": "x" * 5000}, limits=("disk",)), None)],
)
@in_loop
async def test_rates_and_large_jobs_are_left_to_the_steward(job: Job, rule: Limit | None) -> None:
    async with _scene(job, rule) as scene:
        assert not await scene.end()
        await scene.go_on()
        assert await scene.ready() == scene.items(1, 2)


@in_loop
async def test_a_permit_ends_with_its_steward() -> None:
    async with _scene() as scene:
        await scene.world.client.delete(scene.world.places.steward, prefix=True)
        assert not await scene.end()


class _Distant(LaggingClient):
    """Its requests take effect at once, but replies and events come much later."""

    def __init__(self, cluster: LocalCluster) -> None:
        super().__init__(cluster, lag_turns=10)
        self.revision_at_reply: dict[int, int] = {}

    async def txn(self, *args, **options):
        reply = await super().txn(*args, **options)
        await settle(10)
        self.revision_at_reply.setdefault(reply.revision, self.cluster.store.revision)
        return reply


@in_loop
async def test_a_worker_ends_a_job_and_gets_the_next_in_one_round_trip() -> None:
    world, app = JobWorld(), App()
    jobs, crew = JobStore(world.client), PoolSettings("app", 2)

    @app.job(name="f")
    async def nothing() -> None: ...

    await LimitStore(world.client).set("disk", Limit(1))
    ids = await jobs.enqueue_many([NewJob("q", JOB)] * 30)
    pool = InlineChildPool(crew, WallTimer(), app, None)
    client = _Distant(world.cluster)
    worker = Worker(client, WorkerSettings("w", crew, queues=("q",)), crew=pool)
    working = asyncio.create_task(worker.run())
    await jobs.wait(ids[-1])
    worker.shutdown.request(Urgency.NOW)
    await working
    outcomes = [kv.mod_revision for kv in (await world.client.get(world.q.done, prefix=True)).kvs]
    assert outcomes == sorted(outcomes)
    ready = [await world.client.get(world.q.ready, prefix=True, revision=at) for at in outcomes]
    passed = [at for at, reply in zip(outcomes, ready, strict=True) if reply.count]
    assert len(passed) > len(ids) // 2
    for at in passed:
        answered = client.revision_at_reply[at]
        assert (await world.client.get(world.q.held, prefix=True, revision=answered)).count == 1


class _Race:
    """Workers, some of which pass no slots on, and a steward; all hear of each other late."""

    def __init__(self, seed: int) -> None:
        self._luck = Random(seed)
        self._world = world = JobWorld()
        self._jobs = JobStore(world.client, world.places, world.timer)
        self._limits = LimitStore(world.client, world.places, world.timer)
        self._rules = JobRules(world.places)
        self.passed_on = 0

    async def run(self) -> None:
        world, luck = self._world, self._luck
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(self._check())]
            await self._limits.set("disk", Limit(luck.randint(1, 12)))
            ids = await self._jobs.enqueue_many([NewJob("q", JOB)] * 150)
            tasks += [group.create_task(self._work(f"w{n}")) for n in range(luck.randint(1, 3))]
            for is_last in (False, True):
                async with at_work(world, AdmissionChore, client=self._slow()):
                    for _ in range(1000 if is_last else 10):
                        await settle(luck.randint(10, 100))
                        if set(self._rules.counts()) <= ENDED:
                            break
                        if luck.random() < 0.15:
                            await self._disturb(ids)
            for task in tasks:
                task.cancel()
        assert set(self._rules.counts()) <= ENDED
        assert self._rules.leftovers() == []

    def _slow(self) -> SlowClient:
        return SlowClient(self._world.cluster, self._luck)

    async def _check(self) -> None:
        async with self._world.client.watch(b"coord/", prefix=True, start_revision=1) as watch:
            async for batch in watch:
                for revision in sorted({event.kv.mod_revision for event in batch.events}):
                    self._rules.feed(e for e in batch.events if e.kv.mod_revision == revision)

    async def _work(self, name: str) -> None:
        async with passing_slots(self._slow(), self._world.timer, name) as worker:
            while True:
                jobs = await worker.take("q", self._luck.randint(1, 6))
                if self._luck.random() < 0.2:
                    for held in jobs:
                        await worker.complete(held)
                elif await worker.complete_all(jobs):
                    self.passed_on += len(jobs)

    async def _disturb(self, ids: list[JobId]) -> None:
        luck, way = self._luck, self._luck.randrange(4)
        if way == 0:
            await self._limits.set(luck.choice(("disk", "queue.q")), Limit(luck.randint(1, 12)))
        elif way == 1:
            await self._jobs.enqueue("q", Job("f", limits=("disk", "other")))
        elif way == 2:
            await self._jobs.enqueue("q", JOB, priority=9)
        elif parked := await self._world.items(self._world.q.parked):
            await self._jobs.cancel(JobId("q", luck.choice(parked[:5])))


def _passed_on(seed: int) -> int:
    race = _Race(seed)
    asyncio.run(race.run())
    return race.passed_on


def test_races_with_the_steward_exceed_no_limit_and_leave_no_job_behind() -> None:
    assert sum(map(_passed_on, range(3))) > 50


@in_loop
async def test_the_slots_of_a_wide_limit_are_left_to_the_steward(monkeypatch) -> None:
    monkeypatch.setattr(permits, "SLOTS_MAX", 1)
    async with _scene() as scene:
        assert not await scene.end(2)
        await scene.go_on()
        assert await scene.ready() == scene.items(2, 3)
