"""Events survive the loss of a steward, and a role that cannot write them loses none unseen."""

import asyncio

import pytest

from coord.errors import ErrorCode, Refused
from coord.testing.local import LocalClient, LocalCluster, in_loop, settle
from coord.workers import Job, JobStore, State
from coord.workers.events.chore import EventChore
from coord.workers.events.subscription import Subscription, subscribe_ops
from simulation.jobs.harness.faulty_client import Fault, FaultyClient
from simulation.jobs.harness.steward_term import new_term

SUBSCRIPTION = Subscription(("job.cancelled",), ("*",), Job("page"), "event", "alerts", 4)


@pytest.mark.parametrize("fault", Fault)
@in_loop
async def test_each_event_becomes_one_job_although_a_steward_fails(fault):
    client = FaultyClient(LocalCluster())
    store = JobStore(client)
    await client.txn(success=subscribe_ops(store.places, SUBSCRIPTION))
    ids = [await store.enqueue("mail", Job("send")) for _ in range(70)]
    for job_id in ids:
        await store.cancel(job_id)
    for fails in (True, False):
        tenure = await new_term(client, store.places)
        client.faults = {client.writes + 2: fault} if fails else {}
        chore = asyncio.create_task(EventChore(store.job_space.timer).run(tenure))
        await settle()
        chore.cancel()
        await asyncio.gather(chore, return_exceptions=True)
        assert all(number <= client.writes for number in client.faults)
    jobs = [dict(each.job) async for each in store.every("alerts", State.READY) if each.job]
    assert sorted(job["args"]["event"]["subject"] for job in jobs) == ids


class WithoutEventLog(LocalClient):
    async def txn(self, compare=(), success=(), failure=()):
        if "log/event/" in repr(success):
            raise Refused("may not write log/event/", ErrorCode.PERMISSION_DENIED)
        return await super().txn(compare, success, failure)


@in_loop
async def test_a_role_needs_the_event_log_only_once_somebody_subscribes():
    store = JobStore(WithoutEventLog(LocalCluster()))
    first, second = [await store.enqueue("mail", Job("send")) for _ in range(2)]
    assert await store.cancel(first) is State.CANCELLED
    await store.client.txn(success=subscribe_ops(store.places, SUBSCRIPTION))
    with pytest.raises(Refused, match="log/event/"):
        await store.cancel(second)
