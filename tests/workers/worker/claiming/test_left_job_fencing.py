"""Outdated requests and entries change nothing about left and released jobs."""

import asyncio

import pytest

from coord.client import ops
from coord.testing.local import in_loop, settle
from coord.workers.jobs.fleet.functions import RELEASED, KnownFunctions, wanted_by
from coord.workers.jobs.job import Job, encode_job
from coord.workers.jobs.lifecycle.transitions import IN_READY, LIMITED
from coord.workers.worker.claiming.unrunnable_jobs import LeftJobs
from simulation.jobs.harness.job_world import TTL_MS, JobWorld

JOB = Job("f", limits=("api",))
ITEM = b"500000000000000010000"


@pytest.mark.parametrize("mark", [LIMITED, IN_READY, b""])
@in_loop
async def test_a_late_request_leaves_the_next_claim_of_the_entry_alone(monkeypatch, mark):
    world = JobWorld()
    client, slow, at = world.client, world.cluster.client(), world.q
    wanted = RELEASED if mark == IN_READY else wanted_by(JOB)
    left, taken = at.left(wanted.kind), at.taken(wanted.kind) + b"w/"
    await client.put(left + ITEM, mark)
    if mark == LIMITED:  # otherwise the job is elsewhere, and the entry is to be deleted
        await client.put(at.parked + ITEM, encode_job(JOB))
    session, arrives, honest = await client.session(ttl=TTL_MS / 1000), asyncio.Event(), slow.txn
    (entry,) = (await client.claim(left, taken, session.lease)).kvs

    async def delaying(compare=(), success=(), failure=()):
        if repr(ops.delete(entry.key)) in repr(success):
            await arrives.wait()
        return await honest(compare, success, failure)

    monkeypatch.setattr(slow, "txn", delaying)
    known = KnownFunctions()
    jobs = LeftJobs(
        slow, session, world.places, "q", "w", known=lambda: known, room=lambda: 1, expected=set()
    )
    jobs._take = lambda *_: None
    taking = asyncio.create_task(jobs._take_all(wanted, [entry]))
    await settle()
    assert not taking.done()
    await client.revoke(session.lease)
    again = await client.claim(left, taken, (await client.grant(ttl=TTL_MS / 1000)).lease)
    arrives.set()
    await taking
    assert (await client.get(entry.key)).revision == again.revision


@pytest.mark.parametrize("is_closed", [False, True])
@in_loop
async def test_an_entry_lets_no_job_overtake_once_its_queue_is_open(is_closed):
    world, claimed = JobWorld(), []
    client, at = world.client, world.q
    left, taken = at.left(RELEASED.kind), at.taken(RELEASED.kind) + b"w/"
    await client.put(left + (await world.enqueue(Job("f"))).item.encode(), IN_READY)
    if is_closed:
        await client.put(at.shut + b"gate-g", b"")
    session = await client.session(ttl=TTL_MS / 1000)
    jobs = LeftJobs(
        client,
        session,
        world.places,
        "q",
        "w",
        known=KnownFunctions,
        room=lambda: 1,
        expected=set(),
        guards=(),
    )
    jobs._take = lambda kv, *_: claimed.append(kv)
    await jobs._take_all(RELEASED, (await client.claim(left, taken, session.lease)).kvs)
    assert len(claimed) == len(await world.items(taken)) == int(is_closed)
    assert await world.items(left) == []
