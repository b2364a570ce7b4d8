"""Pipelines together with debounced jobs, order keys, and conditions on each other."""

import pytest

from coord.errors import Misuse, Refused
from coord.workers import (
    App,
    Context,
    Flow,
    Kit,
    NoRetry,
    Order,
    Pipeline,
    PipelineDone,
    Stage,
    State,
    Unique,
    listed,
)


def _shop():
    app, ran = App(), []

    @app.job(delay=5, unique=Unique(key="all", policy="debounce"))
    def reindex() -> None:
        ran.append("reindex")

    @app.job
    def upload(ctx: Context) -> None:
        ctx.spawn(reindex.call())

    @app.job
    def say(word: str) -> None:
        if word == "fail":
            raise NoRetry(word)
        ran.append(word)

    stages = (
        Stage("upload", listed(upload.call())),
        Stage("publish", listed(say.call("publish")), after=("upload",)),
    )
    return app, ran, reindex, say, Pipeline("p", stages)


def test_a_cancelled_pipeline_does_not_take_a_debounced_call_of_somebody_else_along():
    app, ran, reindex, _, pipeline = _shop()
    with Kit(app) as kit:
        reindex.enqueue()
        started = app.pipelines.start(pipeline)
        kit.run()
        app.pipelines.cancel(started)
        kit.advance(minutes=1)
        assert ran == ["reindex"]


@pytest.mark.parametrize("pause_ms", [0, 1_000])
def test_each_stage_waits_for_the_debounced_job_that_it_has_spawned(pause_ms):
    app, ran, reindex, _, pipeline = _shop()
    with Kit(app) as kit:
        for _ in range(3):
            app.pipelines.start(pipeline)
            if pause_ms:
                kit.advance(ms=pause_ms)
        reindex.enqueue()
        kit.advance(seconds=1)
        assert ran == []
        kit.advance(minutes=1)
        assert (ran[0], ran.count("publish")) == ("reindex", 3)


@pytest.mark.parametrize("keep_ms", [1_000, 3_600_000])
def test_an_older_run_does_not_stand_in_for_a_deleted_one(keep_ms):
    app, ran, _, say, _ = _shop()

    def etl(word, keep_ms=86_400_000):
        return app.pipelines.start(
            Pipeline("etl", (Stage("s", listed(say.call(word))),), keep_ms=keep_ms)
        )

    report = Stage("s", listed(say.call("report")), gate=PipelineDone("etl"))
    with Kit(app) as kit:
        etl("first")
        failed = etl("fail", keep_ms)
        kit.run()
        app.pipelines.start(Pipeline("report", (report,)))
        kit.advance(minutes=1)
        if keep_ms > 60_000:
            app.pipelines.remove(failed)
        kit.advance(minutes=1)
        assert ran == ["first"]
        (stored,) = kit.client.get("coord/pipeline/deleted/etl").kvs  # a stored format
        assert stored.value == failed.encode()
        etl("next")
        kit.run()
        assert ran == ["first", "next", "report"]
        kit.advance(days=8)
        assert not kit.client.get(app.places.pipelines, prefix=True).kvs


def test_stages_that_would_wait_behind_their_own_dead_job_are_refused():
    app, _, _, say, _ = _shop()
    blocking = listed(say.options(order="account.{word}").call("fail"))
    tidy = Stage("tidy", blocking, after=("s",), when="always")
    skipping = listed(say.options(order=Order("account.{word}", "skip")).call("fail"))
    with Kit(app):
        for stages in (
            (Stage("s", blocking, on_failure="continue"),),
            (Stage("s", blocking, on_failure="retry", retries=1),),
            (Stage("s", blocking), tidy),
        ):
            with pytest.raises(Misuse, match="order key"):
                app.pipelines.start(Pipeline("p", stages))
        app.pipelines.start(Pipeline("p", (Stage("s", skipping, on_failure="continue"), tidy)))


def test_a_stage_names_the_dead_job_that_it_waits_behind():
    app, _, _, say, _ = _shop()
    ordered = say.options(order="a")
    with Kit(app) as kit:
        dead = ordered.enqueue("fail")
        started = app.pipelines.start(Pipeline("p", (Stage("s", listed(ordered.call("x"))),)))
        kit.run()
        told = "\n".join(app.pipelines.explain(started).lines())
        assert f"order key a wait behind the dead job {dead.id}" in told


class _Orders:
    """A stage that spawns a durable function with a business key, which fails until `is_up`."""

    def __init__(self, spawns: int = 1) -> None:
        self.app, self.is_up = App(), False

        def charge() -> None:
            if not self.is_up:
                raise NoRetry("down")

        @self.app.job(unique=Unique(key="{order}", policy="keep"))
        def fulfil(flow: Flow, order: int) -> None:
            flow.step(charge)
            flow.wait("packed")

        @self.app.job
        def take(ctx: Context, attempt: int) -> None:
            if ctx.attempt < attempt:
                raise ConnectionError
            ctx.spawn(fulfil.call(7))

        calls = (take.call(each + 1) for each in range(spawns))
        self.fulfil = fulfil
        self.pipeline = Pipeline("p", (Stage("take", listed(*calls)),), fail_fast=False)


@pytest.mark.parametrize("by_job", [False, True])
def test_a_retried_durable_job_of_a_stage_takes_its_key_back(by_job):
    orders = _Orders()
    with Kit(orders.app) as kit:
        started = orders.app.pipelines.start(orders.pipeline)
        kit.run()
        dead, orders.is_up = orders.fulfil.find(order=7), True
        assert dead is not None
        orders.app.jobs.replay(dead.id) if by_job else orders.app.pipelines.retry(started)
        kit.run()
        assert orders.fulfil.enqueue(7).id == dead.id


def test_a_job_of_a_stage_stays_dead_while_another_job_has_its_key():
    orders = _Orders()
    with Kit(orders.app) as kit:
        started = orders.app.pipelines.start(orders.pipeline)
        kit.run()
        dead, orders.is_up = orders.fulfil.find(order=7), True
        assert dead is not None
        other = orders.fulfil.enqueue(7)
        with pytest.raises(Refused, match=f"taken by job {other.id}"):
            orders.app.jobs.replay(dead.id)
        orders.app.pipelines.retry(started)
        kit.run()
        assert dead.status().state.value == "dead"
        assert f"taken by job {other.id}" in str(orders.app.pipelines.status(started))
        other.signal("packed")
        kit.run()
        orders.app.pipelines.retry(started)
        kit.run()
        assert orders.fulfil.enqueue(7).id == dead.id


def test_two_dead_jobs_of_a_stage_do_not_both_get_one_key():
    orders = _Orders(spawns=2)
    with Kit(orders.app) as kit:
        started = orders.app.pipelines.start(orders.pipeline)
        kit.advance(seconds=2)
        orders.is_up = True
        orders.app.pipelines.retry(started)
        kit.run()
        assert len(kit.jobs("default", State.DEAD)) == 2
        assert "have the same unique key" in str(orders.app.pipelines.status(started))
