"""The entry of a left job exists exactly as long as the job needs it, under rare interleavings."""

import asyncio

import pytest

from coord.errors import ErrorCode, MaybeDone, Unavailable
from coord.protocol.requests import Claim
from coord.recipes.parts.claims import Claimer
from coord.workers.jobs.fleet.functions import wanted_by
from coord.workers.jobs.job import Job
from coord.workers.jobs.states import State
from coord.workers.limits.rule import Limit
from coord.workers.recovery.restore import uncancel
from coord.workers.worker.shutdown import Urgency
from simulation.jobs.job_rules import JobRules
from tests.workers.worker.claiming.test_kept_admission import limited, running_fleet
from tests.workers.worker.running.test_hangs_and_stops import on_virtual_clock, take


def leftovers(fleet):
    rules = JobRules(fleet.store.places)
    for events in fleet.cluster.store.events(1, fleet.cluster.store.revision):
        rules.feed(events)
    return rules.leftovers()


async def add_worker_with(fleet, monkeypatch, send, slots):
    """Start a worker whose transactions go through `send(operations, request)`."""
    client = fleet.cluster.client()
    txn = client.txn

    async def intercepted(compare=(), success=(), failure=()):
        success = tuple(success)
        return await send(success, lambda: txn(compare, success, failure))

    monkeypatch.setattr(client, "txn", intercepted)
    with monkeypatch.context() as patch:
        patch.setattr(fleet.cluster, "client", lambda: client)
        await fleet.add_worker(["new"], slots)


def claims_from(operations, prefix):
    return any(isinstance(op, Claim) and op.source.startswith(prefix) for op in operations)


@pytest.mark.parametrize("job_s", [0, 5], ids=["after the outcome is built", "while it runs"])
@on_virtual_clock
async def test_an_entry_of_a_job_that_was_claimed_in_another_way_is_deleted(monkeypatch, job_s):
    async with running_fleet() as fleet:
        store, at = fleet.store, fleet.store.places.queue("default")
        old = await fleet.add_worker(["old"])
        job_id = await store.enqueue("default", Job("new", {"seconds": job_s}))
        await take(0.1)
        old.shutdown.request(Urgency.NOW)
        claim_arrives, outcome_arrives = asyncio.Event(), asyncio.Event()

        async def send(operations, request):
            if claims_from(operations, at.parked):
                await claim_arrives.wait()
            elif repr(at.done + job_id.item.encode()) in repr(operations):
                await outcome_arrives.wait()
            return await request()

        await add_worker_with(fleet, monkeypatch, send, slots=2)
        fleet.stack.callback(claim_arrives.set)  # after a failure, the worker must still stop
        fleet.stack.callback(outcome_arrives.set)
        await store.cancel(job_id)
        await uncancel(store.job_space, job_id)
        await take(1)
        assert (await store.find(job_id)).state is State.RUNNING
        claim_arrives.set()
        await take(0.1)
        outcome_arrives.set()
        assert (await store.wait(job_id)).state is State.DONE
        await take(0.1)
        assert leftovers(fleet) == []


@pytest.mark.parametrize("lookup_fails", [False, True])
@on_virtual_clock
async def test_a_running_job_keeps_its_entry_when_the_answer_for_another_one_is_lost(
    monkeypatch, lookup_fails
):
    async with running_fleet(Limit(concurrency=3)) as fleet:
        job = limited("new", 5)
        at = fleet.store.places.queue("default")
        kind = wanted_by(job).kind
        loses_answer = asyncio.Event()
        look_up = Claimer._unnoticed

        async def fail_once(_claimer):
            monkeypatch.setattr(Claimer, "_unnoticed", look_up)
            raise Unavailable("no answer came")

        async def send(operations, request):
            reply = await request()
            if loses_answer.is_set() and claims_from(operations, at.left(kind)):
                loses_answer.clear()
                if lookup_fails:
                    monkeypatch.setattr(Claimer, "_unnoticed", fail_once)
                raise MaybeDone("the answer was lost", ErrorCode.LOST_ANSWER)
            return reply

        job_id = await fleet.leave_job(job)
        await fleet.store.client.delete(at.taken(kind) + b"frozen")
        await add_worker_with(fleet, monkeypatch, send, slots=3)
        assert (await fleet.store.find(job_id)).state is State.RUNNING
        (entry,) = (await fleet.store.client.get(at.taken(kind), prefix=True)).kvs
        loses_answer.set()
        await fleet.store.client.put(at.left(kind) + b"5" + b"0" * 20)  # of a job that has ended
        await take(1)
        assert not loses_answer.is_set()
        assert [*(await fleet.store.client.get(entry.key)).kvs] == [entry]
        await fleet.revoke_claim(job_id)  # only its entry now leads to the job
        assert (await fleet.store.wait(job_id)).state is State.DONE
        await take(0.1)
        assert leftovers(fleet) == []
