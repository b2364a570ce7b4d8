"""A waiting job gets another queue or priority, and its old id still leads to it."""

import asyncio
import json
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from coord.errors import Refused
from coord.protocol.model import KeyValue
from coord.testing.local import in_loop, settle
from coord.workers import App, Context, Flow, Job, JobStore, Kit, Retry, State, Unique
from coord.workers.jobs.calls.new_job import NewJob
from coord.workers.jobs.fleet.functions import (
    KnownFunctions,
    Parameters,
    decode_functions,
    encode_functions,
    last_functions_key,
)
from coord.workers.jobs.job import Attempt, JobId, decode_outcome, encode_outcome
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle.transitions import DueKind, due_put, read_due
from coord.workers.limits.chore import AdmissionChore
from coord.workers.limits.rule import Limit
from coord.workers.limits.store import LimitStore
from coord.workers.pipelines.job_explanation import explain_job
from coord.workers.pipelines.store import PipelineStore
from simulation.jobs.harness.job_world import JobWorld, at_work
from simulation.jobs.job_rules import JobRules

FAR_MS = 10**13


def store_of(world: JobWorld) -> JobStore:
    return JobStore(world.client, world.places, world.timer)


@pytest.mark.parametrize(
    "options",
    [
        {},
        {"limits": ("db",), "expires_unix_ms": FAR_MS},
        {"due_unix_ms": FAR_MS, "unique": "k"},
        {"unique": "k", "unique_until_unix_ms": FAR_MS},
    ],
)
@in_loop
async def test_all_that_belongs_to_a_job_moves_with_it_and_back(options: dict[str, Any]) -> None:
    world = JobWorld()
    store = store_of(world)
    first = await world.enqueue(Job("f", {"n": 1}, **options))
    before = await store.find(first)
    second = await store.move(first, queue="other", priority=9)
    assert (second.queue, second.priority, second.item[1:]) == ("other", 9, first.item[1:])
    found = await store.find(first)
    assert before
    assert found
    assert before.job
    assert (found.id, found.state) == (second, before.state)
    assert found.job == replace(before.job, first_id=first)
    keys = (await world.client.get(world.places.space, prefix=True)).kvs
    assert [kv.key.split(b"/")[-2] for kv in keys if first.encode() in kv.key] == [b"moved"]
    assert await store.move(first, queue="q", priority=4) == first
    assert await store.cancel(second) is State.CANCELLED
    assert (await store.wait(first)).cause == ""
    rules = JobRules(world.places)
    for events in world.cluster.store.events(1, world.cluster.store.revision):
        rules.feed(events)


@in_loop
async def test_a_moved_retry_keeps_its_attempts_and_its_place_among_the_errors() -> None:
    world = JobWorld()
    job = await world.enqueue(Job("f"))
    held = await world.claim()
    assert held
    await world.retry(held, 60_000)
    found = await store_of(world).find(await store_of(world).move(job, queue="other"))
    assert found
    assert found.job
    assert (found.attempt, found.job.history) == (1, (Attempt(1, "it failed", "w"),))
    rules = JobRules(world.places)
    for events in world.cluster.store.events(1, world.cluster.store.revision):
        rules.feed(events)


@in_loop
async def test_those_who_wait_get_the_result_of_the_moved_job_which_runs_first() -> None:
    world = JobWorld()
    store = store_of(world)
    _, job = await store.enqueue_many([NewJob("q", Job("f"))] * 2)
    one, many = asyncio.create_task(store.wait(job)), store.endings([job])
    batch = asyncio.ensure_future(anext(many))
    await settle()
    moved = await store.move(job, priority=9)
    held = await world.claim()
    assert held
    assert held.key.endswith(moved.item.encode())
    await world.end(held)
    assert (await one).state is State.DONE
    assert await batch == [(0, await one)]
    await many.aclose()


@pytest.mark.parametrize(
    ("options", "why"),
    [({}, "it is running"), ({"group": "g"}, "a group"), ({"limits": ("@order.a",)}, "order key")],
)
@in_loop
async def test_a_job_that_runs_or_is_part_of_other_work_stays(
    options: dict[str, Any], why: str
) -> None:
    world = JobWorld()
    job = await world.enqueue(Job("f", **options))
    if not options:
        await world.claim()
    with pytest.raises(Refused, match=why):
        await store_of(world).move(job, priority=9)


@in_loop
async def test_a_job_that_is_moved_after_its_admission_does_not_block_its_limit() -> None:
    world = JobWorld()
    await LimitStore(world.client, world.places, world.timer).set("db", Limit(concurrency=1))
    async with at_work(world, AdmissionChore):
        job = await world.enqueue(Job("f", limits=("db",)))
        await settle()
        assert len(await world.items(world.places.admitted("db"))) == 1
        await store_of(world).move(job, queue="other")
        await world.enqueue(Job("f", limits=("db",)), queue="other")
        for _ in range(2):
            await settle()
            (held,) = await world.start_all("other")
            await world.end(held)


def test_the_handle_of_a_moved_job_follows_it() -> None:
    app = App()
    double = app.job(name="double")(lambda number: 2 * number)
    with Kit(app) as kit:
        handle = double.options(delay=60).enqueue(2)
        moved = app.jobs.move(handle.id, priority=9)
        assert (handle.status().id, handle.status().state) == (moved, State.LATER)
        kit.advance(minutes=2)
        assert handle.result() == 4


@in_loop
async def test_the_old_id_serves_to_explain_and_wake_a_job_that_was_moved_twice() -> None:
    world = JobWorld()
    store = store_of(world)
    first = await world.enqueue(Job("f", due_unix_ms=FAR_MS))
    await store.move(first, queue="other")
    last = await store.move(first, priority=9)
    why = await explain_job(PipelineStore(world.client, world.places, world.timer), first)
    assert (why.id, why.state) == (str(last), "later")
    assert await store.wake(first) is State.READY
    assert (await store.counts("other"))[State.READY] == 1


def test_the_old_id_serves_to_retry_and_delete_a_dead_job() -> None:
    app, runs = App(), []

    @app.job(max_attempts=1)
    def fail() -> None:
        runs.append(1)
        raise OSError

    with Kit(app) as kit:
        handle = fail.options(delay=60).enqueue()
        moved = app.jobs.move(handle.id, priority=9)
        kit.advance(minutes=2)
        assert handle.wait().state is State.DEAD
        app.jobs.replay(handle.id)
        assert (handle.wait().state, len(runs)) == (State.DEAD, 2)
        app.jobs.delete(handle.id, only_dead=True)
        assert app.jobs.find(moved) is None


def test_the_old_handle_of_a_durable_function_signals_it_and_reads_its_state() -> None:
    app = App()

    @app.job
    def approve(flow: Flow) -> None:
        flow.set_state("answer", flow.wait("answer"))

    with Kit(app) as kit:
        handle = approve.options(delay=60).enqueue()
        app.jobs.move(handle.id, priority=9)
        handle.signal("answer", "yes")
        kit.advance(minutes=2)
        assert handle.wait_for_state("answer") == handle.get_state("answer") == "yes"


def test_the_record_of_a_move_is_that_of_the_golden_file() -> None:
    golden = (Path(__file__).parents[3] / "golden/moved-job-2.json").read_bytes().strip()
    outcome = decode_outcome(golden)
    assert outcome
    assert (outcome.state, outcome.moved_to) == (State.CANCELLED, "other:000000000000000020000")
    assert encode_outcome(outcome) == golden


def test_the_review_of_a_move_and_the_bound_queues_are_those_of_the_golden_file() -> None:
    golden = json.loads((Path(__file__).parents[3] / "golden/moves-level-3.json").read_text())
    key, functions = golden["due"].encode(), golden["functions"].encode()
    meant = (3_600_000, JobId.parse("q:500000000000000020000"), DueKind.FORGET_MOVE)
    due = read_due(Places(), KeyValue(key, b"", 1, 1, 1))
    assert ((due.unix_ms, due.job, due.kind), due_put(Places(), *meant).key) == (meant, key)
    known = KnownFunctions(functions={"f": Parameters(queues=("mail", "bulk.*"))})
    assert decode_functions(functions) == known
    assert encode_functions(known).startswith(functions.removesuffix(b"]}}"))  # newer fields follow


def test_a_job_has_one_id_and_its_checkpoint_in_every_attempt() -> None:
    app, seen = App(), list[tuple[str, str, object]]()

    @app.job
    def charge(ctx: Context) -> None:
        seen.append((ctx.id, ctx.queue, ctx.position))
        ctx.checkpoint(len(seen))
        if len(seen) < 3:
            raise Retry("no answer", after=60)

    with Kit(app) as kit:
        handle = charge.enqueue()
        for queue in ("a", "b"):
            kit.advance(seconds=59 if queue == "a" else 2)
            app.jobs.move(handle.id, queue=queue)
        kit.advance(minutes=2)
        assert seen == [(handle.id, "default", None), (handle.id, "a", 1), (handle.id, "b", 2)]


@pytest.mark.parametrize("result_ttl", [0, 60])
def test_the_first_id_lasts_as_long_as_the_job_and_no_longer(result_ttl: int) -> None:
    app = App()
    idle = app.job(name="idle", result_ttl=result_ttl)(lambda: None)
    with Kit(app) as kit:
        handle = idle.options(delay=10**6).enqueue()
        for priority in (8, 9):
            app.jobs.move(handle.id, priority=priority)
        kit.advance(hours=5)
        assert app.jobs.purge("default", State.CANCELLED) == 0
        with pytest.raises(Refused, match="was moved"):
            app.jobs.delete(handle.id)
        assert handle.cancel() is State.CANCELLED
        kit.advance(hours=4)
        assert not any(kit.counts().values())


@in_loop
async def test_a_queue_in_which_the_job_would_be_dead_is_refused() -> None:
    world, app = JobWorld(), App(bind_queues={"f": ["bulk.*"]})
    app.job(name="f", queue="q")(lambda: None)
    declared = app._find("f")
    assert declared
    known = KnownFunctions(functions={"f": declared.parameters})
    await world.client.put(last_functions_key(world.places, "shop"), encode_functions(known))
    job = await world.enqueue(Job("f"))
    with pytest.raises(Refused, match="bind_queues"):
        await store_of(world).move(job, queue="other")
    assert (await store_of(world).move(job, queue="bulk.a")).queue == "bulk.a"


@pytest.mark.parametrize("unique", [Unique(per_queue=True), Unique(scope="queue")])
def test_a_job_stays_in_the_queue_that_its_unique_key_belongs_to(unique: Unique) -> None:
    app = App()
    idle = app.job(name="idle", unique=unique, delay=60)(lambda: None)
    with Kit(app) as kit:
        handle = idle.enqueue()
        kit.run()
        with pytest.raises(Refused, match="unique key applies only to queue default"):
            app.jobs.move(handle.id, queue="other")
        assert app.jobs.move(handle.id, priority=9).priority == 9
