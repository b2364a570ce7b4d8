"""Applications with explicit, different names do not run each other's jobs."""

import asyncio
from contextlib import nullcontext

import pytest

from coord.testing.local import in_loop, settle
from coord.workers import App, Context, JobStore, Kit, Pipeline, Stage, State, listed
from coord.workers.jobs.fields.headers import APPLICATION
from coord.workers.overview.unrunnable import find_unrunnable
from coord.workers.worker.claiming.foreign_jobs import ForeignJobs
from coord.workers.worker_registry import read_live_workers
from tests.workers.worker.claiming.test_circuit_breaker import Machine


def machine(cluster, name, *, user_type=int, **settings):
    made = Machine(is_sick=False)
    made.app = App(name=name, connect=lambda: nullcontext(cluster.client()), **settings)

    async def delete_user(user) -> None: ...

    delete_user.__annotations__ = {"user": user_type, "return": None}
    made.app.job(delete_user)
    return made


async def publish(cluster, name, **settings):
    """Return an application whose worker has started and ended."""
    made = machine(cluster, name, **settings)
    async with made.working(cluster, "earlier"):
        return made


async def enqueue(cluster, producer, user=7):
    new = producer.app.job_type("delete_user").call(user).new_job(1)
    return await JobStore(cluster.client()).enqueue(new.queue, new.job)


async def list_unrunnable(store):
    workers = await read_live_workers(store.client, store.places)
    return await find_unrunnable(store, workers, [await store.view("default")], ())


@pytest.mark.parametrize("successor", [("shop", ()), ("store", ["shop"]), (None, ())])
@in_loop
async def test_a_job_waits_for_its_application_and_is_reported(cluster, successor):
    store = JobStore(cluster.client())
    shop = await publish(cluster, "shop")
    async with machine(cluster, "blog").working(cluster, "blog"):
        job_id = await enqueue(cluster, shop)
        await settle(300)
        assert (await store.find(job_id)).state is State.PARKED
        (finding,) = await list_unrunnable(store)
        assert "it belongs to the application 'shop'" in finding.text
        assert "former_names=['shop']" in finding.text
        assert not finding.has_bad_arguments
        name, former_names = successor
        async with machine(cluster, name, former_names=former_names).working(cluster, "next"):
            outcome = await store.wait(job_id)
    assert (outcome.state, outcome.worker, outcome.attempt) == (State.DONE, "next", 1)


@in_loop
async def test_a_left_job_stays_reported_if_its_application_drops_the_function(cluster):
    store = JobStore(cluster.client())
    shop = await publish(cluster, "shop")
    new_release = Machine(is_sick=False)
    new_release.app = App(name="shop", connect=lambda: nullcontext(cluster.client()))

    @new_release.app.job
    async def refund() -> None: ...

    async with machine(cluster, "blog").working(cluster, "blog"):
        job_id = await enqueue(cluster, shop)
        await settle(300)
        async with new_release.working(cluster, "next"):
            await settle(300)
            assert (await store.find(job_id)).state is State.PARKED
            (finding,) = await list_unrunnable(store)
            assert "start a worker of that application that has the function" in finding.text


@pytest.mark.parametrize(
    ("producer", "has_had_worker", "worker"),
    [("web", False, "blog"), (None, True, "blog"), ("shop", True, None)],
)
@in_loop
async def test_all_other_jobs_run_anywhere(cluster, producer, has_had_worker, worker, monkeypatch):
    reads = []
    read = ForeignJobs._read
    monkeypatch.setattr(ForeignJobs, "_read", lambda *args: reads.append(1) or read(*args))
    monkeypatch.setattr("coord.workers.worker.claiming.foreign_jobs.REREAD_S", 600)
    sender = await publish(cluster, producer) if has_had_worker else machine(cluster, producer)
    async with machine(cluster, worker).working(cluster, "other"):
        for user in range(5):
            outcome = await JobStore(cluster.client()).wait(await enqueue(cluster, sender, user))
            assert outcome.state is State.DONE
    assert len(reads) == (producer == "web")


@in_loop
async def test_a_cancelled_foreign_job_leaves_nothing_to_report(cluster):
    store = JobStore(cluster.client())
    shop = await publish(cluster, "shop")
    async with machine(cluster, "blog").working(cluster, "blog"):
        job_id = await enqueue(cluster, shop)
        await settle(300)
        assert await store.cancel(job_id) is State.CANCELLED
        assert not (await store.client.get(store.places.queue("default").wanted, prefix=True)).kvs


@in_loop
async def test_a_job_that_its_own_application_refuses_comes_to_rest(cluster):
    store = JobStore(cluster.client())
    older_release = machine(cluster, "shop", user_type=list[int])
    async with (
        older_release.working(cluster, "shop"),
        machine(cluster, "blog").working(cluster, "blog"),
    ):
        job_id = await enqueue(cluster, machine(cluster, "shop"))
        async with asyncio.timeout(30):
            while not await list_unrunnable(store):
                await settle(100)
        await settle(500)
        status = await store.find(job_id)
        await settle(500)
        assert status.state is State.PARKED
        assert (await store.find(job_id)).kv == status.kv


def test_schedules_stages_and_spawns_record_the_application():
    app = App(name="shop")
    seen = {}

    @app.job
    def note(ctx: Context, source: str) -> None:
        seen[source] = ctx.headers.get(APPLICATION)
        if source == "stage":
            ctx.spawn(note.call("spawn"))

    app.periodic("1h", note.call("schedule"))
    with Kit(app) as kit:
        app.pipelines.start(Pipeline("notes", (Stage("note", listed(note.call("stage"))),)))
        kit.advance(hours=1, minutes=1)
    assert seen == dict.fromkeys(("stage", "spawn", "schedule"), "shop")
