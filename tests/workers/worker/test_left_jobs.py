"""Two releases of an application at work: who cannot run a job leaves it to who can."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, nullcontext
from typing import Any, cast

import pytest

from coord.recipes.parts.timer import WallTimer
from coord.testing.local import LocalCluster, in_loop
from coord.workers import App
from coord.workers.functions.handle import AsyncJobHandle
from coord.workers.jobs.job import Job
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore
from coord.workers.limits.rule import Rule
from coord.workers.limits.store import LimitStore
from coord.workers.testing.inline_children import InlineChildPool
from coord.workers.worker.settings import PoolSettings, WorkerSettings
from coord.workers.worker.shutdown import Urgency
from coord.workers.worker.worker import Worker


class Releases:
    """Two releases of one application on one cluster."""

    def __init__(self) -> None:
        self.cluster = LocalCluster()
        self.old, self.new = self._app(), self._app()

        @self.old.job
        async def grown(a: int) -> int:
            return a

        @self.old.job
        async def typed(a: int) -> str:
            return f"old {a}"

        @self.old.job
        async def dropped() -> str:
            return "old"

        @self.new.job(name="grown")
        async def with_more(a: int, b: int) -> int:
            return a + b

        @self.new.job(name="typed")
        async def of_text(a: str) -> str:
            return f"new {a}"

        @self.new.job
        async def added(a: int) -> int:
            return a

        @self.new.job(limits=("few",))
        async def limited() -> str:
            return "new"

    def _app(self) -> App:
        return App(connect=lambda: nullcontext(self.cluster.client()))

    async def call(self, app: App, name: str, **args: object) -> AsyncJobHandle[object]:
        return await app.job_type(name).enqueue_async(**args)

    @asynccontextmanager
    async def working(self, name: str, app: App, slots: int = 2) -> AsyncIterator[Worker]:
        crew = PoolSettings("inline:app", slots=slots)
        settings = WorkerSettings(name, crew)
        hands = InlineChildPool(crew, WallTimer(), app, None)
        worker = Worker(self.cluster.client(), settings, crew=hands)
        running = asyncio.create_task(worker.run())
        try:
            yield worker
        finally:
            worker.shutdown.request(Urgency.NOW)
            await running


@pytest.fixture
def releases() -> Releases:
    return Releases()


async def until_left(store: JobStore, count: int = 1) -> None:
    """Wait until so many jobs were left to others: they are parked then."""
    at = store.places.queue("default")
    async with store.client.watch(
        at.parked, prefix=True, start_revision=1, no_delete=True
    ) as watch:
        while count > 0:
            batch = await watch.__anext__()
            count -= len(batch.events)


@in_loop
async def test_old_and_new_workers_side_by_side_lose_nothing(releases: Releases) -> None:
    async with releases.working("old", releases.old), releases.working("new", releases.new):
        jobs = [await releases.call(releases.new, "added", a=a) for a in range(20)]
        jobs += [await releases.call(releases.new, "grown", a=1, b=a) for a in range(20)]
        jobs += [await releases.call(releases.old, "dropped") for _ in range(20)]
        jobs += [await releases.call(releases.old, "grown", a=1) for a in range(20)]
        outcomes = [await job.wait(timeout=30) for job in jobs]
    assert {(each.state, each.attempt, each.history) for each in outcomes} == {(State.DONE, 1, ())}
    assert {each.worker for each in outcomes[:40]} == {"new"}
    assert {each.worker for each in outcomes[40:]} == {"old"}


@in_loop
async def test_values_that_one_release_refuses_are_left_to_the_other(releases: Releases) -> None:
    async with releases.working("old", releases.old), releases.working("new", releases.new):
        new = [await releases.call(releases.new, "typed", a=f"{a}") for a in range(10)]
        old = [await releases.call(releases.old, "typed", a=a) for a in range(10)]
        assert [await job.result(timeout=30) for job in new] == [f"new {a}" for a in range(10)]
        assert [await job.result(timeout=30) for job in old] == [f"old {a}" for a in range(10)]


@in_loop
async def test_a_job_nobody_knows_waits_and_starts_when_a_worker_comes(releases: Releases) -> None:
    store = JobStore(releases.cluster.client())
    async with releases.working("old", releases.old) as old:
        jobs = [await releases.call(releases.new, "added", a=a) for a in range(5)]
        await until_left(store, 5)
        assert [(await job.status()).state for job in jobs] == [State.PARKED] * 5
        async with releases.working("new", releases.new):
            assert [await job.result(timeout=30) for job in jobs] == list(range(5))
        assert old.tally.left == 5, "it is asked once"


@in_loop
async def test_the_job_of_a_lost_worker_reaches_workers_that_have_its_function(
    releases: Releases,
) -> None:
    store = JobStore(releases.cluster.client())
    async with releases.working("old", releases.old):
        job = await releases.call(releases.new, "added", a=1)
        await until_left(store)
    # A worker that takes it and is lost before it has done anything.
    at, item = store.places.queue("default"), job.id.item.encode()
    lease = (await store.client.grant(ttl=60)).lease
    [entry] = (await store.client.get(at.prefix + b"left/", prefix=True)).kvs
    kind = entry.key.split(b"/")[-3].decode()
    await store.client.claim(at.left(kind), at.taken(kind) + b"x/", lease)
    await store.client.claim(at.parked + item, at.held_by("x") + item, lease)
    assert (await job.status()).state is State.RUNNING
    await cast(Any, store.client).revoke(lease)
    async with releases.working("new", releases.new):
        outcome = await job.wait(timeout=30)
    assert (outcome.state, outcome.attempt) == (State.DONE, 1)
    assert not (await store.client.get(at.prefix + b"left/", prefix=True)).kvs


@in_loop
async def test_a_job_under_a_limit_waits_without_taking_up_room_and_starts_at_once(
    releases: Releases,
) -> None:
    store = JobStore(releases.cluster.client())
    await LimitStore(store.client).set("few", Rule(concurrency=1))
    async with releases.working("old", releases.old) as old:
        jobs = [await releases.call(releases.new, "limited") for _ in range(5)]
        await until_left(store, 10)  # each waited for its limit before
        at = store.places.queue("default")
        for nothing in (store.places.admitted("few"), at.later, store.places.due):
            assert not (await store.client.get(nothing, prefix=True)).kvs
        async with releases.working("new", releases.new):
            assert [await job.result(timeout=30) for job in jobs] == ["new"] * 5
        assert old.tally.dead == 0
    assert not (await store.client.get(at.prefix + b"left/", prefix=True)).kvs


@in_loop
async def test_arguments_nobody_checked_and_nobody_takes_are_dead_at_once(
    releases: Releases,
) -> None:
    store = JobStore(releases.cluster.client())
    async with releases.working("old", releases.old):
        wrong = await store.wait(await store.enqueue("default", Job("grown", {"x": 1})))
        async with releases.working("new", releases.new):
            await (await releases.call(releases.new, "added", a=1)).result(timeout=30)
            right = await store.wait(await store.enqueue("default", Job("grown", {"a": 1, "b": 2})))
    assert (wrong.state, wrong.attempt) == (State.DEAD, 1)
    assert "missing a required argument: 'a'" in wrong.cause
    assert right.state is State.DONE


@in_loop
async def test_a_cancelled_job_that_nobody_knew_leaves_nothing(releases: Releases) -> None:
    store = JobStore(releases.cluster.client())
    async with releases.working("old", releases.old):
        jobs = [await releases.call(releases.new, "added", a=a) for a in range(3)]
        await until_left(store, 3)
    assert await store.cancel(jobs[0].id) is State.CANCELLED
    assert await store.purge("default", State.PARKED) == 2
    at = store.places.queue("default")
    for prefix in (at.wanted, at.prefix + b"left/"):
        assert not (await store.client.get(prefix, prefix=True)).kvs


@in_loop
async def test_a_job_that_reaches_an_idle_worker_without_its_function_is_left_once(
    releases: Releases,
) -> None:
    async with releases.working("old", releases.old) as old, releases.working("new", releases.new):
        for a in range(30):  # one after another: both are idle each time
            job = await releases.call(releases.new, "added", a=a)
            await job.result(timeout=30)
    assert 0 < old.tally.left <= 30
