"""Jobs that multiply are stopped near their quota; other spawns pass."""

import pytest

from coord.workers import App, Context, Kit, Quota, State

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


@pytest.mark.parametrize("quota", ["space", "queue.crawl"])
@pytest.mark.parametrize(("function", "total"), [(tree, 511), (fetch, 1022)])
def test_recursion_is_paused_and_goes_on_whole_with_more_room(quota, function, total):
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


def test_the_quota_of_another_queue_does_not_stop_recursion():
    with Kit(app) as kit:
        app.jobs.pause("other")
        for _ in range(5):
            chain.options(queue="other").enqueue(0)
        app.quotas.set("queue.other", Quota(max_jobs=1))
        tree.enqueue(5)
        kit.run()
        assert kit.counts()[State.DONE] == 63
