"""Calls of batch functions in real children: slots, crashes, limits, cancels, stops and deploys."""

import asyncio
from collections.abc import Sequence
from contextlib import AsyncExitStack
from typing import Any, cast
from unittest.mock import AsyncMock

import pytest

from coord.protocol.model import EventKind
from coord.recipes.parts.interfaces import next_batch
from coord.testing.local import in_loop
from coord.workers import Backoff, Job, JobId, JobOutcome, Limit, LimitStore, State
from coord.workers.gates import Gate, GateStore, QueueSize
from coord.workers.jobs.calls.new_job import NewJob
from coord.workers.jobs.store import JobStore
from coord.workers.testing.running_worker import ended, result, shows, working
from coord.workers.worker.held_job import INTERRUPTED
from coord.workers.worker.shutdown import Urgency

pytestmark = [pytest.mark.integration, pytest.mark.usefixtures("app")]

APP = "batch_app:app"
KINDS = ["child", "thread", "loop"]


async def put(
    store: JobStore, name: str, ways: Sequence[str], queue: str = "default", **options: Any
) -> list[JobId]:
    jobs = (Job(name, {"n": n, "way": way}, **options) for n, way in enumerate(ways))
    return await store.enqueue_many([NewJob(queue, job) for job in jobs])


async def endings(store: JobStore, ids: Sequence[JobId]) -> list[JobOutcome]:
    async with asyncio.timeout(60):
        return [await store.wait(each) for each in ids]


@pytest.mark.parametrize("name", KINDS)
@in_loop
async def test_a_call_takes_one_slot_and_each_job_has_its_log(store: JobStore, name: str) -> None:
    hanging = await put(store, name, ["deaf"] * 3)
    async with working(store.client, APP, slots=2) as worker:
        await shows(store, "running", times=len(hanging))
        found = await endings(store, await put(store, name, [""] * 6))
        assert [(result(each), each.log) for each in found] == [(3, "3 rows\n")] * 6
        assert worker.running_count == 3


@in_loop
async def test_waiting_jobs_stay_and_leave_the_only_slot_to_others(store: JobStore) -> None:
    async with working(store.client, APP):
        ids = await put(store, "child", ["", ""])
        assert (await ended(store, Job("plain"))).state is State.DONE
        later = await ended(store, Job("soon"))  # takes longer than a worker keeps other jobs
        found = await endings(store, [*ids, *await put(store, "child", [""])])
    assert [result(each) for each in (later, *found)] == [1, 3, 3, 3]
    assert max(each.token for each in found[:2]) < later.token  # they were claimed only once


@pytest.mark.parametrize(("count", "is_gated"), [(300, False), (100, True), (200, True)])
@in_loop
async def test_jobs_that_come_at_once_are_one_call_among_many_workers(
    store: JobStore, count: int, is_gated: bool
) -> None:
    if is_gated:
        await GateStore(store.client).set(Gate("full", QueueSize("rows", 100), "rows", "empty"))
    async with AsyncExitStack() as stack:
        for name in "abc":
            queues = ("rows", name)
            await stack.enter_async_context(
                working(store.client, APP, name=name, slots=2, queues=queues)
            )
            await ended(store, Job("plain"), name)
        found = await endings(store, await put(store, "hundred", [""] * count, "rows"))
    assert {result(each) for each in found} == {100}


@in_loop
async def test_a_batch_of_ten_thousand_jobs_runs_in_one_call(store: JobStore) -> None:
    ids = await put(store, "most", [""] * 10_000, "most")
    async with working(store.client, APP, queues=("most",)):
        assert {result(each) for each in await endings(store, ids)} == {10_000}


@pytest.mark.parametrize("name", ["child", "loop"])
@in_loop
async def test_a_job_that_crashes_its_process_dies_alone(store: JobStore, name: str) -> None:
    ids = await put(store, name, ["", "crash", ""], attempts_max=2, backoff=Backoff(base_ms=0))
    async with working(store.client, APP):
        first, guilty, last = await endings(store, ids)
    assert [each.state for each in (first, guilty, last)] == [State.DONE, State.DEAD, State.DONE]
    assert "SIGKILL" in guilty.cause
    assert "in a call of 3 jobs" in first.history[0].cause


@pytest.mark.parametrize(
    ("name", "attempts_max"), [("child", 1), ("thread", 1), ("loop", 1), ("loop", 2)]
)
@in_loop
async def test_a_crash_in_their_last_attempt_kills_no_neighbours(
    store: JobStore, name: str, attempts_max: int
) -> None:
    options: dict[str, Any] = {"attempts_max": attempts_max, "backoff": Backoff(base_ms=0)}
    ids = await put(store, name, ["crash", "", "crash"], **options)
    async with working(store.client, APP, slots=3):
        found = await endings(store, ids)
    assert [each.state for each in found] == [State.DEAD, State.DONE, State.DEAD]
    assert [each.attempt for each in found] == [attempts_max] * 3


@in_loop
async def test_jobs_that_run_alone_are_not_claimed_by_the_hundred(store: JobStore) -> None:
    ids = await put(store, "hundred", ["hang"] * 100, "rows", attempts_max=2, tries=1)
    ready = store.places.queue("rows").ready
    async with (
        asyncio.timeout(60),
        store.client.watch(ready, prefix=True) as watch,
        working(store.client, APP, queues=("rows",)),
    ):
        returned = 0
        while returned < 99:  # the first claim could not know
            events = (await next_batch(watch)).events
            returned += sum(each.kind is EventKind.PUT for each in events)
        await store.cancel(ids[0], "next")
        assert len((await next_batch(watch)).events) == 1


@pytest.mark.parametrize("name", KINDS)
@in_loop
async def test_jobs_under_a_rate_give_way_when_their_call_starts(
    store: JobStore, name: str
) -> None:
    await LimitStore(store.client).set("api", Limit(rate=30, burst=3))
    await put(store, name, ["deaf"] * 6, limits=("api",))
    async with working(store.client, APP, slots=2):
        await shows(store, "running", times=6)  # the second call needs the tokens of the first


@pytest.mark.parametrize("name", KINDS)
@in_loop
async def test_the_cancel_of_one_job_lets_the_call_continue(store: JobStore, name: str) -> None:
    ids = await put(store, name, ["", "hang", ""])
    async with working(store.client, APP, crew={"cancel_grace_ms": 1}):
        await shows(store, "running", times=3)
        await store.cancel(ids[1], "enough")
        found = await endings(store, ids)
    assert [each.state for each in found] == [State.DONE, State.CANCELLED, State.DONE]
    assert [each.attempt for each in found] == [1, 1, 1]


@pytest.mark.parametrize("name", KINDS)
@in_loop
async def test_a_call_ends_once_all_its_jobs_are_cancelled(store: JobStore, name: str) -> None:
    ids = await put(store, name, ["deaf"] * 3)
    async with working(store.client, APP, crew={"cancel_grace_ms": 100}):
        await shows(store, "running", times=3)
        for each in ids:
            await store.cancel(each, "enough")
        assert {each.state for each in await endings(store, ids)} == {State.CANCELLED}
        assert (await ended(store, Job("plain"))).state is State.DONE


@pytest.mark.parametrize(
    ("name", "limit"),
    [
        *((name, limit) for name in KINDS for limit in ("hard", "total")),
        ("child", "soft"),
        ("loop", "soft"),
    ],
)
@in_loop
async def test_time_limits_end_a_call(store: JobStore, name: str, limit: str) -> None:
    options: dict[str, Any] = {f"{limit}_limit_ms": 200, "attempts_max": 1}
    ids = await put(store, name, ["deaf"] * 3, **options)
    async with working(store.client, APP, crew={"cancel_grace_ms": 100}):
        for each in await endings(store, ids):
            assert each.state is State.DEAD
            assert each.cause.startswith(f"{limit} limit of 200 ms exceeded")


@pytest.mark.parametrize("name", KINDS)
@in_loop
async def test_a_stop_returns_running_and_waiting_jobs(store: JobStore, name: str) -> None:
    ids = await put(store, name, ["hang"] * 5, attempts_max=1)
    async with working(store.client, APP, slots=2, urgency=Urgency.STOP, grace_s=0, cleanup_s=60):
        await shows(store, "running", times=3)
    found = [each for job_id in ids if (each := await store.find(job_id))]
    assert [(each.state, each.attempt) for each in found] == [(State.READY, 0)] * 5
    jobs = [each.job for each in found if each.job]
    assert [job.position for job in jobs] == ["0", "1", "2", "", ""]
    assert [[run.cause for run in job.history] for job in jobs] == [[INTERRUPTED]] * 3 + [[]] * 2


@in_loop
async def test_the_jobs_of_a_lost_worker_run_apart_in_their_last_attempt(
    store: JobStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("coord.workers.worker.session.reclaim", AsyncMock(return_value={}))
    await LimitStore(store.client).set("api", Limit(rate=30, burst=3))
    ids = await put(store, "child", ["once"] * 3, limits=("api",), attempts_max=2)
    async with working(store.client, APP):
        await shows(store, "running", times=3)
        held = await store.client.get(store.places.queue("default").held, prefix=True)
        await cast(Any, store.client).revoke(held.kvs[0].lease)
        assert [(result(each), each.attempt) for each in await endings(store, ids)] == [(1, 2)] * 3


@in_loop
async def test_a_release_without_batches_runs_the_same_jobs(store: JobStore) -> None:
    ids = await put(store, "child", ["", ""])
    async with working(store.client, "batch_app:unbatched"):
        assert [result(each) for each in await endings(store, ids)] == [1, 1]


@in_loop
async def test_jobs_left_by_a_release_without_the_function_share_a_call(store: JobStore) -> None:
    async with working(store.client, "batch_app:without", name="old", queues=("rows",)):
        ids = await put(store, "hundred", [""] * 100, "rows")
        await ended(store, Job("plain"), "rows")
        async with working(store.client, APP, queues=("rows",)):
            assert {result(each) for each in await endings(store, ids)} == {100}
