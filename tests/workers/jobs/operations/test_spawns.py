"""Spawned jobs obey the policies of their unique keys, and their parents run once."""

from collections.abc import Sequence
from itertools import groupby
from pathlib import Path
from typing import Any

import msgspec
import pytest

from coord.recipes.parts.interfaces import next_batch
from coord.testing.local import in_loop, settle
from coord.workers import (
    App,
    Context,
    DuplicateJob,
    Job,
    JobStore,
    Kit,
    Limit,
    Order,
    Pipeline,
    Stage,
    State,
    Unique,
    WhenTaken,
    listed,
)
from coord.workers.child_protocol import Finished, Spawned
from coord.workers.jobs.job import Attempt, Backoff, encode_job
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle.transitions import ask_to_end, retry
from coord.workers.limits.chore import AdmissionChore
from coord.workers.pipelines.job_explanation import explain_job
from coord.workers.pipelines.store import PipelineStore
from coord.workers.steward.spawns import SpawnChore
from coord.workers.worker.committing.settlement import settlement_txn
from coord.workers.worker.held_job import HeldJob, decide_next_step
from simulation.jobs.harness.faulty_client import Fault, FaultyClient
from simulation.jobs.harness.job_world import JobWorld, at_work, read_held
from simulation.jobs.job_rules import JobRules

POLICIES = ["reject", "keep", "replace", "debounce"]
GOLDEN = Path(__file__).parents[3] / "golden" / "spawn-entry-1.json"


class _Albums:
    """`upload` spawns a `reindex` for each number, all with one key."""

    def __init__(self, policy: Any, delay_ms: int = 0, **more: Any) -> None:
        self.app, self.ran, self.uploads = App(), list[int](), 0

        @self.app.job(
            queue="index", delay=delay_ms / 1000, unique=Unique(key="k", policy=policy, **more)
        )
        def reindex(n: int) -> None:
            self.ran.append(n)

        @self.app.job
        def upload(ctx: Context, numbers: list[int], stage: str = "") -> None:
            self.uploads += 1
            for n in numbers:
                ctx.spawn(reindex.call(n), stage)

        self.reindex, self.upload = reindex, upload


def _survivor(policy: str, numbers: Sequence[int]) -> list[int]:
    return [numbers[0] if policy in ("reject", "keep") else numbers[-1]]


@pytest.mark.parametrize("is_limited", [False, True])
@pytest.mark.parametrize("way", ["one job", "many jobs", "taken before"])
@pytest.mark.parametrize("policy", POLICIES)
def test_calls_with_one_key_become_one_run(policy: str, way: str, is_limited: bool) -> None:
    albums, numbers = _Albums(policy, 5_000), list(range(40))
    with Kit(albums.app) as kit:
        if is_limited:
            albums.app.limits.set("queue.index", Limit(concurrency=1))
        if way == "taken before":
            albums.reindex.enqueue(0)
        parts = [numbers] if way == "one job" else [[n] for n in numbers]
        albums.app.enqueue_many(map(albums.upload.call, parts))
        kit.advance(minutes=5)
        assert kit.counts("index")[State.LATER] == 0
    assert (albums.ran, albums.uploads) == (_survivor(policy, numbers), len(parts))


@pytest.mark.parametrize("policy", POLICIES)
def test_a_job_spawns_its_own_key(policy: Any) -> None:
    app, ran = App(), list[int]()

    @app.job(unique=Unique(key="k", policy=policy))
    def poll(ctx: Context, n: int) -> None:
        ran.append(n)
        if n < 3:
            ctx.spawn(poll.call(n + 1))

    with Kit(app) as kit:
        poll.enqueue(0)
        kit.run()
    assert ran == [0, 1, 2, 3]


@pytest.mark.parametrize("policy", POLICIES[:3])
def test_a_window_holds_the_key_after_the_run(policy: str) -> None:
    albums = _Albums(policy, window_ms=60_000)
    with Kit(albums.app) as kit:
        for n in range(3):
            albums.upload.enqueue([n])
            kit.advance(seconds=40)
    assert albums.ran == [0, 2]


def test_spawns_postpone_a_debounced_job_up_to_its_maximum_wait() -> None:
    albums = _Albums("debounce", 5_000, wait_max_ms=10_000)
    with Kit(albums.app) as kit:
        for n in range(6):
            albums.upload.enqueue([n])
            kit.advance(seconds=3)
        kit.advance(seconds=5)
    assert albums.ran == [3, 5]


@pytest.mark.parametrize("stage", ["", "b"])
@pytest.mark.parametrize("policy", POLICIES)
def test_a_stage_waits_for_the_one_job_that_remains(policy: str, stage: str) -> None:
    albums = _Albums(policy, 5_000 if policy == "debounce" or not stage else 0)
    uploads = listed(*(albums.upload.call([n, n + 1], stage) for n in (0, 2, 4)))
    stages = [Stage("a", uploads, feeds=("b",)), Stage("b", after=("a",))]
    with Kit(albums.app) as kit:
        pipeline = albums.app.pipelines.start(Pipeline("p", tuple(stages)))
        kit.run()
        assert bool(albums.ran) == bool(stage)
        assert (albums.app.pipelines.explain(pipeline).run.state.value == "done") == bool(stage)
        kit.advance(minutes=1)
        assert albums.app.pipelines.explain(pipeline).run.state.value == "done"
    assert (albums.ran, albums.uploads) == (_survivor(policy, range(6)), 3)


@pytest.mark.parametrize("policy", POLICIES)
def test_a_job_spawns_as_many_keys_as_other_jobs(policy: Any) -> None:
    app, ran = App(), list[int]()

    @app.job(delay=1, unique=Unique(policy=policy))
    def visit(n: int) -> None:
        ran.append(n)

    @app.job(group="crawl")
    def crawl(ctx: Context) -> None:
        for n in range(900):
            ctx.spawn(visit.call(n))

    with Kit(app) as kit:
        handles = [crawl.enqueue(), crawl.enqueue()]
        kit.advance(seconds=5)
        assert [handle.result() for handle in handles] == [None, None]
    assert sorted(ran) == list(range(900))


@pytest.mark.parametrize("is_limited", [False, True])
@pytest.mark.parametrize("policy", POLICIES[:3])
def test_a_pending_spawn_keeps_its_place_for_its_order_key(policy: Any, is_limited: bool) -> None:
    app, ran = App(), list[str]()

    @app.job(order=Order("o"))
    def note(text: str) -> None:
        ran.append(text)

    @app.job(order=Order("o"), unique=Unique(key="k", policy=policy))
    def poll(ctx: Context, n: int) -> None:
        ran.append(f"poll {n}")
        if n < 2:
            ctx.spawn(note.call("before"))
            ctx.spawn(poll.call(n + 1))
            ctx.spawn(poll.call(n + 1))
            ctx.spawn(note.call("after"))

    with Kit(app) as kit:
        if is_limited:
            app.limits.set("queue.default", Limit(concurrency=2))
        poll.enqueue(0)
        kit.run()
    assert ran == ["poll 0", "before", "poll 1", "after", "before", "poll 2", "after"]


def test_a_dropped_spawn_does_not_block_its_order_key() -> None:
    app, ran = App(), list[int]()

    @app.job(order=Order("o"), unique=Unique(key="{key}", policy="replace"))
    def step(key: str, n: int) -> None:
        ran.append(n)

    @app.job
    def parent(ctx: Context, n: int) -> None:
        ctx.spawn(step.call("same", n))
        ctx.spawn(step.call(str(n), n + 1))

    with Kit(app) as kit:
        step.options(delay=1).enqueue("same", -1)
        app.enqueue_many(parent.options(priority=9).call(n) for n in (0, 2, 4))
        kit.advance(seconds=5)
    assert [n for n in ran if n % 2] == [1, 3, 5]
    assert ran[-2:] == [4, 5]


def test_added_jobs_with_keys_keep_their_order_and_are_added_again() -> None:
    app, ran = App(), list[int]()

    @app.job(order=Order("o"), unique=Unique(policy="keep"))
    def step(n: int) -> None:
        ran.append(n)

    @app.job
    def parent(ctx: Context) -> None:
        for n in range(20):
            ctx.spawn(step.call(n), "b")

    stages = (
        Stage("a", listed(parent.call(), parent.call()), feeds=("b",)),
        Stage("b", after=("a",)),
    )
    with Kit(app) as kit:
        pipeline = app.pipelines.start(Pipeline("p", stages))
        kit.run()
        app.pipelines.retry(pipeline, "a", again=True)
        kit.run()
    assert ran == 2 * list(range(20))


@pytest.mark.parametrize("window", [0, 3600])
def test_rerunning_a_stage_warns_if_windows_drop_its_spawns(window, caplog, monkeypatch) -> None:
    monkeypatch.setattr("coord.workers.pipelines.repair.PAGE_KEYS", 1)
    app, ran = App(), list[int]()

    @app.job(unique=Unique(window=window))
    def page(ctx: Context, n: int) -> None:
        ran.append(n)
        if n:
            ctx.spawn(page.call(n - 1))

    @app.job(unique=Unique(window=3600))
    def unrelated(n: int) -> None: ...

    with Kit(app) as kit:
        pipeline = app.pipelines.start(Pipeline("p", (Stage("a", listed(page.call(1))),)))
        app.enqueue_many(map(unrelated.call, range(10)))
        kit.run()
        app.pipelines.retry(pipeline, "a", again=True)
        kit.run()
    assert ran == ([1, 0, 1] if window else [1, 0, 1, 0])
    assert ("stage a: spawned jobs of its last run hold unique keys" in caplog.text) is bool(window)


@pytest.mark.parametrize("policy", POLICIES)
def test_the_jobs_of_one_batch_call_spawn_one_key(policy: str) -> None:
    albums, sizes = _Albums(policy, 5_000), list[int]()

    def photo(ctx: Context, n: int) -> tuple[Context, int]:
        return ctx, n

    @albums.app.batch(photo, size=10, wait=1)
    def store(photos: list[tuple[Context, int]]) -> None:
        sizes.append(len(photos))
        for ctx, n in photos:
            ctx.spawn(albums.reindex.call(n))

    with Kit(albums.app) as kit:
        albums.app.enqueue_many(map(store.call, range(10)))
        kit.advance(minutes=1)
    assert (albums.ran, sizes) == (_survivor(policy, range(10)), [10])


class _World(JobWorld):
    def __init__(self) -> None:
        super().__init__()
        self.store = JobStore(self.client, timer=self.timer)

    async def call(self, n: int, policy: WhenTaken) -> None:
        await self.store.enqueue("q", Job("f", {"n": n}, unique="k"), 4, policy)

    async def spawn(self, n: int, policy: WhenTaken, unique: str = "k", filling: str = "") -> None:
        await self.enqueue(Job("parent", result_ttl_ms=0), "parents")
        kv = await self.claim(queue="parents")
        assert kv is not None
        job_id, _, job = read_held(self.places, kv)
        held = HeldJob(job_id, kv, job, 1)
        value = encode_job(Job("f", {"n": n}, unique=unique, key_filling=filling))
        outcome = Finished(1, 1, spawned=(Spawned("q", 4, value, policy, 0, unique),))
        evaluation = decide_next_step(held, outcome, "w", self.in_ms(0), float)
        for _ in range(2):  # as after a lost answer
            await self.client.txn(
                success=[settlement_txn(self.places, "w", held, evaluation, 0, 0)]
            )

    async def run(self) -> list[object]:
        ran = []
        await settle()
        while held := await self.claim():
            ran.append(read_held(self.places, held)[2].args["n"])
            await self.end(held)
            await settle()
        assert await self.items(self.places.spawns) == await self.items(self.q.later) == []
        return ran


@pytest.mark.parametrize("policy", [WhenTaken.REPLACE, WhenTaken.DEBOUNCE])
@in_loop
async def test_a_pending_spawn_does_not_undo_a_later_call(policy: WhenTaken) -> None:
    world = _World()
    await world.call(0, policy)
    await world.spawn(1, policy)
    await world.call(2, policy)
    async with at_work(world, SpawnChore, AdmissionChore):
        assert await world.run() == [2]


@pytest.mark.parametrize(("is_call_later", "ran"), [(False, [1]), (True, [0])])
@in_loop
async def test_a_fifth_failure_does_not_count_as_a_call(
    is_call_later: bool, ran: list[int]
) -> None:
    world = _World()
    if is_call_later:
        await world.spawn(1, WhenTaken.REPLACE)
    failing = Job("f", {"n": 0}, unique="k", attempts_max=10, backoff=Backoff(patient=True))
    await world.store.enqueue("q", failing, 4, WhenTaken.REPLACE)
    if not is_call_later:
        await world.spawn(1, WhenTaken.REPLACE)
    kv = await world.claim()
    assert kv is not None
    job_id, _, job = read_held(world.places, kv)
    txn = retry(world.places, job_id, job, "w", kv.create_revision, Attempt(5, "down"), 1)
    assert (await world.client.txn(txn.compare, txn.ops)).succeeded
    async with at_work(world, SpawnChore):
        await settle()
        await world.store.wake(job_id)
        assert await world.run() == ran


@in_loop
async def test_a_debounced_spawn_runs_after_the_run_that_it_finds() -> None:
    world = _World()
    async with at_work(world, SpawnChore, AdmissionChore):
        await world.spawn(0, WhenTaken.DEBOUNCE)
        await settle()
        running = await world.claim()
        assert running is not None
        await world.spawn(1, WhenTaken.DEBOUNCE)
        assert await world.run() == []
        await world.end(running)
        assert await world.run() == [1]


@pytest.mark.parametrize("policy", [WhenTaken.REJECT, WhenTaken.KEEP, WhenTaken.REPLACE])
@in_loop
async def test_a_job_being_cancelled_rejects_duplicates_and_delays_spawns(
    policy: WhenTaken,
) -> None:
    world = _World()
    await world.call(0, policy)
    running = await world.claim()
    assert running is not None
    # The step of pipelines, schedules and the last release.
    asking = ask_to_end(world.places, read_held(world.places, running)[0], running, "replaced")
    await world.client.txn(asking.compare, asking.ops)
    with pytest.raises(DuplicateJob):
        await world.call(1, policy)
    await world.spawn(2, policy)
    async with at_work(world, SpawnChore):
        await settle()
        assert await world.claim() is None
        await world.end(running)
    await world.client.delete(world.places.steward, prefix=True)
    async with at_work(world, SpawnChore):
        assert await world.run() == [2]


@in_loop
async def test_a_pending_spawn_is_explained_and_can_be_cancelled() -> None:
    world = _World()
    await world.call(0, WhenTaken.REPLACE)
    await world.spawn(1, WhenTaken.REPLACE)
    (entry,) = (await world.client.get(world.places.spawns, prefix=True)).kvs
    assert entry.value == GOLDEN.read_bytes().strip()
    (pending,) = [found async for found in world.store.every("q", State.LATER)]
    told = await explain_job(PipelineStore(world.client, timer=world.timer), pending.id)
    assert [reason.what for reason in told.reasons] == ["spawn"]
    await world.store.cancel(pending.id)
    async with at_work(world, SpawnChore):
        assert await world.run() == [0]


@pytest.mark.parametrize("fault", [Fault.HANG_BEFORE, Fault.HANG_AFTER])
@pytest.mark.parametrize("write", range(2, 6))  # the first one is its election
@pytest.mark.parametrize("policy", [WhenTaken.REPLACE, WhenTaken.DEBOUNCE])
@in_loop
async def test_a_steward_that_dies_neither_loses_nor_doubles_a_spawn(
    policy: WhenTaken, write: int, fault: Fault
) -> None:
    world, rules = _World(), JobRules(Places())
    for n in range(4):
        await world.spawn(n, policy)
    client = FaultyClient(world.cluster)
    client.faults[write] = fault
    async with at_work(world, SpawnChore, client=client):
        await settle()
    await world.client.delete(world.places.steward, prefix=True)
    async with at_work(world, SpawnChore, AdmissionChore):
        assert await world.run() == [3]
    last = (await world.client.put(world.places.space + b"end", b"")).revision
    async with world.client.watch(world.places.space, prefix=True, start_revision=1) as watch:
        while rules.revision < last:
            batch = await next_batch(watch)
            for _, events in groupby(batch.events, lambda event: event.kv.mod_revision):
                rules.feed(events)
    assert rules.leftovers() == []


@in_loop
async def test_a_unique_entry_stores_digest_and_revision_as_in_the_golden_file() -> None:
    golden = msgspec.json.decode(GOLDEN.with_name("key-filling-level-3.json").read_bytes())
    world = _World()
    for n in range(2):
        await world.spawn(n, WhenTaken.REPLACE, filling=golden["digest"])
    (pending,) = (await world.client.get(world.places.spawns, prefix=True)).kvs
    async with at_work(world, SpawnChore):
        await settle()
    (entry,) = (await world.client.get(world.places.uniques, prefix=True)).kvs
    assert entry.value.decode() == golden["entry at level 3"] % pending.create_revision
