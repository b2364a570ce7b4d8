"""Tasks of an async durable function keep their names and their order at each replay."""

import asyncio
import gc
from typing import Any

import pytest

from coord.workers import App, AsyncFlow, Cancelled, Kit, NoRetry, NotDeterministic, State
from tests.workers.flows.both import SECOND
from tests.workers.flows.releases import Releases


def test_the_function_is_left_only_when_all_tasks_wait() -> None:
    app, effects = App(), list[str]()

    async def note(what: str) -> str:
        effects.append(what)
        return what

    async def chain(flow: AsyncFlow, name: str, seconds: int) -> str:
        await asyncio.to_thread(int)  # something that is no call of the flow
        await flow.step(note, f"{name} begins")
        await flow.sleep(seconds=seconds)
        return await flow.step(note, f"{name} ends")

    @app.job
    async def both(flow: AsyncFlow) -> list[str]:
        async with asyncio.TaskGroup() as group:
            slow = group.create_task(chain(flow, "slow", 2))
            fast = group.create_task(asyncio.wait_for(chain(flow, "fast", 1), 60))
        return [slow.result(), fast.result()]

    with Kit(app) as kit:
        handle = both.enqueue()
        kit.run()
        assert sorted(effects) == ["fast begins", "slow begins"]
        assert sorted(app.flows.view(handle.id).records) == [
            "0/chain#1/@sleep#1", "0/chain#1/note#1",
            "0/wait_for#1/@sleep#1", "0/wait_for#1/@timeout#1", "0/wait_for#1/note#1",
        ]  # fmt: skip
        kit.advance(seconds=2)
        assert handle.result() == ["slow ends", "fast ends"]
        assert effects[2:] == ["fast ends", "slow ends"]


def test_a_race_has_the_same_winner_after_the_loser_could_have_won_too() -> None:
    app, winners = App(), set[str]()

    @app.job
    async def race(flow: AsyncFlow) -> None:
        tasks = {
            asyncio.create_task(flow.sleep(hours=1)): "time",
            asyncio.create_task(flow.wait("go")): "signal",
        }
        done, pending = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        winners.update(tasks[task] for task in done)
        await flow.sleep(hours=2)
        await asyncio.gather(*pending)
        await flow.sleep(hours=1)

    with Kit(app) as kit:
        handle = race.enqueue()
        kit.run()
        handle.signal("go")
        kit.advance(hours=3)
        assert (handle.result(), winners) == (None, {"signal"})


def test_a_call_that_timed_out_is_not_run_by_the_replay() -> None:
    app, effects = App(), list[str]()

    async def hang() -> None:
        effects.append("hang")
        await asyncio.Event().wait()

    @app.job
    async def impatient(flow: AsyncFlow) -> str:
        try:
            async with asyncio.timeout(None) as limit:
                expire = limit.reschedule
                if effects:  # the replay
                    asyncio.get_running_loop().call_soon(expire, 0)
                await flow.step(begin_and_hang, expire)
        except TimeoutError:
            await flow.sleep(seconds=1)
            return "gave up"
        return "answered"

    async def begin_and_hang(expire: Any) -> None:
        expire(0)
        await hang()

    with Kit(app) as kit:
        handle = impatient.enqueue()
        kit.advance(seconds=1)
        assert (handle.result(), effects) == ("gave up", ["hang"])


def test_a_coroutine_is_cancelled_at_the_limit_of_its_step() -> None:
    app = App()

    async def hang() -> None:
        await asyncio.Event().wait()

    @app.job(backoff=SECOND)
    async def limited(flow: AsyncFlow) -> None:
        await flow.options(hard_limit=0.001, max_attempts=2).step(hang)

    with Kit(app) as kit:
        handle = limited.enqueue()
        kit.advance(seconds=1)
        assert "2 attempts: TimeoutError: hard limit of 1 ms exceeded" in handle.wait().cause


def test_tasks_that_are_mixed_up_suspend_the_job() -> None:
    app, names = App(), ["a", "b"]

    async def chain(flow: AsyncFlow, name: str) -> None:
        await flow.step(str.upper, name)

    @app.job
    async def mixed(flow: AsyncFlow) -> None:
        await asyncio.gather(*(chain(flow, name) for name in names))
        await flow.sleep(seconds=1)

    with Kit(app) as kit:
        handle = mixed.enqueue()
        kit.run()
        names.reverse()
        with pytest.raises(NotDeterministic, match=r"different arguments .* see chain#1/upper#1"):
            kit.advance(seconds=1)
        assert handle.status().state is State.LATER


def test_a_step_that_outlives_the_failure_of_another_is_undone() -> None:
    app, effects, failed = App(), list[str](), asyncio.Event()

    async def refuse() -> None:
        raise NoRetry

    async def book() -> None:
        await failed.wait()
        effects.append("booked")

    async def booking(flow: AsyncFlow) -> None:
        await flow.step(book)
        flow.undo(effects.append, "undone")
        await flow.step(effects.append, "went on")

    @app.job
    async def trip(flow: AsyncFlow) -> None:
        try:
            await asyncio.gather(booking(flow), flow.step(refuse))
        finally:
            failed.set()

    with Kit(app):
        assert trip.enqueue().wait().state is State.DEAD
        assert effects == ["booked", "undone"]


def test_two_waits_of_one_name_get_a_signal_each_and_are_cancelled_together() -> None:
    app, seen = App(), list[Any]()

    @app.job
    async def listen(flow: AsyncFlow) -> None:
        waits = [asyncio.create_task(flow.wait("word", int)) for _ in range(4)]
        try:
            await asyncio.gather(*waits, return_exceptions=True)
        except Cancelled:
            seen[:] = [each.exception() or each.result() for each in waits]

    with Kit(app) as kit:
        handle = listen.enqueue()
        handle.signal("word", 1)
        handle.signal("word", 2)
        kit.run()
        handle.cancel()
        assert handle.wait().state is State.CANCELLED
        assert sorted(map(repr, seen)) == ["1", "2", "Cancelled('')", "Cancelled('')"]


def test_an_await_that_cannot_wake_the_function_is_named(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("coord.workers.flows.scheduler.GRACE_S", 0.01)
    app = App()

    async def read_socket() -> None:
        await asyncio.Future()

    @app.job
    async def listen(flow: AsyncFlow) -> None:
        await asyncio.gather(read_socket(), flow.wait("go"))

    with Kit(app), pytest.raises(NotDeterministic, match=r"test_tasks.py:\d+ cannot wake"):
        listen.enqueue().wait()


def test_the_kit_accepts_a_loop_over_finished_tasks() -> None:
    app = App()

    @app.job
    async def race(flow: AsyncFlow) -> None:
        done, _ = await asyncio.wait([asyncio.create_task(flow.step(abs, n)) for n in range(5)])
        for task in done:
            await flow.step(hex, task.result())

    with Kit(app):
        assert race.enqueue().result() is None


@pytest.mark.parametrize(
    "block",
    [
        "await group.create_task(flow.wait('go'))",
        "await flow.wait('go')",
        "group.create_task(flow.wait('go')); await asyncio.Event().wait()",
    ],
)
def test_a_group_without_running_tasks_does_not_wrap_cancelled(
    releases: Releases, block: str
) -> None:
    releases.deploy(f"""
        try:
            async with asyncio.TaskGroup() as group: {block}
        except Cancelled: await flow.step(did, 'told')
    """)
    releases.handle.cancel()
    assert (releases.handle.wait().state, releases.effects) == (State.CANCELLED, ["told"])


def test_a_task_that_suspends_its_function_is_not_logged_as_a_lost_error(
    caplog: pytest.LogCaptureFixture,
) -> None:
    gc.collect()  # the tasks of earlier tests may log when they are freed
    caplog.clear()
    app = App()

    @app.job
    async def waiting(flow: AsyncFlow) -> None:
        await asyncio.wait([asyncio.create_task(flow.step(object))])

    with Kit(app, check_flows=False) as kit:
        handle = waiting.enqueue()
        kit.run()
        assert app.flows.view(handle.id).suspension
    gc.collect()
    assert "never retrieved" not in caplog.text
