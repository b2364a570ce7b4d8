"""Work that the cluster has accepted ends, even under a quota of one job."""

from collections.abc import Iterator
from datetime import timedelta

import pytest

from coord.workers import (
    App,
    Context,
    Flow,
    Kit,
    Pipeline,
    Quota,
    QuotaExceeded,
    Stage,
    State,
    Stuck,
    Unique,
    listed,
)

app = App()


@app.job
def double(number: int) -> int:
    return 2 * number


@app.job
def spawner(ctx: Context) -> None:
    ctx.spawn(double.call(1))
    for _ in range(2):
        ctx.spawn(double.options(unique=Unique(policy="keep")).call(2))


@app.job
def parent(flow: Flow) -> int:
    return sum(each.result() for each in app.enqueue_many(map(double.call, range(4))))


@app.job(unique=Unique())
def listener(flow: Flow, user: str) -> None:
    flow.sleep(timedelta(days=1))


@pytest.fixture
def kit() -> Iterator[Kit]:
    with Kit(app) as made:
        app.quotas.set("space", Quota(max_jobs=1))
        yield made


def test_spawns_are_enqueued(kit: Kit) -> None:
    spawner.enqueue()
    kit.run()
    assert kit.counts()[State.DONE] == 3


def test_a_durable_function_gets_its_children(kit: Kit) -> None:
    assert parent.enqueue().result() == 12


def test_a_schedule_fires(kit: Kit) -> None:
    double.options(delay=timedelta(days=1)).enqueue(0)
    app.schedule("often", timedelta(minutes=1), double.call(1))
    kit.advance(minutes=3)
    assert kit.counts()[State.DONE] == 3


def test_a_started_pipeline_ends_and_a_new_one_is_refused(kit: Kit) -> None:
    pipeline = Pipeline("wide", (Stage("all", listed(*map(double.call, range(5)))),))
    started = app.pipelines.start(pipeline, once="today")
    kit.run()
    assert kit.counts()[State.DONE] == 5
    double.enqueue(0)
    assert app.pipelines.start(pipeline, once="today") == started
    with pytest.raises(QuotaExceeded):
        app.pipelines.start(pipeline)


def test_a_signal_is_delivered_and_a_start_is_refused(kit: Kit) -> None:
    first = app.signal_or_start(listener.call("ann"), "go")
    assert app.signal_or_start(listener.call("ann"), "go").id == first.id
    with pytest.raises(QuotaExceeded):
        app.signal_or_start(listener.call("bob"), "go")


def test_the_option_makes_a_producer_wait(kit: Kit) -> None:
    double.enqueue(0)
    with pytest.raises(Stuck):
        double.options(quota_wait=timedelta(minutes=1)).enqueue(1)
