"""Cancelling jobs in bulk stores the same as cancelling them one by one, with few requests."""

from unittest import mock

import pytest

from coord.testing.local import LocalCluster, in_loop
from coord.workers.actions.jobs import JobAction
from coord.workers.jobs.calls.new_job import NewJob
from coord.workers.jobs.fields.names import ORDER_LIMITS
from coord.workers.jobs.job import FLOW, Job
from coord.workers.jobs.lifecycle.events import EventType
from coord.workers.jobs.operations import bulk_cancel
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore

pytestmark = pytest.mark.quick

NOW, LATE = 1_800_000_000_000, 9_000_000_000_000
INDEPENDENT = [
    {},
    {"args": {"data": b"\xff"}},
    {"args": {"text": "x" * 60_000}},
    {"result_ttl_ms": 0},
    {"due_unix_ms": LATE},
    {"due_unix_ms": LATE + 1},
    {"expires_unix_ms": LATE},
    {"headers": {"trace": "1"}},
    {"limits": ("a",)},
    {"tags": ("customer:acme",)},
]
OTHERS = [{"group": "g"}, {"limits": (f"{ORDER_LIMITS}a",)}, {"args": {FLOW: {}}}]


async def make_store(kinds, count):
    store = JobStore(LocalCluster().client(), timer=mock.Mock(now_unix_ms=lambda: NOW))
    jobs = [NewJob("mail", Job("send", **options)) for options in kinds] * count
    return store, await store.enqueue_many(jobs)


async def read_contents(store):
    """Return the keys of a store, but only the values of events, whose keys have revisions."""
    events = store.places.events
    kvs = (await store.client.get(store.places.space, prefix=True)).kvs
    return sorted(
        (events if kv.key.startswith(events) else kv.key, kv.value, bool(kv.lease)) for kv in kvs
    )


@pytest.mark.parametrize("is_subscribed", [False, True])
@pytest.mark.parametrize("step", [1, 7])
@in_loop
async def test_bulk_cancellation_equals_single_ones(is_subscribed, step):
    kinds = INDEPENDENT + OTHERS
    (bulk_store, ids), (single_store, _) = await make_store(kinds, 9), await make_store(kinds, 9)
    for store in (bulk_store, single_store) * is_subscribed:
        await store.client.put(store.places.subscriptions_to(EventType.JOB_CANCELLED) + b"x")
    chosen = ids[::step]
    cancelled = [job_id async for job_id in bulk_store._cancel_waiting(chosen, "by mistake")]
    independent = [job_id for job_id in chosen if ids.index(job_id) % len(kinds) < len(INDEPENDENT)]
    assert sorted(cancelled) == sorted(independent)
    for job_id in independent:
        await single_store.cancel(job_id, "by mistake")
    assert await read_contents(bulk_store) == await read_contents(single_store)


@pytest.mark.parametrize("options", [{}, {"tags": ("customer:acme",)}], ids=str)
@in_loop
async def test_a_job_that_starts_meanwhile_is_asked_to_stop(options, monkeypatch):
    store, ids = await make_store([options], 20)
    queue = store.places.queue("mail")
    read = bulk_cancel._read_independent

    async def read_before_a_claim(*args):
        jobs = await read(*args)
        lease = (await store.client.grant(ttl=60)).lease
        await store.client.claim(queue.ready, queue.held_by("worker"), lease)
        return jobs

    monkeypatch.setattr(bulk_cancel, "_read_independent", read_before_a_claim)
    assert await JobAction("cancel", "ann").apply_to_all(store, ids) == {}
    started, *others = [await store.find(job_id) for job_id in ids]
    assert (started.state, started.cancel_reason) == (State.RUNNING, "by ann")
    assert {status.state for status in others} == {State.CANCELLED}


@in_loop
async def test_many_jobs_take_few_transactions_and_one_activity_record():
    store, ids = await make_store([{}], 512)
    with mock.patch.object(store.client, "txn", wraps=store.client.txn) as txn:
        async with store.activity.acting("console"):
            assert await JobAction("cancel", "ann", "test").apply_to_all(store, ids) == {}
    assert txn.call_count < 15
    ((_, record),) = [entry async for entry in store.activity.newest()]
    assert (record.action, record.count, record.by, record.detail) == ("cancel", 512, "ann", "test")
