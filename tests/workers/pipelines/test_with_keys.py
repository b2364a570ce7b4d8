"""Pipelines together with debounced jobs, order keys, and conditions on each other."""

import pytest

from coord.errors import Misuse
from coord.workers import (
    App,
    Context,
    Kit,
    NoRetry,
    Order,
    Pipeline,
    PipelineDone,
    Stage,
    Unique,
    listed,
)


def _shop():
    app, ran = App(), []

    @app.job(delay_ms=5_000, unique=Unique(key="all", policy="debounce"))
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
