"""State and streams: clients see each value once and in order, without polling."""

import asyncio
from dataclasses import dataclass
from typing import Any

import pytest

from coord.errors import Misuse, Refused
from coord.testing.local import in_loop, settle
from coord.workers import App, AsyncFlow, AsyncKit, JobFailed, Kit, NoRetry, UnknownJob
from coord.workers.flows.replay import publisher
from coord.workers.jobs.queries import waits
from tests.workers.flows.both import Shop, do, repeat
from tests.workers.flows.test_steps import keys


@dataclass
class Eta:
    minutes: int


def test_state_can_be_awaited_and_is_kept_with_the_result(shop: Shop, kit: Kit) -> None:
    async def order(flow: Any) -> None:
        flow.set_state("stage", "new")
        flow.set_state("stage", "cooking")
        flow.set_state("eta", Eta(20))
        await do(flow.wait("cooked"))
        flow.set_state("stage", "delivered")

    handle = shop.durable(order).enqueue()
    assert handle.get_state("stage", default="queued") == "queued"
    assert handle.wait_for_state("eta", Eta) == Eta(20)
    assert handle.get_state("stage") == "cooking"
    handle.signal("cooked")
    assert handle.wait_for_state("stage", until="delivered") == "delivered"
    with pytest.raises(Refused, match="is done, and its state 'stage' is 'delivered'"):
        handle.wait_for_state("stage", until=lambda stage: stage == "eaten")
    with pytest.raises(Misuse, match="Expected `int`"):
        handle.get_state("stage", int)
    assert keys(kit) == []
    with pytest.raises(UnknownJob):
        handle.get_state("stage")


def test_a_replay_does_not_set_an_old_state_again(shop: Shop, kit: Kit) -> None:
    async def one_month(flow: Any, month: int) -> int:
        if month == 1:
            flow.set_state("plan", "paid")
        await do(flow.sleep(hours=1))
        return month + 1

    async def subscription(flow: Any) -> None:
        flow.set_state("plan", "trial")
        await repeat(flow, one_month, 0)

    handle = shop.durable(subscription).enqueue()
    kit.advance(hours=4)
    (stored,) = kit.client.get(f"coord/flow/{handle.id}/state/plan").kvs
    assert (handle.get_state("plan"), stored.version) == ("paid", 2)


def test_a_stream_has_no_gaps_and_shows_where_a_step_is_repeated(shop: Shop, kit: Kit) -> None:
    def answer(flow: Any, text: str) -> None:
        for token in text:
            flow.emit(token)
            if not shop.effects:
                raise ConnectionError(shop.note("once"))
        flow.emit(Eta(len(text)), stream="usage")

    async def agent(flow: Any) -> None:
        await do(flow.step(answer, flow, "ab"))
        await do(flow.sleep(1))
        await do(flow.step(answer, flow, "c" * 1_100))
        await do(flow.step(flow.emit, "!"))

    handle = shop.durable(agent).enqueue()
    kit.advance(seconds=2)
    items = list(handle.stream())
    assert "".join(item.value for item in items) == "aab" + "c" * 1_100 + "!"
    assert [item.offset for item in items] == list(range(1_104))
    assert [item.index for item in items[:4]] == [0, 0, 1, 0]
    assert items[0].step == items[1].step != items[3].step
    assert [item.value for item in handle.stream("usage", Eta, offset=1)] == [Eta(1_100)]
    assert next(handle.stream(offset=2)).value == "b"
    assert keys(kit) == []


@in_loop
async def test_a_reader_gets_items_during_the_step_also_if_its_watch_is_cut(monkeypatch) -> None:
    # A waiter reads a new job once after this real time, which would look like polling.
    monkeypatch.setattr(waits, "SOON_S", 0)
    app, seen, read = App(), list[int](), asyncio.Event()

    async def talk(flow: AsyncFlow, first: int) -> None:
        for number in range(first, first + 3):
            read.clear()
            flow.emit(number)
            await read.wait()

    @app.job
    async def agent(flow: AsyncFlow) -> None:
        await flow.step(talk, flow, 0)
        await flow.wait("more")
        await flow.step(talk, flow, 3)
        raise NoRetry("out of credit")

    async def follow() -> None:
        async for item in handle.stream():
            seen.append(item.value)
            read.set()

    async with AsyncKit(app) as kit:
        handle = await agent.enqueue_async()
        reader = asyncio.create_task(follow())
        await kit.run()
        requests = kit._world.client.asked
        await settle()
        assert (seen, kit._world.client.asked) == ([0, 1, 2], requests)
        kit._world.cluster.cut_watches()
        kit._world.cluster.fail_cut_watches()
        await handle.signal("more")
        await kit.run()
        with pytest.raises(JobFailed, match="out of credit"):
            await reader
    assert seen == list(range(6))


def test_a_full_stream_fails_its_step(shop: Shop, kit: Kit, monkeypatch: Any) -> None:
    monkeypatch.setattr(publisher, "STREAMS_BYTES_MAX", 1_000)

    async def agent(flow: Any) -> None:
        for _ in range(2):
            await do(flow.step(flow.emit, "x" * 500))
            await do(flow.sleep(1))

    handle = shop.durable(agent).enqueue()
    kit.advance(seconds=1)
    assert "the streams of this job are full" in handle.wait().cause


def test_wrong_calls_say_what_is_right(shop: Shop, kit: Kit) -> None:
    ordered = shop.app.job(name="ordered", order="a")(lambda: None)

    async def wrong(flow: Any) -> None:
        calls: dict[str, Any] = {
            "inside a step": lambda: flow.emit(1),
            "the maximum is 262144": lambda: flow.set_state("big", "x" * 300_000),
            "letters, digits": lambda: flow.set_state("a/b", 1),
            "1 to 100 choices": flow.first,
            "a timedelta or a datetime": lambda: flow.first(late=5),
            "concurrency": lambda: flow.fan_out([], concurrency=0),
            "without an order key": lambda: flow.fan_out([ordered.call()], concurrency=1),
            "in a step": ordered.find,
        }
        for advice, call in calls.items():
            with pytest.raises(Misuse, match=advice):
                await do(call())

    assert shop.durable(wrong).enqueue().result() is None
