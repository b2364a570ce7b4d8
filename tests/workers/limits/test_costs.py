"""Limits that count a cost of each job, such as tokens or memory."""

import json
from typing import Any

import pytest

from coord.testing.local import in_loop, settle
from coord.workers import (
    App,
    Context,
    Encryption,
    Job,
    JobId,
    JobStore,
    Kit,
    Limit,
    LimitStore,
    Pipeline,
    Stage,
    WhenTaken,
    listed,
)
from coord.workers.jobs.fleet.functions import (
    KnownFunctions,
    Parameters,
    encode_functions,
    last_functions_key,
)
from coord.workers.limits.chore import AdmissionChore
from simulation.jobs.harness.job_world import JobWorld, at_work


async def _world(rule: Limit, *costs: object) -> tuple[JobWorld, list[str]]:
    world = JobWorld()
    await LimitStore(world.client, world.places, world.timer).set("gpu", rule)
    jobs: list[JobId] = [await world.enqueue(Job("f", {"n": n}, limits=("gpu",))) for n in costs]
    return world, [job.item for job in jobs]


async def _end_one(world: JobWorld) -> None:
    held = await world.claim()
    assert held is not None
    await world.end(held)
    await settle(200)


@in_loop
async def test_costs_never_exceed_a_concurrency_also_under_a_new_steward() -> None:
    world, items = await _world(Limit(concurrency=10, cost="n"), 4, 4.5, 6, 1, 99, None)
    for _ in range(2):
        async with at_work(world, AdmissionChore):
            await settle(200)
            assert await world.items(world.q.ready) == items[:2]  # the cheap one does not overtake
    async with at_work(world, AdmissionChore):
        for ready in (items[1:2], items[2:4], items[3:4], items[4:5], items[5:]):
            await _end_one(world)
            assert await world.items(world.q.ready) == ready


@in_loop
async def test_costs_take_tokens_of_a_rate() -> None:
    world, items = await _world(Limit(rate=100, burst=100, cost="n"), 60, 60, 300, 10)
    async with at_work(world, AdmissionChore):
        for item, wait_ms in zip(items, (0, 200, 1_000, 2_100), strict=True):
            if wait_ms:
                await world.advance(wait_ms - 20)
                await settle(200)
                assert await world.items(world.q.ready) == []
                await world.advance(20)
            await settle(200)
            assert await world.items(world.q.ready) == [item]
            await _end_one(world)


def _declare_ask(app: App, started: list[int], default: int):
    app.declare_limit("llm", Limit(rate=100, period="1h", burst=100, cost="tokens"))

    @app.job(name="ask", limits="llm")
    def ask(number: int, tokens: int = default) -> None:
        started.append(number)

    return ask


@pytest.mark.parametrize(
    ("args", "headers", "expected"),
    [({}, {}, 2), ({}, {"tokens": "30"}, 3), ({"tokens": 20}, {"tokens": "30"}, 5)],
)
def test_a_cost_is_the_argument_or_the_header_or_the_default(args, headers, expected) -> None:
    app = App()
    started: list[int] = []
    ask = _declare_ask(app, started, default=50)
    with Kit(app) as kit:
        handles = [ask.options(headers=headers).enqueue(number, **args) for number in range(8)]
        kit.advance(seconds=10)
        assert len(started) == expected
        (status,) = app.limits.explain(handles[-1].id)
        assert 100 // status.cost == expected


def test_a_header_gives_the_cost_of_an_encrypted_argument() -> None:
    app = App(codecs=[Encryption({1: bytes(32)})])
    started: list[int] = []
    ask = _declare_ask(app, started, default=1)
    with Kit(app) as kit:
        for number in range(8):
            ask.options(headers={"tokens": "50"}).enqueue(number, tokens=50)
        kit.advance(seconds=10)
        assert len(started) == 2


def _encrypted_app(limit: str = "llm") -> tuple[App, Any, list[int]]:
    app = App(codecs=[Encryption({1: bytes(32)})])
    started: list[int] = []

    @app.job(limits=["llm", "user.{user}"])
    def ask(user: int, tokens: int = 50) -> None:
        started.append(user)

    app.declare_limit(limit, Limit(rate=100, period=600, burst=100, cost="tokens"))
    return app, ask, started


@pytest.mark.parametrize("limit", ["llm", "user.*", "queue.default"])
@pytest.mark.parametrize("args", [{"tokens": 50}, {}])
def test_a_declared_limit_counts_an_encrypted_argument_or_its_default(limit, args) -> None:
    app, ask, started = _encrypted_app(limit)
    with Kit(app) as kit:
        app.enqueue_many(ask.call(7, **args) for _ in range(8))
        kit.advance(seconds=10)
        assert len(started) == 2


def test_a_stage_counts_an_encrypted_argument() -> None:
    app, ask, started = _encrypted_app()
    with Kit(app) as kit:
        app.pipelines.start(
            Pipeline("asks", (Stage("ask", listed(*(ask.call(user, 50) for user in range(8)))),))
        )
        kit.advance(seconds=10)
        assert len(started) == 2


def test_only_the_cost_of_a_job_under_that_limit_is_readable() -> None:
    _, ask, _ = _encrypted_app()
    job = ask.call(7, 1234).new_job(0).job
    assert job.headers == {"coord-cost-tokens": "1234"}
    assert job.args["tokens"] != 1234
    rounded = ask.options(headers={"tokens": "1000"})
    assert rounded.call(7, 1234).new_job(0).job.headers == {"tokens": "1000"}
    assert not ask.options(limits=[]).call(7, 1234).new_job(0).job.headers


def test_a_spawned_job_does_not_inherit_the_cost_of_its_parent() -> None:
    app, _, _ = _encrypted_app()
    headers = []

    @app.job(limits=["llm"])
    def log_answer(ctx: Context) -> None:
        headers.append(ctx.headers)

    @app.job(limits=["llm"])
    def answer(ctx: Context, tokens: int) -> None:
        ctx.spawn(log_answer.call())

    with Kit(app) as kit:
        answer.enqueue(90)
        kit.advance(seconds=10)
    assert headers == [{}]


@pytest.mark.parametrize(
    ("edit", "cost"),
    [({"args": {"user": 7, "tokens": 90}}, "90"), ({"priority": 2}, "5"), ({"limits": []}, None)],
)
def test_the_cost_of_a_schedule_follows_an_edit(edit, cost) -> None:
    app, ask, _ = _encrypted_app()
    with Kit(app):
        app.schedule("ask", "@daily", ask.call(7, 5))
        app.schedules.edit("ask", **edit)
        assert app.schedules.get("ask").schedule.job.headers.get("coord-cost-tokens") == cost


def test_a_stated_header_takes_precedence_over_an_encrypted_argument() -> None:
    app, ask, started = _encrypted_app()
    with Kit(app) as kit:
        app.enqueue_many(ask.options(headers={"tokens": "25"}).call(7, 1) for _ in range(8))
        kit.advance(seconds=10)
        assert len(started) == 4


@pytest.mark.parametrize(("args", "fits"), [({"n": 9}, False), ({"n": 1}, True), ({"m": 9}, True)])
@in_loop
async def test_a_debounced_call_does_not_inherit_a_smaller_cost(args, fits) -> None:
    world, (other,) = await _world(Limit(concurrency=10, cost="n"), 5)
    store = JobStore(world.client, world.places, world.timer)

    async def call(**changed: int) -> str:
        job = Job("f", {"n": 2, "m": 1, **changed}, limits=("gpu",), unique="key")
        made = await store.enqueue("q", job, when_taken=WhenTaken.DEBOUNCE)
        await settle(200)
        return made.item

    async with at_work(world, AdmissionChore):
        first = await call()
        assert await world.items(world.q.ready) == [other, first]
        second = await call(**args)
        assert await world.items(world.q.ready) == ([other, first] if fits else [other])
        if not fits:
            await _end_one(world)
            assert await world.items(world.q.ready) == [second]


@in_loop
async def test_the_steward_follows_a_default_cost_that_a_release_changes() -> None:
    world, _ = await _world(Limit(concurrency=10, cost="n"))

    async def release(default: int) -> None:
        schema = json.dumps({"properties": {"n": {"default": default}}})
        known = KnownFunctions(functions={"f": Parameters(optional=("n",), schema=schema)})
        await world.client.put(last_functions_key(world.places, "shop"), encode_functions(known))

    async with at_work(world, AdmissionChore):
        for default, job_count, ready_count in ((6, 1, 1), (2, 5, 3)):
            await release(default)
            for _ in range(job_count):
                await world.enqueue(Job("f", limits=("gpu",)))
            await settle(200)
            assert len(await world.items(world.q.ready)) == ready_count


@pytest.mark.parametrize(("concurrency", "ready_count"), [(12, 3), (8, 2), (5, 1), (3, 1)])
@in_loop
async def test_a_lowered_limit_parks_ready_jobs_by_their_cost(concurrency, ready_count) -> None:
    world, items = await _world(Limit(concurrency=20, cost="n"), 4, 4, 4)
    limits = LimitStore(world.client, world.places, world.timer)
    async with at_work(world, AdmissionChore):
        await settle(200)
        assert await world.items(world.q.ready) == items
        await limits.set("gpu", Limit(concurrency=concurrency, cost="n"))
        await settle(400)
        assert await world.items(world.q.ready) == items[:ready_count]
