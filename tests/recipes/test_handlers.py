"""Handlers of every kind run in order, or are refused where they are given."""

import asyncio
from typing import Any

import pytest

from coord.errors import Misuse
from coord.recipes import Config, Latch, Live, Monitor
from coord.recipes.parts import handlers
from coord.testing.local import LocalCluster, in_loop, settle

pytestmark = pytest.mark.timeout(60)


@in_loop
async def test_the_calls_of_a_coroutine_function_keep_their_order_and_hold_up_no_other() -> None:
    client, let = LocalCluster().client(), asyncio.Event()
    slow, quick, reported = list[Any](), list[int](), list[Any]()
    asyncio.get_running_loop().set_exception_handler(lambda _, context: reported.append(context))

    async def slowly(value: int) -> None:
        slow.append(value)
        await let.wait()
        slow.append("done")
        raise LookupError

    async def quickly(value: int) -> None:
        quick.append(value)

    async with Config(client, "c/") as config:
        rate = config.setting("rate", int, 0)
        rate.on_change(slowly)
        rate.on_change(lambda value: quickly(value))
        for value in (1, 2):
            await config.set("rate", value)
        await settle()
        assert (slow, quick, rate.value) == ([1], [1, 2], 2)
        let.set()
    assert slow == [1, "done", 2, "done"]
    assert [type(context["exception"]) for context in reported] == [LookupError] * 2


@in_loop
async def test_a_view_waits_for_handlers_that_are_far_behind_and_says_so(monkeypatch) -> None:
    monkeypatch.setattr(handlers, "BACKLOG_MAX", 2)
    client, let = LocalCluster().client(), asyncio.Event()
    async with Live(client, "c/", lambda _: let.wait()) as live:
        for number in range(5):
            await client.put(f"c/{number}")
        await settle()
        assert (len(live.keys), str(live.error)) == (2, "its handlers are too far behind")
        let.set()
        await live.until(lambda: len(live.keys) == 5 and live.error is None)


@in_loop
async def test_a_handler_that_does_not_end_is_cancelled_with_its_view(monkeypatch) -> None:
    monkeypatch.setattr(handlers, "CLOSE_S", 0.001)
    client = LocalCluster().client()
    async with Monitor(client, "c/") as monitor:
        monitor.on(lambda _: asyncio.Event().wait())
        await client.put("c/a")
        await client.put("c/b")
        await settle()
    assert len(asyncio.all_tasks()) == 1


@in_loop
async def test_the_work_of_a_leader_is_cancelled_before_its_end_is_reported() -> None:
    client, said = LocalCluster().client(), list[str]()

    async def lead(_: object) -> None:
        try:
            await asyncio.Event().wait()
        finally:
            await settle(5)
            said.append("cancelled")

    async def ended() -> None:
        await settle(5)
        said.append("ended")

    async with Latch(client, "o/", on_leading=lead, on_ended=ended) as latch:
        await latch.wait()
        await settle()
        await client.delete("o/", prefix=True)
        await settle(200)
        assert said == ["cancelled", "ended"]
    assert said == ["cancelled", "ended"] * 2


@in_loop
async def test_a_task_that_a_handler_returns_stays_the_programs() -> None:
    tasks: list[asyncio.Task[Any]] = []

    def start(_: object) -> asyncio.Task[Any]:
        tasks.append(asyncio.create_task(asyncio.Event().wait()))
        return tasks[0]

    async with Latch(LocalCluster().client(), "o/", on_leading=start) as latch:
        await latch.wait()
    await settle()
    assert not tasks[0].done()


@in_loop
async def test_the_error_of_a_coroutine_ends_a_latch_that_stops_on_errors() -> None:
    async def fail(_: object) -> None:
        await settle(5)
        raise LookupError

    latch = Latch(LocalCluster().client(), "o/", on_leading=fail, stop_on_error=True)
    with pytest.raises(LookupError):  # noqa: PT012 - at the end of the block
        async with latch:
            await settle(200)
            assert "LookupError" in str(latch.error)


@in_loop
async def test_a_handler_that_would_never_run_is_rejected() -> None:
    def generator(*_: object) -> Any:
        yield

    client = LocalCluster().client()
    config = Config(client, "c/")
    for bad in list[Any]((generator, "text")):
        for give in (
            config.setting("rate", int, 0).on_change,
            lambda handler: config.on_change("rate", handler),
            Monitor(client, "c/").on,
            lambda handler: Live(client, "c/", handler),
            lambda handler: Latch(client, "c/", on_ended=handler),
        ):
            with pytest.raises(Misuse):
                give(bad)
    with pytest.raises(Misuse, match="async def"):
        await config.until(settle)  # type: ignore[arg-type]
