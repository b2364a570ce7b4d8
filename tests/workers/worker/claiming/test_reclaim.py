"""A lost lease is not a lost job: the worker claims again what nobody else has touched."""

import asyncio
from collections.abc import Callable

import pytest

from coord.client import ops
from coord.protocol.requests import LeaseGrant, LeaseGrantReply, LeaseRevoke
from coord.testing.local import LocalCluster, in_loop, settle
from coord.workers import AsyncFlow, Job, JobId, Limit, LimitStore, State
from coord.workers.worker.shutdown import Urgency
from simulation.jobs.job_rules import JobRules
from tests.workers.worker.test_lost_workers import Shop


def end_lease(cluster: LocalCluster) -> None:
    """End the lease of the only worker, which hears of that only when the loop runs again."""
    for session in list(cluster.sessions):
        cluster.write(LeaseRevoke(session.lease))


def claim(shop: Shop) -> int:
    lease = shop.cluster.write(LeaseGrant(60_000))
    assert isinstance(lease, LeaseGrantReply)
    at = shop.store.places.queue("default")
    shop.cluster.write(ops.claim(at.ready, at.held_by("other"), lease.lease))
    return lease.lease


def claim_and_lose(shop: Shop) -> None:
    shop.cluster.write(LeaseRevoke(claim(shop)))


def check_log(shop: Shop) -> None:
    rules, store = JobRules(shop.store.places), shop.cluster.store
    for events in store.events(1, store.revision):
        rules.feed(events)


@pytest.mark.parametrize("is_finished", [False, True])
@pytest.mark.parametrize("is_paused", [False, True])
@in_loop
async def test_running_and_finished_jobs_are_kept(
    cluster: LocalCluster, is_finished: bool, is_paused: bool
) -> None:
    shop = Shop(cluster)
    jobs = [await shop.enqueue(name, attempts_max=1) for name in "abcde"]
    async with shop.doomed(5):
        assert len(await shop.started()) == 5
        if is_paused:
            await shop.store.client.put(shop.store.places.queue("default").shut + b"pause")
        for is_last in (False, True):
            await settle(400)
            if is_last and is_finished:
                shop.go.set()
            end_lease(cluster)
        await settle(400)
        shop.go.set()
        outcomes = [await shop.store.wait(job) for job in jobs]
        assert {(each.state, each.attempt, each.history) for each in outcomes} == {
            (State.DONE, 1, ())
        }
        assert not await shop.started()
    check_log(shop)


@pytest.mark.parametrize("meddle", [claim, claim_and_lose])
@in_loop
async def test_a_job_that_another_worker_has_claimed_is_given_up(
    cluster: LocalCluster, meddle: Callable[[Shop], object]
) -> None:
    shop = Shop(cluster)
    taken, kept = await shop.enqueue("taken", attempts_max=1), await shop.enqueue("kept")
    async with shop.doomed(2):
        await shop.started()
        end_lease(cluster)
        meddle(shop)
        await settle(400)
        shop.go.set()
        assert (await shop.store.wait(kept)).attempt == 1
        await settle(400)
        found = await shop.store.find(taken)
        assert found
        assert found.state is (State.RUNNING if meddle is claim else State.DEAD)
        assert not await shop.started()


@in_loop
async def test_a_job_that_looks_untouched_but_has_been_elsewhere_is_given_up(
    cluster: LocalCluster,
) -> None:
    shop = Shop(cluster)
    job = await shop.enqueue("a", attempts_max=1)
    async with shop.doomed(1):
        await shop.started()
        at = shop.store.places.queue("default")
        (kv,) = (await shop.store.client.get(at.held, prefix=True)).kvs
        end_lease(cluster)
        cluster.write(ops.delete(at.ready, prefix=True))
        cluster.write(ops.put(at.ready + job.item.encode(), kv.value))
        claim_and_lose(shop)  # the same count of claims again
        shop.go.set()
        assert (await shop.store.wait(job)).state is State.DEAD


@in_loop
async def test_a_job_whose_cancellation_was_requested_is_given_up(cluster: LocalCluster) -> None:
    shop = Shop(cluster)
    job = await shop.enqueue("a")
    async with shop.doomed(1):
        await shop.started()
        end_lease(cluster)
        cluster.write(ops.put(shop.store.places.cancel(job), "not wanted"))
        shop.go.set()
        assert (await shop.store.wait(job)).state is State.CANCELLED


@in_loop
async def test_a_job_under_a_limit_is_interrupted_and_keeps_its_attempt(
    cluster: LocalCluster,
) -> None:
    shop = Shop(cluster)
    await LimitStore(shop.store.client).set("one", Limit(concurrency=1))
    first = await shop.enqueue("first", limits=("one",), attempts_max=1)
    await shop.enqueue("second", limits=("one",))
    async with shop.doomed(2):
        assert await shop.started() == [("first", 1, None)]
        end_lease(cluster)
        await settle(400)
        assert await shop.started() == [("first", 1, None)]
        shop.go.set()
        assert "did not answer" in (await shop.store.wait(first)).history[0].cause
    check_log(shop)


@in_loop
async def test_a_draining_worker_finishes_the_jobs_of_its_lost_lease(cluster: LocalCluster) -> None:
    shop = Shop(cluster)
    job = await shop.enqueue("a", attempts_max=1)
    async with shop.doomed(1) as worker:
        await shop.started()
        worker.shutdown.request(Urgency.DRAIN)
        await settle(100)
        end_lease(cluster)
        await settle(400)
        shop.go.set()
        assert (await shop.store.wait(job)).state is State.DONE


@pytest.mark.parametrize("turns", range(0, 60, 4))
@in_loop
async def test_a_durable_function_continues_wherever_the_lease_ends(
    cluster: LocalCluster, turns: int
) -> None:
    shop, steps = Shop(cluster), []

    async def note(name: str) -> None:
        steps.append(name)
        await shop.go.wait()

    @shop.app.job
    async def child() -> None:
        await note("child")

    @shop.app.job
    async def parent(flow: AsyncFlow) -> str:
        await flow.step(note, "first")
        await flow.step(note, "second")
        await flow.fan_out([child.call()], concurrency=1)
        await flow.step(note, "third")
        return "done"

    job: JobId = await shop.store.enqueue("default", Job("parent", attempts_max=1))
    async with shop.doomed(2):
        await settle(400)
        shop.go.set()
        for _ in range(turns):
            await asyncio.sleep(0)
        end_lease(cluster)
        assert (await shop.store.wait(job)).state is State.DONE
    assert steps == ["first", "second", "child", "third"]
