"""Unique keys in the test kit: a job stands for no call that it will not carry out."""

from dataclasses import dataclass
from datetime import UTC, datetime, timedelta, timezone

import pytest
from msgspec.structs import replace

from coord.workers import (
    App,
    BadArguments,
    Context,
    DuplicateJob,
    Encryption,
    Flow,
    JobFailed,
    Kit,
    State,
    Unique,
)

POLICIES = ["reject", "keep", "replace", "debounce"]


@pytest.fixture(params=["plain", "encrypted"])
def app(request):
    return App(codecs=[Encryption({1: bytes(range(32))})] if request.param == "encrypted" else [])


@pytest.mark.parametrize("policy", ["reject", "keep", "replace"])
def test_calls_during_the_undo_of_a_cancelled_function_are_refused_or_wait(policy):
    app, seen = App(), []

    @app.job(unique=Unique(key="one", policy=policy))
    def trip(flow: Flow, n: int) -> None:
        seen.append(n)
        try:
            flow.sleep(timedelta(hours=1))
        finally:
            flow.sleep(timedelta(seconds=5))

    @app.job
    def parent(ctx: Context) -> None:
        ctx.spawn(trip.call(3))

    with Kit(app) as kit:
        first = trip.enqueue(1)
        kit.run()
        first.cancel()
        kit.run()
        with pytest.raises(DuplicateJob):
            trip.enqueue(2)
        parent.enqueue()
        kit.run()
        assert (first.status().state, set(seen)) == (State.LATER, {1})
        kit.advance(timedelta(seconds=10))
        kit.run()
        assert (first.status().state, set(seen)) == (State.CANCELLED, {1, 3})


@pytest.mark.parametrize("policy", POLICIES)
def test_other_values_that_give_the_same_key_are_refused(app, policy):
    @app.job(unique=Unique(key="{a}-{b}", policy=policy))
    def pair(a: str, b: str) -> list[str]:
        return [a, b]

    with Kit(app) as kit:
        first = pair.enqueue("a-b", "c")
        with pytest.raises(BadArguments, match=f"same unique key as job {first.id}"):
            pair.enqueue("a", "b-c")
        with pytest.raises(BadArguments, match="same unique key"):
            app.enqueue_many([pair.call("x", "y"), pair.call("a", "b-c")])
        assert pair.find(a="a", b="b-c") is None
        assert getattr(pair.find(a="a-b", b="c"), "id", None) == first.id
        kit.run()
        assert first.result() == ["a-b", "c"]


@dataclass
class Route:
    start: str
    end: str


@pytest.mark.parametrize("window", [0, 60])
def test_only_the_fields_of_the_template_tell_calls_apart(app, window):
    @app.job(unique=Unique(key="{route[start]}{route[end]}{day:.7}", policy="keep", window=window))
    def plan(route: Route, day: str, note: str = "") -> None: ...

    with Kit(app) as kit:
        first = plan.enqueue(Route("1", "23"), "2031-01-01")
        if window:
            kit.run()
        assert plan.enqueue(Route("1", "23"), "2031-01-02", "again").id == first.id
        with pytest.raises(BadArguments, match="same unique key"):
            plan.enqueue(Route("12", "3"), "2031-01-01")


@pytest.mark.parametrize("policy", POLICIES)
@pytest.mark.parametrize("is_one_parent", [True, False])
def test_a_spawn_of_other_values_with_the_same_key_is_dead_and_can_be_replayed(
    app, policy, is_one_parent
):
    seen = []

    @app.job(queue="pairs", delay=5, unique=Unique(key="{a}-{b}", policy=policy))
    def pair(a: str, b: str) -> None:
        seen.append((a, b))

    @app.job
    def parent(ctx: Context) -> None:
        if is_one_parent:
            ctx.spawn(pair.call("a-b", "c"))
        ctx.spawn(pair.call("a", "b-c"))

    with Kit(app) as kit:
        if not is_one_parent:
            pair.enqueue("a-b", "c")
        parent.enqueue()
        kit.run()
        (dead,) = app.jobs.list("pairs", State.DEAD).jobs
        assert "same unique key" in app.handle(dead.id).wait().cause
        app.jobs.replay(dead.id)
        kit.advance(timedelta(seconds=5))
        kit.run()
    assert sorted(seen) == [("a", "b-c"), ("a-b", "c")]


def test_a_durable_function_gets_neither_the_child_nor_the_signal_of_other_values(app):
    @app.job(unique=Unique(key="{a}-{b}", policy="keep"))
    def pair(flow: Flow, a: str, b: str) -> None:
        flow.sleep(timedelta(hours=1))

    @app.job(max_attempts=1)
    def parent(flow: Flow) -> None:
        pair.enqueue("a", "b-c")

    with Kit(app) as kit:
        pair.enqueue("a-b", "c")
        with pytest.raises(BadArguments, match="same unique key"):
            app.signal_or_start(pair.call("a", "b-c"), "go")
        app.signal_or_start(pair.call("a-b", "c"), "go", idempotency_key="1")
        with pytest.raises(BadArguments, match="same unique key"):
            app.signal_or_start(pair.call("a", "b-c"), "go", idempotency_key="1")
        handle = parent.enqueue()
        kit.run()
        with pytest.raises(JobFailed, match="same unique key"):
            handle.result()


def test_the_key_of_all_arguments_compares_them_as_they_were_passed():
    app, noon = App(), datetime(2031, 1, 1, 12, tzinfo=UTC)

    @app.job(unique=Unique(policy="keep"))
    def bill(amount: float, at: datetime, copies: int = 1) -> None: ...

    with Kit(app):
        first = bill.enqueue(2, noon)
        assert bill.enqueue(at=noon, amount=2).id == bill.enqueue(2, noon, 1).id == first.id
        others = [
            bill.enqueue(2.0, noon),
            bill.enqueue(2, noon.astimezone(timezone(timedelta(hours=1)))),
            bill.enqueue(2, noon, 2),
        ]
        assert len({each.id for each in (first, *others)}) == 4


@pytest.mark.parametrize("way", ["enqueued", "moved", "spawned"])
def test_a_window_tells_values_apart_after_its_job_is_gone(app, way):
    @app.job(delay=5, result_ttl=0, unique=Unique(key="{a}{n:d}", policy="keep", window=600))
    def pair(a: str, n: int) -> None: ...

    @app.job
    def parent(ctx: Context) -> None:
        ctx.spawn(pair.call("x1", 2))

    with Kit(app) as kit:
        first = parent.enqueue() if way == "spawned" else pair.enqueue("x1", 2)
        if way == "moved":
            app.jobs.move(first.id, priority=9)
        kit.advance(timedelta(seconds=60))
        pair.enqueue("x1", 2)
        with pytest.raises(BadArguments, match="same unique key"):
            pair.enqueue("x", 12)


def test_different_templates_share_a_key(app):
    @app.job(unique=Unique(key="{a}-{b}", policy="keep", scope="space"))
    def pair(a: str, b: str) -> None: ...

    @app.job(unique=Unique(key="{x}-{y}", policy="keep", scope="space"))
    def other(x: str, y: str) -> None: ...

    with Kit(app):
        assert pair.enqueue("a-b", "c").id == other.enqueue("a", "b-c").id


def test_a_holder_of_an_older_release_is_compared_by_its_arguments():
    app = App()

    @app.job(unique=Unique(key="{a}-{b}", policy="keep"))
    def pair(a: str, b: str) -> None: ...

    with Kit(app) as kit:
        job = pair.call("a-b", "c").new_job(kit.now_unix_ms).job
        first = app.jobs.enqueue("default", replace(job, key_filling=""))
        assert pair.enqueue("a-b", "c").id == first
        with pytest.raises(BadArguments, match="same unique key"):
            pair.enqueue("a", "b-c")
