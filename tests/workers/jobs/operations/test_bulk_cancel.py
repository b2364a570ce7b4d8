"""Cancelling jobs in bulk stores the same as cancelling them one by one, with few requests."""

from unittest import mock

import pytest

from coord.errors import ErrorCode, Unavailable
from coord.testing.local import LocalCluster, in_loop
from coord.workers.actions.jobs import JobAction
from coord.workers.jobs.calls.new_job import NewJob
from coord.workers.jobs.fields.names import ORDER_LIMITS
from coord.workers.jobs.fleet.functions import wanted_by
from coord.workers.jobs.job import FLOW, Attempt, Job
from coord.workers.jobs.lifecycle.error_kinds import RetryKinds, build_index_error_op, is_retrying
from coord.workers.jobs.lifecycle.events import EventType
from coord.workers.jobs.operations import bulk_cancel
from coord.workers.jobs.operations.bulk_cancel import cancel_waiting
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore

NOW, LATE = 1_800_000_000_000, 9_000_000_000_000


def retrying(cause):
    return {"due_unix_ms": LATE + 2, "tries": 1, "history": (Attempt(1, cause, ended_unix_ms=NOW),)}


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
    {"limits": ("a", "b")},
    {"limits": ("a",), "due_unix_ms": LATE},
    {"tags": ("customer:acme",)},
    {"tags": ("customer:acme", "urgent"), "result_ttl_ms": 0},
    retrying("ConnectionError: refused"),
    retrying("OSError: status 503") | {"tags": ("customer:bolt",)},
]
OTHERS = [{"group": "g"}, {"limits": (f"{ORDER_LIMITS}a",)}, {"args": {FLOW: {}}}]


async def make_store(kinds, count):
    store = JobStore(LocalCluster().client(), timer=mock.Mock(now_unix_ms=lambda: NOW))
    jobs = [NewJob("mail", Job("send", **options)) for options in kinds] * count
    ids = await store.enqueue_many(jobs)
    for job_id, new_job in zip(ids, jobs, strict=True):
        if is_retrying(new_job.job):
            entry = build_index_error_op(store.places, job_id, new_job.job, State.LATER)
            await store.client.txn(success=[entry])
    return store, ids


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
    cancelled = [
        job_id async for job_id in cancel_waiting(bulk_store.job_space, chosen, "by mistake")
    ]
    independent = [job_id for job_id in chosen if ids.index(job_id) % len(kinds) < len(INDEPENDENT)]
    assert sorted(cancelled) == sorted(independent)
    for job_id in independent:
        await single_store.cancel(job_id, "by mistake")
    assert await read_contents(bulk_store) == await read_contents(single_store)


@pytest.mark.parametrize("is_full", [False, True])
@in_loop
async def test_bulk_deletion_equals_single_ones(is_full, monkeypatch):
    kinds = INDEPENDENT + OTHERS
    (bulk_store, ids), (single_store, _) = await make_store(kinds, 2), await make_store(kinds, 2)
    if is_full:
        refusal = Unavailable("the store is full", ErrorCode.NO_SPACE)
        monkeypatch.setattr(bulk_cancel, "_cancel_as_rows", mock.AsyncMock(side_effect=refusal))
    action = JobAction("delete")
    assert await action.apply_to_all(bulk_store, ids) == {}
    for job_id in ids:
        await action.apply(single_store, job_id)
    assert [await bulk_store.find(job_id) for job_id in ids] == [None] * len(ids)
    assert await read_contents(bulk_store) == await read_contents(single_store)


@pytest.mark.parametrize("kind_count", [1, 6, 7, 30])
@in_loop
async def test_retrying_jobs_leave_the_error_index_without_single_steps(kind_count):
    kinds = [retrying(f"OSError: status {500 + number}") for number in range(kind_count)]
    store, ids = await make_store(kinds, 8)
    dead_entry = store.places.errors_of("mail", "0" * 16) + b"dead/0/0"
    await store.client.put(dead_entry)
    with mock.patch.object(bulk_cancel, "_cancel_as_nested_txns", side_effect=AssertionError):
        assert {job_id async for job_id in cancel_waiting(store.job_space, ids, "")} == set(ids)
    entries = await store.client.get(store.places.errors, prefix=True)
    assert [kv.key for kv in entries.kvs] == [dead_entry]


@in_loop
async def test_a_job_that_fails_after_the_kinds_were_read_leaves_the_error_index(monkeypatch):
    store, ids = await make_store([retrying("OSError: status 503")], 8)
    outdated = RetryKinds(("0" * 16,), revision=1)
    monkeypatch.setattr(bulk_cancel, "_read_retry_kinds", mock.AsyncMock(return_value=outdated))
    assert {job_id async for job_id in cancel_waiting(store.job_space, ids, "")} == set(ids)
    assert not (await store.client.get(store.places.errors, prefix=True)).kvs


@in_loop
async def test_cancelling_left_jobs_withdraws_their_announcement():
    store, ids = await make_store([{"limits": ("a",)}], 8)
    queue = store.places.queue("mail")
    kind = wanted_by(Job("send")).kind
    keys = [queue.wanted + kind.encode(), queue.left(kind) + ids[3].item.encode()]
    for key in keys:
        await store.client.put(key)
    assert {job_id async for job_id in cancel_waiting(store.job_space, ids, "")} == set(ids)
    assert [(await store.client.get(key)).count for key in keys] == [0, 0]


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
async def test_many_deletions_take_few_transactions_and_one_activity_record():
    store, ids = await make_store([{}], 512)
    with mock.patch.object(store.client, "txn", wraps=store.client.txn) as txn:
        async with store.activity.acting("console"):
            assert await JobAction("delete", "ann").apply_to_all(store, ids) == {}
    assert txn.call_count < 35
    ((_, record),) = [entry async for entry in store.activity.newest()]
    assert (record.action, record.count) == ("delete", 512)


@in_loop
async def test_many_jobs_take_few_transactions_and_one_activity_record():
    store, ids = await make_store([{}], 512)
    with mock.patch.object(store.client, "txn", wraps=store.client.txn) as txn:
        async with store.activity.acting("console"):
            assert await JobAction("cancel", "ann", "test").apply_to_all(store, ids) == {}
    assert txn.call_count < 15
    ((_, record),) = [entry async for entry in store.activity.newest()]
    assert (record.action, record.count, record.by, record.detail) == ("cancel", 512, "ann", "test")
