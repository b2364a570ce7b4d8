"""Jobs that multiply are stopped near their quota; other spawns pass."""

import pytest

from coord.client.concurrency.tasks import first_of
from coord.testing.local import LocalCluster, in_loop, settle
from coord.workers import (
    App,
    Context,
    Flow,
    Job,
    JobStore,
    Kit,
    Pipeline,
    Quota,
    QuotaStore,
    Stage,
    State,
    WhenTaken,
    listed,
)
from coord.workers.child_protocol import Spawned
from coord.workers.jobs.calls.new_job import NewJob
from coord.workers.jobs.job import encode_job
from coord.workers.jobs.operations.spawns import spawning
from coord.workers.worker.committing.runaway_guard import RunawayGuard
from tests.workers.worker.committing.test_committer import claimed

app = App()


@app.job(queue="crawl")
def tree(ctx: Context, depth: int) -> None:
    for _ in range(2 if depth else 0):
        ctx.spawn(tree.call(depth - 1))


@app.job(queue="crawl")
def fetch(ctx: Context, depth: int) -> None:
    ctx.spawn(parse.call(depth))


@app.job(queue="crawl")
def parse(ctx: Context, depth: int) -> None:
    for _ in range(2 if depth else 0):
        ctx.spawn(fetch.call(depth - 1))


@app.job(queue="crawl")
def fan_out(ctx: Context) -> None:
    for _ in range(50):
        ctx.spawn(chain.call(2))


@app.job(queue="crawl")
def chain(ctx: Context, left: int) -> None:
    if left:
        ctx.spawn(chain.call(left - 1))


@app.job(queue="a-fetch")
def download(ctx: Context, depth: int) -> None:
    ctx.spawn(extract.call(depth))


@app.job(queue="b-parse")
def extract(ctx: Context, depth: int) -> None:
    for _ in range(2 if depth else 0):
        ctx.spawn(download.call(depth - 1))


@app.job(queue="crawl")
def durable_tree(flow: Flow, depth: int) -> int:
    children = [durable_tree.enqueue(depth - 1) for _ in range(2 if depth else 0)]
    return 1 + sum(child.result() for child in children)


@app.job(queue="crawl")
def durable_chain(flow: Flow, left: int) -> None:
    if left:
        durable_chain.enqueue(left - 1).result()


@app.job(queue="crawl")
def mixed(ctx: Context, depth: int) -> None:
    for _ in range(2 if depth else 0):
        ctx.spawn(relay.call(depth - 1))


@app.job(queue="crawl")
def relay(flow: Flow, depth: int) -> None:
    mixed.enqueue(depth)


@app.job(queue="crawl")
def feeder(ctx: Context, left: int) -> None:
    if left:
        ctx.spawn(feeder.call(left - 1))
        ctx.spawn(chain.call(0), stage="index")


@pytest.mark.parametrize(
    ("quota", "function", "total"),
    [("space", tree, 511), ("queue.crawl", fetch, 1022), ("space", mixed, 1021)],
)
def test_recursion_is_paused_and_completes_with_a_larger_quota(quota, function, total):
    with Kit(app) as kit:
        app.quotas.set(quota, Quota(max_jobs=10))
        function.enqueue(8)
        kit.run()
        queue = app.jobs.view("crawl")
        assert f"has overrun quota {quota}" in queue.shut["pause"]
        assert 20 < queue.counts[State.READY] <= 64
        app.quotas.set(quota, Quota(max_jobs=200))
        app.jobs.resume("crawl")
        kit.run()
        assert kit.counts()[State.DONE] == total


def test_a_fan_out_of_chains_ends_far_above_its_quota():
    with Kit(app) as kit:
        app.quotas.set("space", Quota(max_jobs=1))
        fan_out.enqueue()
        kit.run()
        assert kit.counts()[State.DONE] == 151


@pytest.mark.parametrize("quota", ["space", "queue.other"])
def test_the_backlog_of_another_queue_does_not_stop_recursion(quota):
    with Kit(app) as kit:
        app.jobs.pause("other")
        for _ in range(50):
            chain.options(queue="other").enqueue(0)
        tree.enqueue(5)
        app.quotas.set(quota, Quota(max_jobs=20))
        kit.run()
        assert kit.counts()[State.DONE] == 63


@pytest.mark.parametrize("quota", [Quota(max_jobs=5), Quota(max_bytes=500)])
@pytest.mark.parametrize(("keys", "is_paused"), [(2, False), (40, True)])
@in_loop
async def test_duplicates_that_the_steward_has_yet_to_drop_cause_no_pause(quota, keys, is_paused):
    store = JobStore(LocalCluster().client())
    parent = await claimed(store, Job("page"))
    links = [Job("page", unique=f"key{number % keys}") for number in range(40)]
    news = [NewJob("mail", job, when_taken=WhenTaken.KEEP) for job in links]
    steps = [spawning(store.places, new, 0, is_contested=at >= keys) for at, new in enumerate(news)]
    await store.client.txn(success=steps)
    await QuotaStore(store.client).set("space", quota)
    guard = RunawayGuard(store)
    guard.add(parent, [Spawned("mail", 0, encode_job(job)) for job in links])
    await first_of(guard.run(), settle())
    assert bool((await store.view("mail")).shut) is is_paused


def test_a_quota_anywhere_in_a_cycle_stops_it():
    with Kit(app) as kit:
        app.quotas.set("queue.b-parse", Quota(max_jobs=5))
        download.enqueue(8)
        kit.run()
        assert "has overrun quota queue.b-parse" in app.jobs.view("b-parse").shut["pause"]


def test_recursion_is_still_stopped_when_the_graph_is_too_large_to_keep(monkeypatch):
    monkeypatch.setattr("coord.workers.worker.committing.runaway_guard.EDGES_MAX", 0)
    with Kit(app) as kit:
        app.quotas.set("space", Quota(max_jobs=5))
        tree.enqueue(8)
        kit.run()
        assert "pause" in app.jobs.view("crawl").shut


def test_durable_recursion_is_paused_and_then_returns_the_right_result():
    with Kit(app) as kit:
        app.quotas.set("space", Quota(max_jobs=10))
        root = durable_tree.enqueue(6)
        kit.run()
        assert "durable_tree has overrun quota space" in app.jobs.view("crawl").shut["pause"]
        app.quotas.remove("space")
        app.jobs.resume("crawl")
        assert root.result() == 127


def test_a_durable_chain_does_not_multiply():
    with Kit(app) as kit:
        app.quotas.set("space", Quota(max_jobs=1))
        durable_chain.enqueue(10)
        kit.run()
        assert kit.counts()[State.DONE] == 11


@pytest.mark.parametrize("quota", [Quota(max_jobs=10), Quota(max_bytes=1000)])
def test_recursion_that_fills_a_later_stage_is_paused(quota):
    crawl = Stage("crawl", listed(feeder.call(100)), feeds=("index",))
    with Kit(app) as kit:
        app.quotas.set("space", quota)
        app.pipelines.start(Pipeline("site", (crawl, Stage("index", after=("crawl",)))))
        kit.run()
        assert "feeder has overrun quota space" in app.jobs.view("crawl").shut["pause"]
        assert kit.counts()[State.DONE] < 30
        app.quotas.remove("space")
        app.jobs.resume("crawl")
        kit.run()
        assert kit.counts()[State.DONE] == 201
