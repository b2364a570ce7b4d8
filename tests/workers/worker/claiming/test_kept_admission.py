"""A left job keeps its admission, but only while a worker that can run it takes it."""

import asyncio
import random
import re
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path

import pytest

from coord.testing.local import LocalCluster
from coord.workers import App, Job, JobStore, Limit, State
from coord.workers.jobs.calls.new_job import NewJob
from coord.workers.jobs.fleet.functions import wanted_by
from coord.workers.limits.pauses import pause_limit
from coord.workers.limits.store import LimitStore
from coord.workers.testing.inline_children import InlineChildPool
from coord.workers.testing.kit_functions import KitFunctions
from coord.workers.worker.settings import PoolSettings, WorkerSettings
from coord.workers.worker.shutdown import Urgency
from coord.workers.worker.worker import Worker
from simulation.jobs.job_rules import JobRules
from simulation.jobs.schedule_programs import LoopTimer
from tests.workers.worker.running.test_hangs_and_stops import on_virtual_clock, take

GOLDEN = Path(__file__).parents[3] / "golden/kept-admission-1.txt"
ONE_SLOT = Limit(concurrency=1)
RULES = [ONE_SLOT, Limit(concurrency=3), Limit(rate=5), Limit(concurrency=2, rate=10)]


class Fleet:
    def __init__(self, stack):
        self.stack = stack
        self.timer = LoopTimer()
        self.cluster = LocalCluster()
        self.store = JobStore(self.cluster.client(), timer=self.timer)
        self.workers = []

    async def add_worker(self, names, slots=1):
        app = App()
        for name in names:
            app.job(name=name)(take)
        settings = WorkerSettings(f"w{len(self.workers)}", PoolSettings("inline:app", slots=slots))
        pool = InlineChildPool(settings.crew, self.timer, KitFunctions(app, self.timer), None)
        worker = Worker(self.cluster.client(), settings, self.timer, crew=pool)
        self.workers.append(worker)
        self.stack.push_async_callback(asyncio.gather, asyncio.create_task(worker.run()))
        self.stack.callback(worker.shutdown.request, Urgency.NOW)
        await take(0.01)
        return worker

    async def tick(self):
        while True:
            await take(0.1)
            self.cluster.advance(by=0.1)

    async def count_admitted(self):
        return (await self.store.client.get(self.store.places.admitted("api"), prefix=True)).count

    async def revoke_claim(self, job_id):
        await self.store.client.revoke((await self.store.find(job_id)).kv.lease)

    async def leave_job(self, job):
        """Leave a job while a worker seems to wait for its kind."""
        line = self.store.places.queue("default").taken(wanted_by(job).kind)
        await self.store.client.put(line + b"frozen")
        await self.add_worker(["old"])
        job_id = await self.store.enqueue("default", job)
        await take(0.1)
        assert await self.count_admitted() == 1
        return job_id


@asynccontextmanager
async def running_fleet(rule=ONE_SLOT):
    async with AsyncExitStack() as stack, asyncio.timeout(300):
        fleet = Fleet(stack)
        stack.callback(asyncio.create_task(fleet.tick()).cancel)
        await LimitStore(fleet.store.client).set("api", rule)
        yield fleet
    rules = JobRules(fleet.store.places)
    for events in fleet.cluster.store.events(1, fleet.cluster.store.revision):
        rules.feed(events)


def limited(name, seconds=0.0, **options):
    return Job(name, {"seconds": seconds}, limits=("api",), **options)


@pytest.mark.parametrize(
    "seed",
    [
        seed if seed % 59 == 0 else pytest.param(seed, marks=pytest.mark.campaign)
        for seed in range(1000)
    ],
)
@on_virtual_clock
async def test_a_random_mixed_fleet_finishes(seed):
    rng = random.Random(seed)
    releases = [rng.sample("abcd", rng.randint(1, 2)) for _ in range(rng.randint(2, 6))]
    names = [rng.choice(rng.choice(releases)) for _ in range(rng.randint(2, 10))]
    jobs = [NewJob("default", limited(name, rng.choice([0, 0, 0.1, 2]))) for name in names]
    async with running_fleet(rng.choice(RULES)) as fleet:
        for release in releases:
            await fleet.add_worker(release, slots=rng.randint(1, 3))
        for job_id in await fleet.store.enqueue_many(jobs):
            outcome = await fleet.store.wait(job_id)
            assert (outcome.state, outcome.attempt) == (State.DONE, 1)


@on_virtual_clock
async def test_nine_old_workers_refuse_each_job_about_once():
    async with running_fleet() as fleet:
        for name in [*["old"] * 9, "new"]:
            await fleet.add_worker([name])
        for job_id in await fleet.store.enqueue_many([NewJob("default", limited("new"))] * 20):
            await fleet.store.wait(job_id)
        # The first jobs are refused twice, because nobody waits for their kind yet.
        assert sum(worker.tally.left for worker in fleet.workers) < 30


@on_virtual_clock
async def test_an_admission_that_nobody_uses_expires():
    async with running_fleet() as fleet:
        job_id = await fleet.leave_job(limited("new"))
        await take(2)
        assert await fleet.count_admitted() == 0
        await fleet.add_worker(["new"])
        assert (await fleet.store.wait(job_id)).state is State.DONE


@on_virtual_clock
async def test_left_jobs_of_several_tenants_free_their_slots_when_they_end_together():
    async with running_fleet() as fleet:
        client = fleet.store.client
        places = fleet.store.places
        await LimitStore(client).set("tenant.*", ONE_SLOT)
        jobs = [Job("new", {"seconds": 0.5}, limits=(f"tenant.{name}",)) for name in "abcdef"]
        await client.put(places.queue("default").taken(wanted_by(jobs[0]).kind) + b"frozen")
        await fleet.add_worker(["old"], slots=len(jobs))
        job_ids = await fleet.store.enqueue_many([NewJob("default", job) for job in jobs])
        await take(0.1)
        await fleet.add_worker(["new"], slots=len(jobs))
        for job_id in job_ids:
            await fleet.store.wait(job_id)
        for job in jobs:
            assert not (await client.get(places.admitted(job.limits[0]), prefix=True)).kvs


@on_virtual_clock
async def test_a_kept_admission_does_not_pass_a_pause():
    async with running_fleet() as fleet:
        job_id = await fleet.leave_job(limited("new"))
        await pause_limit(fleet.store.client, fleet.store.places, "api", 5000)
        worker = await fleet.add_worker(["new"])
        await take(4)
        assert worker.tally.done == 0
        assert (await fleet.store.wait(job_id)).state is State.DONE


@pytest.mark.parametrize("rule", [ONE_SLOT, Limit(rate=5)])
@pytest.mark.parametrize("is_lost", [False, True])
@on_virtual_clock
async def test_the_job_of_a_stopped_or_disconnected_worker_loses_no_attempt(rule, is_lost):
    async with running_fleet(rule) as fleet:
        job_id = await fleet.leave_job(limited("new", 20))
        worker = await fleet.add_worker(["new"])
        await take(3)
        assert await fleet.count_admitted() == 1
        if is_lost:
            await fleet.revoke_claim(job_id)
        else:
            worker.shutdown.request(Urgency.STOP)
        await take(10)
        await fleet.add_worker(["new"])
        outcome = await fleet.store.wait(job_id)
        assert (outcome.state, outcome.attempt) == (State.DONE, 1)


@pytest.mark.parametrize(("rule", "attempts"), [(ONE_SLOT, 2), (Limit(rate=1), 1)])
@on_virtual_clock
async def test_a_job_is_reclaimed_unless_its_slot_goes_to_a_waiting_job(rule, attempts):
    async with running_fleet(rule) as fleet:
        job_id = await fleet.leave_job(limited("new", 20))
        await fleet.add_worker(["new"])
        await fleet.store.enqueue_many([NewJob("default", limited("old", 10))] * 5)
        await take(3)
        await fleet.revoke_claim(job_id)
        outcome = await fleet.store.wait(job_id)
        assert (outcome.state, outcome.attempt) == (State.DONE, attempts)


@pytest.mark.parametrize("limits", [(), ("api",)])
@on_virtual_clock
async def test_a_reclaimed_job_is_found_after_its_worker_is_lost(limits):
    async with running_fleet(Limit(rate=5)) as fleet:
        await fleet.add_worker(["old"])
        job = Job("new", {"seconds": 30}, limits=limits)
        job_id = await (fleet.leave_job(job) if limits else fleet.store.enqueue("default", job))
        await take(0.1)
        worker = await fleet.add_worker(["new"])
        await take(3)
        await fleet.revoke_claim(job_id)
        await take(10)
        await fleet.revoke_claim(job_id)
        worker.shutdown.request(Urgency.NOW)
        await fleet.add_worker(["new"])
        assert (await fleet.store.wait(job_id)).state is State.DONE


@on_virtual_clock
async def test_the_keys_of_a_left_job_are_stable():
    async with running_fleet() as fleet:
        job_id = await fleet.leave_job(limited("new"))
        await take(2)
        await fleet.add_worker(["new"])
        await fleet.store.wait(job_id)
    store = fleet.cluster.store
    written = {
        f"{event.kv.key.decode()} value={event.kv.value.decode()} leased={bool(event.kv.lease)}"
        for events in store.events(1, store.revision)
        for event in events
        if event.kv.create_revision and re.search(b"/(admitted|room|jobs)/", event.kv.key)
    }
    lines = sorted(line.replace(job_id.item, "ITEM") for line in written)
    assert lines == GOLDEN.read_text().splitlines()
