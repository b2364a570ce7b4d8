"""Looking a job up: what is said of it, and while compaction goes on."""

from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager

import msgspec
import pytest

from coord.errors import Refused
from coord.protocol.requests import Compare, Range, TxnOp, TxnReply
from coord.testing.local import LocalClient, LocalCluster, in_loop
from coord.workers.jobs.calls.new_job import NewJob
from coord.workers.jobs.job import Job, JobId
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore
from coord.workers.testing.hand_timer import HandTimer


class OlderNode(LocalClient):
    """Answers as nodes did that could not say where a key was claimed to."""

    async def txn(
        self,
        compare: Iterable[Compare] = (),
        success: Iterable[TxnOp] = (),
        failure: Iterable[TxnOp] = (),
    ) -> TxnReply:
        known = [
            msgspec.structs.replace(op, claimed=False) if isinstance(op, Range) else op
            for op in success
        ]
        return await super().txn(compare, known, failure)


class Counting(LocalClient):
    """Counts the keys that reads bring."""

    keys = 0

    async def txn(
        self,
        compare: Iterable[Compare] = (),
        success: Iterable[TxnOp] = (),
        failure: Iterable[TxnOp] = (),
    ) -> TxnReply:
        reply = await super().txn(compare, success, failure)
        self.keys += sum(len(each.kvs) for each in reply.replies if hasattr(each, "kvs"))
        return reply


@asynccontextmanager
async def held(store: JobStore, client: LocalClient) -> AsyncIterator[JobId]:
    """Enqueue a job and hold it; leaving puts it back."""
    job_id = await store.enqueue("mail", Job("send"))
    at = store.places.queue("mail")
    async with client.session() as session:
        await client.claim(at.ready, at.held_by("w"), session.lease)
        yield job_id


@in_loop
async def test_a_job_put_back_after_somebody_asked_for_its_end_says_so() -> None:
    client = LocalClient(LocalCluster())
    store = JobStore(client, timer=HandTimer())
    async with held(store, client) as job_id:
        await store.cancel(job_id, "not wanted")
    found = await store.find(job_id)
    assert found is not None
    assert (found.state, found.cancel_reason) == (State.READY, "not wanted")


@in_loop
async def test_a_running_job_is_found_by_one_key_however_many_others_run() -> None:
    client = Counting(LocalCluster())
    store = JobStore(client, timer=HandTimer())
    ids = await store.enqueue_many([NewJob("mail", Job("send"))] * 50)
    at = store.places.queue("mail")
    async with client.session() as session:
        for worker in range(10):
            await client.claim(at.ready, at.held_by(f"w{worker}"), session.lease, 5)
        client.keys = 0
        found = await store.find(ids[17])
        assert found is not None
        assert (found.state, found.worker) == (State.RUNNING, "w3")
        assert client.keys == 1


@in_loop
async def test_a_member_that_reports_no_claims_is_refused_not_believed() -> None:
    client = OlderNode(LocalCluster())
    store = JobStore(client, timer=HandTimer())
    async with held(store, client) as job_id:
        with pytest.raises(Refused, match="upgrade all members"):
            await store.find(job_id)


@in_loop
async def test_a_job_taken_from_where_it_was_left_to_others_is_found() -> None:
    client = Counting(LocalCluster())
    store = JobStore(client, timer=HandTimer())
    job_id = await store.enqueue("mail", Job("send", limits=("few",)))
    at = store.places.queue("mail")
    async with client.session() as session:
        await client.claim(at.parked, at.held_by("w"), session.lease)
        found = await store.find(job_id)
        assert found is not None
        assert (found.state, found.worker) == (State.RUNNING, "w")
